"""What a facade computes for one message: its fields after the stages, and where it matches."""

import pytest

from common import ids
from common.protocol.log_message import canonical
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.message_matching import SPANS, DecodedMessage, merged
from common.query.pipelines.column_types import ID, INTERNAL, TIME
from common.query.pipelines.single_message_stages import MessageRow, is_found, matched_subjects
from common.query.syntax.parser import parse

FIELDS = {"n": 5, "user": "Ann", "error": "timeout"}


def stored():
    return DecodedMessage("took 12 ms", canonical(FIELDS), message_id=ids.first_id(7_000))


def highlighted(query, text):
    """The parts of a text that a query marks."""
    terms = [term for term, _ in condition_tree.terms(parse(query))]
    spans = [span for step in DecodedMessage(text, "").matches(terms) for span in step.get(Builtin.TEXT, ())]
    return [text[start:end] for start, end in merged(spans)]


@pytest.mark.parametrize(
    ("stages", "fields"),
    [
        ("fields @pattern as p, @shape(msg) as s", {"p": "took <#> ms: timeout", "s": "took * ms"}),
        ("math now() - @time as age | fields age", {"age": 2_000}),
        ("fields n as user, user as n", {"user": 5, "n": "Ann"}),
        ("rename n as m | math m + 1 as m | fields m as k", {"k": 6}),
        ("math n - 5 as z | math z + 1 as o | fields z, o", {"z": 0, "o": 1}),
        ("math user + 1 as n", {"user": "Ann", "error": "timeout"}),
        ("rename n as m | rename user as n | fields n, m", {"n": "Ann", "m": 5}),
        ("rename absent as n | rename user as user", {"error": "timeout", "user": "Ann"}),
        ("math n + 1 as n | rename n as m | fields m", {"m": 6}),
        ("math -7 % n as a, n / 0 as b, round(-2.5) as c, 2s as d | fields a, b, c, d", {"a": -2, "c": -3, "d": 2_000}),
        ("math len(lower(user)) as a, lower(absent) as b | fields a, b", {"a": 3}),
        ('extract "<_> <a> <*>" | extract "time<b>" from error | fields a, b', {"a": "12", "b": "out"}),
        ('regexp "(t)ook (?P<a>[(1])(?P<n>x)?" | fields a, n', {"a": "1", "n": 5}),
        ("math n as a, user as b | fields a, b", {"a": 5}),
        ("where n>9 | fields n", {"n": 5}),
    ],
)
def test_a_found_message_is_shown_with_the_fields_that_its_stages_leave(stages, fields, monkeypatch):
    monkeypatch.setattr(ids, "now_ms", lambda: 9_000)
    assert MessageRow(stored()).show(parse(f"> | {stages}").stages).fields() == fields


def test_a_further_filter_does_not_see_a_field_that_a_stage_has_dropped():
    row = MessageRow(stored()).run(parse("> | fields n").stages)
    assert row.satisfies(parse("n=5"))
    assert not row.satisfies(parse("user=ann"))


@pytest.mark.parametrize(
    ("query", "subjects"),
    [
        ("> ann -absent", {"user"}),
        ("> (took absent) OR 5", {"n"}),
        ("> -(-user=ann OR absent)", {"user"}),
        ("> took -(5 absent)", {Builtin.TEXT}),
        ('> took -@pattern="other" | where -n=6', {Builtin.TEXT}),
        ('> ann -@pattern="other"', {"user"}),
        ("> -(-user=ann)", {"user"}),
        ('> @pattern="took <#> ms: timeout"', {Builtin.TEXT}),
        ('> | extract "took <ms> " | rename ms as t | where t>1', {Builtin.TEXT}),
        ('> | extract "by <user>" | where user=ann', {"user"}),
    ],
)
def test_a_match_is_traced_to_the_stored_values_that_decide_it(query, subjects):
    assert matched_subjects(stored(), parse(f"{query} | math 1 as one")) == subjects


@pytest.mark.parametrize(
    ("query", "text", "parts"),
    [
        ("ab cd", "abcd ab", ["abcd", "ab"]),
        ("abcd bc", "abcd", ["abcd"]),
        ("strasse", "Die Straße hier", ["Straße"]),
        ("état", "l'e\u0301tat c'est", ["e\u0301tat"]),
        ("\ud55c", "x \u1112\u1161\u11ab y", ["\u1112\u1161\u11ab"]),
        ("red", "\x1b[31mre\x1b[0md alert", ["re\x1b[0md"]),
        ("msg~b*", "abba", ["bb"]),
        ("msg=*", "all of it", ["all of it"]),
        ("msg=all*", "all of it", ["all of it"]),
        ("msg=all", "all of it", []),
        ('""', "all of it", ["all of it"]),
        ('@pattern="all of it"', "all of it", []),
        ("x", "\u0301 Éx", ["x"]),
        ("msg~b*", "a\x1b[31mb", ["b"]),
        ("t*t", "a timeout", ["timeout"]),
        ("a", "a " * (SPANS + 1), ["a"] * SPANS),
        ("msg~a", "a " * (SPANS + 1), ["a"] * SPANS),
    ],
    ids=lambda value: ascii(value)[:20],
)
def test_a_highlight_covers_the_match_as_it_is_stored(query, text, parts):
    assert highlighted(query, text) == parts


def marked(query, text="text", **fields):
    """The spans that a query marks, by where they lie."""
    steps = DecodedMessage(text, canonical(fields)).matches(term for term, _ in condition_tree.terms(parse(query)))
    return {subject: spans for step in steps for subject, spans in step.items() if spans}


@pytest.mark.parametrize(
    ("query", "fields", "spans"),
    [
        ("ab", {"a": "ab AB", "b": "x", "c": "xab"}, {"a": [(0, 2), (3, 5)], "c": [(1, 3)]}),
        ("a=*", {"a": "xy", "b": "z"}, {"a": [(0, 2)]}),
        ("50", {"a": 50, "b": 500}, {"a": [(0, 2)]}),
        ("red", {"a": "\x1b[31mre\x1b[0md"}, {"a": [(5, 12)]}),
        ("n~2", {"n": 123, "a": "\x1b[31m"}, {"n": [(1, 2)]}),
        ("@service=box", {"container_name": "/box"}, {"container_name": [(0, 4)]}),
        ("@service=other", {"container_name": "/box"}, {}),
        (r'"x\nx\nx"', {"a": "x\nx\nx", "b": "x\nx", "c": "x\nx\nx"}, {"a": [(0, 5)], "c": [(0, 5)]}),
    ],
)
def test_a_match_is_marked_in_each_field_that_has_it(query, fields, spans):
    assert marked(query, **fields) == spans


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("> bob | math 1 as x", False),
        ("> ann | math n + 1 as x | where x=6", True),
        ("> ann | math n + 1 as x | where x=7 | math 1 as y", False),
        ("> | rename n as m | where m=5.0e0 OR m=5", True),
        ('> | regexp "(?P<m>2)" | rename n as k | where n=*', False),
    ],
)
def test_a_message_is_found_if_it_passes_the_condition_and_every_filter(query, expected):
    assert is_found(stored(), parse(query)) == expected


def test_a_text_that_a_stage_has_made_is_not_compared_as_a_number():
    search = parse('| extract "v<version>" | where version=1.10')
    assert not is_found(DecodedMessage("v1.1", ""), search)
    assert is_found(DecodedMessage("v1.10", ""), search)


def test_a_renamed_field_is_still_read_as_it_was_sent():
    row = MessageRow(DecodedMessage("", canonical({"ok": True}))).run(parse("> | rename ok as fine").stages)
    assert row.read("fine") == "true"
    assert row.fields()["fine"] is True
    assert row.copied == {"fine": "ok"}


def test_a_stored_field_does_not_replace_the_derived_value_of_its_name():
    message = DecodedMessage("WARN x", canonical({"@time": "noon", "@pattern": "p"}), message_id=ids.first_id(7_000))
    row = MessageRow(message).run(parse("> | fields @time as at, @pattern as p").stages)
    assert row.fields() == {"at": 7_000, "p": "warn x"}
    assert row.read(ID) == message.id
    assert MessageRow(DecodedMessage("x", "")).read(TIME) is None


def test_an_internal_field_outlives_the_others_but_is_not_shown():
    row = MessageRow(stored())
    row.write(f"{INTERNAL}x", "hidden")
    row.remove_others(["user"])
    assert row.fields() == {"user": "Ann"}
    assert row.read(f"{INTERNAL}x") == "hidden"


def test_a_row_is_kept_only_while_the_required_cells_are_present():
    row = MessageRow(stored())
    row.keep_present(row.read("user"))
    assert row.is_kept
    row.keep_present(row.read("absent"))
    assert not row.is_kept
