"""Retention removes what it must and no more, also with keys, backfills and an archive."""

import random
import time

from tests.support.history import history_cluster, repeating, wait_until
from tests.support.ledger import DAY_S, Ledger, between, time_of
from tests.support.s3 import s3_mock

SIZE = "threefold_sealed_bytes"
STEADY_S = 4.0  # several passes of retention, with `shorten_minutes`


def wait_for_removal(cluster, at_most):
    """Wait until the log has at most so many messages and has stopped shrinking; returns their number."""
    first_seen_s = {}

    def is_steady():
        count = cluster.count()
        return count <= at_most and time.monotonic() > first_seen_s.setdefault(count, time.monotonic()) + STEADY_S

    wait_until(is_steady)
    return cluster.count()


def test_a_keyed_backfill_over_the_size_limit_costs_only_the_excess(tmp_path):
    """The backfill is the oldest part of the log, and only some of it fits. The history after it stays."""
    with history_cluster(tmp_path, nodes=1, segment_records=1_000) as cluster:
        ledger, now_s = Ledger(cluster), time.time()
        history = ledger.ship(ledger.records(now_s - DAY_S + n for n in range(40_000)))
        cluster.compact_all()
        limit_bytes = 1.04 * cluster.metric(SIZE)
        ledger.ship(ledger.records((now_s - 30 * DAY_S + n for n in range(5_000)), keyed=True))
        cluster.compact_all()
        total = cluster.count()
        cluster.configure(segment_records=1_000, retention_gb=limit_bytes / 1e9)
        cluster.shorten_minutes()
        cluster.restart()
        wait_for_removal(cluster, total - 1)

        assert cluster.count(**between(now_s - 2 * DAY_S, now_s)) > 0.9 * len(history)
        ledger.assert_keys_are_replayed()


def test_keyed_messages_are_cut_to_the_size_limit_and_their_keys_stay(tmp_path):
    """Keys come on top of the limit. They take little room, and the status does not warn about them."""
    keys, limit_bytes = 50_000, 1_000_000
    with history_cluster(tmp_path, nodes=1, segment_records=1_000) as cluster:
        ledger, now_s = Ledger(cluster), time.time()
        records, draw = ledger.records((now_s - DAY_S + n for n in range(keys)), keyed=True), random.Random(0)
        ids = ledger.ship([record | {"token": draw.randbytes(32).hex()} for record in records])
        cluster.compact_all()
        assert cluster.metric("threefold_sealed_bytes") > 2 * limit_bytes
        cluster.configure(segment_records=1_000, retention_gb=limit_bytes / 1e9)
        cluster.shorten_minutes()
        cluster.restart()
        wait_for_removal(cluster, keys * 2 // 3)
        cluster.compact_all()  # it divides the oldest large segment, whose parts are a little larger
        remaining = wait_for_removal(cluster, keys * 2 // 3)
        journal = cluster.journal(1)
        files = [journal, *cluster.folder.glob(f"{journal.name}*/**/*")]

        assert remaining > keys // 20
        assert ids[-remaining:] == [message["id"] for message in cluster.messages()]
        assert cluster.metric("threefold_sealed_bytes") < 1.1 * limit_bytes
        assert sum(file.stat().st_size for file in files if file.is_file()) < limit_bytes + 50 * keys
        assert not any(word in cluster.warnings() for word in ("idempotency", "retention_gb"))
        ledger.assert_keys_are_replayed()
        wait_until(lambda: cluster.count() <= remaining)  # the retries have stored expired messages again


def test_retention_of_a_day_that_was_backfilled_host_by_host_is_cheap(tmp_path):
    """Its segments overlap. Removing half of them takes little CPU time, and no post fails meanwhile."""
    hosts, per_host, budget_s = 30, 8_192, 20.0
    with history_cluster(tmp_path, nodes=1, segment_records=per_host) as cluster:
        ledger, start_s, step_s = Ledger(cluster), time.time() - 3 * DAY_S, DAY_S / per_host
        for host in range(hosts):
            ledger.ship(ledger.records(start_s + (n + host / hosts) * step_s for n in range(per_host)), batch=4_096)
        ledger.ship_now()
        wait_until(lambda: cluster.metric("threefold_sealed_messages") > 0.9 * hosts * per_host)
        cluster.configure(segment_records=per_host, retention_gb=cluster.metric("threefold_sealed_bytes") / 3 / 1e9)
        cluster.shorten_minutes()
        cluster.restart()
        statuses = set()

        def post():
            statuses.add(cluster.request("POST", "/v1/messages", {"msg": "new"})[0])

        def is_half_removed():
            removed = hosts * per_host - cluster.metric("threefold_journal_messages")
            assert cluster.cpu_s() < budget_s, f"{budget_s} s of CPU time have removed only {removed:,.0f} messages"
            return removed > hosts * per_host / 2

        with repeating(post, pause_s=0.2):
            wait_until(is_half_removed)

        assert {201} == statuses
        assert wait_for_removal(cluster, hosts * per_host) > hosts * per_host / 10


def test_retention_by_age_reaches_the_bucket_and_a_node_that_was_away(tmp_path):
    """Exactly the old messages go, from a log with backfills, keys and erasures. A restore does not bring them back."""
    with s3_mock() as s3, s3.in_environment():
        settings = {"segment_records": 2_000, "archive": {"url": s3.url, "local_gb": 0.0001}}
        with history_cluster(tmp_path, **settings) as cluster:
            ledger, cutoff_s = Ledger(cluster), time.time() - 4 * DAY_S
            for _ in range(5):
                ledger.ship_mixture()
            cluster.compact_all()
            ledger.assert_messages()
            kept = {message_id: row for message_id, row in ledger.stored.items() if time_of(message_id) > cutoff_s}
            assert 0 < len(kept) < len(ledger.stored)
            ledger.stored, ledger.unconfirmed = kept, {}

            cluster.configure(**settings, retention_days=4)
            cluster.shorten_minutes()
            cluster.restart()
            cluster.kill([3])
            wait_until(lambda: cluster.count() <= len(kept))
            cluster.launch()
            wait_until(lambda: cluster.metric("threefold_journal_messages", 3) <= len(kept))
            ledger.assert_all_reads()

            cluster.compact_all()
            cluster.configure(**settings)
            cluster.restore(s3.url)
            ledger.assert_all_reads()
