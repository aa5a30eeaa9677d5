"""A group has one spelling, whichever request has found it."""

from common.error_tracking.known_kinds import FormRow, GroupForm
from common.query.grouping import alert_group_values, group_by_dimensions


def test_a_pattern_becomes_readable_and_only_the_value_of_a_field_is_cut_short():
    values = ("took 0 ms", "1" * 200, "1" * 200, None)
    normalised = alert_group_values.normalised(("@pattern", "host", "@shape(path)", "user"), values)
    assert normalised == ("took <#> ms", "1" * group_by_dimensions.VALUE_CHARACTERS, "1" * 200, None)


def test_a_key_keeps_absent_and_empty_values_and_its_own_separators_apart():
    values = [None, "", "a\x1fb", "\x1e1", "="]
    assert group_by_dimensions.values_of(group_by_dimensions.key_of(values)) == values


def test_a_row_of_forms_keeps_an_absent_value_of_its_group():
    assert FormRow.of(["a", None, "took 0", 3, 10, 20]) == FormRow(GroupForm(("a", None), "took 0"), 3, 10, 20)
