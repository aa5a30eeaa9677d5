"""A long scan uses all nodes, and survives their death."""

import json
import re
import time

import urllib3

from tests.support.history import WAIT_S, history_cluster, wait_until
from tests.support.ledger import DAY_S, Ledger

# No index helps with these patterns, and so many of them make a scan long.
PATTERNS = [f"[0-7]{{{low}}}[89a-f]{{{9 - low}}}[0-{digit}]" for low in range(1, 9) for digit in "1357"]
QUERY = " OR ".join(f'msg~"{pattern}"' for pattern in PATTERNS)


def test_a_kill_during_a_divided_scan_changes_no_answer(tmp_path):
    """One node dies while it scans a part of a stream, and a second one during the next stream. Counts agree, too."""
    with history_cluster(tmp_path, segment_records=1_000) as cluster:
        ledger, start_s = Ledger(cluster), time.time() - DAY_S
        ledger.ship(ledger.records(start_s + number**2 / 20_000 for number in range(30_000)), batch=3_000)
        cluster.compact_all()

        def returned():
            return {number: cluster.metric("threefold_reads_total", number) for number in alive}

        def stream():
            url, headers = f"http://{cluster.settings.facade.address}/v1/messages", {"Accept": "application/x-ndjson"}
            response = urllib3.request(
                "GET", url, fields={"q": QUERY}, headers=headers, preload_content=False, timeout=WAIT_S
            )
            return (json.loads(line)["id"] for line in response if line.strip())

        def is_divided():
            before = returned()
            assert expected == list(stream())
            return all(count > before[number] for number, count in returned().items())

        alive, matches = [1, 2, 3], re.compile("|".join(PATTERNS)).search
        expected = [message_id for message_id, (text, _) in sorted(ledger.stored.items()) if matches(text)]
        wait_until(is_divided)

        for _ in range(2):
            wait_until(lambda: all(cluster.metric("threefold_replica_in_sync", n) == len(alive) for n in alive))
            found = [next(lines := stream())]  # the brief request is answered, so the parts are starting
            cluster.kill([alive.pop()])
            assert expected == [*found, *lines]
            assert len(expected) == cluster.count(q=QUERY)
        assert [] == cluster.crashes()
