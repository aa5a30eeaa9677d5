"""Tests of facade.ingest.store_request_body without HTTP: what an upload sends, and what it reports when nodes fail."""

import pytest

from common.config import Limits, TopicSettings
from common.errors import OutcomeUnknownError, RequestError, TooLargeError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.topics import FilterSettings
from facade.client.write_outcomes import Acknowledgement, KeyTakenError
from facade.ingest import store_request_body as sink_module
from facade.ingest.encoding.message_maker import DAY_MS, MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.memory_limits import MEDIUM_BYTES
from facade.ingest.protocols.body_formats import Format, FormatOptions
from facade.ingest.record_types import ExactRecord, LogRecord, ParsedBatch
from facade.ingest.sending.outgoing_batch import NOT_SENT
from facade.ingest.store_request_body import Body, Producer, Sink
from tests.support.facades.faulty_nodes import GONE, WAITS, StubPeer

pytestmark = pytest.mark.usefixtures("endless_turns")
NOW_MS = 1_795_507_200_000
UNAVAILABLE = UnavailableError("logging-service", "no node")
UNREAD = Format(lambda *_: None)


class Uploads:
    """A sink whose messages are recorded instead of being sent.

    Attributes:
        errors: the outcome of a message by its text; any other is acknowledged.
        are_fresh: what each request has claimed about its ids.
    """

    def __init__(self, client, maker=None, filters=None):
        self.sink = Sink(client, maker or MessageMaker(), filters)
        self.scheduler = client.scheduler
        self.sent = []
        self.errors = {}
        self.are_fresh = []
        client.batches.outcomes_of = client.batches.outcomes_of_small = self.send
        client.posts.outcome_of = lambda message, _: self.send([message])[0]

    def send(self, messages, *_, fresh=True):
        self.scheduler.sleep(0.0)  # other chunks start meanwhile
        self.sent += messages
        self.are_fresh.append(fresh)
        return [self.errors.get(message.msg) or Acknowledgement(message.id, "node") for message in messages]

    def open(self, **producer):
        return self.sink.open(UNREAD, Body.of(b"body"), Producer(**producer), FormatOptions())

    def store(self, *items, **producer):
        with self.open(**producer) as (upload, _):
            return upload.store(items)

    def store_keyed(self, *items):
        with self.open() as (upload, _):
            return list(upload.store_keyed(items))

    def store_indexed(self, *documents):
        with self.open(topic_of=lambda index: index) as (upload, _):
            return upload.store_indexed(documents)


@pytest.fixture
def client(system):
    return system.client


@pytest.fixture
def uploads(client):
    return Uploads(client)


def part(text, count=PAGE_MESSAGES):
    """Keyed records that fill one request to a node."""
    keys = [f"{text}-{number}" for number in range(count)]
    return ParsedBatch([text] * count, [{}] * count, [None] * count, ["time"] * count, keys)


@pytest.mark.parametrize(
    ("errors", "raised"),
    [
        ({"first": UNAVAILABLE, "last": UNAVAILABLE}, UnavailableError),
        ({"last": UNAVAILABLE}, OutcomeUnknownError),
        ({"first": OutcomeUnknownError("id", "timeout")}, OutcomeUnknownError),
    ],
)
def test_a_failed_keyed_upload_claims_that_nothing_is_stored_only_if_no_part_is(uploads, errors, raised):
    uploads.errors = errors

    with pytest.raises(raised):
        uploads.store_keyed(part("first"), part("last", 1))


def test_a_keyed_upload_is_partly_stored_if_a_part_fails_for_only_some_records(uploads):
    uploads.errors = {"first": UNAVAILABLE}
    start = LogRecord("stored", {}, key="k")

    with pytest.raises(OutcomeUnknownError):
        uploads.store_keyed(ParsedBatch.of([start]), part("first", PAGE_MESSAGES - 1), part("last", 1))


def test_a_keyed_upload_is_partly_stored_if_a_later_part_overtakes_the_one_that_fails(client, uploads):
    last_is_sent = client.scheduler.event()

    def send(messages, *_, **__):
        if messages[0].msg == "first":
            last_is_sent.wait()
        last_is_sent.set()
        return uploads.send(messages)

    client.batches.outcomes_of_small = send
    uploads.errors = {"first": UNAVAILABLE}

    with pytest.raises(OutcomeUnknownError):
        uploads.store_keyed(part("first"), part("last", 1))


def test_the_parts_of_a_keyed_upload_fill_a_request_and_keep_their_order(uploads):
    outcomes = uploads.store_keyed(part("a", PAGE_MESSAGES - 1), part("b", 1), part("c", 2), part("d", 1))

    assert [PAGE_MESSAGES, 3] == [outcome.stored for outcome in outcomes]
    assert [*"abccd"] == [message.msg for message in uploads.sent[-5:]]


def test_the_default_topic_gets_nothing_after_another_has_failed(uploads):
    uploads.errors = {"audited": UNAVAILABLE}

    outcome = uploads.store_indexed(("", LogRecord("plain", {})), ("audit", LogRecord("audited", {})))

    assert ["audited"] == [message.msg for message in uploads.sent]
    assert [NOT_SENT, UNAVAILABLE] == outcome.outcomes


def test_a_conflict_that_cannot_be_examined_is_unconfirmed_and_ends_the_upload(client, uploads, monkeypatch):
    """The shipper then tries again, whereas it would drop a refused record."""

    def find(*_):
        raise UNAVAILABLE

    monkeypatch.setattr(client, "find", find)
    uploads.errors = {"a": KeyTakenError("id")}

    outcome = uploads.store(LogRecord("a", {}, key="1"), LogRecord("a", {}, key="2"))

    assert [UNAVAILABLE, NOT_SENT] == outcome.outcomes


def test_a_refusal_that_is_no_conflict_is_final(uploads):
    uploads.errors = {"a": RequestError("invalid")}

    assert {0: "invalid"} == uploads.store(LogRecord("a", {}), LogRecord("b", {})).refused


def test_each_token_has_its_own_keys_for_single_messages_and_batches(uploads):
    for token in ("shop", "blog"):
        uploads.store(LogRecord("a", {}, key="k"), token=token)
        with uploads.open(token=token) as (upload, _):
            upload.store_one(ExactRecord("a", key="k"))

    shop_batch, shop_single, blog_batch, blog_single = (message.key for message in uploads.sent)
    assert shop_batch == shop_single
    assert blog_batch == blog_single
    assert shop_batch != blog_batch


def test_a_repeat_with_some_keys_has_the_earlier_ids_and_tells_nodes_to_look_for_them(uploads):
    for peer in (GONE, WAITS):
        uploads.store(LogRecord("a", {}), LogRecord("b", {}, key="k"), peer=peer)

    assert uploads.sent[:2] == uploads.sent[2:]
    assert [True, False] == uploads.are_fresh


def test_the_request_of_another_token_is_no_repeat(uploads):
    for token, peer in {"shop": GONE, "blog": WAITS}.items():
        uploads.store(LogRecord("a", {}), peer=peer, token=token)

    assert 2 == len(uploads.sent)


def test_a_repeat_that_overtakes_its_original_is_stored_once(uploads):
    with uploads.open(peer=GONE) as (original, _):
        uploads.store(LogRecord("a", {}), peer=WAITS)
        assert 1 == original.store([LogRecord("a", {})]).stored

    assert 1 == len(uploads.sent)


def test_a_request_that_has_ended_is_not_the_original_of_a_later_one(uploads):
    peer = StubPeer(gone=True)
    with uploads.open(peer=peer):
        pass

    uploads.store(LogRecord("a", {}), peer=WAITS)
    uploads.store(LogRecord("a", {}), peer=peer)

    assert 2 == len(uploads.sent)


def test_an_upload_may_have_exactly_the_limit_of_records(uploads, monkeypatch):
    monkeypatch.setattr(sink_module, "RECORDS", 2)

    with pytest.raises(TooLargeError):
        uploads.store(ExactRecord("a"), None, ExactRecord("b"))
    assert [] == uploads.sent
    assert 2 == uploads.store(ExactRecord("a"), ExactRecord("b")).stored


def test_the_body_of_a_single_message_has_its_own_limit(client):
    sink = Sink(client, MessageMaker(Limits(body_bytes=1_024)))
    body = b'{"msg":"a"}'.ljust(1_024)

    assert "a" == sink.message_of(Body.of(body), "application/json", None, Producer()).msg
    with pytest.raises(TooLargeError):
        sink.message_of(Body.of(body + b" "), "application/json", None, Producer())


def test_each_topic_drops_by_its_own_queries_and_counts_only_requests_that_succeed(client):
    filters = Filters({"web": FilterSettings(drop=("noise",))})
    uploads = Uploads(client, filters=filters)

    def broken():
        yield from (LogRecord("noise", {}), None, part("a", 30))
        raise RequestError("malformed")

    for _ in range(2):
        uploads.store_indexed(
            ("web", LogRecord("noise", {})), ("web", LogRecord("event", {})), ("", LogRecord("noise", {}))
        )
    with pytest.raises(RequestError), uploads.open(topic_of=lambda _: "web") as (upload, _):
        upload.store(broken())

    assert {"event": "web", "noise": ""} == {message.msg: message.topic for message in uploads.sent}
    assert {"web": 2} == filters.dropped


def test_the_retention_of_its_topic_decides_whether_the_time_in_a_line_can_be_used(client):
    maker = MessageMaker(topics={"debug": TopicSettings(retention_days=3)}, now_ms=lambda: NOW_MS)
    uploads, old_ms = Uploads(client, maker), NOW_MS - 4 * DAY_MS

    with uploads.open(topic_of=lambda _: "debug") as (upload, _):
        outcome = upload.store([LogRecord(f'{{"msg":"a","time":{old_ms}}}', {}, NOW_MS)])

    assert 1 == outcome.stored


def test_a_large_upload_frees_its_memory_also_after_an_error(uploads):
    large = Body(lambda _: b"body", MEDIUM_BYTES + 1)

    with pytest.raises(RequestError), uploads.sink.open(UNREAD, large, Producer(), FormatOptions()):
        raise RequestError("malformed")
    with uploads.sink.open(UNREAD, large, Producer(), FormatOptions()) as (upload, _):
        assert 1 == upload.store([ExactRecord("a")]).stored


def test_the_outcomes_of_concurrent_chunks_keep_the_order_of_their_records(client, uploads):
    def slow_start(messages, *_, **__):
        for _ in range(3 if messages[0].msg == "first" else 0):
            client.scheduler.sleep(0.0)
        return uploads.send(messages)

    client.batches.outcomes_of = slow_start
    uploads.errors = {"last": UNAVAILABLE}

    outcome = uploads.store(part("first"), part("last", 1))

    assert "last" == uploads.sent[0].msg
    assert [PAGE_MESSAGES] == [*outcome.unconfirmed]


def test_the_retry_of_a_single_message_is_sent_again_with_the_stored_content(client, uploads):
    client.find = lambda *_: (Message("id", "long", '{"threefold.cut":"msg"}'), "node")
    uploads.errors = {"longer": KeyTakenError("id")}

    with uploads.open() as (upload, _):
        upload.store_one(ExactRecord("longer", '{"threefold.cut":"msg"}', "k"))

    assert ["longer", "long"] == [message.msg for message in uploads.sent]
