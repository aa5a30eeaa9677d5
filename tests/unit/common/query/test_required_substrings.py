"""An index rules out only the values that lack a word which every match has."""

import pytest

from common.query.conditions import required_substrings
from common.query.conditions.condition_tree import Builtin, Contains, Equals, HasElement, Regex, Wildcard
from common.query.values.text_normalisation import folded


def is_possible(required, text):
    if isinstance(required, str):
        return required in folded(text)
    return (all if required.needs_all else any)(is_possible(item, text) for item in required.items)


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        ("Disk (is )?full", "disk full"),
        ("disk(: [0-9])* full", "disk full"),
        ("(slow ){0,2}disk", "disk"),
        ("v10?:", "v1:"),
        ("fail(ed|ure):", "failure:"),
        ("disk|", "net"),
        ("(?i)a.b (?:c1|d2)", "axb d2"),
        ("(?P<name>12)3", "123"),
        (r"1\.5\d", "1.57"),
        (r"\x41 12", "A 12"),
        (r"\Q(1\E2", "(12"),
        ("[]12]3", "13"),
        ("[[:alpha:]]12", "a12"),
        ("J", "J\u030c"),
    ],
)
def test_a_match_has_the_words_that_its_pattern_requires(pattern, text):
    term = Regex(Builtin.TEXT, pattern)
    assert term.accepts(text)
    assert is_possible(required_substrings.required_by(term), text)


@pytest.mark.parametrize("text", ["failed", "fail:", "ended:"])
def test_a_text_without_a_literal_of_the_pattern_is_ruled_out(text):
    assert not is_possible(required_substrings.required_by(Regex(Builtin.TEXT, "fail(ed|ure):")), text)


@pytest.mark.parametrize(
    ("term", "required"),
    [
        (Contains("a", ""), []),
        (Regex("a", r"(?i)A\.B1.(2|3)4(5)?"), ["a.b1", "2", "3", "4"]),
        (Equals("a", "x"), ["x"]),
        (Wildcard("a", ("", "long", "x")), ["x", "long"]),
        (HasElement("a", ("api/v1",)), ["[", "v1", "api"]),
        (Regex("a", "1." * required_substrings.MOST_WORDS), ["1"] * required_substrings.MOST_WORDS),
        (Regex("a", "1." * (required_substrings.MOST_WORDS + 1)), []),
        (Regex("a", "(" * required_substrings.DEEPEST + "1" + ")" * required_substrings.DEEPEST), ["1"]),
        (Regex("a", "(" * 400 + "1" + ")" * 400), []),
    ],
)
def test_a_term_requires_its_literal_parts_unless_they_are_too_many(term, required):
    assert list(required_substrings.required_by(term)) == required


def test_a_value_needs_all_parts_of_a_wildcard_or_an_element():
    for term in Wildcard("a", ("x", "y")), HasElement("a", ("x", "y")):
        assert is_possible(required_substrings.required_by(term), '["xy"]')
        assert not is_possible(required_substrings.required_by(term), '["x"]')
