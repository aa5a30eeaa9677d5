"""Tests of facade.ingest.names: which value keeps a name that an object repeats."""

import pytest

from facade.ingest.names import object_of


@pytest.mark.parametrize(
    ("name", "first", "last"),
    [("time", "soon", "2026-11-24T08:00Z")],
)
def test_the_last_value_keeps_the_name(name, first, last):
    assert {name: last, f"{name}_2": first} == object_of([(name, first), (name, last)])


@pytest.mark.parametrize(
    ("name", "first", "last"),
    [
        ("time", "2026-11-24T08:00:00Z", "soon"),
        ("time", "2026-11-24T08:00:00Z", 12),
    ],
)
def test_a_time_is_not_displaced_by_a_weaker_value(name, first, last):
    assert {name: first, f"{name}_2": last} == object_of([(name, first), (name, last)])


def test_a_third_value_must_beat_the_best_one_so_far():
    assert "error" == object_of([("level", "gold"), ("level", "error"), ("level", 30)])["level"]


def test_each_name_is_decided_by_itself_and_keeps_its_place():
    members = object_of([("level", "error"), ("n", 1), ("level", ["info"]), ("n", {"a": 2}), ("last", 3)])

    assert {"level": "error", "n": {"a": 2}, "last": 3, "level_2": ["info"], "n_2": 1} == members
    assert ["level", "n", "last"] == [*members][:3]
