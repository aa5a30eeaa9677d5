"""Throttled hosts get five times the load that they can take, from clients that retry.

The peak rate is what some clients reach that each wait for their answer. It is measured once sealing has begun, which
takes half of the processor, so that both rates include it. During the overload, batches arrive on a schedule whatever
the cluster does, each from a new client. The cluster must acknowledge 0.8 of its peak rate, and stay within its memory.
When the last client has succeeded or given up, the hosts must seal their backlog and answer posts meanwhile. Then
latency must return to what it was. With `kill_two`, two hosts are killed halfway; the rate is that of the first half.
"""

import asyncio
import resource
import time

from nodes.storage.maintenance.seal.unsealed_backlog import BUSY_S
from tests.chaos.slow.clients import Ledger, Series, latency_s, measure_recovery
from tests.chaos.slow.crowd import store_with_retries
from tests.chaos.slow.hosts import ALL_CORES

CORES = 0.1
BATCH_MESSAGES = 500
PADDING_BYTES = 100
PEAK_CLIENTS = 24  # enough to keep every node busy
OVERLOAD = 5
SEALING_S = 600.0  # The largest backlog is four segments, and each takes about a minute at CORES.
BUSY_SHARE = 0.8  # A host that uses this share of its quota without clients is still sealing.


def run(site, options, result):
    site.start(with_quotas=True)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))  # each waiting client has a socket
    ledger = Ledger()
    for host in site.hosts:  # so that the hosts have loaded their code
        ledger.store([host], Series().batch(BATCH_MESSAGES))
    latency_s(ledger, site.hosts)
    cores = options.cores or CORES
    site.set_cores(cores)
    before_s = latency_s(ledger, site.hosts)  # before the peak, which leaves work for the background
    result.note("peak_before_sealing_per_s", round(asyncio.run(measure_peak_rate(site, ledger, BUSY_S))))
    peak_rate = asyncio.run(measure_peak_rate(site, ledger, options.seconds))
    result.at_least("peak_per_s", round(peak_rate), 1)
    if not peak_rate:
        return
    result.note("memory_before_mb", memory_mb(site))

    asyncio.run(overload(site, ledger, peak_rate, options, result))
    result.note("given_up", ledger.refusals.total())
    result.at_most("out_of_memory", sum(host.quota.kills for host in site.hosts), 0)
    wait_for_sealing(site, ledger, cores, result)
    measure_recovery(ledger, site.running, before_s, result)
    site.set_cores(ALL_CORES)
    ledger.audit(site, result)


async def measure_peak_rate(site, ledger, seconds):
    """The messages that are acknowledged in a second."""
    began_s = time.monotonic()
    acknowledged_before = len(ledger.ids)

    async def send():
        while time.monotonic() - began_s < seconds:
            await send_batch(site, ledger)

    await asyncio.gather(*(send() for _ in range(PEAK_CLIENTS)))
    return (len(ledger.ids) - acknowledged_before) / (time.monotonic() - began_s)


async def overload(site, ledger, peak_rate, options, result):
    """Start clients at a fixed rate, and wait until each has succeeded or given up."""
    clients, memories_mb = [], []

    async def pause():
        memories_mb.append(memory_mb(site))
        await asyncio.sleep(0.1)

    async def offer(seconds):
        began_s = time.monotonic()
        earlier = len(clients)
        while (passed_s := time.monotonic() - began_s) < seconds:
            while (len(clients) - earlier) * BATCH_MESSAGES < passed_s * OVERLOAD * peak_rate:
                clients.append(asyncio.create_task(send_batch(site, ledger)))
            await pause()

    measured_s = options.seconds / 2 if options.kill_two else options.seconds
    fences_before = site.fences()
    acknowledged_before = len(ledger.ids)
    began_s = time.monotonic()
    await offer(measured_s)
    result.at_least("share_of_peak", (len(ledger.ids) - acknowledged_before) / measured_s / peak_rate, 0.8)
    result.note("fences", site.fences() - fences_before)
    if options.kill_two:
        site.kill_all_but_one()
        await offer(measured_s)

    ended_s = time.monotonic()
    while not all(client.done() for client in clients):
        await pause()
    await asyncio.gather(*clients)
    result.note("backlog_s", time.monotonic() - ended_s)
    overall_rate = (len(ledger.ids) - acknowledged_before) / (time.monotonic() - began_s)
    result.note("share_with_backlog", overall_rate / peak_rate)
    result.note("memory_peak_mb", max(memories_mb))
    result.note("batches", len(clients))


def wait_for_sealing(site, ledger, cores, result):
    """Post now and then until no host is busy. Sealing uses up a host's quota, so each step of a post waits for it."""

    def is_busy():
        before_s = {host: host.cpu_s() for host in site.running}
        time.sleep(5)
        return any(host.cpu_s() - cpu_s > 5 * BUSY_SHARE * cores for host, cpu_s in before_s.items())

    began_s, latencies_s = time.monotonic(), [0.0]
    while is_busy() and time.monotonic() - began_s < SEALING_S:
        latencies_s.append(latency_s(ledger, site.running))
    result.at_most("sealing_s", time.monotonic() - began_s, SEALING_S)
    result.at_most("latency_while_sealing_s", max(latencies_s), 5)


async def send_batch(site, ledger):
    await store_with_retries(ledger, site.hosts, Series().batch(BATCH_MESSAGES, padding_bytes=PADDING_BYTES))


def memory_mb(site):
    """The memory of the host that uses most."""
    return max(host.quota.anonymous_bytes for host in site.hosts) // 2**20
