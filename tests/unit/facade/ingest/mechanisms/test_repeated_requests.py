"""Tests of facade.ingest.sending.repeated_requests."""

import json
from functools import partial

import pytest

from common import ids
from common.errors import OverloadError, RequestError, ServiceError
from facade.client.write_outcomes import Acknowledgement
from facade.client_disconnects import PEER
from facade.ingest.encoding.message_maker import EncodedBatch
from facade.ingest.sending import repeated_requests
from facade.ingest.sending.outgoing_batch import BatchOutcome, PreparedBatch
from tests.support.facade import NODES, ManualScheduler
from tests.support.facades.faulty_nodes import GONE, WAITS, StubPeer
from tests.support.ingest import stored
from tests.support.pushes import PUSHES
from tests.support.selection.cases import quick_only


def post(http, peer, path="/v1/ingest", body="a\na\n", **options):
    return http.simulate_post(path, body=body, content_type="application/json", extras={PEER: peer}, **options)


@pytest.mark.slow
@pytest.mark.parametrize("path", PUSHES)
def test_there_is_one_copy_for_each_confirmation(http, path):
    """Any number of abandoned attempts and their repeat are one request, and the next equal one is another."""
    counts = []
    for peer in (GONE, GONE, WAITS, WAITS, GONE, WAITS):
        assert post(http, peer, path, PUSHES[path](["a"])).status_code < 300
        counts.append(len(stored(http)))

    assert [1, 1, 1, 2, 3, 3] == counts


@pytest.mark.parametrize(
    "other",
    [
        {"body": "ab" + "a" * 2_000},
        {"path": "/v1/ingest?topic=audit"},
        {"path": "/v1/ingest?field.host=b"},
        {"headers": {"X-Scope-OrgID": "audit"}},
        {"headers": {"X-Syslog-Host": "b"}},
        {"remote_addr": "127.0.0.2"},
    ],
)
def test_a_request_that_differs_is_no_repeat(system, other):
    """One byte is enough."""
    http, first = system.http(topics=["audit"]), {"body": "aa" + "a" * 2_000}
    post(http, GONE, **first)
    post(http, WAITS, **first | other)

    assert 2 == len(stored(http))


@pytest.mark.parametrize("fault", ["cut", "kill"])
@pytest.mark.parametrize("peer", quick_only([WAITS], [GONE, WAITS]))
def test_the_repeat_of_a_failed_request_stores_what_is_missing(system, http, fault, peer):
    """Equal lines within a request stay apart."""
    for node in NODES:
        getattr(system.transport, fault)(node)
    assert 503 == post(http, peer).status_code
    for node in NODES:
        system.transport.revive(node)

    assert {"stored": 2, "undated": 2} == post(http, WAITS).json
    assert 2 == len(stored(http))


@pytest.mark.parametrize(("record", "copies"), [({}, 3), ({"time": "2025-11-24T08:00:00Z"}, 1)])
def test_a_client_that_never_waits_keeps_its_equal_lines(http, record, copies):
    """Only their own time shows that they are the same event."""
    for _ in range(3):
        post(http, StubPeer(gone=True, patient=False), body=json.dumps({"msg": "alive"} | record))

    assert copies == len(stored(http))


class Deliveries:
    """`Repeats` with room for two deliveries, in front of a node that takes a turn of the loop."""

    def __init__(self):
        self.scheduler = ManualScheduler()
        self.repeats = repeated_requests.Repeats(self.scheduler, 3 * repeated_requests.DELIVERY_BYTES)
        self.ids = set()
        self.sends = 0

    def store(self, peer, body=b"a", token="", *, keys=("",), errors=()):
        """The ids of a request with a message for each key. The last messages fail with `errors`."""
        batch, count = PreparedBatch(), len(keys)
        batch.add(EncodedBatch([ids.new_id() for _ in keys], ["a"] * count, [""] * count, [*keys]))
        self.repeats.store(repeated_requests.Attempt((token,), body, peer, 0), batch, partial(self.send, errors=errors))
        return batch.columns.ids

    def send(self, batch, errors=()):
        self.scheduler.sleep(0.0)
        self.sends += 1
        stored_ids = batch.columns.ids[: len(batch.columns.ids) - len(errors)]
        self.ids.update(stored_ids)
        return BatchOutcome(batch, [[Acknowledgement(message_id, NODES[0]) for message_id in stored_ids], errors])


@pytest.fixture
def deliveries():
    deliveries = Deliveries()
    yield deliveries
    deliveries.scheduler.close()


@pytest.mark.parametrize("order", ["gw", "wg", "ggw", "gwg", "ww", "gww", "wgw", "ggww"])
def test_concurrent_attempts_may_run_in_any_order(deliveries, order):
    """Each client that waits (w) has a copy of its own, and one that has gone (g) adds none."""
    deliveries.scheduler.all([lambda kind=kind: deliveries.store(WAITS if kind == "w" else GONE) for kind in order])

    assert order.count("w") == len(deliveries.ids)


def test_a_repeat_may_end_while_its_original_waits_for_memory(deliveries):
    """A request that arrives after the confirmation is a new one."""
    deliveries.repeats.preparing.add(GONE)
    confirmed = deliveries.store(WAITS)

    assert confirmed == deliveries.store(GONE)
    assert confirmed != deliveries.store(StubPeer(gone=True))


def test_memory_and_time_are_limited(deliveries):
    """The oldest delivery is forgotten first. Another token never gets one."""
    first, second, third = (deliveries.store(GONE, body) for body in (b"1", b"2", b"3"))

    assert first != deliveries.store(WAITS, b"1")
    assert second != deliveries.store(WAITS, b"2", "other")
    assert second == deliveries.store(WAITS, b"2")
    deliveries.scheduler.now_s += repeated_requests.REMEMBER_S
    assert third != deliveries.store(WAITS, b"3")


def test_an_item_keeps_its_id_when_others_have_become_invalid():
    """Retention may pass a record between two attempts."""
    batch = PreparedBatch()
    batch.add(None)
    batch.add(EncodedBatch(["x", "y"], ["a", "b"], ["", ""], ["", ""]))

    assert batch.reuse_ids("1,2") is False
    assert ",x,y" == batch.item_ids()
    assert batch.reuse_ids("1,2,") is False
    assert ",2,y" == batch.item_ids()


@pytest.mark.parametrize("other", [{"body": b"ab" + b"a" * 2_000}, {"token": "other"}], ids=["body", "token"])
def test_a_request_that_differs_does_not_join_a_running_one(deliveries, other):
    first = {"body": b"aa" + b"a" * 2_000}

    deliveries.scheduler.all(
        [partial(deliveries.store, GONE, **first), partial(deliveries.store, WAITS, **first | other)]
    )

    assert 2 == len(deliveries.ids)


@pytest.mark.parametrize(
    ("keys", "errors", "sends"),
    [(("", ""), (), 1), (("", "k"), (), 2), (("", ""), (ServiceError("no node"),), 2)],
    ids=["all stored", "a key", "partly stored"],
)
def test_a_repeat_is_sent_again_unless_all_is_stored_under_its_ids(deliveries, keys, errors, sends):
    first = deliveries.store(GONE, keys=keys, errors=errors)

    assert first == deliveries.store(WAITS, keys=keys)
    assert sends == deliveries.sends


def test_a_repeat_with_further_valid_records_is_sent_again(deliveries):
    deliveries.store(GONE)

    assert deliveries.ids >= set(deliveries.store(WAITS, keys=("", "")))


def test_a_response_that_reports_invalid_records_is_a_confirmation(deliveries):
    first = deliveries.store(WAITS, keys=("", ""), errors=(RequestError("invalid"),))

    assert set(first).isdisjoint(deliveries.store(WAITS, keys=("", "")))


@pytest.mark.parametrize(
    ("size", "copies"), [(repeated_requests.BUFFERED_BYTES - 1, 2), (repeated_requests.BUFFERED_BYTES, 1)]
)
def test_a_client_with_a_large_body_counts_as_one_that_has_waited(deliveries, size, copies):
    for _ in range(2):
        deliveries.store(StubPeer(gone=True, patient=False), b"a" * size)

    assert copies == len(deliveries.ids)


def test_a_request_that_is_being_parsed_is_a_new_one_if_its_client_still_waits(deliveries):
    deliveries.repeats.preparing.add(later := StubPeer())
    confirmed = deliveries.store(WAITS)
    later.has_closed = later.is_gone = later.probe = lambda *_: True

    assert confirmed != deliveries.store(later)


def test_too_many_waiting_attempts_are_refused_and_add_no_copy(deliveries):
    scheduler = deliveries.scheduler
    *admitted, last = [scheduler.started(partial(deliveries.store, GONE)) for _ in range(repeated_requests.WAITING + 2)]

    with pytest.raises(OverloadError):
        scheduler.wait(last)
    assert 1 == len({scheduler.wait(attempt)[0] for attempt in admitted})


def test_each_attempt_renews_the_time_and_takes_no_further_memory(deliveries):
    for _ in range(150):
        deliveries.store(GONE)
        deliveries.scheduler.now_s += repeated_requests.REMEMBER_S - 1

    assert 1 == len(deliveries.ids)


def test_a_request_after_a_confirmation_is_new_although_an_abandoned_attempt_still_runs(deliveries):
    deliveries.scheduler.all([lambda: [deliveries.store(WAITS) for _ in range(2)], partial(deliveries.store, GONE)])

    assert 2 == len(deliveries.ids)


def test_an_overtaken_client_that_still_reads_gets_a_copy_of_its_own(deliveries):
    half_closed = StubPeer()
    half_closed.has_closed = lambda: True
    deliveries.repeats.preparing.add(half_closed)

    assert deliveries.store(WAITS) != deliveries.store(half_closed)


def test_one_dated_record_shows_that_a_request_of_an_impatient_client_is_a_repeat(http):
    body = json.dumps([{"msg": "undated"}, {"msg": "dated", "time": "2025-11-24T08:00:00Z"}])

    for _ in range(2):
        post(http, StubPeer(gone=True, patient=False), body=body)

    assert 2 == len(stored(http))


def test_a_request_that_has_certainly_stored_nothing_leaves_no_ids(deliveries):
    failed = deliveries.store(WAITS, errors=(ServiceError("no node"),))

    assert failed != deliveries.store(WAITS)


def test_confirmed_requests_do_not_displace_a_delivery_that_waits_for_its_repeat(deliveries):
    abandoned = deliveries.store(GONE)

    for body in (b"1", b"2", b"3"):
        deliveries.scheduler.all([partial(deliveries.store, peer, body) for peer in (GONE, WAITS)])

    assert abandoned == deliveries.store(WAITS)


def test_a_request_that_is_being_stored_no_longer_counts_as_being_parsed(deliveries):
    deliveries.repeats.preparing.add(GONE)

    deliveries.store(GONE)

    assert not deliveries.repeats.preparing


@pytest.mark.parametrize("order", ["cw", "wc"])
def test_a_closed_client_is_probed_to_learn_whether_it_has_gone(deliveries, order):
    closed = StubPeer(gone=True)
    closed.is_gone = lambda: False

    def probe(_sleep):
        closed.is_gone = lambda: True
        return True

    closed.probe = probe

    deliveries.scheduler.all([partial(deliveries.store, closed if kind == "c" else WAITS) for kind in order])

    assert 1 == len(deliveries.ids)
