"""A pushed line and its labels are restored from a record."""

import pytest

from common import ids
from common.query.loki import rebuild_line_timestamps, restoring_pushed_lines
from common.query.values.text_normalisation import LAYOUT, REMAINDER

TIME_NS = 1_763_971_200_123_456_000  # 2025-11-24T08:00:00.123456Z


def restored(layout, level="", **fields):
    return restoring_pushed_lines.restore(ids.first_id(1), "text", {LAYOUT: layout, **fields}, level)


@pytest.mark.parametrize("layout", ["no halves", "[broken", "[1];;", ";;$?", ";;${no clock}"])
def test_an_imported_record_with_an_invalid_layout_is_still_readable(layout):
    entry = restored(layout)

    assert entry.line in ("text", ";;")
    assert entry.stream == {"service_name": "unknown_service"}


def test_names_become_those_of_loki_whatever_characters_they_have():
    layout = restoring_pushed_lines.encode_labels(["k8s.pod", "a b;c"], ["2xx", "k8s_pod"]) + "$t"

    entry = restored(layout, "warn", **{"k8s.pod": "p", "a b;c": "odd", "2xx": 7, "k8s_pod": "q"})

    assert entry.stream == {"k8s_pod": "p", "a_b_c": "odd", "service_name": "unknown_service"}
    assert entry.metadata == {"key_2xx": "7", "k8s_pod_extracted": "q", "detected_level": "warn"}


@pytest.mark.parametrize("labels", ["detected_level;;", ";detected_level;"])
def test_a_level_that_was_sent_is_not_replaced_by_the_derived_one(labels):
    entry = restored(f"{labels}$t", "warn", detected_level="sent")

    assert (entry.stream | entry.metadata)["detected_level"] == "sent"


def test_the_service_is_named_by_the_first_label_in_the_order_of_loki():
    assert restored("job app;;$t", job="cron", app="shop").stream["service_name"] == "shop"


@pytest.mark.parametrize(
    ("value", "rest"),
    [
        ("2025-11-24T04:30:00.123-03:30", ""),
        ("2025-11-24T09:00:00.123456+0100", ""),
        ("2025-11-24 08:00:00,123", ",123"),
        ("1763971200.123999", "999"),
    ],
)
def test_a_clock_spells_the_time_of_its_record_and_leaves_only_the_rest(value, rest):
    clock, found_rest = rebuild_line_timestamps.find(value, TIME_NS)

    assert found_rest == rest
    assert clock.spelled(TIME_NS, rest) == value


def test_a_value_that_is_another_time_has_no_clock():
    assert rebuild_line_timestamps.find("2025-11-24T08:00:01Z", TIME_NS) is None


def test_each_of_many_values_gets_the_longest_clock_that_agrees_with_it():
    values = ["1763971200.123456", "1763971200.123999", "1763971200.999999", "1763971299.123456"]

    found, rests = rebuild_line_timestamps.find_alike(values, [TIME_NS] * len(values))

    assert [clock and clock.digits for clock in found] == [6, 3, 0, None]
    assert rests == ["", "999", ".999999", values[3]]


@pytest.mark.parametrize(
    ("clock", "word", "may_contain"),
    [
        ("iso 3 Z", "24t08", True),
        ("iso 3 Z", "12345", False),
        ("iso 6 Z", "12345", True),
        ("iso 3+ Z", "12345", True),
        ("iso 6 Z", "paid", False),
        ("epoch 3", "1200.12", True),
        ("epoch 3", "11-24", False),
    ],
)
def test_a_search_looks_into_a_clock_only_for_words_that_it_can_spell(clock, word, may_contain):
    assert rebuild_line_timestamps.Clock.parse(clock).may_contain(word) == may_contain


@pytest.mark.parametrize(
    ("line", "fields", "expected"),
    [
        ("$r|$r", {REMAINDER: "a\nb\nc"}, "a|b\nc"),
        ("$r|$r", {REMAINDER: "a"}, "a|"),
        ("${epoch 3}|$r", {REMAINDER: "a"}, "0000000000.001|a"),
        ("$r|${epoch 3+}|$r", {REMAINDER: "a\n7\nb"}, "a|0000000000.0017|b"),
        ("$$$t", {}, "$text"),
        ("{'a':[$a]}", {"a": '["x",1]'}, '{"a":["x",1]}'),
        ("{'log':'$n'}", {}, r'{"log":"text\n"}'),
        ("{'a':{'b':'$f'},'c':$x}", {"a.b": '"', "c": 1, "c_extracted": 2}, r'{"a":{"b":"\""},"c":2}'),
    ],
)
def test_each_hole_is_filled_from_where_its_value_is_stored(line, fields, expected):
    assert restored(f";;{line}", **fields).line == expected


def test_a_line_without_a_level_has_the_level_unknown():
    assert restored(";;$t").metadata == {"detected_level": "unknown"}


def test_plain_names_are_stored_as_a_list_of_words():
    assert restoring_pushed_lines.encode_labels(["app", "k8s.pod"], ["trace"]) == "app k8s.pod;trace;"


@pytest.mark.parametrize(
    "literals",
    [
        ['{"a":', ',"b":oops}'],
        ['{"a":"', ' ms"}'],
        ['{"a":"in ', '"}'],
        ['{"', '":1}'],
        [f'{{"a":"{restoring_pushed_lines.MARKER}0","', '":1}'],
    ],
)
def test_a_layout_has_members_only_if_it_is_json_and_each_hole_is_a_whole_value(literals):
    assert restoring_pushed_lines.sample_members(literals) is None


@pytest.mark.parametrize(
    ("clock", "value", "rest"),
    [
        ("iso 3 Z", "2025-11-24T08:00:00.123Z", ""),
        ("iso 3 Z", "2025-11-24T08:00:00.124Z", None),
        ("iso 3 Z", "2025-11-24T08:00:00.123X", None),
        ("iso 6+ Z", "2025-11-24T08:00:00.123456789Z", "789"),
        ("epoch 6", "1763971200.1234567", None),
        ("epoch 6+", "1763971200.123456", None),
        ("epoch 6+", "1763971200.123456x", None),
        ("epoch 6+", "1763971200.123456\u0667", None),
        ("epoch 3+", "1763971200.123456", None),
    ],
)
def test_a_known_clock_is_reused_only_for_a_value_that_would_get_it_anyway(clock, value, rest):
    assert rebuild_line_timestamps.Clock.parse(clock).rest_of(value, TIME_NS) == rest


@pytest.mark.parametrize(
    "values",
    [
        ["2025-11-24T08:00:00Z", "2025-11-24T08:00:00Z"],
        ["2025-11-24T08:00:00.123Z", "2025-11-24T08:00:00.123Z"],
        ["2025-11-24T08:00:00.123Z", "2025-11-24T08:00:00.124Z"],
        ["2025-11-24 09:00:00.1234567+01:00", "2025-11-24 09:00:00.1234568+01:00"],
        ["1763971200123", "1763971200999"],
    ],
)
def test_many_values_get_the_clocks_that_each_would_get_alone(values):
    found, rests = rebuild_line_timestamps.find_alike(values, [TIME_NS] * len(values))

    assert list(zip(found, rests, strict=True)) == [rebuild_line_timestamps.find(value, TIME_NS) for value in values]


def test_a_value_that_only_begins_with_the_time_has_no_clock():
    assert rebuild_line_timestamps.find("1763971200 s", TIME_NS) is None
    assert rebuild_line_timestamps.find_alike(["1763971200 s"], [TIME_NS])[0] == [None]
