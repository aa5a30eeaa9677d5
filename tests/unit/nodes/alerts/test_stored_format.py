"""Rules, their states and their waiting notifications carry over from release 0.3.0.

log-0.3.0.jsonl has the records of a real 0.3.0 host. All its rules go by `host`:

- `payments` (any `declined`, cooldown 1m): two notifications wait, and the cooldown has gathered a third match.
- `heartbeat` (`alive` absent 10s): `dead` and `returning` were reported. `healthy` and `stopping` are watched.
- `errors` (`failed` above 2 in 1m): a burst of `web` was reported. `muted` is the same rule, muted for two minutes.
"""

import itertools
import json
from asyncio import sleep
from pathlib import Path

import pytest
from msgspec.structs import replace

from common import ids
from common.alerts.rule_encoding import RULES
from common.alerts.rule_table import RuleTable
from common.client.replicated_objects import next_version
from common.protocol.log_message import Message
from common.protocol.replication import Record
from tests.support.alert_world import HOSTS, AlertWorld, new_id, now_ms
from tests.support.virtual_time import in_virtual_time

ORIGIN = 134339761106419568
RECORDS = [Record(**json.loads(line)) for line in Path(__file__).with_name("log-0.3.0.jsonl").read_text().splitlines()]


@pytest.mark.slow
@pytest.mark.parametrize("is_taken_over", [False, True])
@in_virtual_time
async def test_every_rule_continues_where_the_release_has_stopped(is_taken_over):
    async with AlertWorld() as world:
        world.skew_ms = dict.fromkeys(HOSTS, ids.time_ms(RECORDS[-1].id) + 2_000 - now_ms())
        world.restore({ORIGIN: RECORDS})
        await world.beat(["healthy"], 16, every_s=4)
        if is_taken_over:
            world.kill("a")
        await world.beat(["healthy", "returning"], 140, every_s=4)

        payments = [content for content in world.receivers.received["ops"] if content.rule.name == "payments"]
        lines = sorted(line.msg for content in payments for line in content.lines)
        assert ["declined 1", "declined 2", "declined 3"] == lines
        assert {"stopping": ["firing"], "returning": ["resolved"]} == world.told("heartbeat")
        assert {("dead",), ("stopping",)} == {firing.group for firing in world.report("heartbeat").groups}
        assert {"web": ["resolved"]} == world.told("errors")
        assert {"web": ["firing", "resolved"]} == world.told("muted")


def written_by_release(entry, **changes):
    known = replace(entry.rule, severity=None, labels=())
    return replace(entry, version=next_version(entry), **{"rule": known, "edited_ms": 0} | changes)


@in_virtual_time
async def test_a_mute_by_the_release_keeps_the_options_that_it_does_not_know():
    async with AlertWorld() as world:
        world.define("r", "boom", severity="info")
        first = world.rules()["r"]
        world.define("r", "boom", severity="critical", labels={"team": "db"})
        second = world.rules()["r"]
        muted = written_by_release(second, muted_until_ms=now_ms() + 5_000)
        world.logs["c"].append([Message(new_id(), RULES.encode(muted), topic=RULES.topic)])
        world.post("boom")
        await sleep(4)
        assert not world.told("r")
        await sleep(4)

        assert [second.rule] == [content.rule for content in world.receivers.received["ops"]]
        changed = written_by_release(muted, rule=replace(muted.rule, notify=("chat",)))
        for texts in itertools.permutations(map(RULES.encode, [first, second, muted])):
            compacted = RuleTable(texts).prune(now_ms())
            assert second.rule == RuleTable(compacted).entries["r"].rule
            assert changed == RuleTable([*texts, RULES.encode(changed)]).entries["r"]


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_computed_rule_works_without_its_stored_plan():
    """0.3.0 dropped the plan when it copied a rule."""
    async with AlertWorld() as world:
        world.define("r", "boom | stats count() by host", window="2s")
        world.put_rule("r", replace(world.rules()["r"].rule, plan=""))
        await sleep(5)
        world.post_from("db", "boom")
        await sleep(8)

        assert {"db": ["firing", "resolved"]} == world.told("r")
