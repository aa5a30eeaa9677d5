"""A duration has the same spellings wherever it is typed: in parameters, rules, LogQL, flags, queries and the page."""

import itertools

import pytest

from common import ids
from common.protocol.log_message import Message
from common.query.syntax import parser
from common.text import durations
from facade.alerts import validation
from facade.alerts.schema import AlertRequest
from facade.api import query_string
from facade.query import counts, read_from_position, table_handler
from scripts.command_line import program
from tests.support.duration_spellings import (
    DAY_MS,
    MISTAKES,
    SPELLINGS_MS,
    YEAR_MS,
    assert_answers_mistakes_with_an_example,
    assert_reads_every_spelling,
)
from tests.support.javascript import results_in_page
from tests.support.selection.cases import quick_only

NOW_MS = 1_795_507_200_000


def rule_ms(member, **others):
    def read(text):
        body = AlertRequest(query="disk", notify="ops", **others, **{member: text})
        return getattr(validation.rule("a", body, None, has_topics=False), f"{member}_ms")

    return read


def flag_ms(command, flag):
    (option,) = (option for option in program.main.commands[command].params if flag in option.opts)
    return lambda text: 1_000 * option.type.convert(text, option, None)


# For each door: a function that reads a text as milliseconds, and the shortest and longest duration that it allows.
DOORS = {
    "from and to": (lambda text: NOW_MS - query_string.ms_of(text, "from", NOW_MS * 10**6), 0, YEAR_MS),
    "step of counts": (lambda text: counts.parse({"step": text}).request.step_ms, 1_000, YEAR_MS),
    "step of a table": (lambda text: table_handler.parse({"step": text}).table.plan.step_ms, 1, YEAR_MS),
    "wait": (lambda text: 1_000 * read_from_position.wait_s({"wait": text}), 0, 60_000),
    "cooldown": (rule_ms("cooldown"), 0, YEAR_MS),
    "window": (rule_ms("window", above=1), 1_000, DAY_MS),
    "every": (rule_ms("every", above=1, window="1d"), 60_000, DAY_MS),
    "absent": (rule_ms("absent"), 1_000, YEAR_MS),
    "remind": (rule_ms("remind", absent="1h"), 1_000, YEAR_MS),
    "mute": (lambda text: validation.duration_ms(text, "a mute"), 0, YEAR_MS),
    "send --retry": (flag_ms("send", "--retry"), 0, YEAR_MS),
    "top --seconds": (flag_ms("top", "--seconds"), 100, YEAR_MS),
    "bench --seconds": (flag_ms("bench", "--seconds"), 100, 600_000),
}


@pytest.mark.parametrize("door", DOORS)
def test_every_door_reads_every_spelling_within_its_limits(door):
    assert_reads_every_spelling(DOORS[door])


@pytest.mark.parametrize("door", DOORS)
def test_every_door_answers_a_mistake_with_an_example(door):
    assert_answers_mistakes_with_an_example(DOORS[door])


def test_fields_have_the_same_spellings_but_no_years():
    for text, expected_ms in SPELLINGS_MS.items():
        if text != "1y":
            assert expected_ms / 1_000 == parser.parse(f'took>"{text}"').bound, text
    assert durations.seconds("1y") is None


@pytest.mark.parametrize("door", ["wait", "cooldown", "mute", "send --retry"])
def test_a_bare_number_is_in_seconds_where_it_always_was(door):
    assert 2_500 == DOORS[door][0]("2.5")


def test_a_capital_m_is_minutes_only_in_a_time():
    """Earlier releases took it there. As a step or a window, it is more likely meant as months."""
    assert 300_000 == DOORS["from and to"][0]("5M")
    assert durations.typed_ns("5M") is None


@pytest.mark.parametrize(("step", "expected"), [("1500ms", [3, 3, 2]), ("1h30m", [8])])
def test_counts_and_tables_have_the_same_steps(system, http, step, expected):
    begin_ms = 1_767_225_600_000
    system.store([Message(ids.id_at((begin_ms + 500 * number) * 10**6, number), "text") for number in range(8)])
    counted = http.simulate_get("/v1/counts", params={"step": step}).json["counts"]
    rows = http.simulate_get("/v1/table", params={"step": step}).json["rows"]

    assert expected == [each["messages"] for each in counted]
    assert rows == [[each["time"], each["messages"]] for each in counted]


@pytest.mark.needs("node")
@pytest.mark.parametrize("length", quick_only([3], [3, 4]))
def test_the_page_reads_the_same_durations(length):
    pieces = ["", "1", "2.5", ".", " ", "e2", "+", "-", "m", "M", "h", "s"]
    texts = [*SPELLINGS_MS, *MISTAKES, *map("".join, itertools.product(pieces, repeat=length))]
    texts += [f"3{spelled}" for unit in durations.TYPED_NANOSECONDS for spelled in (unit, unit.upper())]
    expected = [(durations.typed_ns(text) or 0) / 10**6 for text in texts]

    assert expected == results_in_page("durations.js", "durationMs", texts)
