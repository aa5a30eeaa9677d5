"""Tests of facade.ingest.retries: retries of a record that is stored in another form."""

import json

import pytest

from common import ids
from common.config import Limits
from common.protocol.content import Message, canonical
from facade.ingest.fields import CUT, DROPPED
from facade.ingest.retries import same_document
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
