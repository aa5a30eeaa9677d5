"""Tests of facade.ingest.bulk_json_helpers: the texts and times of many objects, and which are left undecided."""

import pytest

from common.formats.timestamps import Timestamps
from facade.ingest.bulk_json_helpers import picked, rows_by_notation, samples_of, signature_of, texts_in, times_in

TIME, SECONDS = "2026-11-24T08:00:00Z", 1_795_507_200


def test_the_text_of_an_object_is_its_first_member_that_is_not_null():
    objects = [{"msg": "a", "message": "b"}, {"message": None, "msg": "c", "log": "d"}, {"log": "e"}, {"n": 1}]

    column = texts_in(objects, ["message", "msg", "log"])
    column.remove_from(objects)

    assert ["message", "msg", "log", ""] == column.names
    assert ["b", "c", "e", None] == column.values
    assert [] == column.undecided
    assert [{"msg": "a"}, {"message": None, "log": "d"}, {}, {"n": 1}] == objects


@pytest.mark.parametrize("odd", ["", " \n", 0, 7, ["a"]])
def test_a_text_that_is_blank_or_of_another_type_is_undecided_and_stays_in_its_object(odd):
    objects = [{"msg": "a"}, {"msg": odd, "log": "b"}]

    column = texts_in(objects, ["msg", "log"])
    column.remove_from(objects)

    assert [1] == column.undecided
    assert ["a", None] == column.values
    assert [{}, {"msg": odd, "log": "b"}] == objects


@pytest.mark.parametrize(
    ("times", "undecided"),
    [
        ([TIME, SECONDS, SECONDS + 0.5, None], []),
        ([SECONDS, 12], [1]),
        ([12, 13], [0, 1]),
        ([SECONDS, 10**30], [1]),
        ([900_000_000, SECONDS - 10**8], [0]),
        ([9 * 10**19, 11 * 10**19], [1]),
        ([SECONDS, 2 * 10**11, SECONDS * 1_000], [1]),
        ([TIME, "soon"], [1]),
        ([TIME, "2026-11-25 at noon", "2026-11-26T08:00:00Z"], [1]),
        ([TIME, {"seconds": SECONDS}], [1]),
    ],
)
def test_each_time_that_is_not_usual_is_undecided_wherever_it_sorts(times, undecided):
    objects = [{"ts": time} for time in times]

    column = times_in(objects, ["ts"], Timestamps())

    assert undecided == column.undecided
    assert [None if row in undecided else time for row, time in enumerate(times)] == column.values


def test_objects_without_any_of_the_names_have_no_time():
    column = times_in([{"n": 1}, {}], [], Timestamps())

    assert ["", ""] == column.names
    assert [] == column.undecided


@pytest.mark.parametrize(
    ("times", "groups"),
    [
        (["08:00:00Z", "09:10:11Z"], [[0, 1]]),
        (["08:00:00Z", "08:00:00.5Z", "09:00:00Z"], [[0, 2], [1]]),
        (["08:00+01:00", "08:00+02:00", "09:00+01:00"], [[0, 2], [1]]),
        (["08:00-01:00", "08:00-02:00"], [[0], [1]]),
        (["08:00+01:00", "08:00-01:00"], [[0], [1]]),
        (["08:00:00+01:00", "08:00:00.5+01:00"], [[0], [1]]),
        (["08:00:00Z", "08:00+01:00", "08:00+02:00"], [[0], [1], [2]]),
    ],
)
def test_times_are_grouped_by_their_notation_and_their_offset(times, groups):
    assert groups == [*map(list, rows_by_notation(times))]


def test_each_notation_has_one_sample():
    assert 1 == len(samples_of(["08:00", "09:15"]))
    assert [5, 8] == [*map(len, samples_of(["08:00", "08:00:00", "09:15"]))]
    assert {"a\nb", "c"} == set(samples_of(["a\nb", "c"]))


@pytest.mark.parametrize(
    "other",
    [{"a": "1", "b": {"c": 1}}, {"b": {"c": 1}, "a": 1}, {"a": 1, "b": {"d": 1}}, {"a": 1, "b": {"c": 1.0}}],
    ids=["type", "order", "nested name", "nested type"],
)
def test_a_signature_depends_on_names_and_types_at_all_depths_but_not_on_values(other):
    signature = signature_of({"a": 1, "b": {"c": 1}})

    assert signature == signature_of({"a": 2, "b": {"c": 3}})
    assert signature != signature_of(other)


def test_some_rows_of_a_column_keep_their_order():
    assert ["a", "c"] == picked([*"abc"], [0, 2])
