"""What a facade computes for one message: its fields after the stages, and where it matches."""

import pytest

from common import ids
from common.protocol.content import canonical
from common.query import tree
from common.query.message import SPANS, DecodedMessage, merged
from common.query.message_row import MessageRow, matched_subjects
from common.query.parser import parse
from common.query.tree import Builtin

FIELDS = {"n": 5, "user": "Ann", "error": "timeout"}


def stored():
    return DecodedMessage("took 12 ms", canonical(FIELDS), message_id=ids.first_id(7_000))


def highlighted(query, text):
    """The parts of a text that a query marks."""
    terms = [term for term, _ in tree.terms(parse(query))]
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
        ("t*t", "a timeout", ["timeout"]),
        ("a", "a " * (SPANS + 1), ["a"] * SPANS),
        ("msg~a", "a " * (SPANS + 1), ["a"] * SPANS),
    ],
    ids=lambda value: ascii(value)[:20],
)
def test_a_highlight_covers_the_match_as_it_is_stored(query, text, parts):
    assert highlighted(query, text) == parts
