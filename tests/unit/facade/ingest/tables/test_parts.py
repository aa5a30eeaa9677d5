"""A collected record that does not fit a message or a chunk is stored in parts."""

from unittest.mock import ANY

import pytest

from tests.support.bodies import EARLIER, TIME, TIME_S, chunk, collect, collect_chunks, compact
from tests.support.tables import ARRIVAL, Answer, Having, Stored, table

PART = "threefold.part"
LIMITS = {"message_bytes": 1_024, "fields": 16, "fields_bytes": 4_096}
LONG = "ERROR " + "word " * 499 + "end"
FIRST, SECOND = f"{EARLIER} INFO started", f"{TIME} ERROR failed"
FRAME = "\tat App.main(App.java:1)"
DUMP = "x" * 5_000


def small(*lines, **members):
    return collect(*lines, **members).under(**LIMITS)


def part(number, text=ANY, time=ANY):
    return Stored(text, time, Having(**{PART: number}))


LONG_TRACE = ["ERROR failed", *[f"\tat A.b(A.java:1) \tat {'a' * 20_000}(A.java:1)"] * 4]
PRINTED = {"__REALTIME_TIMESTAMP": f"{TIME_S}000000", "_STREAM_ID": "a"}
IMPORTANT = {f"{prefix}{name}": 1 for prefix in ("", "@", "_", "dd.") for name in ("level", "lvl", "app", "service")}

test_a_record_is_divided_only_if_it_does_not_fit = table(
    {
        "it just fits": (small("a" * 1_024), Stored("a" * 1_024, fields={})),
        "one byte more": (small("a" * 1_025), part("1/2"), part("2/2")),
        "among others": (
            small({"msg": "a"}, {"msg": LONG}, {"msg": "b"}),
            *map(part, (None, "1/3", "2/3", "3/3", None)),
        ),
        "shared fields and defaults": (
            small({"msg": "a", "n": 1}, fields={"app": "shared"}, query="field.app=x&field.env=prod"),
            Stored(fields={"n": 1, "app": "shared", "env": "prod"}),
        ),
        "a long trace": (collect(*LONG_TRACE), part("1/2"), part("2/2")),
        "a long trace in the journal": (
            collect(entries=[PRINTED | {"MESSAGE": text} for text in LONG_TRACE]),
            part("1/2"),
            part("2/2"),
        ),
        "it only looks like a part": (small({"msg": "a", PART: "1/2"}), part("1/2", "a")),
        "its text has the large field": (
            collect({"dump": "x" * 900, "n": 1}).under(fields_bytes=600),
            Stored(Having("x" * 900), fields={"n": 1}),
        ),
        "the rest has room for small fields": (
            small({"msg": "a"} | {f"f{n}": n for n in range(20)}),
            Stored("a", raw=Having("threefold.rest", "f19")),
        ),
        "no room for a rest": (
            small({"msg": "failed"} | IMPORTANT | {"user": "ada"}),
            Stored(fields=Having(user=None)),
            Having("user: ada"),
        ),
        "no room for any field": [
            (collect({"msg": "a"} | dict.fromkeys("abcd", "x" * 100)).under(**limit), part(None, "a"))
            for limit in ({"fields": 3}, {"fields_bytes": 256})
        ],
        "a name that would be truncated": (collect({"msg": "failed", "n" * 4_097: 1}), "failed", "n" * 4_097 + ": 1"),
        "shared fields count": (
            small({"msg": "failed", "sql": "x" * 1_500}, fields={"pod": "p" * 3_000}),
            Stored(fields=Having(sql=None)),
            Having("sql: x"),
            part("3/3"),
        ),
        "it is dropped whole": (small(LONG, query="drop=end"), Answer(dropped=1)),
    }
)

test_later_parts_can_be_found_like_the_first = table(
    {
        "the time, the small fields and the level": (
            small({"msg": LONG, "time": TIME, "service": "web", "sql": "x" * 500}),
            Stored(fields=Having("sql")),
            Stored(key=Having(".2")),
            Stored(ANY, TIME, {"service": "web", "level": "error", PART: "3/3"}, key=Having(".3")),
        ),
        "the level by its usual name": (
            small({"msg": LONG, "severity": "warn"}),
            ANY,
            ANY,
            Stored(fields={"severity": "warn", "level": "warn", PART: "3/3"}),
        ),
        "important fields first, within an eighth": (
            small({"msg": "x" * 1_100, "a": "x" * 60, "b": "y" * 60, "c": 1, "service": "web"}),
            ANY,
            Stored(fields={"a": "x" * 60, "c": 1, "service": "web", PART: "2/2"}),
        ),
    }
)


@pytest.mark.parametrize(
    ("members", "kept", "text"),
    [
        ({"msg": LONG, "k": {"dump": "x" * 2_500}}, {"k.dump"}, LONG),
        ({"msg": "failed", "dump": DUMP, "sql": "y" * 2_000, "user": "ada"}, {"sql", "user"}, f"faileddump: {DUMP}"),
        ({"dump": DUMP}, set(), compact({"dump": DUMP})),
        ({"msg": "failed", "n" * 200: 1, "dump": DUMP}, set(), Having(f"failed{'n' * 200}: 1", DUMP)),
    ],
    ids=["fields that fit", "a large field", "the text has it", "a long name"],
)
def test_what_the_first_part_cannot_keep_follows_as_text(log, members, kept, text):
    outcome = log.send(small(members))

    assert {*kept, PART} == outcome.records[0].fields.keys()
    assert text == "".join(outcome.texts)


@pytest.mark.parametrize(
    "fields",
    [
        {f"f{number}": f"{number}-" * 100 for number in range(30)},
        {f"f{number}": number for number in range(30)} | {"dump": "x" * 5_000},
        {"n" * 3_000: 1, "dump": "x" * 100},
    ],
    ids=["large", "many", "long name"],
)
def test_each_part_fits_a_message_and_no_field_is_lost(log, fields):
    outcome = log.send(small({"msg": "failed"} | fields | {"level": "error"}))

    for record in outcome.records:
        assert record.fields.keys().isdisjoint(("threefold.cut", "threefold.dropped"))
        assert "error" == record.fields["level"]
    for name in fields.keys() - outcome.records[0].fields.keys():
        assert f"{name}: {fields[name]}" in "".join(outcome.texts)


LINE = f"{SECOND} one two three"
TRACE = f"{SECOND}\n{FRAME}\n{FRAME}\n"
# The bytes that each chunk adds to a file, and the records of all of them. Each but the last is at its limit.
CUTS = {
    "a line": (
        [LINE, f" four\n{FIRST}"],
        part("1/?", f"{SECOND} one two "),
        part("2/2", "three four", TIME),
        Stored(FIRST, fields={}),
    ),
    "through a whole chunk": ([LINE, " four five six", " end"], part("1/?"), part("2/?"), part("3/3")),
    "blanks at the cut": ([f"{SECOND} one two   ", "\n"], part("1/?"), part("2/2", Having("two"))),
    "a trace": (
        [f"{TRACE}\tat", f" A.b(A.java:1)\n{FIRST}"],
        part("1/?"),
        part("2/2", time=TIME),
        Stored(FIRST, fields={}),
    ),
    "the rest of a line has no fields and no time": (
        ["start one two three", " user=eve"],
        part("1/?"),
        Stored("three user=eve", ARRIVAL, {PART: "2/2"}),
    ),
    "it only starts like a dated line": (
        [f"{LINE} {EARLIER}", " up\n" + f"{FIRST}\n" * 9],
        part("1/?"),
        part("2/2", f"{EARLIER} up", TIME),
        *[FIRST] * 9,
    ),
    "only the start decides about a drop": ([LINE, " noise"], part("1/?"), part("2/2")),
    "a dropped line": ([f"{SECOND} noise two three", " four five six seven", f"\n{FIRST}"], FIRST),
    "its end": ([f"{SECOND} noise two three", "\n"],),
    "a dropped trace that goes on in a long line": (
        [TRACE.replace("failed", "noise") + "\tat", " one two three", f"\n{FIRST}"],
        FIRST,
    ),
}


@pytest.mark.parametrize("name", CUTS)
def test_a_record_continues_in_the_next_chunk(log, name):
    additions, *expected = CUTS[name]
    data = ""
    state = {}
    records = []

    for number, addition in enumerate(additions, 1):
        data += addition
        end = "close" if number == len(additions) else "limit"
        outcome = log.send(collect_chunks(chunk(data, end=end, is_first=number == 1, **state), query="drop=noise"))
        (state,) = outcome.response.json["chunks"]
        data = data[state.pop("taken") :]
        records += outcome.records

    assert [item if isinstance(item, Stored) else Stored(item) for item in expected] == records
    assert "cut" not in state


@pytest.mark.parametrize(("start", "rest"), [(f"{TRACE}\tat", FIRST), (LINE, f"\n{FIRST}")], ids=["trace", "line"])
def test_a_new_entry_does_not_continue_a_cut_one(log, start, rest):
    (result,) = log.send(collect_chunks(chunk(start, end="limit"))).response.json["chunks"]

    log.check(collect(rest, is_first=False, cut=result["cut"]), Stored(FIRST, EARLIER, {}))


UTF_16 = f"{SECOND} \u0a41\u0100 two".encode("utf-16-le")  # the two characters have the bytes of a line end

test_a_line_is_cut_at_a_safe_place = table(
    {
        "between characters": (
            collect_chunks(chunk(UTF_16[:-1], end="limit")),
            part("1/?"),
            Answer(chunks=[Having(taken=len(UTF_16) - 2)]),
        ),
        "in the middle of a short chunk with masks": (
            collect_chunks(chunk("word " * 20, end="limit")).under(mask_patterns=("pin",)),
            part("1/?"),
            Answer(chunks=[Having(taken=50)]),
        ),
    }
)
