"""Which field states the level, and on which scale its number is."""

import pytest

from common.query.levels.log_level_from_fields import names_read
from common.query.levels.log_levels import level_fields, level_of


@pytest.mark.parametrize(
    ("fields", "level"),
    [
        ({"level": 50, "severity": "warn"}, "warn"),
        ({"level": 30}, "info"),
        ({"levelno": 30}, "warn"),
        ({"level": 300}, "warn"),
        ({"severity": 300}, "info"),
        ({"severity_number": 17}, "error"),
        ({"level": 2}, "fatal"),
        ({"level": 2, "ProviderName": "Disk"}, "error"),
        ({"level": "ERROR+2"}, "error"),
        ({"level": 40.0}, "warn"),
        ({"priority": 3}, ""),
        ({"priority": 3, "facility": 1}, "error"),
        ({"priority": "info", "priority_extracted": "error"}, "info"),
        ({"level": "warn", "level_extracted": "error", "hostname": "a"}, "warn"),
        ({"PRIORITY": 4}, "warn"),
        ({"level": 50, "severity": "notice", "facility": 1}, "error"),
        ({"level": "info", "level_extracted": "error"}, "info"),
        ({"level": "info", "level_extracted": "error", "hostname": "a"}, "error"),
    ],
)
def test_the_name_of_a_field_and_its_neighbours_decide_the_scale(fields, level):
    assert level_of("text", fields) == level


@pytest.mark.parametrize(
    ("fields", "level"),
    [
        ({"PRIORITY": 6}, "warn"),
        ({"PRIORITY": 3}, "error"),
        ({"PRIORITY": 3, "CONTAINER_ID_FULL": "abc"}, "warn"),
        ({"PRIORITY": 2, "CONTAINER_ID_FULL": "abc"}, "fatal"),
        ({"level": 6, "version": "1.1"}, "warn"),
        ({"level": 6, "version": "2.0"}, "info"),
    ],
)
def test_only_the_default_of_a_carrier_yields_to_the_text(fields, level):
    assert level_of("WARN disk is filling", fields) == level


@pytest.mark.parametrize(
    ("names", "read"),
    [
        (("user", "level", "hostname", "facility"), ("facility", "level")),
        (("level_extracted", "level", "hostname"), ("hostname", "level", "level_extracted")),
        (("facility", "version"), ()),
    ],
)
def test_only_the_fields_that_can_change_the_level_are_read(names, read):
    assert names_read(names) == read


def test_the_usual_names_for_a_level_leave_out_those_of_windows():
    assert level_fields(("Log.Level", "EntryType", "facility", "severity")) == ["Log.Level", "severity"]
