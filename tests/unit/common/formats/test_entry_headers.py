"""Where notices and the lines of detected formats begin an entry, and which time that gets."""

from types import SimpleNamespace

import pytest

from common.formats.line_joiner import NOTICE_CHARACTERS, EntryJoiner, are_undated_texts, doubtful_parts
from common.formats.lines.catalog import FormatCatalog
from common.formats.lines.format_schema import FormatDescription
from common.formats.timestamps import Timestamps
from common.query.levels.log_levels import level_of

START_S = 1_762_243_200
RECORD_TIMES_NS = {f'{{"s": {seconds}}}': (START_S + seconds) * 10**9 for seconds in (1, 7)}
WARNING = "shop.py:3: UserWarning: old"
REQUEST = "Not Found: /a"
TRACE = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\nKeyError: 7'
SCRIPT = TRACE.replace("in f", "in <module>")
PRINTED = "TypeError: x\n    at f (/a.js:1:2)"
BECAUSE = "The above exception was the direct cause of the following exception:"
FAILED = "2025-11-04 08:00:00 ERROR failed"
HAPROXY = "192.0.2.7:4022 [04/Nov/2025:08:00:00.000] db postgres/a 0/1/5000 212 cD 1/1/0/0/0 0/0"
NLOG = "25-11-4 08:00:07.0|Info|Shop|up"
NLOG_DETAIL = "[v4.0] ERROR no"


def dated(seconds):
    return f"2025-11-04 08:{seconds // 60:02}:{seconds % 60:02} INFO up"


def joiner_for(service="", chosen="", **tables):
    catalog = FormatCatalog({name: FormatDescription(**keys) for name, keys in tables.items()})
    formats = SimpleNamespace(
        catalog=catalog,
        is_active=bool(chosen),
        detects=catalog.detects,
        of_line=lambda _: catalog.named(chosen) if chosen else None,
        detected_for=lambda _: catalog.detected([service]),
    )
    return EntryJoiner(Timestamps(), RECORD_TIMES_NS.get, level_of, formats=formats)


def joined(joiner, texts):
    """The text of each entry, and its seconds since START_S."""
    entries = [entry for line in "\n".join(texts).split("\n") for entry in joiner.add(line)] + joiner.flush()
    return [(text, time_ns and time_ns // 10**9 - START_S) for text, time_ns in entries]


@pytest.mark.parametrize(
    ("service", "entries"),
    [
        ("", {dated(0): 0, WARNING: 0, dated(60): 60}),
        ("", {dated(0): 0, f"{WARNING}\n  pay()": 61, "npm WARN old\n  since 2": 61, dated(61): 61}),
        ("", {dated(0): 0, REQUEST: 1, "Forbidden (CSRF cookie not set.): /a": 1, dated(1): 1}),
        ("shop", {dated(0): 0, REQUEST: 900, dated(900): 900}),
        ("django", {dated(0): 0, f"Internal Server Error: /a\n{TRACE}": 900, dated(900): 900}),
        ("", {dated(9): 9, REQUEST: 9, dated(1): 1}),
        ("", {WARNING: 1, dated(1): 1, "INFO: up": 1, dated(99): 99}),
        ("", {dated(0): 0, REQUEST: 7, '{"s": 7}': None, WARNING: 7}),
        ("", {dated(0): 0, REQUEST + "a" * NOTICE_CHARACTERS: 0, REQUEST: 1, dated(1): 1}),
        ("", {dated(0): 0, "OpenJDK 64-Bit Server VM warning: old": 0, f"{dated(1)}\nNot Found: ann": 1}),
        ("", {dated(0): 0, f"Invalid HTTP_HOST header: 'a'\n{TRACE}": 0, REQUEST: 0, TRACE: 0}),
        ("", {"PHP Warning: old": None, TRACE: None}),
        ("", {f"WARNING:shop:late\nshop.Gone: x\n{BECAUSE}\n{TRACE}": None}),
        ("", {f"ERROR:shop:late\nin a task\n{TRACE}": None}),
        ("", {"ERROR:shop:late": None, "in a task": None, PRINTED: None}),
        ("", {f"INFO:shop:late\n{TRACE}": None, "level=info msg=up": None, TRACE: None}),
        ("", {f"{dated(0)}\nplain": 0, TRACE: 0}),
        ("", {f"{FAILED}\nplain": 0, SCRIPT: 0, f"{FAILED}\n{SCRIPT}": 0}),
        ("", {FAILED: 0, "Killed": 0}),
        ("", {FAILED: 0, f"cannot pay: {PRINTED}": 0}),
        ("", {f"{dated(0)}\n  Error: 0": 0, dated(1): 1, "  Error: x\n      at f (/a.js:1:2)": 1}),
        ("", {"INFO cart:\n{\n  a: 1\n}": None, "INFO SELECT a\nFROM b": None, "INFO up": None, "FROM c": None}),
        ("", {"cart = [\n  1\n]": None, "plain": None}),
        ("", {"[debug] [2025-11-04T08:00:01Z] asked": 1, "[info] serving": 1, "[Warning] slow": 1}),
        ("", {f"{dated(0)} settings:\n[debug]\nport = 7": 0}),
        ("mosquitto", {f"{START_S}: up": 0, f"{START_S + 3}: up": 3}),
        ("haproxy", {"npm WARN old": 5, HAPROXY: 0, "INFO: up": 5, dated(8): 8, "INFO: on": 8}),
        ("haproxy", {f"2025-11-04T08:00:09Z web haproxy[1]: {HAPROXY}": 9}),
        ("sonarr", {'{"s": 1}': None, f"{NLOG}\n{NLOG_DETAIL}": 7, "[Info] Shop: up": 7}),
        ("sonarr", {f"{NLOG}\nplain": 7, "INFO: up": 7, NLOG_DETAIL: 7}),
        ("sonarr", {"tv-1  | [Info] Shop: up": None, f"db-1  | {NLOG_DETAIL}": None}),
    ],
)
def test_each_header_begins_an_entry_with_the_likeliest_time(service, entries):
    assert joined(joiner_for(service), entries) == list(entries.items())


def test_notices_wait_together_for_the_next_time_but_only_in_a_file():
    joiner = joiner_for()
    assert not any(map(joiner.add, [WARNING, "  pay()", REQUEST, REQUEST]))
    assert joiner.waiting_lines == 4
    joiner.flush()
    assert joiner.waiting_lines == 0

    stream = EntryJoiner(None)
    assert [len(stream.add(line)) for line in (WARNING, REQUEST)] == [0, 1]


@pytest.mark.parametrize(("service", "line", "seconds"), [("haproxy", HAPROXY, 5), ("mosquitto", f"{START_S}: up", 0)])
def test_the_first_lines_get_the_time_at_which_a_later_one_was_written(service, line, seconds):
    joiner = joiner_for(service)
    joiner.look_ahead(["starting", line])
    assert joined(joiner, ["starting"]) == [("starting", seconds)]


def test_a_guess_extends_no_record_of_a_chosen_or_confirmed_format():
    lines = ["2025-11-04 08:00:07.0|INFO|Shop|up", NLOG_DETAIL]
    assert len(joined(joiner_for("sonarr", chosen="haproxy"), lines)) == 2
    assert len(joined(joiner_for("sonarr", nlog={"base": "nlog"}), lines)) == 2
    assert len(joined(joiner_for("sonarr", haproxy={}), lines)) == 1


@pytest.mark.parametrize(
    "parts",
    [
        [f"{WARNING}\n\n  pay()"],
        [WARNING, "backup done\n  7 files"],
        [WARNING],
        [FAILED, SCRIPT],
        [dated(0), TRACE],
        [dated(0), "plain"],
        ["INFO up", '  File "a.py", line 1, in f'],
        [f"INFO {PRINTED}"],
        ["INFO up\nplain"],
        [f"plain\n{TRACE}"],
        [f"{dated(0)} SELECT a\nFROM b"],
        ["Internal Server Error: /a", TRACE],
        [f"ERROR: failed\n{TRACE}"],
    ],
)
def test_what_follows_a_header_is_doubtful_unless_that_has_announced_it(parts):
    assert doubtful_parts("\n".join(parts), level_of) == parts


def test_a_crash_is_found_among_plain_texts():
    assert are_undated_texts(["up", "gone"])
    assert not are_undated_texts(["up", "a.rb:1:in `f': Gone"])


def test_a_trace_or_a_crash_below_the_line_of_a_format_is_doubtful():
    for below in (TRACE, "Killed"):
        assert doubtful_parts(f"up\n{below}", level_of, is_logged=True) == ["up", below]


def test_a_loose_pattern_gives_its_level_but_takes_no_line_of_a_trace():
    shop = {"pattern": ("<rank> <msg>",), "level_field": "rank", "levels": {"!": "error"}}
    for texts in ([f"! late\n{SCRIPT}"], ["- up", SCRIPT]):
        assert [text for text, _ in joined(joiner_for(chosen="shop", shop=shop), texts)] == texts
