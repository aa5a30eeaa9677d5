"""Scripted schedules of old data: backfills, wrong clocks, and retention with keys, topics and an archive."""

import pytest

from common import ids
from common.config import TopicSettings
from common.protocol.admin import Compact, Compacted
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Appended, Arrived, Erase, Erased, Page, Read, ReadSince
from common.topics import BLOBS_PREFIX, key_prefix
from nodes.topics.retention import DAY_MS, GB
from tests.simulation import archive
from tests.simulation.bucket import SimulatedBucket
from tests.simulation.cluster import AUDIT, DEBUG, Node, Simulation
from tests.support.simulation.archive_steps import LIMITS, bucket_away, flush
from tests.support.simulation.steps import ALL, HOUR_MS, A, B, C

ROWS = 60  # of a segment
MINUTE_MS = 60_000
AMPLE = {"": TopicSettings(retention_gb=50)}  # a simulated node needs some limit


def cluster_with(topics=AMPLE, *, seal="auto", **options):
    """A running cluster whose nodes have these settings, by topic."""
    simulation = Simulation(1, seal=seal, retention_s=1.0, **options)
    simulation.sizes = simulation.sizes._replace(segment_rows=ROWS, group_rows=ROWS, step_rows=ROWS, large_parts=1)
    for node in simulation.nodes.values():
        node.topics = topics
    simulation.start()
    return simulation


def restart(simulation, *addresses, topics=None):
    """Restart some nodes, by default all, perhaps with other settings. That empties their caches."""
    for node in map(simulation.nodes.get, addresses or simulation.nodes):
        node.kill()
        node.topics = topics or node.topics
        node.start()
    assert simulation.becomes_safe(30.0), simulation.describe()


def limited(limit_bytes):
    return TopicSettings(retention_gb=limit_bytes / GB)


def ship(simulation, ages_ms, *, random_bytes=10, keyed=False, topic=""):
    """Store a message of each age, a segment at a time, and return them."""
    messages = []
    for message_id in map(simulation.new_id, ages_ms):
        text = simulation.world.random.randbytes(random_bytes).hex()
        messages.append(Message(message_id, text, key=key_prefix(topic) + message_id if keyed else "", topic=topic))
    for start in range(0, len(messages), ROWS):
        append(simulation, messages[start : start + ROWS])
    return messages


def append(simulation, messages):
    return simulation.ask(Append(entries=tuple(messages), arrived_ms=simulation.now_ms(), fresh=True), Appended)


def minutes_from(age_ms, count):
    """The ages of messages that follow each other by a minute."""
    return range(age_ms, age_ms - count * MINUTE_MS, -MINUTE_MS)


def ids_of(messages):
    return sorted(message.id for message in messages)


def shown(simulation, address=A, topic=""):
    """The ids of all messages of a topic that one node shows."""
    message_ids, after = [], ""
    while after is not None:
        page = simulation.reply_of(address, Read(after=after, limit=1_000, topics=(topic,)))
        assert isinstance(page, Page), page
        message_ids += [message.id for message in page.entries]
        after = page.next
    return message_ids


def compact(simulation):
    for address in simulation.nodes:
        assert isinstance(simulation.reply_of(address, Compact()), Compacted)


def file_bytes(simulation, address=A, ending=".parquet"):
    files = simulation.nodes[address].disk.tables.folder.files
    return sum(len(data) for name, data in files.items() if name.endswith(ending))


def assert_keys_are_replayed(simulation, messages):
    retries = [message._replace(id=simulation.new_id()) for message in messages]
    assert tuple(message.id for message in messages) == append(simulation, retries).stored_as


@pytest.fixture(autouse=True)
def _no_defects():
    yield
    assert [] == [defect for simulation in Simulation.running for defect in simulation.world.defects]


# The archive


def test_a_shipper_with_a_slow_clock_is_served_while_the_bucket_is_away():
    """Its records are dated within the archived history. They are stored like all others, and no node leaves."""
    simulation = cluster_with(archive=LIMITS)
    messages = ship(simulation, minutes_from(2 * HOUR_MS, 2 * ROWS))
    flush(simulation)
    bucket_away(simulation)
    restart(simulation)
    in_sync = simulation.nodes[A].core.in_sync

    for _ in range(5):
        messages += ship(simulation, [HOUR_MS + 10 * MINUTE_MS] * 20) + ship(simulation, [0])
        simulation.pass_time(1.0)

    assert simulation.is_safe() is True
    assert in_sync == simulation.nodes[A].core.in_sync
    simulation.store.heal()
    simulation.pass_time(3.0)
    assert [ids_of(messages)] * 3 == [shown(simulation, address) for address in ALL]


def test_a_node_that_rejoins_while_the_archive_is_read_has_the_whole_log():
    """When the other two nodes die afterwards, it has every acknowledged post, and no erased message."""
    simulation = cluster_with(archive=LIMITS)
    messages = ship(simulation, minutes_from(DAY_MS, 5 * ROWS))
    flush(simulation)
    restart(simulation)
    simulation.nodes[C].kill()
    reader = simulation.facades[1]

    for turn, old in enumerate(messages[::30]):
        if turn == 2:
            simulation.nodes[C].start()
        reader.begin(reader.ask(Read(after=old.id, limit=10), Page), lambda: None)
        erased, kept = ship(simulation, [0, 0])
        simulation.ask(Erase(id=erased.id), Erased)
        messages.append(kept)
    assert simulation.becomes_safe(30.0)
    simulation.each(Node.kill, A, B)

    assert simulation.until(lambda: simulation.listed() == {C}, 15.0)
    assert ids_of(messages) == shown(simulation, C)


def test_a_device_without_a_clock_does_not_make_a_lookup_read_every_object(monkeypatch):
    """One record in each segment is 25 years old. A lookup of any other one reads few objects, with empty caches."""
    simulation = cluster_with(nodes=1, archive=LIMITS)
    ages_ms = (age_ms + 9_000 * DAY_MS * (n % ROWS == 7) for n, age_ms in enumerate(minutes_from(DAY_MS, 20 * ROWS)))
    messages = ship(simulation, ages_ms, random_bytes=200)
    flush(simulation)
    simulation.pass_time(5.0)
    restart(simulation)
    simulation.pass_time(5.0)
    names, get = set(), SimulatedBucket.get
    monkeypatch.setattr(SimulatedBucket, "get", lambda bucket, name, **_: names.add(name) or get(bucket, name))

    def look_up(message):
        return simulation.ask(Read(after=ids.previous(message.id), limit=1), Page).entries[0].msg

    assert messages[100].msg == look_up(messages[100])
    assert 1 <= sum(name.endswith(".parquet") for name in names) <= 3
    assert messages[7].msg == look_up(messages[7])


# Retention


def test_a_keyed_backfill_over_the_size_limit_costs_only_the_excess():
    """The backfill is the oldest part of the log, and only some of it fits. The history after it and all keys stay."""
    simulation = cluster_with(nodes=1)
    history = ship(simulation, minutes_from(DAY_MS, 6 * ROWS), random_bytes=100)
    compact(simulation)
    limit_bytes = 1.1 * file_bytes(simulation)
    backfill = ship(simulation, minutes_from(30 * DAY_MS, 6 * ROWS), random_bytes=100, keyed=True)

    restart(simulation, topics={"": limited(limit_bytes)})
    simulation.pass_time(10.0)
    compact(simulation)

    kept = shown(simulation)
    assert len(history) < len(kept) < len(history) + ROWS
    assert ids_of(backfill + history)[-len(kept) :] == kept
    assert file_bytes(simulation) < 1.1 * limit_bytes
    assert_keys_are_replayed(simulation, backfill[::10])
    simulation.pass_time(10.0)  # the retries have stored expired messages again
    assert set(ids_of(history)) <= set(shown(simulation)) <= set(kept)


def test_a_day_that_was_backfilled_host_by_host_is_read_and_cut_like_ordered_records():
    """Its segments overlap. Retention takes few decisions and few rewrites, and no post fails meanwhile."""
    simulation, hosts, messages = cluster_with(nodes=1), 20, []
    for host in range(hosts):
        messages += ship(simulation, minutes_from(DAY_MS + 1_000 * host, ROWS), random_bytes=100)
    assert ids_of(messages) == shown(simulation)
    simulation.pass_time(1.0)
    folder, written = simulation.nodes[A].disk.tables.folder, []
    size, write = file_bytes(simulation), folder.write
    folder.write = lambda name, data: written.append(len(data)) or write(name, data)

    restart(simulation, topics={"": limited(size / 3)})
    for _ in range(30):
        messages += ship(simulation, [0])
        simulation.pass_time(0.5)

    kept = shown(simulation)
    assert len(messages) / 10 < len(kept) < len(messages) / 2
    assert ids_of(messages)[-len(kept) :] == kept
    assert len({at_s for at_s, _, _ in simulation.history.cutoffs}) < hosts
    assert sum(written) < 4 * size


def test_the_size_limit_holds_at_nodes_that_do_not_seal():
    """Keys come on top of it, and a reader that retention has overtaken is told."""
    simulation = cluster_with({"": limited(100_000)}, seal=False)
    ship(simulation, [0])
    position = simulation.ask(ReadSince(position="", limit=10), Arrived).next
    messages = ship(simulation, minutes_from(2 * DAY_MS, 150), random_bytes=300, keyed=True)
    simulation.pass_time(5.0)

    kept = shown(simulation)
    assert 100 < len(kept) < 130
    assert [kept] * 3 == [shown(simulation, address) for address in ALL]
    assert simulation.ask(ReadSince(position=position, limit=10), Arrived).truncated
    assert_keys_are_replayed(simulation, messages[::10])


def test_a_typo_on_one_host_removes_nothing_until_all_have_it():
    """A rolling restart changes the limit."""
    simulation = cluster_with()
    messages = ship(simulation, minutes_from(DAY_MS, ROWS), random_bytes=100)
    for address in ALL:
        assert ids_of(messages) == shown(simulation)
        restart(simulation, address, topics={"": limited(1_000)})
        simulation.pass_time(6.0)

    assert len(shown(simulation)) < 10


def test_retention_by_age_reaches_the_bucket_and_a_node_that_was_away():
    """Exactly the old messages go, from a log with backfills, keys and erasures. A restore does not bring them back."""
    simulation, kept = cluster_with(archive=LIMITS), []
    for keyed in (False, True):
        mixture = ship(simulation, [0, 20 * DAY_MS, 3 * DAY_MS, 9_000 * DAY_MS] * 20, keyed=keyed)
        simulation.ask(Erase(ids=(mixture[0].id, mixture[1].id)), Erased)
        kept += mixture[2::2]
    flush(simulation)

    restart(simulation, topics={"": TopicSettings(retention_days=4)})
    simulation.pass_time(2.0)
    assert len(shown(simulation, C)) > len(kept)
    simulation.nodes[C].kill()
    simulation.pass_time(20.0)
    assert ids_of(kept) == shown(simulation)
    restart(simulation, C)
    flush(simulation)

    assert [ids_of(kept)] * 3 == [shown(simulation, address) for address in ALL]
    assert ids_of(kept) == sorted(archive.restored(simulation, simulation.store.objects)[0].entries)


# Topics

DEBUG_BYTES, FLOOD_BYTES = 60_000, 500  # the limit, and the incompressible size of a message
TOPICS = {"": limited(3 * DEBUG_BYTES), AUDIT: TopicSettings(retention_days=400), DEBUG: limited(DEBUG_BYTES)}


def flood(simulation, segments, **options):
    return ship(simulation, [0] * (segments * ROWS), random_bytes=FLOOD_BYTES, topic=DEBUG, **options)


@pytest.mark.parametrize("limits", [None, LIMITS], ids=["disk", "archive"])
def test_a_flood_evicts_only_its_own_topic(limits):
    """Three times its limit arrive while nodes are killed. It also exceeds the limit of `default`."""
    simulation = cluster_with(TOPICS, archive=limits)
    quiet = {topic: ship(simulation, minutes_from(DAY_MS, 20), topic=topic, keyed=True) for topic in ("", AUDIT)}
    for victim in (A, B):
        flood(simulation, 1)
        simulation.nodes[victim].kill()
        newest = flood(simulation, 2, keyed=True)
        restart(simulation, victim)
    simulation.pass_time(15.0)

    for address, node in simulation.nodes.items():
        assert all(ids_of(messages) == shown(simulation, address, topic) for topic, messages in quiet.items())
        kept = shown(simulation, address, DEBUG)
        assert ROWS < len(kept) <= DEBUG_BYTES / FLOOD_BYTES
        assert ids_of(newest)[-len(kept) :] == kept
        assert file_bytes(simulation, address, ".debug.parquet") <= DEBUG_BYTES + 1.3 * ROWS * FLOOD_BYTES
        assert len(node.disk.tables.query("SELECT 1 FROM cutoffs")) <= 30  # for pairs of 5 processes


def test_a_topic_that_one_host_lacks_loses_nothing():
    """It grows beyond its limit, also after that host has died, until the host returns with the topic."""
    simulation = cluster_with(TOPICS)
    restart(simulation, C, topics={topic: TOPICS[topic] for topic in ("", AUDIT)})
    messages = flood(simulation, 4)
    simulation.nodes[C].kill()
    simulation.pass_time(10.0)
    assert ids_of(messages) == shown(simulation, A, DEBUG)

    restart(simulation, C, topics=TOPICS)
    simulation.pass_time(10.0)

    assert len(shown(simulation, A, DEBUG)) <= DEBUG_BYTES / FLOOD_BYTES


def test_blobs_are_erased_by_id_in_the_bucket_and_at_a_node_that_was_away():
    """No host declares their topic. Other internal topics still refuse erasures, and retention spares both."""
    simulation = cluster_with({"": limited(1_000)}, archive=LIMITS)
    topic = f"{BLOBS_PREFIX}files"
    blobs = tuple(Message(ids.new_id(), f"piece {number}", topic=topic) for number in range(2 * ROWS))
    other = Message(ids.new_id(), "a rule", topic="_rules")
    simulation.ask(Append(entries=(*blobs, other)), Appended)
    ship(simulation, minutes_from(DAY_MS, ROWS), random_bytes=100)
    flush(simulation)
    simulation.nodes[C].kill()
    simulation.pass_time(5.0)

    erased, kept = tuple(piece.id for piece in blobs[:70]), [piece.id for piece in blobs[70:]]
    assert not simulation.ask(Erase(ids=erased), Erased).known, "a request reaches blobs only by naming their topic"
    assert simulation.ask(Erase(ids=erased, topics=(topic,)), Erased).known
    assert not isinstance(simulation.reply_of(A, Erase(id=other.id, topics=(other.topic,))), Erased)
    simulation.nodes[C].start()
    simulation.pass_time(10.0)
    flush(simulation)

    for address in ALL:
        page = simulation.reply_of(address, Read(after="", limit=1_000, topics=(topic,)))
        assert kept == [piece.id for piece in page.entries]
