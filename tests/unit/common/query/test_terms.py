"""Which values each kind of term accepts: wildcards, elements of arrays, networks, numbers and quantities."""

import pytest

from common.protocol.log_message import canonical, fields_of
from common.query.conditions import condition_tree, ip_networks, json_array_search
from common.query.conditions.condition_tree import (
    Builtin,
    Contains,
    HasElement,
    InNetwork,
    IsNumber,
    Pattern,
    Unreadable,
)
from common.query.conditions.message_matching import DecodedMessage
from common.query.hints import unparsable_values
from common.query.labels.loki_labels import Label
from common.query.migrations.stored_searches import decoded_tree
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from tests.support.versions import with_regexes


def message(**fields):
    return DecodedMessage("text", canonical(fields))


@pytest.mark.parametrize(
    ("query", "found", "missed"),
    [
        ("a=ab*ba", ["abba", "AB-BA"], ["aba", "abbax", "xabba"]),
        ("a=x*ab*ba*y", ["xabbay"], ["xabay", "xbaaby"]),
        ("a=x*x*x", ["xxx"], ["xx"]),
        ('a=*"b*"', ["ab*"], ["ab*c", "ab"]),
        ('a="b c"*', ["b cd"], ["ab c"]),
        ("a=true", ["[1, true]", '["TRUE"]'], ["[false]", "[[true]]", '[{"b":true}]']),
        ("a=false", ["[false]"], ["[true]"]),
        ("a=t*e", ["[true]"], ["[false]"]),
        ("a=b", ['["a","b"]', '[[[[1]]],"b"]'], ["[true]", '["ab"]', '[["b"]]']),
        ("a=x/y", [r'["x\/y"]'], [r'["x\/yz"]']),
        ("a=red", ["\x1b[31mred\x1b[0m"], ["reddish"]),
        (r'a~"x\\d"', [r"x\d"], ["x1"]),
        ("@level=(odd, warn) OR a=x,y", ["x,y"], ["x"]),
        ("a=1*5", ["[0,1.5]"], ["[1,5]", "[21.5]"]),
        ("a=null", ['["null"]'], [r'[null,"\/"]']),
        ("a=1.10", [1.1, "1.10"], ["1.1"]),
        ("a=-0", [0], ["0"]),
        ("a=0.00", [0.0], [0.1]),
        ("a=1e-999", ["1e-999"], [0.0]),
        ("a=5", [5, "5"], [5.0]),
        ("5.0", [5, 5.0], ["5", 50]),
        ("5.50", [5.5], [5]),
        ("5e1", [50.0], [5]),
        ("9007199254740993", [2**53 + 1], [2.0**53]),
        pytest.param("9" * 400, ["9" * 400], [9], id="beyond floats"),
        ("a>9007199254740992", [2**53 + 1], [2**53]),
        ("a<=5", [5, " 4.5 ", "\x1b[31m5\x1b[0m"], [5.5, "4ms", ""]),
        ("a>=1.1s", ["1100ms", "1m"], ["1099ms", 5]),
        ("a<1KiB", ["1kB", "1,023", 5], ["1,024 bytes", "1,2"]),
        ("@shape(a)!=/A/*", ["/a/1"], ["/A/1"]),
        ("a=10.1.2.128/25", ["10.1.2.128", "10.1.2.255:80", " /10.1.2.200"], ["10.1.2.127", "10.1.2.256"]),
        ("a=10.0.0.1/8", ["::ffff:10.9.0.1", "::FFFF:a00:1", "[::ffff:10.0.0.1]:80"], ["::ffff:b00:1", "110.0.0.1"]),
        ("a=10.0.0.0/8", ['["x","10.0.0.1"]', r'["\/","\u00310.0.0.1"]'], [r'["\/","11.0.0.1"]', "10.01.0.1"]),
        ("a=2001:db8::/32", ["2001:0DB8::", "[2001:db8::1%eth0]:80", "2001:db8:1:2:3:4:5:6"], ["2001::1", "::1"]),
        ("a=1:0:2:0:0:3::/96", ["1::2:0:0:3:4:5", "1:0:2::3:4:5", "1:0:2:0:0:3::"], ["1::", "1::2:0", "1:0:2::"]),
        ("a=1200::/16", ["1200::1"], ["200::1", "0::1"]),
        ("a=::1/128", ["::1", "0:0:0:0:0:0:0:1", "0::0:01"], ["::", "::11", "0:0:0:0:0:0::0:1", ":0:0:0:0:0:0:1"]),
    ],
)
def test_a_term_finds_these_values_and_not_their_near_misses(query, found, missed):
    condition = parse(query)
    assert [value for value in [*found, *missed] if message(a=value).satisfies(condition)] == found


def test_the_elements_of_an_array_are_its_strings_numbers_and_booleans():
    assert json_array_search.elements('["Aß", 1.50, 7, true, null, ["x"], {"a": "b"}]') == ["ass", "1.50", "7", "true"]


@pytest.mark.parametrize("value", ['"ab"', '{"a":1}', "[broken", "[" * 5_000], ids=lambda value: value[:8])
def test_a_value_that_is_no_array_has_no_elements(value):
    assert json_array_search.elements(value) == []


@pytest.mark.parametrize("fields", ["", "[1]", "{broken", "[" * 5_000], ids=lambda fields: fields[:8])
def test_a_message_with_invalid_json_has_no_fields(fields):
    assert fields_of(fields) == {}


@pytest.mark.parametrize("stars", [json_array_search.WILDCARDS, json_array_search.WILDCARDS + 1])
def test_an_element_is_found_with_any_number_of_wildcards(stars):
    term = HasElement("a", ("x",) * (stars + 1))
    assert term.accepts(f'["{"x" * (stars + 1)}"]')
    assert not term.accepts(f'["{"x" * stars}"]')


@pytest.mark.parametrize("text", ["10.0.0.0", "10.0.0.0/33", "10.0.0/8", "10.0.0.0/255.0.0.0"])
def test_a_network_needs_an_address_and_the_length_of_its_prefix(text):
    assert ip_networks.parsed(text) is None
    with pytest.raises(ValueError, match="not a network"):
        InNetwork("a", text)


def test_a_term_refuses_a_subject_that_it_cannot_test():
    with pytest.raises(ValueError, match="only fields"):
        IsNumber(Builtin.TEXT, ("1",))
    with pytest.raises(ValueError, match="only texts"):
        Pattern("a", "took 0")


def test_elements_and_networks_that_were_stored_as_regular_expressions_are_restored():
    condition = parse("a=x -(b=y* OR c=10.0.0.0/8) d~z")
    stored = with_regexes(condition)
    assert not [term for term, _ in condition_tree.terms(stored) if isinstance(term, HasElement | InNetwork)]
    assert decoded_tree(encoded_search(stored).tree) == condition


def test_each_term_is_listed_with_whether_it_is_negated():
    terms = condition_tree.terms(parse("a>1 -(b>1 OR -c>1)"))
    assert {term.subject: is_positive for term, is_positive in terms} == {"a": True, "b": False, "c": True}


@pytest.mark.parametrize(
    ("value", "is_unreadable"), [("fast", True), ("late", True), ("none", False), (7, False), ("7s", False)]
)
def test_a_value_is_unreadable_unless_a_comparison_reads_it_or_the_query_names_it(value, is_unreadable):
    tests = unparsable_values.unreadable_tests(parse("took>5 OR took>1s OR took=none OR took~fast OR state=late"))
    assert message(took=value, state="late").satisfies(tests[Unreadable("took", "number")]) == is_unreadable


@pytest.mark.parametrize("query", ["a>5", "a>1s", "a=10.0.0.0/8", "-a>5", "-(a>5 text)", "-(-a>5 OR absent)"])
def test_no_message_fails_a_lenient_condition_because_of_an_unreadable_value(query):
    assert message(a="fast").satisfies(unparsable_values.lenient(parse(query)))


def test_a_lenient_condition_still_rejects_a_readable_value():
    assert not message(a=4).satisfies(unparsable_values.lenient(parse("a>5")))


def test_a_number_among_addresses_gets_no_advice_on_units():
    hint = unparsable_values.explained(Unreadable(Builtin.HOST, "address"), "5")
    assert "@host" in hint
    assert "unit" not in hint


def test_an_unreadable_value_is_quoted_in_part_and_without_control_characters():
    term = Unreadable("a", "number")
    assert unparsable_values.described(term, "é" * 99).endswith(f'"{"é" * unparsable_values.SHOWN_CHARACTERS}"')
    assert unparsable_values.described(term, "\u202e").isascii()


def test_an_element_whose_letters_are_escaped_is_not_found_because_no_index_could_find_it():
    assert not HasElement("a", ("b",)).accepts(r'["\u0062"]')


@pytest.mark.parametrize(("subject", "passes"), [("a", True), (Label("a").subject, False), (Builtin.ANY_VALUE, False)])
def test_colours_are_ignored_except_in_what_loki_compares(subject, passes):
    assert Contains(subject, "red").passes("re\x1b[0md") == passes


@pytest.mark.parametrize(
    ("query", "name"), [('"@pattern"=odd', "@pattern"), ("@pattern~od", "@pattern"), ("@level=odd", "@level")]
)
def test_a_stored_field_with_a_special_name_can_be_searched(query, name):
    assert message(**{name: "odd"}).satisfies(parse(query))


@pytest.mark.parametrize(
    ("query", "fields", "is_found"),
    [
        ("@level=warn", {}, True),
        ('"@level"=warn', {}, False),
        ("@level=warn", {"@level": "warning"}, False),
        ("@level>=warn", {"@level": "warning"}, True),
    ],
)
def test_the_derived_level_stands_in_for_a_missing_field_of_its_name(query, fields, is_found):
    assert message(level="warn", **fields).satisfies(parse(query)) == is_found


def test_a_pattern_includes_the_masked_error_of_its_message():
    failed = message(error="Port 80 closed")
    assert failed.form == "text: port 0 closed"
    assert failed.satisfies(parse('@pattern="text: port <#> closed"'))
    assert not failed.satisfies(parse('@pattern="text"'))
