"""One sender cannot silence another: at each limit that they share, the largest gives way."""

import json
import random
import shlex
from asyncio import sleep

import pytest

from common.alerts.destinations import chat_and_mail_text
from common.alerts.destinations.catalog import services
from common.alerts.destinations.kinds import discord
from common.error_tracking import known_kinds
from common.error_tracking.known_kinds import GroupForm
from common.protocol.log_message import Message
from common.security.sentry_dsn_keys import WEB_RATE
from nodes.alerts import delivery_backlog, evaluator
from nodes.alerts.conditions import absence, any_match, log_queries, table_query_condition
from nodes.alerts.conditions.state import digest
from nodes.alerts.error_tracking import new_message_kinds, seen_message_kinds
from nodes.alerts.error_tracking.lines_and_events import EVENT_DELAY_MS
from nodes.alerts.error_tracking.seen_message_kinds import KindMemory
from scripts.installer.host.default_alert_rules import RULES, TITLES
from scripts.installer.migrations.alert_rule_updates import settings_of
from tests.support.alert_world import AlertWorld, new_id, now_ms
from tests.support.virtual_time import in_virtual_time

pytestmark = pytest.mark.usefixtures("one_host")

NEW_ERRORS = settings_of(RULES["new-errors"], TITLES["new-errors"])
BY_SERVICE = ["@service", "@record(environment)"]
LEDGER = "the ledger cannot be written"


class Chat:
    """Keeps the text of each message as Discord would show it, and when it arrived."""

    def __init__(self, world, pace="discord"):
        self.messages = []
        self._send = world.receivers.send
        world.receivers.send = self._render
        world.receivers.pace = services()[pace].limits

    async def _render(self, name, *contents):
        warning = await self._send(name, *contents)
        self.messages.append((now_ms(), f"{chat_and_mail_text.heading(contents)}\n{discord.LAYOUT.body(contents)}"))
        return warning

    def named_ms(self, text):
        """When a text was first shown, or None."""
        return next((at_ms for at_ms, message in self.messages if text in message), None)


class Noise:
    """A service whose errors all differ. `invents` says whether their environments do too."""

    def __init__(self, world, *, invents=True, service="storefront"):
        self._world, self._invents, self._service = world, invents, service
        self._random = random.Random(service)

    def word(self):
        return "".join(self._random.choices("ghjklmnpqrstvwxz", k=7))

    def post(self, count, copies=1, **fields):
        messages = []
        for _ in range(count):
            environment = self.word() if self._invents else "production"
            record = {"service": self._service, "level": "error", "sentry.environment": environment, **fields}
            text = f"{self.word()} {self.word()} {self.word()} failed"
            messages += [Message(new_id(), text, json.dumps(record, separators=",:")) for _ in range(copies)]
        self._world.logs["c"].append(messages)


async def add_new_errors(world, **changes):
    world.define("new-errors", **NEW_ERRORS | changes)
    await sleep(5)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("by", "invents"),
    [(BY_SERVICE, True), (BY_SERVICE, False), (["@host"], True), ([], False)],
    ids=["invented environments", "one environment", "by host", "no groups"],
)
@in_virtual_time
async def test_a_new_error_is_named_after_another_service_has_filled_the_limits(monkeypatch, by, invents):
    monkeypatch.setattr(new_message_kinds, "CANDIDATES", 20)
    monkeypatch.setattr(new_message_kinds, "NAMED_KINDS", 8)
    async with AlertWorld() as world:
        chat = Chat(world)
        await add_new_errors(world, by=by, title="{error}")
        Noise(world, invents=invents).post(30)
        await sleep(2)
        world.post(LEDGER, service="billing", level="error")
        await sleep(15)

        assert chat.named_ms(LEDGER)
        assert 1 == len(chat.messages)
        assert 31 == sum(content.notification.new_kinds for content in world.receivers.received["ops"])


@in_virtual_time
async def test_a_flood_in_staging_does_not_hide_the_error_of_the_same_service_in_production(monkeypatch):
    monkeypatch.setattr(new_message_kinds, "NAMED_KINDS", 8)
    async with AlertWorld() as world:
        chat = Chat(world)
        await add_new_errors(world)
        Noise(world, service="billing").post(20, **{"sentry.environment": "staging"})
        await sleep(2)
        world.post(LEDGER, service="billing", level="error", env="production")
        await sleep(15 + EVENT_DELAY_MS / 1_000)  # The service sends events, so its line first waits for one.

        assert chat.named_ms(LEDGER)


@in_virtual_time
async def test_a_lasting_flood_holds_up_only_its_own_summary():
    async with AlertWorld() as world:
        chat, noise = Chat(world), Noise(world)
        await add_new_errors(world)
        world.post(LEDGER, service="billing", level="error")
        for _ in range(25):
            noise.post(1)
            await sleep(1)

        assert chat.named_ms(LEDGER)
        assert not chat.named_ms("storefront")
        await sleep(12)
        assert 2 == len(chat.messages)


@pytest.mark.slow
@in_virtual_time
async def test_an_incident_that_reaches_one_service_after_another_is_still_one_summary():
    async with AlertWorld() as world:
        chat = Chat(world)
        await add_new_errors(world)
        for number in range(8):
            Noise(world, invents=False, service=f"service-{number}").post(7)
            await sleep(6)
        await sleep(10)

        assert 1 == len(chat.messages)


@pytest.mark.slow
@in_virtual_time
async def test_three_servers_are_named_within_a_minute_while_a_page_sends_all_it_may_for_ten(monkeypatch):
    """The page's rate and all limits on kinds are a twentieth of the real ones."""
    for module, limit in (
        (known_kinds, "MOST_FORMS"),
        (new_message_kinds, "CANDIDATES"),
        (new_message_kinds, "NAMED_KINDS"),
        (seen_message_kinds, "STORED_DIGESTS"),
        (delivery_backlog, "GATHER_KINDS"),
    ):
        monkeypatch.setattr(module, limit, getattr(module, limit) // 20)
    per_minute = WEB_RATE * 11 // 20  # A key may send ten logs for each event.
    assert 10 * per_minute > 3 * known_kinds.MOST_FORMS
    errors = {3: ("billing", LEDGER), 290: ("mail", "the relay has refused it"), 575: ("search", "the index is gone")}
    logged_ms = {}
    async with AlertWorld() as world:
        chat, noise = Chat(world, pace="teams"), Noise(world)
        await add_new_errors(world)
        noise.post(per_minute)  # A key's budget begins full.
        for second in range(600):
            if second % 5 == 0:
                noise.post(per_minute // 12)
            if second in errors:
                service, text = errors[second]
                world.post(text, service=service, level="error")
                logged_ms[text] = now_ms()
            await sleep(1)
        await sleep(35)

    for text, at_ms in logged_ms.items():
        assert chat.named_ms(text), text
        assert chat.named_ms(text) - at_ms < 60_000, text


@pytest.mark.slow
@in_virtual_time
async def test_after_a_restart_only_the_flooding_service_waits_until_the_history_is_read(monkeypatch):
    monkeypatch.setattr(seen_message_kinds, "STORED_DIGESTS", 6)
    async with AlertWorld() as world:
        chat = Chat(world)
        await add_new_errors(world)
        Noise(world).post(20)
        world.post("no route to the bank", service="billing", level="error")
        await sleep(15)
        await world.stop("c")
        chat.messages.clear()

        world.logs["c"].table_s = 2  # The history now takes many minutes.
        world.start("c")
        Noise(world).post(20)  # These are the same errors again.
        for text in (LEDGER, "no route to the bank"):
            world.post(text, service="billing", level="error")
        await sleep(55)

        assert chat.named_ms(LEDGER)
        assert not chat.named_ms("no route to the bank")
        assert not chat.named_ms("storefront")


def test_a_flood_neither_evicts_the_known_errors_of_others_nor_keeps_them_out_of_the_stored_state(monkeypatch):
    monkeypatch.setattr(known_kinds, "MOST_FORMS", 10)
    monkeypatch.setattr(seen_message_kinds, "STORED_DIGESTS", 4)
    memory = KindMemory(1_000, {}, has_all_digests=False, by=tuple(BY_SERVICE))
    earlier, later = GroupForm(("billing", None), LEDGER), GroupForm(("mail", None), LEDGER)

    memory.add(earlier, 1)
    for number in range(30):
        memory.add(GroupForm(("storefront", str(number)), "failed"), 2 + number)
    memory.add(later, 50)

    assert len(memory.last_ms) <= 10
    assert memory.has(earlier, 60)
    assert 4 == len(memory.digests())
    assert digest(later) in memory.digests()


@in_virtual_time
async def test_the_rule_for_failed_requests_opens_few_alerts_for_a_service_that_invents_environments():
    async with AlertWorld() as world:
        world.define("r", shlex.split(RULES["failed-requests"])[0], window="4s")
        await sleep(1)
        Noise(world).post(30, copies=6, status=500)
        world.post("GET /cart", count=7, service="storefront", env="production", status=500)
        world.post("POST /pay", count=5, service="billing", status=500)
        await sleep(15)

        told = world.told("r")
        assert ["firing", "resolved"] == told["billing,None"]
        assert "storefront,production" in told
        assert 11 == len(told)


@pytest.mark.parametrize("backlog", [20, pytest.param(400, marks=pytest.mark.slow)])
@in_virtual_time
async def test_services_take_turns_at_a_destination_and_each_group_keeps_its_order(backlog):
    async with AlertWorld() as world:
        world.receivers.delay_s = 2
        world.define("r", "level=error", by=BY_SERVICE, above=0, window="2s")
        await sleep(1)
        Noise(world).post(backlog)
        await sleep(5)
        world.post(LEDGER, service="billing", level="error")
        await sleep(16)

        assert ["firing", "resolved"] == world.told("r")["billing,None"]
        senders = [content.notification.group[0] for content in world.receivers.received["ops"]]
        assert ["billing", "storefront", "billing"] == senders[senders.index("billing") :][:3]


@pytest.mark.slow
@in_virtual_time
async def test_a_long_queue_merges_only_the_new_kinds_of_the_service_that_has_filled_it(monkeypatch):
    monkeypatch.setattr(delivery_backlog, "GATHER_KINDS", 12)
    async with AlertWorld() as world:
        chat = Chat(world)
        await add_new_errors(world)
        Noise(world, invents=False).post(30)
        await sleep(1)
        world.mute("new-errors", 25)
        await sleep(11)
        for text in (LEDGER, "no route to the bank"):
            world.post(text, service="billing", level="error")
        await sleep(20)

        assert chat.named_ms(LEDGER)
        assert chat.named_ms("no route to the bank")
        assert len(world.receivers.received["ops"]) <= 14


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("modules", "limit", "query", "members"),
    [
        ([any_match], "GROUPS", "level=error", {"by": BY_SERVICE, "cooldown": "1m"}),
        ([delivery_backlog], "GATHER_GROUPS", "level=error", {"by": BY_SERVICE}),
        ([absence], "GROUPS", "level=error", {"by": BY_SERVICE, "absent": "3s"}),
        ([log_queries, table_query_condition], "GROUPS", "level=error", {"by": BY_SERVICE, "above": 0, "window": "4s"}),
        (
            [log_queries, table_query_condition],
            "GROUPS",
            "level=error | stats count() as n by @record(environment), @service | sort n desc",
            {"window": "4s"},
        ),
    ],
    ids=["any match", "queue", "absence", "threshold", "table"],
)
@in_virtual_time
async def test_a_service_gets_its_group_although_another_has_reached_the_limit(
    monkeypatch, modules, limit, query, members
):
    for module in modules:
        monkeypatch.setattr(module, limit, 6)
    monkeypatch.setattr(log_queries, "ASSURED_GROUPS", 2)
    async with AlertWorld() as world:
        world.receivers.delay_s = 3
        world.define("r", query, **members)
        await sleep(1)
        noise = Noise(world)
        for _ in range(3):
            noise.post(4, copies=2)
            await sleep(0.7)
        world.post(LEDGER, service="billing", level="error")
        await sleep(30)

        groups = world.told("r").keys()
        assert any("billing" in group for group in groups)
        assert 5 <= sum("storefront" in group for group in groups) < 12


@in_virtual_time
async def test_the_list_of_firing_groups_has_room_for_each_service(monkeypatch):
    monkeypatch.setattr(evaluator, "LISTED_GROUPS", 3)
    async with AlertWorld() as world:
        world.define("r", "level=error", by=BY_SERVICE, above=0, window="1m")
        await sleep(1)
        Noise(world).post(5)
        await sleep(2)
        world.post(LEDGER, service="billing", level="error")
        await sleep(3)

        assert ["storefront", "storefront", "billing"] == [listed.group[0] for listed in world.report("r").groups]
