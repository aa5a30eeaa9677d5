"""Rules that report each new kind of message once."""

import itertools
import json
from asyncio import sleep

import pytest

from common.error_tracking.known_kinds import DOUBTFUL_NAMES, OPEN_NAMES, GroupForm, MessageKind
from common.protocol.log_message import Message
from common.query.values import masking_for_patterns
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.error_tracking import new_message_kinds, seen_message_kinds
from nodes.alerts.error_tracking.new_message_kind_reporting import RecentReports
from tests.support import leaks
from tests.support.alert_world import AlertWorld, new_id, now_ms
from tests.support.exceptions import NO_ATTRIBUTE, NO_PROPERTY, node, python
from tests.support.nodes.new_kinds import DAY_MS, HOUR_MS, restart, told
from tests.support.virtual_time import in_virtual_time

NAMES = ["ann", "bob", "cyd", "dan", "eve", "gus", "hal"]
WORDS = ["".join(letters) for letters in itertools.product("ghkmnprstvw", repeat=4)]
TRACE = "Charge failed\njava.lang.IllegalStateException: no\n\tat a.B.c(B.java:1)\nCaused by: java.io.IOException: Pipe"


def post_all(world, texts, age_ms=0):
    world.logs["c"].append([Message(new_id(now_ms() - age_ms), text) for text in texts])


def unrelated(count):
    """Texts of as many kinds."""
    return [f"boom {word} {word}s" for word in WORDS[:count]]


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_kind_is_reported_once_for_each_group_unless_it_occurred_within_the_duration():
    async with AlertWorld() as world:
        world.post("boom in job 1", time_ms=now_ms() - 2 * DAY_MS, service="shop")
        world.post("boom long ago", time_ms=now_ms() - 4 * DAY_MS, service="shop")
        world.define("r", "boom OR charge", new="3d", by="@service")
        for _ in range(2):
            for text in ("boom in job 22", "boom long ago", TRACE):
                world.post(text, count=3, service="shop")
            world.post("boom in job 3", service="mail")
            await sleep(6)

        reported = [content.notification for content in world.receivers.received["ops"]]
        by_pattern = {dict(notification.values)["pattern"][:13]: notification for notification in reported}
        assert len(reported) == 3
        assert ("mail",) == by_pattern["boom in job <"].group
        assert 3 == by_pattern["boom long ago"].count
        assert "java.io.IOException: Pipe" == dict(by_pattern["Charge failed"].values)["cause"]


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_known_error_is_not_new_once_its_secret_is_masked():
    known = ["boom at redis://:«s3cret»@db/0", "boom, password=«letmein» refused", "boom with token '«a b»' today"]
    other = "boom, password=«letmein» expired"
    async with AlertWorld() as world:
        post_all(world, map(leaks.sent, known), age_ms=HOUR_MS)
        world.define("r", "boom", new="3d")
        await sleep(2)
        post_all(world, map(leaks.masked, [*known, other]))
        await sleep(6)

        assert ["boom, password=<*> expired"] == told(world)


@pytest.mark.slow
@in_virtual_time
async def test_a_kind_is_new_again_after_it_was_away_whatever_its_clock_says():
    async with AlertWorld() as world:
        world.define("r", "boom", new="8s")
        for pause_s in (6, 6, 10, 5):
            world.post("boom", time_ms=now_ms() + DAY_MS)
            await sleep(pause_s)

        assert ["boom", "boom"] == told(world)


@pytest.mark.parametrize(
    ("pause_s", "expected"),
    [(0.1, ["boom for user <*> today"]), (4, ["boom for user ann today", "boom for user bob today"])],
)
@pytest.mark.slow
@in_virtual_time
async def test_names_are_one_kind_but_another_trouble_is_not(pause_s, expected):
    async with AlertWorld() as world:
        world.define("r", "boom", new="1h")
        await sleep(2)
        for name in NAMES[:5]:
            world.post(f"boom for user {name} today")
            await sleep(pause_s)
        await sleep(4)
        post_all(world, [f"boom for user {name} today" for name in [*WORDS[:60], "deadlock"]])
        await sleep(5)

        assert [*expected, "boom for user deadlock today"] == told(world)


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_one_text_with_another_cause_is_another_kind_wherever_its_stack_trace_is():
    def post(cause):
        world.post("boom", stack_trace=f"{cause}\n\tat a.B.c(B.java:1)")
        world.post(f"boom: fetch failed\n    at f (a.js:1:2)\n  [cause]: {cause}")

    async with AlertWorld() as world:
        post("IOError: disk 1 is full")
        await sleep(0.1)
        world.define("r", "boom", new="1h")
        post("IOError: disk 22 is full")
        post("TypeError: x is null")
        await sleep(5)

        values = [dict(content.notification.values) for content in world.receivers.received["ops"]]
        assert ["boom", "boom: fetch failed"] == sorted(value["template"] for value in values)
        assert {"TypeError: x is null"} == {value["cause"] for value in values}


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_the_class_of_a_cause_is_no_word_that_varies():
    def post(*classes):
        post_all(world, [f'boom in a job\n  File "a.py", line 1, in f\n    g()\n{name}: no' for name in classes])

    async with AlertWorld() as world:
        post("CartEmpty", "NoSuchKey", "OutOfStock", "StopIteration")
        await sleep(0.1)
        world.define("r", "boom", new="1h")
        post("PoolClosed", "Locked", "TooLarge")
        await sleep(5)

        causes = [dict(content.notification.values)["cause"] for content in world.receivers.received["ops"]]
        assert ["Locked: no", "PoolClosed: no", "TooLarge: no"] == sorted(causes)


@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        (["no mail for ann,no mail for bob,no mail for cyd"], ["no mail for <*>"]),
        (["removing ftp", "removing echo", "removing time", "removing rsync"], ["removing ftp", "removing echo"]),
        (
            ["ran job (0 a),ran job (0)", "ran job b:0", "ran job failed"],
            ["ran job (<*> a)", "ran job (<*>)", "ran job failed"],
        ),
        (["invalid key,invalid date", "invalid user"], ["invalid date", "invalid key", "invalid user"]),
    ],
)
def test_the_variants_of_a_text_are_reported_at_most_twice(rounds, expected):
    reports, templates = RecentReports(DAY_MS), []
    for forms in rounds:
        kinds = [MessageKind(form, [GroupForm((), form)]) for form in sorted(forms.split(","))]
        for kind in reports.worth_reporting(kinds):
            reports.add(kind, 0)
            templates.append(masking_for_patterns.shown(kind.template))

    assert expected == templates


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_late_record_that_arrives_while_the_past_is_read_is_new(monkeypatch):
    async def forms(*arguments, read=Tables.forms):
        post_all(world, late, age_ms=60_000)
        late.clear()
        return await read(*arguments)

    late = [*NAMES, "boom"]
    monkeypatch.setattr(Tables, "forms", forms)
    async with AlertWorld() as world:
        for log in world.logs.values():
            log.step = 1  # so that Match needs several rounds for them
        world.define("r", "boom", new="1h")
        await sleep(6)

        assert ["boom"] == told(world)


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_import_reports_nothing_but_teaches_and_a_late_record_is_reported():
    async with AlertWorld() as world:
        world.define("r", "boom", new="7d")
        await sleep(3)
        world.post_from("web", "boom this morning", age_ms=5 * HOUR_MS)
        await sleep(1)
        world.post_from("web", "boom last week", age_ms=6 * DAY_MS)
        await sleep(62)
        world.post_from("web", "boom last week")
        world.post_from("web", "boom, late", age_ms=5 * HOUR_MS)
        await sleep(5)

        assert ["boom, late"] == told(world)


@pytest.mark.sampled
@pytest.mark.parametrize("digests", [0, 100])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_restart_neither_repeats_nor_loses_a_kind(monkeypatch, digests):
    monkeypatch.setattr(seen_message_kinds, "STORED_DIGESTS", digests)
    async with AlertWorld() as world:
        world.define("r", "boom", new="1d", cooldown="30s")
        world.post("boom: told")
        await sleep(5)
        world.post("boom, waiting")
        await sleep(1)
        world.define("r", "boom", new="1d", cooldown="31s")  # makes it store the waiting kind
        await sleep(2)
        world.post("boom: told")
        world.post_from("web", "boom (late)", age_ms=HOUR_MS)
        await restart(world)
        assert ["boom: told"] == told(world)
        await sleep(25)

        assert ["boom (late)", "boom, waiting", "boom: told"] == sorted(told(world))


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_kind_stays_known_when_retention_has_removed_it():
    async with AlertWorld() as world:
        world.post("boom", time_ms=now_ms() - 2 * DAY_MS)
        world.define("r", "boom", new="3d")
        await sleep(4)
        await world.expire(now_ms() - DAY_MS)
        await restart(world)
        post_all(world, ["boom", "boom again"])
        await sleep(6)

        assert ["boom again"] == told(world)


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_changed_rule_reports_what_waits_and_learns_the_past_of_its_new_query():
    async with AlertWorld() as world:
        world.post("crash", time_ms=now_ms() - HOUR_MS)
        world.define("r", "boom", new="1d")
        await sleep(3)
        world.post("boom")
        await sleep(0.1)
        world.define("r", "boom OR crash", new="1d")
        post_all(world, ["boom", "crash", "crash again"])
        await sleep(9)

        assert ["boom", "crash again"] == told(world)


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_no_erased_text_is_sent_or_stays_stored():
    async with AlertWorld() as world:
        world.define("r", "boom", new="1d", by="customer", cooldown="20s")
        first = world.post("boom for mallory", customer="acme")
        await sleep(5)
        waiting = world.post("boom, says trudy", customer="acme")
        await sleep(1)
        world.define("r", "boom", new="1d", by="customer", cooldown="21s")
        await sleep(2)
        world.erase(first, waiting)
        await sleep(22)

        stored = json.dumps([message.msg for message in world.logs["c"].between(internal=True)])
        assert ["boom for mallory"] == told(world)
        assert not any(word in stored + repr(world.report("r")) for word in ("mallory", "trudy", "acme"))


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_after_an_upgrade_that_changes_the_forms_the_log_tells_what_is_old(monkeypatch):
    async with AlertWorld() as world:
        world.post("boom", time_ms=now_ms() - HOUR_MS)
        with monkeypatch.context() as earlier:
            earlier.setattr(new_message_kinds, "VERSION", "0.0.1")
            earlier.setattr(seen_message_kinds, "digest", lambda _form: "masked otherwise")
            world.define("r", "boom", new="1d")
            await sleep(4)
        await restart(world)
        post_all(world, ["boom", "boom again"])
        await sleep(6)

        assert ["boom again"] == told(world)


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_rule_learns_only_from_its_topics():
    async with AlertWorld() as world:
        world.logs["c"].append([Message(new_id(now_ms() - HOUR_MS), "boom", topic="audit")])
        world.put("r", new_ms=DAY_MS, topics=("web",))
        world.logs["c"].append([Message(new_id(), "boom", topic="web"), Message(new_id(), "boom 2", topic="audit")])
        await sleep(6)

        assert ["boom"] == told(world)


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_flood_is_one_summary_that_counts_every_kind_also_at_a_webhook(monkeypatch):
    monkeypatch.setattr(new_message_kinds, "NAMED_KINDS", 8)
    monkeypatch.setattr(new_message_kinds, "CANDIDATES", 12)
    async with AlertWorld() as world:
        world.define("r", "boom", new="1d")
        for count in (7, 14, 21):
            post_all(world, unrelated(count))
            await sleep(3)
        await sleep(12)

        assert 1 == len(world.receivers.attempts["ops"])
        assert 21 == sum(content.notification.new_kinds for content in world.receivers.received["ops"])
        assert 8 == len(set(told(world)) - {None})


@pytest.mark.slow
@in_virtual_time
async def test_the_kinds_of_a_mute_are_all_reported_after_it():
    async with AlertWorld() as world:
        world.define("r", "boom", new="1d")
        world.mute("r", 14)
        for text in unrelated(3):
            world.post(text)
            await sleep(4)
        assert not told(world)
        await sleep(4)

        assert unrelated(3) == told(world)


async def reported_after(known, fresh, **options):
    """The values of the notifications for some texts, which arrive one after the other."""
    async with AlertWorld() as world:
        post_all(world, known, age_ms=HOUR_MS)
        world.define("r", "*", new="2h", **options)
        for text in fresh:
            world.post(text)
            await sleep(5)
        return [dict(content.notification.values) for content in world.receivers.received["ops"]]


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_further_name_is_a_new_kind_and_a_further_date_is_not():
    wordings = [python(NO_ATTRIBUTE), node(NO_PROPERTY.format("{0}"), "{0}"), python("KeyError: '{0}'", "{0}")]
    wordings += ['ERROR:  column "{}" does not exist at character 8']
    known = [wording.format(name) for wording in wordings for name in NAMES] + ["no rates for Monday, 3 March 2026"]
    fresh = [wording.format("total") for wording in wordings] + ["no rates for Friday, the 1st of May"]

    reported = await reported_after(known, fresh)

    assert [True] * 4 == ["total" in values["pattern"] for values in reported]


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_the_frame_of_an_exception_counts_instead_of_its_text():
    known = [python("ValueError: no"), 'cannot search for "red shoes"']
    fresh = [python("ValueError: no", "refund"), f"other words: {known[0]}", 'cannot search for "a b, c"']

    reported = await reported_after(known, fresh)

    assert ["cart.py:refund"] == [values.get("frame") for values in reported]


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_error_of_go_is_known_without_its_operand_and_the_other_pairs():
    errors = [f'parsing "{text}": invalid syntax' for text in ("red shoes", "broken screen", "tv 55")]
    errors += ["no rows", "no rows", "context canceled"]
    async with AlertWorld() as world:
        world.define("r", "*", new="2h")
        for word, error in zip(WORDS, errors, strict=False):
            world.post(f"request failed shop={word} err={json.dumps(error)} user={word}", err=error)
            await sleep(5)

        assert 3 == len(told(world))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wording", "most"),
    [
        ("no such column: {}", OPEN_NAMES),
        ("KeyError: '{}'", DOUBTFUL_NAMES),
        (node(NO_PROPERTY), DOUBTFUL_NAMES),
    ],
)
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_endless_names_are_values(wording, most):
    texts = [wording.format(word) for word in WORDS[: most + 1]]

    assert 1 == len(await reported_after(texts[:-2], texts[-2:]))


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_the_cause_begins_with_the_type_of_the_exception():
    crash = 'Exception in thread "main" a.GoneException: no\n\tat a.B.c(B.java:1)'

    (values,) = await reported_after([], [crash])

    assert "a.GoneException: no" == values["cause"]


@pytest.mark.sampled
@pytest.mark.parametrize("pause_s", [0, 8])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_kind_that_began_while_its_shipper_was_down_is_reported_when_it_recurs(pause_s):
    async with AlertWorld() as world:
        world.define("r", "boom", new="30d")
        await sleep(3)
        post_all(world, ["boom, for weeks"], age_ms=20 * DAY_MS)
        for hours in (60, 30, 2):
            post_all(world, ["boom, for weeks", "boom since lunch", "boom: over"], age_ms=hours * HOUR_MS)
        await sleep(pause_s)
        for _ in range(2):
            post_all(world, ["boom, for weeks", "boom since lunch"])
            await sleep(5)

        assert ["boom since lunch"] == told(world)
