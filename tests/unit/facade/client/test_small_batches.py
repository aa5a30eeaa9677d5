"""Tests of facade.client.batch_writes: which small batches travel together, and what each client learns."""

from contextlib import closing
from functools import partial

import pytest

from common import ids
from common.client.log_client import AheadError, RetryPolicy
from common.errors import AttemptUnknownError, OutcomeUnknownError, UnavailableError
from common.protocol.packed_batch import Packed
from common.protocol.requests_and_replies import LIST_BYTES, PAGE_MESSAGES, Appended
from common.telemetry.metrics import Timing
from facade.client import batch_backpressure
from facade.client.batch_writes import SMALL_BATCHES, Batches
from facade.client.single_message_writes import Posts
from facade.client.write_outcomes import Acknowledgement, KeyTakenError
from tests.support.facade import ManualScheduler
from tests.support.virtual_time import VirtualLoop

OWNER_ID = "01900000-0000-7000-8000-00000000000a"


def batch(count=100, *, key="", ahead_s=0):
    """Messages with new ids; with a `key`, each has one that begins with it."""
    message_ids = ids.RecordIds().ids_at([(ids.now_ms() + 1_000 * ahead_s) * 10**6] * count, ids.now_ms())
    return Packed.of(message_ids, message_ids, [""] * count, [f"{key}{number}" for number in range(count) if key])


def stored(messages):
    """The outcomes of messages that are stored under their own ids."""
    return [Acknowledgement(message.id, "n:1") for message in messages]


@pytest.fixture
def scheduler(monkeypatch):
    """On virtual time, so that no timer fires unless a test waits for it."""
    monkeypatch.setattr("uvloop.new_event_loop", VirtualLoop)
    with closing(ManualScheduler()) as virtual:
        yield virtual


class Node:
    """Posts of a facade in front of one node, which answers with `reply` when `answered` is set."""

    def __init__(self, scheduler, reply=lambda _request, _failures: Appended(node="n:1")):
        self.scheduler, self.requests, self._reply = scheduler, [], reply
        self.answered = self.scheduler.event()
        policy = RetryPolicy(1.0, 10.0)
        self.posts = Posts(scheduler, self._send, policy, scheduler.time, ids.now_ms)
        self.batches = Batches(scheduler, self.posts, policy, scheduler.time)

    @property
    def sizes(self):
        """The number of messages in each request so far."""
        return [len(request.messages) for request in self.requests]

    def post(self, *batches, size_bytes=1):
        """Post batches in one turn of the loop; returns futures of their outcomes."""
        calls = [partial(self.batches.outcomes_of_small, messages, size_bytes, Timing()) for messages in batches]
        futures = list(map(self.scheduler.started, calls))
        self.turn()
        return futures

    def turn(self):
        """Turn the loop until nothing more happens, while the clock stands still."""
        for _ in range(20):
            self.scheduler.sleep(0.0)

    def outcomes(self, futures):
        """Answer all requests, and return the outcomes of some batches."""
        self.answered.set()
        self.turn()
        return [list(future.result()) for future in futures]

    def _send(self, request, _expect, failures, **_):
        self.requests.append(request)
        self.answered.wait()
        return self._reply(request, failures)


def test_a_lone_batch_leaves_at_once_and_the_next_ones_together(scheduler):
    """These are packed, and each client gets the ids of its own messages."""
    node, batches = Node(scheduler), [batch(), batch(30), batch(1), batch(200)]
    futures = [future for messages in batches for future in node.post(messages)]
    assert [100] == node.sizes

    assert list(map(stored, batches)) == node.outcomes(futures)
    assert [100, 231] == node.sizes
    assert [message for messages in batches[1:] for message in messages] == list(node.requests[1].packed)


def test_a_group_leaves_when_it_is_full_or_has_waited_for_a_hung_node(scheduler, monkeypatch):
    """It has limits on messages and on bytes."""
    monkeypatch.setattr(batch_backpressure, "LARGEST_WINDOW", 100.0)
    node = Node(scheduler)
    node.post(batch(1))
    node.post(*map(batch, (1_000, 1_000, 500, 1_000, 1_000, 501)))
    assert [1, 2_500, 2_000] == node.sizes
    node.post(batch(2), size_bytes=LIST_BYTES)
    assert [1, 2_500, 2_000, 501] == node.sizes
    node.scheduler.now_s += 1.1 * SMALL_BATCHES.hold_s
    node.scheduler.sleep(1.1 * SMALL_BATCHES.hold_s)
    node.turn()
    assert [1, 2_500, 2_000, 501, 2] == node.sizes


def test_a_hung_request_delays_only_the_next_group(scheduler):
    """Once a later one was answered, lone batches leave at once again."""

    def reply(request, _failures):
        if len(request.messages) == 1:
            node.scheduler.event().wait()
        return Appended(node="n:1")

    node = Node(scheduler, reply)
    node.answered.set()
    node.post(batch(1))
    node.scheduler.wait(*node.post(batch(2)))
    node.post(batch(3))

    assert [1, 2, 3] == node.sizes


def test_a_conflict_and_a_replay_reach_only_their_own_clients(scheduler):
    """Batches without keys travel apart."""

    def reply(request, _failures):
        stored_as = tuple(OWNER_ID if message.key in ("b7", "c0") else message.id for message in request.messages)
        return Appended(node="n:1", stored_as=stored_as, conflicts=(107,) if request.keys else ())

    node, batches = Node(scheduler, reply), [batch(key="a"), batch(), batch(key="b"), batch(key="c")]
    outcomes, expected = node.outcomes(node.post(*batches)), list(map(stored, batches))

    assert [300, 100] == node.sizes
    assert KeyTakenError is type(outcomes[2][7])
    assert OWNER_ID == outcomes[2][7].message_id
    expected[2][7], expected[3][0] = outcomes[2][7], Acknowledgement(OWNER_ID, "n:1", replayed=True)
    assert expected == outcomes


@pytest.mark.parametrize(("ahead_s", "first_sizes"), [(20, [100, 200]), (2, [300, 150])])
def test_a_batch_that_is_too_early_for_the_nodes_fails_alone(scheduler, ahead_s, first_sizes):
    """If the facade's own clock shows the risk, the others do not even travel with it."""
    batches = [batch(), batch(ahead_s=ahead_s), batch()]

    def reply(request, _failures):
        if any(message.id >= batches[1][0].id for message in request.messages):
            raise AheadError("logging-service", ["n:1"])
        return Appended(node="n:1")

    node = Node(scheduler, reply)
    first, early, last = node.outcomes(node.post(*batches))

    assert first_sizes == node.sizes[:2]
    assert stored(batches[0]) == first
    assert {UnavailableError} == set(map(type, early))
    assert stored(batches[2]) == last


@pytest.mark.parametrize(("was_sent", "expected"), [(True, OutcomeUnknownError), (False, UnavailableError)])
def test_each_client_of_a_failed_group_learns_whether_it_may_be_stored(scheduler, was_sent, expected):
    """The next group is not affected."""

    def reply(request, failures):
        if len(request.messages) == 1:
            return Appended(node="n:1")
        failures += [AttemptUnknownError("n:1", "no answer")] * was_sent
        raise UnavailableError("logging-service", "no answer")

    node, later = Node(scheduler, reply), batch(1)
    first, second, third = node.outcomes(node.post(batch(), batch()) + node.post(later))

    assert [expected] * 200 == list(map(type, first + second))
    assert stored(later) == third


def test_topics_share_a_request(scheduler):
    """Each topic is one run of it, and each client gets the outcomes of its own messages."""
    node = Node(scheduler, lambda request, _: Appended(node="n:1", stored_as=tuple(one.id for one in request.messages)))
    batches = [batch(count).in_topic(topic) for count, topic in ((100, "audit"), (30, ""), (70, "audit"), (5, "debug"))]

    assert list(map(stored, batches)) == node.outcomes(node.post(*batches))
    (request,) = node.requests
    assert (("audit", 170), ("", 30), ("debug", 5)) == request.runs
    assert [message for at in (0, 2, 1, 3) for message in batches[at]] == list(request.messages)
    assert [batches[0][0], batches[3][0]] == list(request.messages.at([0, 200]))


def test_batches_of_a_flooded_topic_travel_apart(scheduler):
    """A node holds them back, and would hold back the other topics of their group, too."""
    node = Node(scheduler, lambda _request, _failures: Appended(node="n:1", flooded=("debug",)))
    for _ in range(2):
        node.outcomes(node.post(*(batch().in_topic(topic) for topic in ("debug", "audit", "debug", "app"))))

    topics = [request.topics_written for request in node.requests]
    assert [{"debug", "audit", "app"}, {"debug"}, {"audit", "app"}] == topics


def test_a_batch_with_one_record_from_the_future_goes_alone(scheduler):
    node = Node(scheduler)
    message_ids = [ids.new_id(), ids.first_id(ids.now_ms() + 600_000)]

    node.outcomes(node.post(batch(3), Packed.of(message_ids, message_ids, ["", ""])))

    assert sorted(node.sizes) == [2, 3]


def test_batches_with_keys_share_a_request_only_up_to_the_keys_that_it_can_have(scheduler):
    node = Node(scheduler)

    node.outcomes(node.post(batch(PAGE_MESSAGES - 1, key="a"), batch(2, key="b")))

    assert node.sizes == [PAGE_MESSAGES - 1, 2]


def test_a_flood_that_fills_the_window_delays_no_other_topic(scheduler):
    node = Node(scheduler, lambda *_: Appended(node="n:1", flooded=("flood",)))
    node.outcomes(node.post(batch(1)))
    node.answered.clear()
    flood = batch(PAGE_MESSAGES).in_topic("flood")
    for _ in range(5):
        scheduler.started(partial(node.batches.outcomes_of, flood, Timing(), fresh=True))
    node.turn()

    node.post(batch(7))

    assert node.sizes[-1] == 7
