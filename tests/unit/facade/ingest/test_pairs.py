"""Tests of facade.ingest.parsing.pairs and members: pairs add fields, but do not change the service or the host."""

import pytest

from common.protocol.search import NAME_CHARACTERS
from common.query.text import HOST_NOTE, SERVICE_NAME_NOTE, SERVICE_NOTE
from facade.ingest.members import leaves_of, name_beside
from facade.ingest.parsing.pairs import PairReader, has_special_meaning
from facade.ingest.records import LogRecord

UNKNOWN = "unknown_service"


def with_pairs(pairs, fields=None, shared=None, defaults=None, *, most_fields=32, has_job_of_line=False):
    record = LogRecord("done", fields or {}, shared=shared or {})
    PairReader(most_fields, defaults or {}).read(record, pairs, has_job_of_line=has_job_of_line)
    return record.fields


@pytest.mark.parametrize(
    ("pairs", "fields", "notes"),
    [
        ({"user": "ada"}, {"app": "web"}, {}),
        ({"service": "db"}, {}, {SERVICE_NOTE: "db", SERVICE_NAME_NOTE: "db"}),
        ({"service": "db"}, {"app": "web"}, {SERVICE_NOTE: "web", SERVICE_NAME_NOTE: "web"}),
        ({"service": "db"}, {"app": ""}, {SERVICE_NOTE: "db", SERVICE_NAME_NOTE: "db"}),
        ({"app": "db"}, {}, {SERVICE_NOTE: UNKNOWN, SERVICE_NAME_NOTE: UNKNOWN}),
        ({"service": "db"}, {"app": "", "container": "web"}, {SERVICE_NOTE: "web", SERVICE_NAME_NOTE: "web"}),
        ({"job": "backup"}, {}, {SERVICE_NOTE: "backup", SERVICE_NAME_NOTE: "backup"}),
        ({"job": "backup", "service": "db"}, {}, {SERVICE_NOTE: "db", SERVICE_NAME_NOTE: "db"}),
        ({"job": "backup"}, {"program": "cron"}, {SERVICE_NOTE: "cron", SERVICE_NAME_NOTE: UNKNOWN}),
        ({"program": "db"}, {}, {SERVICE_NOTE: UNKNOWN}),
        ({"host": "db-1"}, {}, {HOST_NOTE: "db-1"}),
        ({"host": "db-1"}, {"hostname": "web-1"}, {HOST_NOTE: "web-1"}),
        ({"hostname": "db-1"}, {}, {HOST_NOTE: "-"}),
        ({"host": "db-1", "service": "db"}, {}, {HOST_NOTE: "db-1", SERVICE_NOTE: "db", SERVICE_NAME_NOTE: "db"}),
    ],
)
def test_a_note_keeps_the_true_name_of_what_a_pair_could_pass_for(pairs, fields, notes):
    assert fields | pairs | notes == with_pairs(pairs, fields)


def test_the_true_service_is_that_of_the_record_then_of_its_labels_then_of_the_defaults():
    pairs, labels, defaults = {"service": "db"}, {"app": "label"}, {"app": "default"}

    assert "own" == with_pairs(pairs, {"app": "own"}, labels, defaults)[SERVICE_NOTE]
    assert "label" == with_pairs(pairs, {}, labels, defaults)[SERVICE_NOTE]
    assert "default" == with_pairs(pairs, {}, {}, defaults)[SERVICE_NOTE]


def test_the_job_of_a_line_gets_a_note_and_that_of_a_shipper_none():
    assert {"job": "backup"} == with_pairs({}, {"job": "backup"})
    assert UNKNOWN == with_pairs({}, {"job": "4711"}, has_job_of_line=True)[SERVICE_NOTE]
    assert HOST_NOTE in with_pairs({"host": "db-1"}, {"job": "backup"}, has_job_of_line=True)


def test_pairs_leave_room_for_the_labels_and_for_three_notes():
    assert ["own", "a", "b"] == [*with_pairs(dict.fromkeys("abc", 1), {"own": 1}, {"env": "prod"}, most_fields=7)]


@pytest.mark.parametrize(
    ("name", "is_special"), [("level", True), ("host", True), ("threefold.cut", True), ("user", False)]
)
def test_a_pair_is_special_if_it_may_pass_for_a_level_a_source_or_a_note(name, is_special):
    assert is_special == has_special_meaning(name)


def test_the_leaves_of_an_object_have_dotted_names_and_are_not_null():
    assert {"a.b.c": 0, "d": []} == dict(leaves_of({"a": {"b": {"c": 0}, "none": None}, "d": [], "e": {}}))


def test_an_object_below_a_name_without_room_is_one_value():
    name = "n" * (NAME_CHARACTERS - 3)

    assert {f"a.{name}.b": 1} == dict(leaves_of({"a": {name: {"b": 1}}}))
    assert {f"a.{name}n": {"b": 1}} == dict(leaves_of({"a": {f"{name}n": {"b": 1}}}))


def test_a_value_gets_the_first_name_that_is_free_or_has_it_already():
    known = {"n": 1, "n_extracted": "2"}

    assert ["n", "n_extracted", "n_extracted_extracted"] == [name_beside(known, "n", value) for value in (1, 2, 3)]
