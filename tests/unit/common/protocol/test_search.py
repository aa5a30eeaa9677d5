"""Tests of common.protocol.search."""

import json
from unicodedata import normalize

import pytest

from common.errors import InvalidMessageError
from common.protocol.log_message import Message, fields_of
from common.protocol.search import NO_SEARCH, Search
from common.query.conditions.condition_tree import Builtin, Contains, Not
from common.query.migrations.stored_searches import decoded_tree, upgraded_search
from common.query.protocol.search import Matcher, encoded_search, staged_of
from common.query.syntax.parser import parse
from common.query.values.text_normalisation import as_text

ENTRY = Message("i", "Disk FULL on straße", '{"level":"Error","n":5,"load":0.5,"on":true,"a.b":"%_"}')


@pytest.mark.parametrize(
    ("search", "found"),
    [
        (NO_SEARCH, True),
        (Search("full"), True),
        (Search("FULL ON"), True),
        (Search("STRASSE"), True),
        (Search("Straße"), True),
        (Search("fuller"), False),
        (Search("error"), False),
        (Search(fields=(("level", "error"),)), True),
        (Search(fields=(("level", "err"),)), False),
        (Search(fields=(("LEVEL", "error"),)), False),
        (Search(fields=(("n", "5"), ("load", "0.5"), ("on", "TRUE"), ("a.b", "%_"))), True),
        (Search(fields=(("n", "5"), ("on", "false"))), False),
        (Search(fields=(("host", ""),)), False),
        (Search("disk", (("level", "ERROR"),)), True),
        (Search("disc", (("level", "ERROR"),)), False),
    ],
)
def test_all_parts_of_a_search_must_match(search, *, found):
    """The text contains a part, and each field has a value; case does not matter, but in the names of fields."""
    assert found == Matcher(search).matches(ENTRY)


@pytest.mark.parametrize("text", ["saved Résumé.pdf", "GRÖSSE", "ΐ", "한국어", "Việt Nam", "å", "Ǆ"])
def test_letters_are_found_however_they_are_composed(text):
    """A Mac writes é in the names of files as two characters, e and an accent; keyboards type one."""
    forms = [normalize(form, text) for form in ("NFC", "NFD")]
    for stored in forms:
        for typed in (*forms, *(form.lower() for form in forms)):
            assert Matcher(Search(typed)).matches(Message("i", f"a {stored} b"))
            fields = json.dumps({stored: stored}, ensure_ascii=False)
            assert Matcher(Search(fields=((forms[0], typed),))).matches(Message("i", "a", fields))
            assert Matcher(Search(fields=((forms[1], typed),))).matches(Message("i", "a", fields))


def test_an_accent_is_a_part_of_its_letter():
    """So a search for an e does not find an é."""
    for stored in (normalize(form, "café") for form in ("NFC", "NFD")):
        assert not Matcher(Search("cafe")).matches(Message("i", stored))


def test_a_message_without_fields_has_no_values():
    """So a search for a field does not find it."""
    assert {} == fields_of("")
    assert not Matcher(Search(fields=(("level", "error"),))).matches(Message("i", "error"))


@pytest.mark.parametrize(("value", "text"), [("a", "a"), (5, "5"), (0.5, "0.5"), (True, "true")])
def test_a_value_is_compared_as_json_writes_it(value, text):
    """Text without quotes."""
    assert text == as_text(value)


def test_an_empty_search_is_false():
    """Then a page is read without a scan."""
    assert not NO_SEARCH
    assert Search("a")
    assert Search(fields=(("a", ""),))


def test_a_search_with_stages_keeps_each_filter_and_its_other_conditions():
    search = encoded_search(parse('paid | extract "by <user> for <sum>" | where user=ada | where sum=5'))

    def is_found(text, search=search):
        return Matcher(search).matches(Message("i", text))

    assert is_found("paid by ada for 5")
    assert not is_found("paid by bob for 5")
    assert not is_found("paid by ada for 6")
    assert not is_found("owed by ada for 5")
    assert not is_found("paid by ada for 5", search._replace(contains="card"))


def test_an_invalid_tree_is_an_invalid_message():
    with pytest.raises(InvalidMessageError, match="tree"):
        staged_of(Search(tree="{}"))


def test_a_word_in_the_rule_of_an_earlier_release_also_finds_numbers():
    earlier = encoded_search(Not(Contains(Builtin.ANY_TEXT, "5")))

    upgraded = upgraded_search(earlier)

    assert Matcher(earlier).matches(ENTRY._replace(fields='{"n":5}'))
    assert not Matcher(upgraded).matches(ENTRY._replace(fields='{"n":5}'))
    assert upgraded == upgraded_search(upgraded)


@pytest.mark.parametrize(
    ("query", "stored"),
    [
        (
            'paid | extract "by <user>" | where b | extract "for <sum>"',
            (
                r'["stagedquery",["contains",2,"paid"],[[0,"by (?P<g0>[^\\r\\n]*)",["user"],["contains",2,"b"]],'
                r'[0,"for (?P<g0>[^\\r\\n]*)",["sum"],["and",[]]]]]'
            ),
        ),
        (
            "> | math len(@record(release)) as n",
            '["pipeline with record values",["and",[]],[["math","n",["value","@record(release)","len"]]]]',
        ),
        (
            "> | math len(@record(kind)) as n",
            '["pipeline with kinds",["and",[]],[["math","n",["value","@record(kind)","len"]]]]',
        ),
    ],
)
def test_the_stages_that_release_0_10_0_has_encoded_keep_their_meaning(query, stored):
    assert parse(query) == decoded_tree(stored)
    assert parse(query) == decoded_tree(encoded_search(parse(query)).tree)
