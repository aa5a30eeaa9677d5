"""Tests of single_message_writes: which posts travel together, and what each client learns about its message."""

import time
from functools import partial
from unittest.mock import Mock

import pytest

from common import ids
from common.client.log_client import REFUSAL_S, AheadError, RetryPolicy
from common.errors import AttemptUnknownError, OutcomeUnknownError, PeerError, RequestError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.packed_batch import WORTH_PACKING, Packed, ids_of
from common.protocol.requests_and_replies import LIST_BYTES, Appended
from common.telemetry.metrics import Timing
from facade.client.batch_writes import FLOOD_S, Batches
from facade.client.clock_skew import CLOCKS_MS
from facade.client.single_message_writes import KEYED_POSTS, RECENT_S, SINGLE_POSTS, Posts
from facade.client.write_outcomes import Acknowledgement
from tests.support.facade import NODES, ManualScheduler


class Node:
    """Posts of a facade in front of one node, which answers when a test allows it.

    Attributes:
        sent: the texts of each batch so far.
        answered: set by a test to answer the batches.
    """

    def __init__(self, scheduler=None, deadline_s=10.0):
        self.scheduler = scheduler or ManualScheduler()
        self.sent = []
        self.answered = self.scheduler.event()
        self.posts = Posts(self.scheduler, self._send, RetryPolicy(1.0, deadline_s), self.scheduler.time, ids.now_ms)

    def post(self, *texts, has_keys=False):
        """The acknowledgements of these messages, which are posted in one turn of the loop, as futures."""
        messages = [Message(ids.new_id(), text, key=text if has_keys else "") for text in texts]
        found = [self.scheduler.started(partial(self.posts.append, message)) for message in messages]
        self.turn()
        return found

    def turn(self):
        """Turn the loop until nothing more happens."""
        for _ in range(8):
            self.scheduler.sleep(0.0)

    def answer(self):
        """Answer all batches from now on."""
        self.answered.set()
        self.turn()

    def _send(self, request, _expect, failures, progress, **_):
        self.progress = progress
        self.sent.append([entry.msg for entry in request.entries])
        self.answered.wait()
        if "defect" in self.sent[-1]:
            raise ZeroDivisionError
        if "lost" in self.sent[-1]:
            failures.append(PeerError("n:1", "no answer"))
            raise UnavailableError("logging-service", "no answer")
        return Appended(node="n:1")


def test_posts_of_one_turn_are_one_batch():
    """Each client reads the id of its own message."""
    node = Node()
    found = node.post("a", "b", "c")
    assert [["a", "b", "c"]] == node.sent
    node.answer()

    assert 3 == len({one.result().id for one in found})


def test_posts_with_keys_queue_in_the_facade_and_delay_no_others():
    """With a request each, they would time out in the queue of a slow node, and be sent again to the next one."""
    node = Node()
    node.post("a", "b", has_keys=True)
    node.post("c", has_keys=True)
    node.post("d", has_keys=True)
    node.post("e", has_keys=True)
    node.post("plain")
    assert node.sent == [["a", "b"], ["c"], ["plain"]]

    node.answer()
    assert node.sent[3:] == [["d", "e"]]


def test_posts_with_keys_do_not_wait_long_for_earlier_requests(virtual_scheduler):
    """On slow disks, those take several flushes."""
    node = Node(virtual_scheduler)
    for text in "abc":
        node.post(text, has_keys=True)
    assert node.sent == [["a"], ["b"]]

    node.scheduler.sleep(1.1 * KEYED_POSTS.hold_s)
    assert node.sent == [["a"], ["b"], ["c"]]
    node.answer()


def test_posts_that_share_a_request_each_get_the_outcome_of_their_own_key(system):
    client = system.client
    earlier = client.append(Message(ids.new_id(), "old", key="old"))
    posts = [("new", "new"), ("old", "old"), ("new", "new"), ("other text", "old"), ("other text", "new")]
    messages = [Message(ids.new_id(), text, key=key) for text, key in posts]

    outcomes = client.scheduler.all([partial(client.posts.outcome_of, message, Timing()) for message in messages])

    assert [outcome.id for outcome in outcomes[:3]] == [messages[0].id, earlier.id, messages[0].id]
    assert [outcome.replayed for outcome in outcomes[:3]] == [False, True, True]
    assert [outcome.message_id for outcome in outcomes[3:]] == [earlier.id, messages[0].id]
    assert [message.msg for message in client.page("").entries] == ["old", "new"]


def test_a_batch_waits_until_the_loop_is_idle():
    """Posts of later turns travel with it; in a loop that is always busy it waits for SINGLE_POSTS.idle_s."""
    node = Node()

    def stay_busy():
        while True:
            node.scheduler.sleep(0.0)

    node.scheduler.spawn(stay_busy)
    node.post("a")
    node.post("b")
    assert [] == node.sent
    node.scheduler.now_s = 1.1 * SINGLE_POSTS.idle_s
    node.turn()
    assert [["a", "b"]] == node.sent


@pytest.mark.slow
def test_posts_wait_while_all_batches_are_in_flight():
    """The next batch fills meanwhile, up to its limits, and no message is left out."""
    node = Node()
    texts = [str(number) for number in range(SINGLE_POSTS.in_flight * SINGLE_POSTS.messages + 3)]
    found = node.post(*texts)
    assert [SINGLE_POSTS.messages] * SINGLE_POSTS.in_flight == [len(batch) for batch in node.sent]
    node.answer()

    assert [3] == [len(batch) for batch in node.sent[SINGLE_POSTS.in_flight :]]
    assert texts == [text for batch in node.sent for text in batch]
    assert all(one.result() for one in found)


def test_the_size_of_a_batch_is_limited():
    """Messages that are too large together are sent one after the other."""
    node = Node()
    node.answer()
    large = "x" * (LIST_BYTES // 2)
    node.post(large, large, "y")

    assert [2, 1] == [len(batch) for batch in node.sent]


@pytest.mark.parametrize(("text", "error"), [("defect", ZeroDivisionError), ("lost", UnavailableError)])
def test_the_error_of_a_batch_is_raised_to_all_its_clients(text, error):
    """The next batch is sent as usual."""
    node = Node()
    found = node.post(text, "b")
    node.answer()

    assert [error] * 2 == [type(one.exception()) for one in found]
    assert "n:1" == node.post("c")[0].result().node


def test_a_message_that_no_batch_takes_in_time_is_certainly_not_stored(virtual_scheduler):
    """One that was sent may be stored."""
    node = Node(virtual_scheduler, deadline_s=2.0)
    sent = node.post(*"ab")
    node.post(*"cd")
    waiting = node.post("e")
    node.scheduler.sleep(2.2)
    node.turn()

    assert isinstance(sent[0].exception(), OutcomeUnknownError)
    assert isinstance(waiting[0].exception(), UnavailableError)
    assert not any("e" in batch for batch in node.sent)


def test_posts_outlast_their_deadline_while_the_batches_before_them_make_progress(virtual_scheduler):
    node = Node(virtual_scheduler, deadline_s=0.2)
    posts = [*node.post("a"), *node.post("b"), *node.post("queued")]
    for _ in range(3):
        node.scheduler.sleep(0.15)
        node.progress.note()
    node.answer()

    assert ["n:1"] * 3 == [post.result().node for post in posts]


def test_a_retry_after_an_unknown_outcome_stores_the_message_once(system):
    """A node that stored the message and did not answer leads to no second copy."""
    system.transport.cut(NODES[0])
    system.client.append(Message(ids.new_id(), "once"))

    assert ["once"] == [entry.msg for entry in system.client.page("").entries]


def set_clocks_behind(system, *seconds):
    """Set the clock of each node so many seconds behind that of the facade."""
    for node, behind_s in zip(NODES, seconds, strict=True):
        system.nodes[node].behind_ms = 1_000 * behind_s


def dated(text, ahead_s):
    """A record whose time is so many seconds ahead of the clock of the facade."""
    return Message(ids.id_at(time.time_ns() + int(1e9 * ahead_s), 0), text)


def test_a_node_with_a_wrong_clock_refuses_for_itself_alone(system):
    """The next node is asked, so no message fails while one node has the right time."""
    set_clocks_behind(system, 300, 300, 0)
    for number in range(3):
        assert NODES[2] == system.client.append(Message(ids.new_id(), str(number))).node
    outcomes = system.client.append_all([Message(ids.new_id(), "3"), Message(ids.new_id(), "4", key="order-4")])

    assert [NODES[2]] * 2 == [outcome.node for outcome in outcomes if isinstance(outcome, Acknowledgement)]
    assert 0.0 == system.now_s
    assert "" == system.client.posts.clock_skew.refusal
    assert [*NODES, *[NODES[2]] * 3] == system.attempts()  # for a while the others are the last to be asked


def test_a_message_that_is_ahead_of_all_clocks_is_refused_at_once(system):
    """The error names the clocks. The facade is not ready until a message is stored, or for 10 s if none comes."""
    set_clocks_behind(system, 300, 300, 300)
    clocks = "is over 60 s ahead of the clocks of 127.0.0.1:5002, 127.0.0.1:5003, 127.0.0.1:5004"
    with pytest.raises(UnavailableError, match=clocks):
        system.client.append(Message(ids.new_id(), "a"))
    assert 0.0 == system.now_s
    assert clocks in system.client.posts.clock_skew.refusal
    system.advance(REFUSAL_S)
    assert "" == system.client.posts.clock_skew.refusal

    with pytest.raises(UnavailableError):
        system.client.append(Message(ids.new_id(), "a"))
    system.client.append(dated("an old record says nothing about the clock", -400))
    assert clocks in system.client.posts.clock_skew.refusal
    set_clocks_behind(system, 300, 0, 0)
    system.client.append(Message(ids.new_id(), "a"))
    assert "" == system.client.posts.clock_skew.refusal


def test_a_record_from_the_future_is_refused_alone(system):
    """The messages of other clients that share its batch are stored, and the facade stays ready."""
    set_clocks_behind(system, 30, 30, 30)
    entries = [Message(ids.new_id(), str(number)) for number in range(20)]
    entries.insert(7, dated("future", 59.5))

    def post(entry):
        try:
            return system.client.append(entry).id
        except RequestError as error:
            return str(error)

    found = system.scheduler.all(partial(post, entry) for entry in entries)
    refused = found.pop(7)

    assert "is over 60 s ahead of the clocks of 127.0.0.1:5002" in refused
    assert [entry.id for entry in entries if entry.msg != "future"] == found
    assert "" == system.client.posts.clock_skew.refusal


@pytest.mark.sampled
@pytest.mark.parametrize("dead", [pytest.param((), marks=pytest.mark.slow), NODES[1:2]])
@pytest.mark.parametrize("ahead", [[0], [999], [0, 1, 500, 998, 999], range(1_000)])
def test_a_batch_loses_only_its_records_from_the_future(system, ahead, dead):
    """Wherever they are, with few requests to the nodes, and beside a dead node that a registry still names."""
    for node in dead:
        system.transport.kill(node)
    set_clocks_behind(system, 30, 30, 30)
    entries = [dated(str(place), 59.5 if place in ahead else -place) for place in range(1_000)]
    outcomes = system.client.append_all(entries)

    assert [*ahead] == [place for place, outcome in enumerate(outcomes) if isinstance(outcome, RequestError)]
    assert 1_000 - len(ahead) == len(system.tables.texts)
    assert len(system.attempts()) < 50


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cut", "behind_s", "error"),
    [((), None, UnavailableError), (NODES[1:2], None, OutcomeUnknownError), (NODES[:1], 300, OutcomeUnknownError)],
)
def test_a_write_that_failed_is_unknown_only_if_an_attempt_got_no_answer(system, cut, behind_s, error):
    """Then the error has the message id. The other nodes are dead, or refuse the message by their clocks."""
    for node in NODES:
        if node in cut:
            system.transport.cut(node)
        elif behind_s is None:
            system.transport.kill(node)
        else:
            system.nodes[node].behind_ms = 1_000 * behind_s
    message = Message(ids.new_id(), "a")
    with pytest.raises(error, match="may still be stored" if cut else "the request: 127") as caught:
        system.client.append(message)

    assert getattr(caught.value, "message_id", message.id) == message.id
    assert system.now_s <= 10.0


@pytest.mark.slow
def test_batches_of_several_topics_lose_only_what_is_ahead_of_the_nodes(system):
    """They share one packed request, and each accepted message keeps its topic when that request is divided."""
    set_clocks_behind(system, 300, 300, 300)
    batches = {}
    for topic in ("a", "", "b"):
        entries = [dated(f"{topic}{row}", 0 if (topic, row) == ("", 7) else -400 - row) for row in range(150)]
        batches[topic] = Packed.of(ids_of(entries), [entry.msg for entry in entries], [""] * 150, topic=topic)
    store = partial(system.client.batches.outcomes_of_small, size_bytes=1_000, timing=Timing())
    outcomes = system.scheduler.all(partial(store, batch) for batch in batches.values())

    assert isinstance(outcomes[1].pop(7), UnavailableError)
    for (topic, batch), acknowledged in zip(batches.items(), outcomes, strict=True):
        expected = [message.id for message in batch if message.msg != "7"]
        assert expected == [outcome.id for outcome in acknowledged]
        assert sorted(expected) == ids_of(system.client.within((topic,)).page("").entries)


class PromptNode:
    """Posts of a facade in front of a node that answers at once."""

    def __init__(self, system, **reply):
        self.requests = []
        self._reply = Appended(node="n:1", **reply)
        self.posts = Posts(system.scheduler, self._ask, RetryPolicy(1.0, 10.0), lambda: system.now_s, lambda: 10**6)
        self.batches = Batches(system.scheduler, self.posts, RetryPolicy(1.0, 10.0), lambda: system.now_s)

    def _ask(self, request, _expect, **_):
        self.requests.append(request)
        return self._reply


def test_a_topic_counts_as_flooded_for_a_minute_after_a_node_has_said_so(system):
    batches = PromptNode(system, flooded=("web",)).batches
    batches.append_all([Message(ids.first_id(1), "a", topic="web")])
    system.advance(FLOOD_S - 1)
    assert batches.is_flooded("web")
    assert not batches.is_flooded("db")
    system.advance(1)
    assert not batches.is_flooded("web")


def test_batches_leave_room_only_for_a_moment_after_a_single_post(system):
    node = PromptNode(system)
    posts = node.posts
    node.batches.append_all([Message(ids.first_id(1), "batch")])
    assert not posts.has_single_posts()
    posts.append(Message(ids.first_id(2), "single", key="k"))
    assert posts.has_single_posts()
    system.advance(RECENT_S)
    assert not posts.has_single_posts()


@pytest.mark.parametrize(
    ("key", "age_ms", "arrived_ms"), [("k", CLOCKS_MS + 1, 10**6), ("k", CLOCKS_MS, 0), ("", 10**5, 0)]
)
def test_nodes_are_told_when_an_old_message_with_a_key_has_arrived(system, key, age_ms, arrived_ms):
    node = PromptNode(system)
    node.batches.append_all(
        [Message(ids.first_id(10**6), "a", key="new"), Message(ids.first_id(10**6 - age_ms), "b", key=key)]
    )
    assert arrived_ms == node.requests[0].arrived_ms


def test_nodes_are_told_when_a_packed_batch_of_old_messages_with_keys_has_arrived(system):
    node = PromptNode(system)
    texts = list(map(str, range(WORTH_PACKING)))

    node.batches.append_all(Packed.of([ids.first_id(1)] * len(texts), texts, [""] * len(texts), keys=texts))

    assert node.requests[0].arrived_ms == 10**6


def posts_to(system, ask):
    return Posts(system.scheduler, ask, RetryPolicy(1.0, 10.0), lambda: system.now_s, ids.now_ms)


def batches_of(system, posts):
    return Batches(system.scheduler, posts, RetryPolicy(1.0, 10.0), lambda: system.now_s)


def test_what_was_stored_stays_acknowledged_if_the_nodes_fail_while_a_batch_is_divided(system):
    """The rest is not blamed on the client, so it is sent again."""
    ask = Mock(side_effect=[AheadError("logging", NODES), Appended(node="n:1"), UnavailableError("logging", "down")])
    entries = [dated("future", 600), dated("oldest", -3), dated("new", 0), dated("old", -2)]

    outcomes = batches_of(system, posts_to(system, ask)).append_all(entries)

    assert list(map(type, outcomes)) == [UnavailableError, Acknowledgement, UnavailableError, Acknowledgement]


def test_a_record_from_the_future_that_a_silent_node_may_have_stored_has_an_unknown_outcome(system):
    def ask(*_, failures, **__):
        failures.append(AttemptUnknownError("n:1", "no answer"))
        raise AheadError("logging", NODES)

    with pytest.raises(OutcomeUnknownError):
        posts_to(system, ask).append(dated("future", 600))


def test_one_current_message_among_old_ones_shows_that_the_clocks_agree_again(system):
    posts = posts_to(system, Mock(side_effect=[AheadError("logging", NODES), Appended(node="n:1")]))
    batches_of(system, posts).append_all([dated("refused", 0)])
    assert posts.clock_skew.refusal

    batches_of(system, posts).append_all([dated("old", -400), dated("current", 0)])

    assert not posts.clock_skew.refusal


def test_urgent_messages_that_are_not_stored_raise_their_error(system):
    posts = posts_to(system, Mock(side_effect=UnavailableError("logging", "down")))

    with pytest.raises(UnavailableError):
        posts.append_urgent("_alerts", "a")
    with pytest.raises(UnavailableError):
        batches_of(system, posts).append_all_urgent("_alerts", ["a", "b"])


def test_a_shared_request_has_the_time_that_is_left_for_its_youngest_post(system):
    ask = Mock(return_value=Appended(node="n:1"))
    posts = posts_to(system, ask)

    def post():
        system.advance(3.0)
        posts.append(dated("text", 0))

    system.scheduler.all([post, post])

    [call] = ask.call_args_list
    assert call.kwargs["waited_s"] == 0


def test_while_the_nodes_refuse_this_facade_each_batch_goes_alone(system):
    ask = Mock(side_effect=AheadError("logging", NODES))
    posts = posts_to(system, ask)
    batches_of(system, posts).append_all([dated("refused", 0)])
    ask.reset_mock(side_effect=True)
    ask.return_value = Appended(node="n:1")
    old = Packed.of([ids.first_id(1)], ["old"], [""])

    system.scheduler.all([partial(batches_of(system, posts).outcomes_of_small, old, 1, Timing())] * 2)

    assert ask.call_count == 2
