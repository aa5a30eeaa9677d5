"""What earlier releases have stored of rules and deliveries is read in today's form, also after it is written back."""

import json

import msgspec
import pytest
from msgspec.structs import replace

from common.alerts import title_templates
from common.alerts.daily_digest_rows import DigestRow, notes_of, rows_of, with_rows
from common.alerts.notifications import Occasion
from common.alerts.rule_encoding import RULES
from common.alerts.rule_table import RuleTable
from common.alerts.rules import RuleEntry, RuleKind
from common.protocol.log_message import Message
from common.protocol.search import Search
from facade.alerts import validation
from facade.alerts.schema import AlertRequest
from facade.alerts.stored_rule_entries import as_replacement, with_rule
from nodes.alerts.conditions.state import condition_id
from nodes.alerts.delivery_record import FAILED_MS
from nodes.alerts.migrations.stored_deliveries import upgrade_delivery
from tests.support.alert_world import new_id
from tests.support.nodes.alert_state import delivery, progress, reader
from tests.support.notifications import NOW_MS
from tests.support.outbox import world_with_rule
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import rule_of

SEARCHES = {
    "0.3.0": ("status=502", '["and",[["equals","status","502"]]]'),
    "0.10.0": (
        'paid | extract "by <user>" | where user=*',
        (
            r'["stagedquery",["and",[["contains",2,"paid"]]],'
            r'[[0,"by (?P<g0>[^\\r\\n]*)",["user"],["and",[["contains","user",""]]]]]]'
        ),
    ),
}


def parsed_rule(name, query, **body):
    return validation.rule(name, AlertRequest(query=query, notify="ops", **body), None, has_topics=False)


def stored_and_read(rule):
    """The entry of a rule, its text, and the entry that is read from that text."""
    stored = RuleEntry(name=rule.name, version="1", rule=rule, origin="1")
    ((read, text),) = RULES.decode([RULES.encode(stored)])
    return stored, text, read


def test_a_search_of_0_3_0_is_read_as_its_query_is_parsed_today():
    query, tree = SEARCHES["0.3.0"]
    today = parsed_rule("r", query)

    _, _, read = stored_and_read(replace(today, search=Search(tree=tree)))

    assert today.search == read.rule.search


@pytest.mark.parametrize(("query", "tree"), SEARCHES.values(), ids=SEARCHES)
def test_an_earlier_search_does_not_restart_its_rule_when_it_is_read_copied_or_saved_again(query, tree):
    today = parsed_rule("r", query, absent="1m")

    stored, text, read = stored_and_read(replace(today, search=Search(tree=tree)))

    assert condition_id(stored, stored.rule) == condition_id(read, read.rule)
    assert text == RULES.encode(read)
    assert read.rule == as_replacement(today, read)


def test_an_earlier_search_is_kept_until_the_query_is_edited():
    query, tree = SEARCHES["0.3.0"]
    _, _, read = stored_and_read(replace(parsed_rule("r", query, absent="1m"), search=Search(tree=tree)))

    def saved(rule):
        return RuleTable([RULES.encode(with_rule(read, as_replacement(rule, read), "2", "", NOW_MS))]).entries["r"]

    titled, edited = (
        saved(parsed_rule("r", query, absent="1m", title="Gone")),
        saved(parsed_rule("r", "x", absent="1m")),
    )

    assert condition_id(read, read.rule) == condition_id(titled, titled.rule)
    assert parsed_rule("r", "x").search == edited.rule.search
    assert "2" == edited.revision


@pytest.mark.parametrize(
    ("flags", "knew_texts"), [({}, True), ({"per_frame": True}, True), ({"per_kind": True}, False)]
)
def test_a_rule_that_knew_errors_by_their_text_stays_such_a_rule_after_an_edit(flags, knew_texts):
    stored = {
        "name": "r",
        "query": "",
        "notify": ["ops"],
        "search": ["", [], f"[{OPTIONS_TAG},0,0,5000,null]"],
        **flags,
    }
    text = msgspec.json.encode({"type": "rule", "name": "r", "version": "1", "rule": stored}).decode()
    read = RuleTable([text]).entries["r"]

    edited = RULES.encode(with_rule(read, parsed_rule("r", "x", new="1d"), "2", "", NOW_MS))

    assert knew_texts == read.knew_texts
    assert knew_texts == RuleTable([edited]).entries["r"].knew_texts


DISK = '["and",[["contains",2,"disk"]]]'
OPTIONS_TAG = '"delay, for and new need a release after 0.4.0"'
DIGEST_FIELD = "a digest needs a release after 0.6.0"
# The query and the options of a rule, and the members in which releases up to 0.11.0 have stored them.
WRAPPED_OPTIONS = [
    (
        "disk",
        {"above": 5, "window": "1m", "delay": "10s", "lasting": "2m"},
        {"search": ["", [], f"[{OPTIONS_TAG},10000,120000,0,{DISK}]"], "above": 5, "window_ms": 60_000},
    ),
    (
        "",
        {"new": "1d"},
        {
            "search": ["", [], f'[{OPTIONS_TAG},0,0,86400000,["skip_ignored needs a release after 0.8.0",null]]'],
            "per_kind": True,
        },
    ),
    (
        "disk",
        {"changes": "08:00", "tz": "UTC"},
        {"search": ["", [[DIGEST_FIELD, "08:00"], [DIGEST_FIELD, "UTC"]], DISK]},
    ),
    (
        "",
        {"status": "2m"},
        {
            "search": ["", [], '["status needs a release after 0.8.0",120000,["and",[["not",["and",[]]]]]]'],
            "by": ["subject"],
        },
    ),
]


@pytest.mark.parametrize(("query", "options", "members"), WRAPPED_OPTIONS)
def test_the_options_that_were_stored_inside_a_search_are_read_and_survive_a_copy(query, options, members):
    stored = {"name": "r", "query": query, "notify": ["ops"], **members}
    text = msgspec.json.encode({"type": "rule", "name": "r", "version": "1", "rule": stored}).decode()

    ((read, _),) = RULES.decode([text])
    ((copy, _),) = RULES.decode([RULES.encode(read)])

    assert read.rule == as_replacement(parsed_rule("r", query, **options), read)
    assert copy == read
    assert "a release after" not in RULES.encode(read)
    assert not read.knew_texts


def test_a_rule_with_an_invalid_search_is_still_read():
    stored, _, read = stored_and_read(rule_of(search=Search(tree='["of a later release"]')))

    assert stored == read


def test_the_default_title_of_a_rule_of_setup_is_neither_stored_nor_a_change():
    rule = parsed_rule("log-backup", "@service=threefold-backup", absent="26h")

    _, text, read = stored_and_read(rule)

    assert "no backup" in title_templates.template_of(read.rule)
    assert text == RULES.encode(read)
    assert read.rule == as_replacement(rule, read)


def test_a_removed_rule_of_setup_keeps_its_default_title_in_its_deliveries():
    end = delivery(1, earlier=parsed_rule("log-backup", "@service=threefold-backup", absent="26h"))

    upgrade_delivery(end, None, is_for_pager=False)

    assert "no backup" in title_templates.template_of(end.earlier)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_the_extended_members_of_a_commit_of_0_4_0_are_read():
    world = world_with_rule()
    store, entry = await reader(world), world.rules()["r"]
    commit = {
        "progress": [],
        "parcels": [delivery(1)],
        "extended": [delivery(2)],
        "extended_progress": [progress(entry, new_id())],
    }
    chunk = {"type": "part", "commit": new_id(), "number": 0, "parts": 1, "text": msgspec.json.encode(commit).decode()}
    world.logs["c"].append([Message(new_id(), json.dumps(chunk, separators=",:"), topic=RULES.topic)])

    assert [delivery(1), delivery(2)] == await store.read()
    assert commit["extended_progress"][0] == store.progress(entry)


def test_the_whole_lines_in_a_waiting_digest_become_headlines():
    texts = dict.fromkeys(("finding", "summary", "began", "since", "until", "query", "id"), "x")
    row = DigestRow(title="disk <*> full", service=None, host=None, important=True, **texts)
    waiting = delivery(1, kind=RuleKind.ANY)
    rows = [replace(row, title="2026-01-01 08:00:00 ERROR disk <*> full"), row]
    waiting.notification = with_rows(waiting.notification, rows, ["A note."])

    upgrade_delivery(waiting, None, is_for_pager=False)

    assert [row, row] == rows_of(waiting.notification)
    assert ["A note."] == notes_of(waiting.notification)


def test_a_failure_of_0_3_0_is_listed_for_a_day_after_its_day_of_retries():
    failed = delivery(1, state="failed")

    upgrade_delivery(failed, None, is_for_pager=False)

    assert failed.has_failed_lately(NOW_MS + 2 * FAILED_MS - 1)
    assert not failed.has_failed_lately(NOW_MS + 2 * FAILED_MS)


@pytest.mark.parametrize(("notify", "routed"), [(("ops", "chat"), ("ops", "chat")), (("chat",), ())])
def test_a_delivery_of_0_3_0_counts_as_routed_unless_its_destination_was_replaced(notify, routed):
    pending = delivery(1)

    upgrade_delivery(pending, rule_of(notify=notify), is_for_pager=False)

    assert routed == pending.routed


@pytest.mark.parametrize(("is_for_pager", "state_of_end"), [(True, "gathered"), (False, "pending")])
def test_a_state_whose_key_0_4_0_has_erased_opens_and_ends_no_alert_at_a_pager(is_for_pager, state_of_end):
    firing, end = delivery(1, had_values=True), delivery(2, Occasion.RESOLVED, had_values=True)

    for stored in (firing, end):
        upgrade_delivery(stored, None, is_for_pager=is_for_pager)

    assert is_for_pager == firing.notification.is_over
    assert state_of_end == end.state
