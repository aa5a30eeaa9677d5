"""Tests of facade.ingest.sending.idempotency_key_conflicts: retries of a record that is stored in another form."""

import json

import pytest

from common import ids
from common.config import Limits
from common.protocol.log_message import Message, canonical
from facade.ingest.encoding.fields import CUT, DROPPED, GAP, REST
from facade.ingest.sending.idempotency_key_conflicts import (
    same_document,
    same_record,
)

RECORDS = "/v1/messages?msg_field=msg&key_field=key"
LABELS = {f"label-{number}": number for number in range(40)}
TRACE = "first" + "x" * 30_000 + "last"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "text", "fields", "retry", "is_replayed"),
    [
        ("/facade", "paid", {}, {"attempt": 2}, True),
        ("/facade", "paid", {"attempt": 1}, {"attempt": 2}, True),
        ("/facade", "paid\n", {}, {}, False),
        (RECORDS, "paid", {"a": 1}, {"a": 1}, True),
        (RECORDS, "paid", {"a": 1}, {"a": 2}, False),
        (RECORDS, "paid", {"a": 1, DROPPED: 1}, {"a": 1, "b": 2}, True),
        (RECORDS, "sent", {}, {}, False),
        (RECORDS, "paid", {"label-0": 0, DROPPED: 39}, LABELS, True),
        (RECORDS, "paid", {"label-0": 7, DROPPED: 39}, LABELS, False),
        (RECORDS, "paid", {"label-0": 0}, LABELS, False),
        (RECORDS, "paid", {"trace": TRACE[:3_900], CUT: "trace"}, {"trace": TRACE}, True),
        (RECORDS, "paid", {"trace": "other", CUT: "trace"}, {"trace": TRACE}, False),
    ],
)
def test_a_retry_of_what_was_stored_under_other_limits_is_replayed(system, path, text, fields, retry, is_replayed):
    """Another record with the same key remains a conflict, and the first message stays as it is."""
    system.client.append(Message(ids.new_id(), text, canonical(fields) if fields else "", key="k"))
    http = system.http()
    posted = http.simulate_post(path, json={"msg": "paid", **retry}, headers={"Idempotency-Key": "k"})

    assert is_replayed == ("idempotent-replayed" in posted.headers)
    assert (not is_replayed) == (posted.status_code == 422)
    assert [text] == http.simulate_get("/facade").json["logs"]


def test_a_retry_is_replayed_when_the_first_message_is_gone(system, http):
    """A key may outlive its message."""
    system.client.append(Message(ids.new_id(), "paid", key="k"))
    system.client.find = lambda *_: (None, "")
    posted = http.simulate_post("/facade", json={"msg": "paid", "attempt": 2}, headers={"Idempotency-Key": "k"})

    assert "true" == posted.headers["idempotent-replayed"]


def test_a_retry_may_lack_the_neighbour_that_named_its_host():
    line = "2025-11-04T08:00:01.000123+01:00 pluto billing invoice sent"
    alone, beside = Message("a", line, '{"n":1}'), Message("b", line, '{"n":1,"host":"pluto","program":"billing"}')

    assert same_document(alone, beside, Limits())
    assert same_document(beside, alone, Limits())
    assert not same_document(alone._replace(fields='{"n":2}'), beside, Limits())


def message_of(text, fields):
    return Message("id", text, json.dumps(fields))


@pytest.mark.parametrize(
    ("text", "fields", "is_same"),
    [
        ("disk full", {"user": "ada", DROPPED: 1}, True),
        ("disk full", {"user": "ada"}, False),
        ("disk full", {"user": "bob", DROPPED: 1}, False),
        ("disk full", {"user": "ad", DROPPED: 1}, False),
        ("disk full", {"other": "x", DROPPED: 1}, False),
        ("disk full", {"user": "ada", "sql": "sel", CUT: "sql"}, True),
        ("disk full", {"user": "ada", "sql": "upd", CUT: "sql"}, False),
        ("disk", {"user": "ada", "sql": "select", CUT: "msg"}, True),
        ("disk", {"user": "ada", "sql": "sel", CUT: "sql"}, False),
        ("fan", {"user": "ada", "sql": "select", CUT: "msg"}, False),
    ],
)
def test_a_truncated_message_is_that_of_a_retry_only_if_all_that_is_left_agrees(text, fields, is_same):
    kept = message_of(text, fields)
    reconciled = same_record(message_of("disk full", {"user": "ada", "sql": "select"}), kept)
    assert (kept if is_same else None) == reconciled


@pytest.mark.parametrize(
    ("fields", "kept", "is_same"),
    [
        ({"n": 1}, {"n": True}, False),
        ({"n": 1}, {"n": 1.0}, False),
        ({"version": "1.10"}, {"version": "1.1"}, False),
        ({"n": 12}, {"n": 1, CUT: "n"}, False),
        ({"sql": f"sel{GAP}t", CUT: "sql"}, {"sql": f"select{GAP}", CUT: "sql"}, True),
        ({"a": 1, DROPPED: 1}, {"a": 1, "b": 2, DROPPED: 1, REST: "{}"}, True),
        ({"a": 1, "b": 2}, {"a": 1, DROPPED: 1, REST: '{"b":2}'}, True),
        ({"a": "12"}, {"a": 1, CUT: "a"}, False),
        ({"n": 1.5, "threefold.numbers": "1.50"}, {"n": 1.5}, True),
        ({"n": 1.5}, {"n": 1.5, "threefold.numbers": "1.50"}, True),
        ({"n": 1, "other.n": 2}, {"n": 1}, False),
    ],
)
def test_a_value_may_differ_only_in_the_way_that_a_limit_changed_it(fields, kept, is_same):
    assert is_same == bool(same_record(message_of("a", fields), message_of("a", kept)))


@pytest.mark.parametrize(
    ("text", "fields", "kept", "is_same"),
    [
        ("paid", {}, {"user": "ada"}, False),
        ("paid", {"user": "ada"}, {}, False),
        ("paid user=ada", {"user": "ada"}, {}, False),
        ("paid", {}, {"time": "2026-11-24T08:00:00Z"}, True),
        ("paid", {"time": 5}, {"time": 6}, False),
        ("paid", {"n": 1.5, "threefold.numbers": "1.50"}, {"n": 1.5, "threefold.numbers": "1.500"}, False),
        ("paid", {"a": 1, "b": 2}, {"a": 1, DROPPED: 1}, True),
        ("paid", {"a": 2, DROPPED: 1}, {"a": 1, "b": 2}, False),
        ("paid", {"a": "x", DROPPED: 1}, {"a": "xy"}, False),
        ("paid", {"a": "x", CUT: "a"}, {"a": "yz"}, False),
        ("paid", {"a": "x", CUT: "a"}, {"a": "xy", "b": 2}, False),
        ("paid", {}, {"status": 200}, False),
        ("paid user=ada", {"user": "ada"}, {"user": "ada", "user_extracted": "bob"}, False),
        ("paid", {}, {"user": "\x1b[1mada"}, False),
        ("paid", {}, {"time": 1_795_507_200}, True),
        ("paid", {}, {"time.nanos": 5}, True),
        ("paid", {"a": "x", CUT: "a"}, {"a": "xy", CUT: "a"}, True),
        ("paid", {"a": 1, CUT: "b"}, {"a": "1"}, False),
    ],
)
def test_a_document_may_differ_only_in_its_time_or_by_truncation(text, fields, kept, is_same):
    assert is_same == bool(same_document(message_of(text, fields), message_of(text, kept), Limits()))


def test_a_retry_conflicts_with_another_text_and_with_a_message_that_is_gone():
    retry = message_of("a", {})

    assert same_document(retry, message_of("b", {}), Limits()) is None
    assert same_document(retry, None, Limits()) is None
    assert same_record(retry, None) is None


def test_a_neighbour_explains_only_the_fields_of_the_prefix():
    line = "2025-11-04T08:00:01.000123+01:00 pluto billing invoice sent"
    beside = message_of(line, {"host": "pluto", "program": "billing", "n": 1})

    assert not same_document(message_of(line, {}), beside, Limits())
