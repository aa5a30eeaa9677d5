"""Every flush takes seconds on all three hosts alike, while clients post with and without idempotency keys.

No node may be fenced, and no post refused. Large batches make SQLite checkpoint and the nodes seal segments meanwhile.
Then the disks recover, and latency must be as before. With `kill_two`, two hosts are killed before that.
"""

import time
from functools import partial

from tests.chaos.slow.clients import Ledger, Posters, Series, latency_s, measure_recovery, plain_message

# A batch has 2 MB, and a checkpoint is due after 8 MB.
BATCH_MESSAGES = 500
PADDING_BYTES = 4_000
SEGMENT_RECORDS = 500


def run(site, options, result):
    site.start(
        storage=f"min_in_sync = {options.min_in_sync}\nsegment_records = {SEGMENT_RECORDS}", with_slow_disks=True
    )
    ledger = Ledger()
    before_s = latency_s(ledger, site.hosts)
    # After these, the first batch of the slow spell makes a checkpoint due.
    for _ in range(2):
        ledger.store(site.hosts, Series().batch(BATCH_MESSAGES, padding_bytes=PADDING_BYTES))
    site.wait_until_in_sync()
    fences_at_start = site.fences()

    with Posters(ledger) as posters:
        for host in site.hosts * 2:
            posters.add(host, plain_message, pause_s=0.2)
            posters.add(host, Series().message, pause_s=0.2)
        posters.wait_for_each(2)
        site.delay_flushes(options.flush_s)
        for host in site.hosts[:2]:
            posters.add(host, partial(Series().batch, BATCH_MESSAGES, padding_bytes=PADDING_BYTES), pause_s=1.0)
        requests_before = sum(map(len, posters.acknowledged_s))
        (database,) = site.hosts[0].data.glob("journal-*.sqlite")
        written_ns = database.stat().st_mtime_ns  # only a checkpoint writes to this file
        segments_before = segments_of(site.hosts[0])
        time.sleep(options.seconds)
        result.at_least("slow_requests", sum(map(len, posters.acknowledged_s)) - requests_before, 1)
        result.note("checkpointed", database.stat().st_mtime_ns > written_ns)
        result.note("new_segments", len(segments_of(site.hosts[0]) - segments_before))
        if options.kill_two:
            ledger.wait_for_acknowledgement()
            judge_slow_spell(site, ledger, fences_at_start, result)
            site.kill_all_but_one()
        site.delay_flushes(0)

    if not options.kill_two:
        judge_slow_spell(site, ledger, fences_at_start, result)
    if len(site.running) >= options.min_in_sync:
        measure_recovery(ledger, site.running, before_s, result)
    ledger.audit(site, result)


def judge_slow_spell(site, ledger, fences_at_start, result):
    result.at_most("fences", site.fences() - fences_at_start, 0)
    result.at_most("refused", ledger.refusals.total(), 0)


def segments_of(host):
    return set(host.data.rglob("*.parquet"))
