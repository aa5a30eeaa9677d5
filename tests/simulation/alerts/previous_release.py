"""The alerts of release 0.4.0 in a world: what it stores, and another spelling of patterns."""

import json
import math
from collections import defaultdict
from contextlib import contextmanager
from unittest.mock import patch

import msgspec

from common.query.values import masking_for_patterns
from nodes.alerts.conditions import base, time_range_sets
from nodes.alerts.conditions.state import ConditionState
from tests.simulation.alerts.rules import WINDOW_MS

# The members that 0.4.0 stores. The state of a group is an array.
GROUP_MEMBERS = 20
STATE = {
    *("kind", "by", "topics", "condition", "groups", "windows", "checked_ms", "is_partial", "is_waiting"),
    *("is_edited", "has_dropped", "retirements", "closing"),
}
PROGRESS = {"name", "origin", "entry", "version", "position", "state", "missed_ms", "last_fired_ms"}
DELIVERY = {
    *("notification", "origin", "destination", "by", "earlier", "had_values", "is_sign_off", "label_sets", "state"),
    *("attempts", "error", "sequence", "routed", "delivered_to", "tried_s", "failed_ms", "receipt"),
}
NOTIFICATION = {
    *("id", "rule", "kind", "occasion", "made_ms", "topics", "group", "count", "ids", "from_ms", "to_ms"),
    *("witnesses", "values", "text_sources", "is_over"),
}


@contextmanager
def earlier_version():
    """The product has another version, and spells patterns in capitals. Releases have changed their spelling before."""
    spelled = masking_for_patterns.spelled
    with (
        patch.object(base, "VERSION", "0.0.0"),
        patch.object(masking_for_patterns, "spelled", lambda template: spelled(template).upper()),
    ):
        yield


def downgraded(backup, rules):
    """A backup whose commits have only what 0.4.0 stores of these rules. Every record keeps its position."""
    commits = defaultdict(list)
    for records in backup.values():
        for index, record in enumerate(records):
            if record.msg.startswith('{"type":"part",'):
                chunk = json.loads(record.msg)
                commits[chunk["commit"]].append((chunk, records, index))
    for places in commits.values():
        texts = {chunk["number"]: chunk["text"] for chunk, _, _ in places}
        if len(texts) == places[0][0]["parts"]:
            commit = _commit(json.loads("".join(text for _, text in sorted(texts.items()))), rules)
            whole = json.dumps(commit, separators=",:")
            size = math.ceil(len(whole) / len(texts))
            for chunk, records, index in places:
                chunk["text"] = whole[chunk["number"] * size :][:size]
                records[index] = records[index]._replace(msg=json.dumps(chunk, separators=",:"))
    return backup


def _commit(commit, rules):
    for stored in commit["progress"]:
        if stored["name"] in rules:
            if "sliding" in stored["state"]:
                stored["state"] = _in_fixed_windows(stored["state"])
            _keep(stored, PROGRESS)
            _keep(stored["state"], STATE)
            _keep(stored["state"].get("windows", {}), {"stale"})
            for group in stored["state"].get("groups", ()):
                del group[GROUP_MEMBERS:]
    for delivery in commit["parcels"]:
        if delivery["notification"]["rule"] in rules:
            _keep(delivery, DELIVERY)
            _keep(delivery["notification"], NOTIFICATION)
    return commit


def _in_fixed_windows(document):
    """The state of a threshold without `for`, rounded to the whole windows that 0.4.0 evaluates."""
    state = msgspec.convert(document, ConditionState)
    for group in state.groups:
        group.bursts, group.unfinished = _whole_windows(group.bursts), _whole_windows(group.unfinished)
        group.since_ms = group.unfinished[-1][1] if group.unfinished else _window_start(group.since_ms)
    if state.checked_ms:
        state.checked_ms = _window_start(state.checked_ms)
        open_window = state.checked_ms, state.checked_ms + WINDOW_MS
        state.windows.stale = time_range_sets.joined([*state.windows.stale, open_window])
    return json.loads(msgspec.json.encode(state))


def _whole_windows(bursts):
    rounded = [(_window_start(from_ms), _window_start(to_ms)) for from_ms, to_ms in bursts]
    return time_range_sets.joined([(from_ms, max(to_ms, from_ms + WINDOW_MS)) for from_ms, to_ms in rounded])


def _window_start(time_ms):
    return time_ms - time_ms % WINDOW_MS


def _keep(document, members):
    for name in document.keys() - members:
        del document[name]
