"""A digest reports the important changes of each day once. Clocks jump, because a day of rounds would take long."""

import asyncio
import json
from asyncio import sleep
from copy import deepcopy
from datetime import datetime
from urllib.parse import parse_qsl, urlsplit

import pytest
from msgspec.structs import replace

from common import ids
from common.alerts.daily_digest_rows import DigestRow, notes_of, rows_of, with_rows
from common.alerts.destinations.catalog import services, settings_type
from common.alerts.destinations.notification_content import Envelope
from common.alerts.destinations.web_ui_links import named_links
from common.alerts.notifications import Occasion
from common.alerts.rules import RuleKind
from common.analysis.changes.baseline_periods import DAY_MS, HOUR_MS
from common.errors import TableLimitError
from common.protocol.log_message import Message
from common.query.protocol.tables import Tabulated
from nodes.alerts.conditions import cooperative_yielding
from nodes.alerts.conditions.daily_digest import last_due_ms
from nodes.alerts.conditions.state import condition_id
from tests.support.alert_world import START_MS, AlertWorld, new_id
from tests.support.notifications import content_of
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import START, condition
from tests.unit.nodes.alerts.evaluation import Evaluation, parsed_rule

DUE_MS = START_MS + HOUR_MS  # 09:00 UTC
PAGE = "https://logs.example.org/"
CHATS = ("slack", "teams", "telegram", "discord", "ntfy")

pytestmark = pytest.mark.usefixtures("one_host")


def fail(log, text, time_ms, topic=""):
    """Store a new error after a quiet day, and return its ids."""
    fields = '{"service":"shop","level":"error"}'
    errors = [Message(new_id(time_ms + 1_000 * number), text, fields, topic=topic) for number in range(20)]
    log.append([Message(new_id(time_ms - DAY_MS), "started", topic=topic), *errors])
    return [error.id for error in errors]


def titles(digest):
    return [row.title for row in rows_of(digest)]


def received(world):
    return [titles(content.notification) for content in world.receivers.received["ops"]]


async def jump(world, hours):
    world.skew_ms["c"] += hours * HOUR_MS
    await sleep(5)


def evaluation(query="", **members):
    """A digest, and its first due time."""
    rule = Evaluation(query, changes="09:00", **members)
    return rule, last_due_ms(rule.condition.rule, START) + DAY_MS


@pytest.mark.parametrize(
    ("at", "now", "due"),
    [
        ("08:00", "2027-03-28T05:59Z", "2027-03-27T07:00Z"),
        ("08:00", "2027-03-28T06:00Z", "2027-03-28T06:00Z"),  # after 23 hours
        ("02:30", "2027-03-28T12:00Z", "2027-03-28T01:30Z"),  # a skipped time
        ("02:30", "2027-10-31T01:10Z", "2027-10-31T00:30Z"),  # a repeated one
        ("02:30", "2027-10-31T12:00Z", "2027-10-31T00:30Z"),
        ("00:00", "2027-01-01T23:00Z", "2027-01-01T23:00Z"),
    ],
)
def test_each_day_has_one_due_time_in_its_zone(at, now, due):
    now_ms, due_ms = (round(1_000 * datetime.fromisoformat(text).timestamp()) for text in (now, due))
    assert due_ms == last_due_ms(parsed_rule("", changes=at, tz="Europe/Berlin"), now_ms)


@in_virtual_time
async def test_password_guessers_send_no_digest():
    rule, due_ms = evaluation()
    fail(rule.log, "Failed password for root from 192.0.2.1 port 40022 ssh2", due_ms - HOUR_MS)
    assert [] == await rule.at(due_ms + 10_000)


@pytest.mark.parametrize(
    ("other_text", "sent"), [("quiet", []), pytest.param("disk full", ["firing"], marks=pytest.mark.slow)]
)
@in_virtual_time
async def test_a_kind_that_is_ignored_in_all_its_topics_sends_no_digest(other_text, sent):
    rule, due_ms = evaluation()
    fail(rule.log, "disk full", due_ms - HOUR_MS)
    rule.log.append([Message(new_id(due_ms - HOUR_MS), other_text, '{"service":"shop"}', topic="payroll")])
    rule.log.world.mark("disk full", "shop", "ignored")
    assert sent == await rule.at(due_ms + 10_000)


@in_virtual_time
async def test_only_a_day_with_an_important_change_in_its_query_and_topics_is_reported():
    rule, due_ms = evaluation("-ignored", topics=("",))
    fail(rule.log, "disk full", due_ms - HOUR_MS)
    fail(rule.log, "ignored", due_ms - 2 * HOUR_MS)
    fail(rule.log, "salary overflow", due_ms - 3 * HOUR_MS, "payroll")
    rule.post(due_ms + HOUR_MS, "cache warmed", count=100)

    assert [] == await rule.at(due_ms - 1)
    assert ["firing"] == await rule.at(due_ms + 10_000)
    rule.take_over()
    assert [] == await rule.at(due_ms + HOUR_MS)
    assert [] == await rule.at(due_ms + DAY_MS + HOUR_MS)
    (digest,) = rule.sent
    assert ["disk full"] == titles(digest)
    assert 1 == digest.count
    assert (due_ms - DAY_MS, due_ms) == (digest.from_ms, digest.to_ms)


@pytest.mark.slow
@in_virtual_time
async def test_a_late_digest_covers_the_missed_days_and_has_the_same_id_on_each_host():
    rule, due_ms = evaluation()
    fail(rule.log, "disk full", due_ms - HOUR_MS)
    stored = rule.condition.stored()
    for hours in (50, 51):
        rule.condition = condition(rule.condition.rule, deepcopy(stored), due_ms + hours * HOUR_MS)
        await rule.at(due_ms + hours * HOUR_MS)

    first, second = rule.sent
    assert first.id == second.id
    assert ["disk full"] == titles(first)
    assert (due_ms - DAY_MS, due_ms + 2 * DAY_MS) == (first.from_ms, first.to_ms)


@in_virtual_time
async def test_an_outage_of_over_a_week_is_named_after_shippers_have_had_time():
    rule, due_ms = evaluation()
    back_ms = due_ms + 10 * DAY_MS + HOUR_MS
    rule.condition.advance(back_ms + 30_000, back_ms, is_last=False)
    assert not rule.condition.needs_query

    await rule.at(back_ms + 60_000)
    assert ids.text_of_ms(due_ms - DAY_MS) in notes_of(rule.sent[0])[0]


@in_virtual_time
async def test_a_failing_digest_gets_five_attempts_and_the_next_one_covers_its_day():
    rule, due_ms = evaluation()
    fail(rule.log, "disk full", due_ms - HOUR_MS)
    rule.table_reply = Tabulated(rows=b"[]", refusal="too many groups")
    for hours in range(1, 6):
        with pytest.raises(TableLimitError):
            await rule.at(due_ms + hours * HOUR_MS)
        await rule.at(due_ms + hours * HOUR_MS + 1_000)
    await rule.at(due_ms + 23 * HOUR_MS)

    rule.table_reply = None
    await rule.at(due_ms + 25 * HOUR_MS)
    assert [["disk full"]] == [*map(titles, rule.sent)]


@pytest.mark.slow
@in_virtual_time
async def test_a_new_time_leaves_no_gap_and_a_mute_keeps_the_days_apart():
    async with AlertWorld() as world:
        world.define("r", "", changes="09:00")
        world.mute("r", 100 * 3_600)
        fail(world.logs["c"], "disk full", START_MS - HOUR_MS)
        await jump(world, 3)
        fail(world.logs["c"], "card declined", DUE_MS + 60_000)
        world.define("r", "", changes="10:00")  # It is 11:00.
        await sleep(3)
        await jump(world, 24)
        assert [] == received(world)

        world.mute("r", 0)
        await sleep(3)
        assert [["disk full"], ["card declined"]] == received(world)
        assert DUE_MS + 25 * HOUR_MS == world.receivers.received["ops"][1].notification.to_ms


@in_virtual_time
async def test_a_successor_sends_a_waiting_digest_without_what_was_erased():
    async with AlertWorld() as world:
        log = world.logs["c"]
        world.define("r", "", changes="09:00")
        secret = fail(log, "mallory is locked out", START_MS - 3 * HOUR_MS)
        fail(log, "disk full", START_MS - HOUR_MS)
        world.receivers.down["ops"] = None
        await jump(world, 2)
        assert "mallory" in str(log.between(internal=True))

        world.kill("c")
        world.erase(*secret)
        world.receivers.down.clear()
        world.start("c")
        await sleep(5)
        assert [["disk full"]] == received(world)
        assert "mallory" not in str(log.between(internal=True))


@in_virtual_time
async def test_a_digest_waits_with_its_rows_until_erasures_can_be_checked(monkeypatch):
    async with AlertWorld() as world:
        world.define("r", "", changes="09:00")
        fail(world.logs["c"], "disk full", START_MS - HOUR_MS)
        with monkeypatch.context() as patch:
            patch.setattr("nodes.alerts.delivery_sender.DeliverySender._erased", lambda *_: sleep(60))
            await jump(world, 2)
            await sleep(6)
        assert received(world) == []
        await sleep(15)
        assert received(world) == [["disk full"]]


@in_virtual_time
async def test_a_waiting_digest_shows_nothing_of_topics_that_its_rule_has_lost():
    async with AlertWorld() as world:
        world.define("r", "", changes="09:00", notify="gone")
        fail(world.logs["c"], "salary overflow", START_MS - HOUR_MS, "payroll")
        await jump(world, 2)
        world.put_rule("r", parsed_rule("", ("",), changes="09:00"))
        await sleep(3)
        assert [[]] == received(world)


@in_virtual_time
async def test_a_destination_that_has_become_a_pager_gets_nothing():
    async with AlertWorld() as world:
        world.define("r", "", changes="09:00")
        fail(world.logs["c"], "disk full", START_MS - HOUR_MS)
        world.receivers.pace = services()["pagerduty"].limits
        await sleep(2)
        assert "pager" in world.report("r").error

        await jump(world, 2)
        await world.services["c"].send_test("r")
        assert 1 == world.report("r").failed
        assert not world.receivers.attempts


@in_virtual_time
async def test_a_digest_continues_from_the_state_of_an_evaluator_that_took_it_for_an_any_match_rule():
    rule, due_ms = evaluation("disk", tz="UTC")
    digest = rule.condition.rule
    any_match = replace(digest, changes_at="", tz="")

    stored = replace(rule.condition.stored(), condition=condition_id(rule.condition.entry, any_match), digested_ms=0)
    earlier = condition(any_match, stored, due_ms + HOUR_MS)
    rule.condition = condition(digest, earlier.stored(), due_ms + HOUR_MS)
    fail(rule.log, "disk full", due_ms - HOUR_MS)
    assert ["firing"] == await rule.at(due_ms + HOUR_MS)


@in_virtual_time
async def test_a_long_step_lets_other_tasks_run_and_can_be_cancelled(monkeypatch):
    monkeypatch.setattr(cooperative_yielding, "SLICE_S", -1)
    work, done = cooperative_yielding.SlicedWork(), []
    task = asyncio.create_task(work.run(lambda: done.extend(work.paced(range(1_000)))))
    while not done:
        await sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert len(done) < 10


def digest_of(text, rows=1, row_query="@service=shop", **rule):
    began, until = ids.text_of_ms(START_MS), ids.text_of_ms(DUE_MS)
    texts = {"title": text, "service": text, "host": None, "finding": "new", "summary": "20 times", "query": row_query}
    row = DigestRow(**texts, began=began, since=began, until=until, important=True, id=ids.first_id(START_MS))
    content = content_of(changes_at="10:00", tz="Europe/Berlin", **rule)
    notification = replace(content.notification, kind=RuleKind.ANY, count=rows + 2)
    return content._replace(notification=with_rows(notification, [row] * rows, ["There is little history."]))


def post_of(kind, content):
    return services()[kind].post(
        Envelope([content], "http://127.0.0.1/hook", "", settings_type()(kind=kind), PAGE, START_MS)
    )


def parameters(url):
    return dict(parse_qsl(urlsplit(url).query))


def test_a_webhook_gets_the_rows_with_their_searches():
    body = json.loads(post_of("webhook", digest_of("disk full", query="a OR b")).body)
    assert "changes" == body["kind"] == parameters(body["link"])["view"]
    assert "payments: 3 changes" == body["title"]
    assert ["There is little history."] == body["notes"]
    (row,) = body["changes"]
    assert "(a OR b) @service=shop" == row["query"] == parameters(row["link"])["q"]


@pytest.mark.parametrize("kind", CHATS)
def test_a_full_digest_fits_into_a_chat_and_its_texts_stay_text(kind):
    hostile = "```<!here>\n{{DATE}}" + "<é" * 100
    text = post_of(kind, digest_of(hostile, rows=15, row_query="x" * 350)).body.decode()
    for expected in ("15. Fri 09:00 new", "(20 times)", "and 2 more", "little history"):
        assert expected in text
    assert {"teams": "{{DATE", "discord": "```<", "ntfy": "\n{{"}.get(kind, "<!here") not in text
    assert kind == "ntfy" or "Change 1" in text

    if kind == "slack":
        assert max(len(block["text"]["text"]) for block in json.loads(text)["blocks"]) <= 3_000
    elif kind == "discord":
        lengths = [len(embed["description"]) for embed in json.loads(text)["embeds"]]
        assert max(lengths) <= 4_096
        assert sum(lengths) <= 6_000
    else:  # Telegram shows the same text as ntfy.
        assert len(text.encode()) <= (3_800 if kind == "ntfy" else 28_000)


def test_a_firing_links_to_all_changes_around_its_start():
    firing = content_of("disk full", topics=("audit",))
    expected = {"view": "changes", "from": "2027-01-15T07:49:00.000Z", "to": "2027-01-15T08:04:00.000Z"}
    assert expected == parameters(named_links(PAGE, [firing])["What changed"])
    assert all("view=changes" in str(post_of(kind, firing)) for kind in CHATS)
    assert "What changed" not in named_links(PAGE, [content_of(occasion=Occasion.RESOLVED)])
