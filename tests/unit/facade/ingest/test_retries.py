"""Tests of facade.ingest.retries: retries of a record that is stored in another form."""

import json

import pytest

from common import ids
from common.config import Limits
from common.protocol.content import Message, canonical
from facade.ingest.fields import CUT, DROPPED
from facade.ingest.retries import same_document, same_line, same_record, same_text
from tests.support.facade import MemorySystem

RECORDS = "/v1/messages?msg_field=msg&key_field=key"
LABELS = {f"label-{number}": number for number in range(40)}
TRACE = "first" + "x" * 30_000 + "last"


@pytest.mark.parametrize(
    ("path", "text", "fields", "retry", "is_replayed"),
    [
        ("/facade", "paid", {}, {"attempt": 2}, True),
        ("/facade", "paid", {"attempt": 1}, {"attempt": 2}, True),
        ("/facade", "paid\n", {}, {}, False),
        (RECORDS, "paid\n", {"a": 1}, {"a": 1}, True),
        (RECORDS, "paid\n", {"a": 1}, {"a": 2}, False),
        (RECORDS, "sent", {}, {}, False),
        (RECORDS, "paid", {"label-0": 0, DROPPED: 39}, LABELS, True),
        (RECORDS, "paid", {"label-0": 7, DROPPED: 39}, LABELS, False),
        (RECORDS, "paid", {"label-0": 0}, LABELS, False),
        (RECORDS, "paid", {"trace": TRACE[:3_900], CUT: "trace"}, {"trace": TRACE}, True),
        (RECORDS, "paid", {"trace": "other", CUT: "trace"}, {"trace": TRACE}, False),
    ],
)
def test_a_retry_of_what_an_earlier_release_stored_is_replayed(path, text, fields, retry, is_replayed):
    """Another record with the same key remains a conflict, and the first message stays as it is."""
    system = MemorySystem()
    system.client.append(Message(ids.new_id(), text, canonical(fields) if fields else "", key="k"))
    http = system.http()
    posted = http.simulate_post(path, json={"msg": "paid", **retry}, headers={"Idempotency-Key": "k"})

    assert is_replayed == ("idempotent-replayed" in posted.headers)
    assert (not is_replayed) == (posted.status_code == 422)
    assert [text] == http.simulate_get("/facade").json["logs"]


@pytest.mark.parametrize(("path", "text", "more"), [("/facade", "paid", {"attempt": 2}), (RECORDS, "paid\n", {})])
def test_a_retry_is_replayed_when_the_first_message_is_gone(system, http, path, text, more):
    """A key may outlive its message."""
    system.client.append(Message(ids.new_id(), text, key="k"))
    system.client.find = lambda *_: (None, "")
    posted = http.simulate_post(path, json={"msg": "paid", **more}, headers={"Idempotency-Key": "k"})

    assert "true" == posted.headers["idempotent-replayed"]


def test_a_retry_may_lack_the_neighbour_that_named_its_host():
    line = "2025-11-04T08:00:01.000123+01:00 pluto billing invoice sent"
    alone, beside = Message("a", line, '{"n":1}'), Message("b", line, '{"n":1,"host":"pluto","program":"billing"}')

    assert same_document(alone, beside, Limits())
    assert same_document(beside, alone, Limits())
    assert not same_document(alone._replace(fields='{"n":2}'), beside, Limits())


def test_a_retry_has_no_colours_in_a_pair_that_0_4_0_has_stored():
    red = "\x1b[31meve\x1b[0m"
    stored = Message("a", f"msg=hi user={red}", json.dumps({"user": "ada", "user_extracted": red}))

    assert same_document(stored._replace(fields='{"user":"ada","user_extracted":"eve"}'), stored, Limits())
    assert not same_document(stored._replace(fields='{"user":"bob","user_extracted":"eve"}'), stored, Limits())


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


def test_a_stored_line_may_differ_by_its_final_newline_alone():
    assert "a\n" == same_line(message_of("a", {}), message_of("a\n", {})).msg
    assert same_line(message_of("a", {}), message_of("b\n", {})) is None


def test_the_first_interface_compares_only_the_text_of_a_retry():
    reconciled = same_text(message_of("a", {"user": "ada"}), message_of("b", {"user": "bob"}))
    assert message_of("a", {"user": "bob"}) == reconciled
