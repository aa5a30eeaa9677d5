"""What a rule for new kinds remembers, how it reads the past, and when it reports."""

import asyncio

import pytest

from common.alerts.notifications import FLOOD_KINDS
from common.error_tracking.known_kinds import FormRow, GroupForm, MessageKind
from common.errors import TableLimitError
from nodes.alerts.conditions.state import MatchRange, digest
from nodes.alerts.error_tracking import message_kind_history, seen_message_kinds
from nodes.alerts.error_tracking.message_kind_history import PastForms
from nodes.alerts.error_tracking.new_message_kind_reporting import RecentReports
from nodes.alerts.error_tracking.seen_message_kinds import KindMemory
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import DB, HOUR, MINUTE, SECOND, START, WEB, rule_of

FULL, LOST = GroupForm(DB, "disk full"), GroupForm(DB, "connection lost")


def kind(text, group=DB):
    return MessageKind(text, [GroupForm(group, text)])


def test_a_complete_state_alone_decides_which_forms_have_occurred():
    memory = KindMemory(HOUR, {digest(FULL): START}, has_all_digests=True)
    for key in (FULL, LOST):
        memory.learn(FormRow(key, 1, START + 1, START + 1), None)

    assert {FULL: START} == memory.last_ms


@pytest.mark.parametrize(
    ("row", "known"),
    [
        pytest.param(FormRow(FULL, 2, 10, 20), {FULL: 20}, id="before them"),
        pytest.param(FormRow(FULL, 2, 50, 60), {}, id="only they"),
        pytest.param(FormRow(FULL, 2, 10, 60), {FULL: 10}, id="an older one too"),
        pytest.param(FormRow(FULL, 3, 50, 60), {FULL: 50}, id="one more"),
    ],
)
def test_late_messages_that_arrived_while_the_past_was_read_are_not_the_past(row, known):
    memory = KindMemory(HOUR, {}, has_all_digests=False)
    memory.learn(row, MatchRange(2, (), 50, 61))

    assert known == memory.last_ms


def test_the_oldest_digests_are_stored_until_they_expire(monkeypatch):
    monkeypatch.setattr(seen_message_kinds, "STORED_DIGESTS", 2)
    memory = KindMemory(HOUR, {"inherited": 10}, has_all_digests=False)
    memory.add(LOST, 30)
    memory.add(FULL, 20)
    assert not memory.fits_in_state
    assert {"inherited": 10, digest(FULL): 20} == memory.digests()

    memory.expire(15)
    assert memory.fits_in_state
    assert {digest(FULL): 20, digest(LOST): 30} == memory.digests()


def test_new_kinds_are_gathered_for_2_quiet_seconds_and_at_most_15():
    reports = RecentReports(HOUR)

    assert START + 5 * SECOND == reports.due_ms([START, START + 3 * SECOND], 0, START)
    assert START + 7 * SECOND == reports.due_ms([START], START + 5 * SECOND, START)
    assert START + 15 * SECOND == reports.due_ms([START, START + 14 * SECOND], 0, START)


def test_a_flood_is_gathered_for_longer_and_includes_the_reports_of_five_minutes():
    reports, came_ms = RecentReports(HOUR), [START] * FLOOD_KINDS
    assert START + 2 * SECOND == reports.due_ms(came_ms, 0, START)

    reports.add(kind("disk full"), START - 5 * MINUTE + 1)
    assert START + 10 * SECOND == reports.due_ms(came_ms, 0, START)
    assert START + 2 * SECOND == reports.due_ms(came_ms, 0, START + 1)


def test_a_third_variant_is_not_reported_for_an_hour_unless_it_names_a_trouble_or_has_another_group():
    reports = RecentReports(24 * HOUR)
    for name in ("ftp", "ssh"):
        reports.add(kind(f"the job for {name} has finished"), START)
    third = kind("the job for mail has finished")
    others = [kind("the job for error has finished"), kind(third.template, WEB), kind("disk full")]
    reports.expire(START + HOUR - 1)
    assert others == reports.worth_reporting([third, *others])

    reports.expire(START + HOUR)
    assert [third] == reports.worth_reporting([third])


class NarrowTables:
    """Refuses the tables of more than five minutes. Each other one has a row with its span."""

    async def forms(self, _rule, span, _limit):
        if span[1] - span[0] > 5 * MINUTE:
            raise TableLimitError("too many rows")
        return [FormRow(FULL, 1, *span)]


@in_virtual_time
async def test_the_past_is_read_without_gaps_newest_first_and_held_for_two_rounds():
    past = PastForms(START - 20 * MINUTE, START)
    await past.read(NarrowTables(), rule_of())
    ends, starts = [row.last_ms for row in past.rows], [row.first_ms for row in past.rows]

    assert [START, *starts] == [*ends, START - 20 * MINUTE]
    assert not past.is_read, "its rows have not been taken"
    past.count_round()
    assert past.is_held
    past.count_round()
    assert not past.is_held


class CrowdedTables:
    """Each second has a form. A table has as many as its limit allows."""

    async def forms(self, _rule, span, limit):
        return [FormRow(FULL, 1, time_ms, time_ms) for time_ms in range(*span, SECOND)][:limit]


@in_virtual_time
async def test_a_slice_of_the_past_that_reaches_the_limit_of_rows_is_read_again_in_parts(monkeypatch):
    monkeypatch.setattr(message_kind_history, "SLICE_ROWS", 200)
    past = PastForms(START - 10 * MINUTE, START)
    await past.read(CrowdedTables(), rule_of())

    assert 600 == len(past.rows)


def test_a_report_hides_variants_for_no_longer_than_the_duration_of_its_rule():
    reports, third = RecentReports(MINUTE), kind("the job for mail has finished")
    for name in ("ftp", "ssh"):
        reports.add(kind(f"the job for {name} has finished"), START)
    reports.expire(START + MINUTE)

    assert [third] == reports.worth_reporting([third])


class SlowTables:
    """Each table takes the next of these seconds, and has so many rows. It notes the minutes that each one spans."""

    def __init__(self, seconds, rows=0):
        self.minutes = []
        self._seconds, self._rows = iter(seconds), rows

    async def forms(self, _rule, span, _limit):
        self.minutes.append((span[1] - span[0]) / MINUTE)
        await asyncio.sleep(next(self._seconds, 1))
        return [FormRow(FULL, 1, *span)] * self._rows


@pytest.mark.parametrize(
    ("seconds", "rows", "minutes"),
    [
        pytest.param([0, 0], 0, [10, 40, 160], id="quick"),
        pytest.param([0, 0], 5_000, [10, 10, 10], id="many forms"),
        pytest.param([0, 2], 0, [10, 40, 40], id="slow"),
        pytest.param([0, 5], 0, [10, 40, 10], id="very slow"),
        pytest.param([5, 5], 0, [10, 10, 10], id="very slow from the start"),
    ],
)
@in_virtual_time
async def test_the_slices_of_the_past_grow_while_they_are_quick_and_small(seconds, rows, minutes):
    past, tables = PastForms(START - 24 * HOUR, START), SlowTables(seconds, rows)
    while len(tables.minutes) < len(minutes):
        await past.read(tables, rule_of())

    assert minutes == tables.minutes


@in_virtual_time
async def test_a_slice_of_one_second_is_taken_even_if_it_is_full(monkeypatch):
    monkeypatch.setattr(message_kind_history, "SLICE_ROWS", 1)
    past = PastForms(START - 2 * SECOND, START)
    await past.read(SlowTables([0] * 20, rows=1), rule_of())

    assert 2 == len(past.rows)


@in_virtual_time
async def test_a_slice_of_one_second_that_is_refused_is_an_error():
    class RefusingTables:
        async def forms(self, *_):
            raise TableLimitError("too many rows")

    with pytest.raises(TableLimitError):
        await PastForms(START - HOUR, START).read(RefusingTables(), rule_of())


def test_of_three_rewordings_that_come_together_only_two_are_reported():
    kinds = [kind(text) for text in ("backup job done", "backup: job done", "done (backup job)")]

    assert kinds[:2] == RecentReports(HOUR).worth_reporting(kinds)


@pytest.mark.parametrize(("first_word", "count"), [("removing", 1), ("invalid", 3)])
def test_forms_of_two_words_are_one_kind_unless_they_name_a_trouble(first_word, count):
    kinds = [kind(f"{first_word} {word}") for word in ("ftp", "ssh", "mail")]

    assert count == len(RecentReports(HOUR).worth_reporting(kinds))
