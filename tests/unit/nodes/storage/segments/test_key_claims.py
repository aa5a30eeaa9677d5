"""Tests of nodes.storage.segments.sealed_idempotency_keys: the keys of sealed messages."""

import sqlite3

import pytest

from common import ids
from common.protocol.replication import Record
from common.topics import key_prefix
from nodes.storage.db import schema
from nodes.storage.db.connections import UnusableError
from nodes.storage.segments import sealed_idempotency_keys
from nodes.storage.value_types import Claim

BEGIN_MS = 1_790_000_000_000
RECORDS = [
    Record(n + 1, ids.id_at((BEGIN_MS + n) * 10**6, n), f"text {n}", f"key {n}", 1)
    for n in range(4 * sealed_idempotency_keys.PAGE_CLAIMS)
]


@pytest.fixture
def stored():
    """A connection whose pages have the claims of RECORDS, and their index."""
    connection, index = sqlite3.connect(":memory:"), sealed_idempotency_keys.ClaimIndex()
    schema.create_missing(connection)
    index.add(connection, sealed_idempotency_keys.pages_of(RECORDS))
    yield connection, index
    connection.close()


def test_an_unknown_key_reads_no_page(stored):
    """So the look-up of a new key takes the same time, however many there are; also after a restart."""
    (connection, _), index, queries = stored, sealed_idempotency_keys.ClaimIndex(), []
    index.load(connection)
    connection.set_trace_callback(queries.append)

    assert [] == index.find(connection, ["new", "key -1"])
    assert [] == queries
    assert [("key 700", Claim.implied_by(RECORDS[700]))] == index.find(connection, ["key 700"])
    assert 1 == len(queries)


def test_old_pages_are_forgotten_whole(stored):
    """A page stays as long as its newest key, and the index keeps finding the others."""
    connection, index = stored
    kept = RECORDS[2 * sealed_idempotency_keys.PAGE_CLAIMS :]

    assert 2 == sealed_idempotency_keys.forget(
        connection, ids.time_ms(kept[sealed_idempotency_keys.PAGE_CLAIMS - 1].id)
    )
    index.prune(connection)

    assert [one.key for one in kept] == [key for key, _ in index.find(connection, [one.key for one in RECORDS])]
    assert ids.time_ms(kept[0].id) == sealed_idempotency_keys.complete_since_ms(connection)


def test_an_erased_message_keeps_its_key_but_no_fingerprint(stored):
    """A short text could be guessed from it."""
    connection, index = stored
    index.erase(connection, ["key 5"], [RECORDS[5].id])

    found = dict(index.find(connection, ["key 5", "key 6"]))
    assert {"key 5": Claim.implied_by(RECORDS[5])._replace(digest=""), "key 6": Claim.implied_by(RECORDS[6])} == found


def test_a_damaged_page_is_reported(stored):
    """Its keys are never taken for unused."""
    connection, index = stored
    connection.execute("UPDATE claim_pages SET crc = crc + 1 WHERE number = 1")

    for read in (lambda: sealed_idempotency_keys.check(connection), lambda: index.find(connection, ["key 0"])):
        with pytest.raises(UnusableError, match="damaged"):
            read()


@pytest.mark.parametrize(
    ("topics", "page_topic"), [(("app", "app"), "app"), (("app", "audit"), ""), (("audit", "app"), ""), (("", ""), "")]
)
def test_a_page_belongs_to_a_topic_only_if_all_of_its_keys_do(topics, page_topic):
    """Such a page may be deleted early, when the messages of its topic are gone."""
    (page,) = sealed_idempotency_keys.pages_of(
        record._replace(key=f"{key_prefix(topic)}key") for record, topic in zip(RECORDS, topics, strict=False)
    )
    assert page_topic == page.topic
    assert BEGIN_MS + 1 == page.last_ms
    assert (RECORDS[1].id if page_topic else "") == page.last_id


def test_records_without_a_key_get_no_claim():
    (page,) = sealed_idempotency_keys.pages_of([RECORDS[0]._replace(key=None), RECORDS[1]])
    assert ["key 1"] == page.keys
