"""Reading old data disturbs nothing else, and it gets an answer however that data is ordered or stored."""

import itertools
import random
import time

import pytest

from tests.support.history import history_cluster, repeating, wait_until
from tests.support.ledger import DAY_S, HOUR_S, Consumer, Ledger, assert_same, between
from tests.support.s3 import s3_mock


@pytest.fixture
def s3():
    """The bucket, which this process and those that it starts are set up to use."""
    with s3_mock() as server, server.in_environment():
        yield server


def watch_object_reads(s3):
    """A list that gets the arrival time of each further read of an object, without the polling for manifests."""
    times = []

    def note(request):
        if request.method in ("GET", "HEAD") and request.key and not any(map(request.key.count, ("manifest", "probe"))):
            times.append(time.monotonic())

    s3.hook = note
    return times


def restart_and_settle(cluster, s3):
    """Empty the caches, and wait until the nodes leave the objects alone. Returns the list of further reads."""
    reads = watch_object_reads(s3)
    cluster.restart()
    restarted_s = time.monotonic()
    wait_until(lambda: time.monotonic() > max([restarted_s, *reads]) + 3)
    reads.clear()
    return reads


def test_reading_the_archive_hides_no_new_message_and_shows_no_erased_one(tmp_path, s3):
    """While somebody pages through the bucket, a client reads its own writes, and a consumer gets every post."""
    with history_cluster(tmp_path, nodes=1, segment_records=500, archive={"url": s3.url, "local_gb": 0}) as cluster:
        ledger, start_s = Ledger(cluster), time.time() - 2 * DAY_S
        history = ledger.ship(ledger.records(start_s + n for n in range(20_000)))
        cluster.compact_all()
        reads, s3.latency_s = restart_and_settle(cluster, s3), 0.03
        consumer = Consumer(cluster, cluster.get("/v1/messages", position="now")["next"])
        posted, not_found, shown = [], [], []

        def post():
            posted.extend(ids := ledger.ship_now())
            not_found.extend([] if cluster.get(f"/v1/messages/{ids[0]}") else ids)

        def erase():
            ledger.erase((ids := ledger.ship_now())[0])
            shown.extend(ids if cluster.get(f"/v1/messages/{ids[0]}") else [])

        with repeating(consumer.catch_up, post, post, erase):
            paged = [message["id"] for message in cluster.messages(**between(start_s - 1, start_s + DAY_S))]
        missed = set(posted) - consumer.catch_up().keys()

        assert reads
        assert (0, 0, 0) == (len(missed), len(not_found), len(shown)), f"of {len(posted)} posts"
        assert set(history) <= set(paged)
        ledger.assert_messages()


def test_a_node_that_rejoins_while_the_archive_is_read_has_the_whole_log(tmp_path, s3):
    """When the other two nodes die afterwards, it has every acknowledged post, and no erased message."""
    with history_cluster(tmp_path, segment_records=100, archive={"url": s3.url, "local_gb": 0}) as cluster:
        ledger, start_s = Ledger(cluster), time.time() - 2 * DAY_S
        ledger.ship(ledger.records(start_s + n for n in range(10_000)), batch=500)
        cluster.compact_all()
        cluster.configure(archive={"url": s3.url, "local_gb": 0})
        offsets = itertools.cycle(random.Random(0).sample(range(0, 10_000, 100), 100))

        def browse():
            cluster.request("GET", "/v1/messages", limit=10, **between(start_s + next(offsets), start_s + DAY_S))

        def erase():
            ledger.erase(secrets.pop() if secrets else ledger.ship_now()[0])

        for _ in range(2):
            cluster.restart()
            secrets, s3.latency_s = ledger.ship_now(500), 0.1
            with repeating(browse, browse, ledger.ship_now, erase, pause_s=0.01):
                for _ in range(2):
                    cluster.restart("logging-3")
            s3.latency_s = 0
        cluster.wait_until_in_sync()
        wait_until(lambda: cluster.get("/v1/cluster")["safe"])
        cluster.kill([1, 2])

        ledger.assert_messages()


def test_a_day_that_is_backfilled_host_by_host_is_read_like_ordered_records(tmp_path):
    """Each host's records span the whole day. A search is answered before the merge, and is cheap after it."""
    hosts, per_host = 60, 4_096
    with history_cluster(tmp_path, nodes=1, segment_records=per_host) as cluster:
        ledger, step_s = Ledger(cluster), DAY_S / per_host
        ordered_s, backfilled_s = time.time() - 5 * DAY_S, time.time() - 3 * DAY_S
        ledger.ship(ledger.records(ordered_s + n * step_s / hosts for n in range(10 * per_host)), batch=per_host)
        for host in range(hosts):
            times = (backfilled_s + (n + host / hosts) * step_s for n in range(per_host))
            ledger.ship(ledger.records(times), batch=per_host)
        offsets_s = itertools.cycle(range(0, 3 * HOUR_S, 600))

        def search(day_s):
            start_s = day_s + next(offsets_s)
            return [message["id"] for message in cluster.messages(q="failed", **between(start_s, start_s + 600))]

        def cpu_s(day_s):
            before_s = cluster.cpu_s()
            assert all(search(day_s) for _ in range(10))
            return cluster.cpu_s() - before_s

        found = [message["id"] for message in cluster.messages(q="failed")]
        assert set(found) >= {message_id for message_id, (text, _) in ledger.stored.items() if "failed" in text}
        cluster.compact_all()

        ends_s = time.monotonic() + 60  # background work counts as well, until it is finished
        while (costs := (cpu_s(backfilled_s), cpu_s(ordered_s)))[0] > 3 * costs[1] + 0.2:
            assert time.monotonic() < ends_s, f"CPU seconds for backfilled and for ordered records: {costs}"
        assert_same("search after the merge", found, [message["id"] for message in cluster.messages(q="failed")])


def test_a_device_without_a_clock_does_not_make_a_lookup_read_every_object(tmp_path, s3):
    """One record in 500 is dated 2001. A message of any other time takes at most 10 requests, with empty caches."""
    with history_cluster(tmp_path, nodes=1, segment_records=1_000, archive={"url": s3.url, "local_gb": 0}) as cluster:
        ledger, start_s = Ledger(cluster), time.time() - 30 * DAY_S
        ids = ledger.ship(ledger.records(60 * n + (1e9 if n % 500 == 0 else start_s) for n in range(40_000)))
        cluster.compact_all()
        reads = restart_and_settle(cluster, s3)

        assert ledger.stored[ids[1_234]][0] == cluster.get(f"/v1/messages/{ids[1_234]}")["msg"]
        assert 1 <= len(reads) <= 10
        assert ledger.stored[ids[20_000]][0] == cluster.get(f"/v1/messages/{ids[20_000]}")["msg"]  # one of 2001


def test_a_search_is_answered_from_a_bucket_with_100_ms_of_latency(tmp_path, s3):
    """No page is a 503. Objects are fetched in parallel, so that there are few round trips in a row."""
    objects, latency_s, draw = 24, 0.1, random.Random(0)
    with history_cluster(tmp_path, nodes=1, segment_records=1_000, archive={"url": s3.url, "local_gb": 0}) as cluster:
        ledger, start_s = Ledger(cluster), time.time() - 2 * DAY_S
        records = ledger.records(start_s + 3.6 * n for n in range(objects * 1_000))
        for record in records:
            record |= {f"field{n}": f"value{draw.randrange(9)}" for n in range(40)}
        records[0]["log"] += " needle"
        needle = ledger.ship(records)[0]
        cluster.compact_all()
        reads, s3.latency_s = restart_and_settle(cluster, s3), latency_s
        cluster.get("/v1/messages", position="now")

        found, cursor = [], {}
        while cursor is not None:
            status, page = cluster.request("GET", "/v1/messages", q="needle", order="desc", **cursor)
            assert 200 == status, page
            found += [message["id"] for message in page["messages"]]
            cursor = page["next"] and {"after": page["next"]}
        in_a_row, last_s = 0, 0.0
        for read_s in sorted(reads):
            if read_s >= last_s + latency_s:
                in_a_row, last_s = in_a_row + 1, read_s

        assert needle in found
        assert 1 <= in_a_row < 2 * objects
