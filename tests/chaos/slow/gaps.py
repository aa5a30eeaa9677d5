"""How long a fault interrupts acknowledgements, and how much processor time a post takes.

Patience with slow peers must not delay the fence of a peer that has failed, so each figure must be no worse than that
of the other commit. A gap is the longest time that any client of a healthy host has waited for an acknowledgement.
"""

import contextlib
import itertools
import time
from functools import partial

from tests.chaos.slow.clients import Ledger, Posters, Series, plain_message
from tests.support.http_client import client

POSTS = 500
CLIENTS = 4
FAULT_S = 6.0  # A fault lasts this long, and up to LONGEST_GAP_S more while a client is not served.
SLOW_SPELL_S = 12.0
HUNG_S = 3_600
LONGEST_GAP_S = 10.0  # A facade answers with 503 after this time.


def run(site, options, result):
    site.start(with_slow_disks=True)
    ledger = Ledger()
    first, second, third = site.hosts
    result.no_worse("post_cpu_ms", post_cpu_ms(site, ledger, plain_message), tolerance=0.2)
    result.no_worse("keyed_post_cpu_ms", post_cpu_ms(site, ledger, Series().message), tolerance=0.2)

    def gap_s(fault, *, repair=lambda: None, prepare=lambda: None, host=first, next_body=plain_message):
        site.wait_until_in_sync()
        with Posters(ledger) as posters:
            for _ in range(CLIENTS):
                posters.add(host, next_body, pause_s=0.05)
            posters.wait_for_each(3)
            prepare()
            began_s = time.monotonic()
            fault()
            time.sleep(FAULT_S)
            with contextlib.suppress(AssertionError):  # the gap shows it
                posters.wait_for_each(3, timeout_s=LONGEST_GAP_S)
            repair()
            posters.wait_for_each(1)
        times_s = [[began_s, *(at_s for at_s in times_s if at_s > began_s)] for times_s in posters.acknowledged_s]
        return max(later - earlier for times in times_s for earlier, later in itertools.pairwise(times))

    def report(name, seconds):
        result.at_most(name, seconds, LONGEST_GAP_S)
        result.no_worse(name, seconds, tolerance=0.3)

    def hang_disk(hung):
        for host in site.hosts:
            host.delay_flushes(HUNG_S if host is hung else 0)

    def slow_spell():
        site.delay_flushes(options.flush_s)
        time.sleep(SLOW_SPELL_S)

    hung_disk_gap_s = partial(gap_s, repair=partial(site.delay_flushes, 0))
    node = third.logging_node()
    report("stopped_node_s", gap_s(node.suspend, repair=node.resume))
    report("hung_disk_s", hung_disk_gap_s(partial(hang_disk, third)))
    # Each disk hangs in turn, because one of the nodes owns the series, and that is the hard case.
    series = Series()
    keyed_gaps_s = [
        hung_disk_gap_s(partial(hang_disk, hung), host=healthy, next_body=series.message)
        for hung, healthy in ((first, second), (second, third), (third, first))
    ]
    report("hung_disk_keyed_s", max(keyed_gaps_s))
    report("hung_disk_after_slow_s", hung_disk_gap_s(partial(hang_disk, third), prepare=slow_spell))
    report("two_kills_s", gap_s(partial(site.kill, second, third)))
    ledger.audit(site, result)


def post_cpu_ms(site, ledger, next_body):
    """The processor time that all hosts together spend on each of a client's consecutive posts."""
    with client(site.hosts[0].address) as connection:
        for _ in range(50):  # so that the hosts have loaded their code
            ledger.post(connection, next_body())
        before_s = sum(host.cpu_s() for host in site.hosts)
        for _ in range(POSTS):
            ledger.post(connection, next_body())
    return 1_000 * (sum(host.cpu_s() for host in site.hosts) - before_s) / POSTS
