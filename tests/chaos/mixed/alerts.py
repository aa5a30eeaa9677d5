"""The alert rules of the mixed workload, and the checker of their notifications."""

import collections
import math
import time
from datetime import datetime

from tests.chaos.mixed.stage import DELIVERY_TIMEOUT_S, DESTINATION

# A match that was counted and then removed could hide a lost one in the same group. So `posts` has a group for each
# message, and `all` keeps apart the topic from which nothing is ever removed. Its cooldown lets erasures overtake it.
ANY_MATCH = {
    "posts": {"query": "host=app", "by": ["n"], "notify": [DESTINATION]},
    "all": {"query": "host=*", "by": ["host", "@topic"], "cooldown": "3s", "notify": [DESTINATION]},
}
# Each of these must have fired for the host `app` at the end, when its posts have stopped.
CONDITIONS = {
    "busy": {"query": "host=app", "by": ["host"], "above": 0, "window": "10s", "every": "5s", "notify": [DESTINATION]},
    "computed": {"query": "host=app | stats count() by host", "window": "10s", "every": "5s", "notify": [DESTINATION]},
    "silent": {"query": "host=app", "by": ["host"], "absent": "2s", "notify": [DESTINATION]},
}
RULES = ANY_MATCH | CONDITIONS
UNGROUPED = ()  # the group of matches whose values were erased


class Notifications:
    """Judges the requests that a Receiver has got for RULES, which must be made before the ledger's next message."""

    def __init__(self, ledger, receiver):
        self._ledger, self._receiver, self._first = ledger, receiver, len(ledger.entries)
        self._epoch_s = time.time() - time.monotonic()

    def delivered(self):
        """The accepted notifications, without repeats."""
        accepted = [request for request in self._receiver.requests[:] if request.status < 300]
        return [*{document["id"]: document for request in accepted for document in request.notifications}.values()]

    def unfired(self):
        """The CONDITIONS that have not fired."""
        return CONDITIONS.keys() - {sent["rule"] for sent in self.delivered() if sent["occasion"] == "firing"}

    def judge_conditions(self):
        for name in self.unfired():
            self._ledger.violate("unalerted", f"the rule {name} has never fired")

    def uncounted(self):
        """By rule and group, the number of matches that are neither erased, nor perhaps expired, nor counted."""
        missing = {name: collections.Counter() for name in ANY_MATCH}
        for entry in self._required():
            missing["all"][entry.host, entry.topic] += entry.host is not None
            missing["posts"][str(entry.number),] += entry.host == "app"
        for document in self.delivered():
            if document["rule"] in ANY_MATCH:
                missing[document["rule"]][tuple(document["group"].values())] -= document["count"]
        return {name: dict(+counts) for name, counts in missing.items() if (+counts).total() > -counts[UNGROUPED]}

    def judge_counts(self):
        """Report the matches that are still not counted."""
        self._ledger.note("notifications", len(self.delivered()))
        self._ledger.note("alerted matches", len(self._required()))
        for name, groups in self.uncounted().items():
            self._ledger.violate("unalerted", f"the rule {name} has not counted {str(groups)[:300]}")

    def judge_lines(self):
        """Report each line that was erased before its delivery began, also in a request that was refused.

        A receiver does not see that moment. It is after the notification was made. The destination has one sender, so
        it is also after the previous request has arrived, unless the sender has stopped waiting for one of the two.
        """
        entries, previous_s = {entry.id: entry for entry in self._ledger.entries}, -math.inf
        for request in self._receiver.requests[:]:
            document = request.json
            began_s = made_s = datetime.fromisoformat(document["time"]).timestamp() - self._epoch_s
            if request.arrived_s < made_s + DELIVERY_TIMEOUT_S:
                began_s, previous_s = max(made_s, previous_s), request.arrived_s
            shown = {line["id"] for line in document["lines"]}
            for entry in filter(None, map(entries.get, {*shown, *document["ids"]})):
                if entry.erased_s < began_s and entry.id in shown:
                    self._ledger.violate("unerased", f"a notification of {document['rule']} shows", entry)
                elif entry.erased_s < began_s:
                    self._ledger.note("erased lines left out")

    def _required(self):
        now_s = time.monotonic()
        return [entry for entry in self._ledger.entries[self._first :] if self._ledger.is_required(entry, now_s)]
