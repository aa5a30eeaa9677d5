"""Clients of a HistoryCluster, whose writes and reads of every kind the checker judges."""

import collections
import copy
import itertools
import json
import math
import random
import time
from datetime import UTC, datetime

from common import config, ids
from common.topics import DEFAULT
from tests.chaos import convergence
from tests.chaos.checker import Ledger, Query
from tests.support.history import WAIT_S, wait_until

HOUR_S, DAY_S = 3_600, 86_400
BLOCK = 200  # So many records in one batch are stored as a block.
RECORDS = "/v1/messages?msg_field=log&time_field=time&key_field=key&results=all"
UNKEYED_RECORDS = RECORDS.replace("&key_field=key", "")
ODD_VALUES = ["", 'q"uote', "back\\slash", "nul\0", "line\nbreak", "ÄÖß 😀", "1.50", "true", True, 1, 1.5, 2**62]


class Shipper:
    """Sends and erases records until the cluster acknowledges that, and tells its `ledger`. Threads may share it.

    Attributes:
        stored: the ledger's entry of each acknowledged message that is not erased, by id.
    """

    def __init__(self, cluster):
        self.cluster, self.stored = cluster, {}
        self.ledger = Ledger(dict.fromkeys([DEFAULT, *config.load(cluster.path).topics], math.inf))
        self._keyed = {}  # the records of these messages that have keys, by id
        self._numbers, self._random = itertools.count(), random.Random(0)

    def copy(self):
        """A shipper that expects the present log, which later requests of this one do not change."""
        twin = copy.copy(self)
        with self.ledger.lock:
            twin.ledger, twin._keyed = self.ledger.copy(), dict(self._keyed)
            twin.stored = {message_id: twin.ledger.entries[entry.number] for message_id, entry in self.stored.items()}
        return twin

    def records(self, times, *, keyed=False, **fields):
        """A shipper's record with a unique text for each Unix time. A sealed one takes about 25 bytes."""
        return [
            {
                "time": round(time_s, 3),
                "log": f"request-{number} {'served' if number % 50 else 'failed'} {self._random.getrandbits(96):x}",
                "host": f"host-{number % 7}",
                **({"key": f"key-{number}"} if keyed else {}),
                **fields,
            }
            for time_s, number in zip(times, self._numbers, strict=False)
        ]

    def ship(self, records, *, batch=1_000):
        """Store records in batches, repeating those that get a 503, and return their ids."""
        batches = (records[start : start + batch] for start in range(0, len(records), batch))
        return [result["id"] for results in map(self._post, batches) for result in results]

    def ship_now(self, count=1, **options):
        """Store records with the present time, and return their ids."""
        return self.ship(self.records([time.time()] * count, **options))

    def ship_mixture(self):
        """Store one round of what unkind shippers send, some 600 records, and erase a recent and an old one."""
        now_s, draw = time.time(), self._random
        recent = self.ship(self.records(now_s - 2 * draw.random() for _ in range(BLOCK)))
        backfilled = self.ship(self.records(now_s - 20 * DAY_S + draw.randrange(DAY_S) for _ in range(BLOCK)))
        self.ship(self.records(draw.choice([now_s - 8 * HOUR_S, 1e9 + draw.randrange(1_000)]) for _ in range(10)))
        self.ship(self.records([now_s], stack=draw.randbytes(16_000).hex()))
        self.ship([self.records([now_s], odd=value, HOST="upper")[0] for value in ODD_VALUES])
        keyed = self.records([now_s - draw.choice([0, 3 * DAY_S])] * BLOCK, keyed=True)
        assert self.ship(keyed) == self.ship(keyed)
        self.erase(draw.choice(recent))
        self.erase(draw.choice(backfilled))

    def ship_many_fields(self):
        """Store records of 2001 that have more fields than a segment has columns. Such a segment is costly."""
        records = self.records([1e9] * 36)
        for number, record in enumerate(records):
            values = {f"group{number // 2}.field{n}": self._random.choice(ODD_VALUES) for n in range(6)}
            record.update(values, HOST="upper")
        self.ship(records)

    def erase(self, message_id):
        """Erase a message, repeating the request after a 503."""
        with self.ledger.lock:
            self.ledger.erasing(entry := self.stored.pop(message_id))
            self._keyed.pop(message_id, None)
        wait_until(lambda: self.cluster.request("DELETE", f"/v1/messages/{message_id}")[0] == 204)
        self.ledger.erased(entry)

    def erased(self):
        """The ledger's entries of the erased messages."""
        return [entry for entry in self.ledger.entries if entry.erased_s < math.inf]

    def assert_messages(self):
        """The log agrees with the ledger; returns its messages."""
        began_s = time.monotonic()
        self.ledger.page(Query(), messages := self.cluster.messages(), began_s)
        self._assert_no_violation()
        return messages

    def assert_keys_are_replayed(self):
        """Repeat up to 500 keyed records of all ages: each is reported as a repetition, with its first id."""
        assert all(result.get("replayed") for result in self._post(_sample(self._keyed.values(), 500)))
        self._assert_no_violation()

    def assert_all_reads(self):
        """Each kind of read, and each node by itself, agrees with the ledger. Keys are still valid."""
        cluster, ledger = self.cluster, self.ledger
        messages = self.assert_messages()
        began_s = time.monotonic()  # from now on, the unacknowledged messages in that read are required, too
        ledger.page(Query(), cluster.messages(order="desc"), began_s, descending=True)
        ledger.page(Query(), list(map(json.loads, cluster.operate("export").split("\n")[:-1])), began_s)
        ledger.page(Query(word="failed"), cluster.messages(q="failed"), began_s)
        ledger.page(Query(host="host-3"), cluster.messages(**{"field.host": "host-3"}), began_s)
        by_position = {"messages": list(Consumer(cluster).catch_up().values()), "more": False}
        ledger.consumed(by_position, began_s, name=object(), delivery_s=0)
        for entry in (*_sample(self.stored.values(), 20), *self.erased()):
            ledger.by_id(entry, cluster.get(f"/v1/messages/{entry.id}"), began_s)
        self._assert_no_violation()

        if self._keyed:
            self.assert_keys_are_replayed()
        groups = ((ids.time_ms(message["id"]) // 1_000 // HOUR_S, message["fields"]["host"]) for message in messages)
        assert collections.Counter(groups) == self._counts_by_hour_and_host()
        assert 0 == convergence.differing(cluster, {message["msg"] for message in messages})
        assert [] == cluster.crashes()

    def _assert_no_violation(self):
        assert not self.ledger.violations, dict(self.ledger.examples)

    def _counts_by_hour_and_host(self):
        counts = collections.Counter()
        for page in self.cluster.pages("/v1/counts", step="1h", by="host"):
            for step in page["counts"]:
                hour = datetime.fromisoformat(step["time"]).timestamp() // HOUR_S
                counts.update({(hour, host): count for host, count in step["by"].items()})
        return counts

    def _post(self, records):
        """The result for each record, once all are acknowledged."""
        path = RECORDS if "key" in records[0] else UNKEYED_RECORDS
        results, pending, ends_s = {}, dict(enumerate(records)), time.monotonic() + WAIT_S
        while True:
            entries = [self._entry_of(record) for record in pending.values()]
            status, document = self.cluster.request("POST", path, list(pending.values()))
            assert status in (200, 503), document
            answers = document.get("results") or [{}] * len(pending)
            for index, entry, result in zip(list(pending), entries, answers, strict=True):
                if "id" in result and "message" not in result:
                    results[index] = result
                    self._acknowledged(pending.pop(index), entry, result["id"])
                elif path == UNKEYED_RECORDS:  # it may be stored, so the next attempt is another message
                    pending[index] = pending[index] | {"log": f"{entry.text} again"}
            if not pending:
                return [results[index] for index in range(len(records))]
            assert time.monotonic() < ends_s, f"{len(pending)} records are still refused: {str(document)[:500]}"
            time.sleep(0.2)

    def _entry_of(self, record):
        fields = {name: value for name, value in record.items() if name not in ("time", "log", "key")}
        return self.ledger.add(record["log"], fields, round(1_000 * record["time"]), is_keyed="key" in record)

    def _acknowledged(self, record, entry, message_id):
        with self.ledger.lock:
            self.ledger.acknowledged(entry, message_id)
            self.stored[message_id] = entry
            if entry.is_keyed:
                self._keyed[message_id] = record


class Consumer:
    """A reader by position; `received` has its messages by id."""

    def __init__(self, cluster, position=""):
        self.received, self._cluster, self._position = {}, cluster, position

    def catch_up(self):
        """Read until the cluster has no more, and return all messages so far."""
        while True:
            page = self._cluster.get("/v1/messages", limit=1_000, position=self._position)
            self._position = page["next"]
            self.received |= {message["id"]: message for message in page["messages"]}
            if not page["more"]:
                return self.received


def between(start_s, end_s):
    """The parameters that select messages between two Unix times."""
    return {
        "from": datetime.fromtimestamp(start_s, UTC).isoformat(),
        "to": datetime.fromtimestamp(end_s, UTC).isoformat(),
    }


def _sample(values, count):
    """At most `count` of some values, evenly spaced."""
    return list(values)[:: 1 + len(values) // count]
