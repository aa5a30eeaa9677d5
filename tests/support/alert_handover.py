"""Evaluates one rule of each kind for a part of a story, on the log that the evaluator of the part before has left.

The previous release runs this file too, on its own modules. So it imports only what both releases have. As a script, it
reads the arguments of `evaluate` from stdin, and prints the result, both as JSON.
"""

import json
import sys
from asyncio import sleep
from types import SimpleNamespace

import msgspec

from common import VERSION
from common.protocol.replication import Record
from common.protocol.search import Search
from facade.alerts import validation
from facade.alerts.schema import AlertRequest
from nodes.alerts.conditions.state import condition_id
from nodes.alerts.store import AlertStore
from tests.support.alert_world import START_MS, AlertWorld, now_ms
from tests.support.virtual_time import in_virtual_time

FLOOD = {"query": "boom", "by": "host", "above": 5, "window": "10s"}
RULES = {
    "any": {"query": "declined", "cooldown": "20s"},
    "sliding": FLOOD,
    "fixed": FLOOD | {"every": "10s"},
    "lasting": FLOOD | {"lasting": "10s", "delay": "1s"},
    "computed": {"query": "boom | stats count() as n by host | where n>5", "window": "10s", "lasting": "5s"},
    "absent": {"query": "alive", "by": "host", "absent": "10s", "delay": "1s"},
    "kinds": {"query": "Error", "new": "1d"},
    "digest": {"query": "boom", "changes": "07:00", "tz": "Europe/Berlin"},
    "status": {"status": "2m"},
    "converted": {"query": "status=502", "absent": "10s"},
}
EARLIER_SEARCH = Search(tree='["and",[["equals","status","502"]]]')  # that of "converted", as 0.3.0 has stored it
ERRORS = {3: "KeyError: vat", 32: "BankError: the till is shut", 40: "KeyError: vat", 70: "KeyError: vat"}  # by second
ERRORS |= {66: "TimeoutError: the carrier is silent", 71: "BankError: the till is shut"}


def define_rules(world):
    for name, members in RULES.items():
        rule = validation.rule(name, AlertRequest(notify="ops", **members), None, has_topics=False)
        world.put_rule(name, msgspec.structs.replace(rule, search=EARLIER_SEARCH) if name == "converted" else rule)


def post(world, second):
    """A flood and a silence begin in the first third of the story, and end in the second or the last one."""
    if second % 16 == 1:
        world.post("declined")
    if 12 <= second < 64:
        world.post_from("db", "boom", count=2)
    if not 5 <= second < 45:
        world.post_from("db", "alive", status=502)
    if second in ERRORS:
        world.post(ERRORS[second])
    if second == 20:
        world.mute("converted", 1)  # This copies its entry.


@in_virtual_time
async def evaluate(backup, from_s, to_s):
    """Return the log afterwards, the notifications, and how this release has read the rules and their states."""
    await sleep(from_s)
    world = AlertWorld(hosts=("c",))
    log = world.logs["c"]
    log.restore(msgspec.convert(backup, dict[int, list[Record]], str_keys=True), 101 + 2 * from_s)
    if not backup:
        define_rules(world)

    store = AlertStore(SimpleNamespace(ask=lambda request, _reply_type: log.handle(request)), now_ms)
    await store.read()
    continued = [
        name
        for name, entry in store.rules.items()
        if (progress := store.progress(entry))
        and json.loads(bytes(progress.state))["condition"] == condition_id(entry, entry.rule)
    ]
    async with world:
        for second in range(from_s, to_s):
            post(world, second)
            if second == 15:  # From here on, only the state knows the first error.
                world.erase(*(message.id for message in log.between() if message.msg == ERRORS[3]))
            await sleep(1)
        errors = {name: error for name in RULES if (error := world.report(name).error)}
        await world.stop("c")

    sent = [content.notification for content in world.receivers.received["ops"]]
    result = {
        "version": VERSION,
        "backup": world.backup(),
        "rules": {name: entry.rule for name, entry in store.rules.items()},
        "continued": continued,
        "errors": errors,
        "sent": [(each.rule, each.occasion, (each.from_ms - START_MS) // 1_000) for each in sent],
    }
    return json.loads(msgspec.json.encode(result))


if __name__ == "__main__":
    json.dump(evaluate(*json.load(sys.stdin)), sys.stdout)
