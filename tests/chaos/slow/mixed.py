"""A rolling upgrade from the other commit, and a rollback, while clients repeat batches with idempotency keys.

So two hosts run the other commit, then one, then none, and back again. In each of these states, new batches are sent
through all hosts at once, and all earlier batches are sent again. Every repeat must get the first ids. With
`kill_two`, two hosts are killed at the end.
"""

from concurrent.futures import ThreadPoolExecutor

from tests.chaos.slow.clients import Ledger, Posters, Series, plain_message

BATCH_MESSAGES = 300
FLUSH_S = 0.1  # so that a repeat arrives while the first attempt is being committed


def run(site, options, result):
    upgrades = [(host, host.checkout) for host in site.hosts]
    rollbacks = [(host, options.other) for host in site.hosts]
    for host in site.hosts:
        host.checkout = options.other
    site.start(with_slow_disks=True)
    ledger = Ledger()
    batches = []
    unconfirmed = repeat_batches(site, ledger, batches)
    for host, checkout in upgrades + rollbacks:
        with Posters(ledger) as posters:
            for other in site.hosts:
                posters.add(other, plain_message, pause_s=0.1)
                posters.add(other, Series().message, pause_s=0.1)
            host.stop()
            host.checkout = checkout
            host.start()
            site.wait_until_in_sync()
            unconfirmed += repeat_batches(site, ledger, batches)
    if options.kill_two:
        site.kill_all_but_one()
        unconfirmed += repeat_batches(site, ledger, batches)
    result.at_most("unconfirmed_batches", unconfirmed, 0)
    ledger.audit(site, result)


def repeat_batches(site, ledger, batches):
    """Add two batches to the list, and send each batch through all hosts at once. Returns the number of failures."""
    batches.append(Series().batch(BATCH_MESSAGES))
    batches.append([Series().message() for _ in range(BATCH_MESSAGES)])  # these keys have different owners
    site.delay_flushes(FLUSH_S)
    with ThreadPoolExecutor(len(site.hosts)) as threads:
        futures = [threads.submit(ledger.store, [host], batch) for batch in batches for host in site.running]
    site.delay_flushes(0)
    return sum(not future.result() for future in futures)
