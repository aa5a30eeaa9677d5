"""Throttled hosts get five times the load that they can take, from clients that retry.

The peak rate is what some clients reach that each wait for their answer. It depends on sealing, on the size of the log
and on the machine's varying speed, so a *twin* cluster measures it during the overload. For each batch that the twin
stores, the overloaded cluster gets five, each from a new client. It must acknowledge 0.8 of the peak rate, and stay
within its memory. When the last client has succeeded or given up, the hosts must answer posts while they seal their
backlog. Then latency must return to what it was. With `kill_two`, two hosts are killed halfway, and the rate is that of
the first half.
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
SAMPLE_S = 5.0  # over which that share is measured
SLOWEST_POST_S = 10.0  # while the hosts seal; a facade answers with 503 after this time


def run(site, options, result):
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))  # each waiting client has a socket
    cores = options.cores or CORES
    with site.twin() as twin:
        twin_ledger, ledger = start(twin, cores), start(site, cores)
        before_s = latency_s(ledger, site.hosts)  # before the load, which leaves work for the background

        async def load_both():
            # Sealing begins after BUSY_S, and then takes half of the processor.
            await asyncio.gather(load_fully(site, ledger, BUSY_S), load_fully(twin, twin_ledger, BUSY_S))
            result.note("memory_before_mb", memory_mb(site))
            await asyncio.gather(
                overload(site, ledger, twin_ledger, options, result), load_fully(twin, twin_ledger, options.seconds)
            )

        asyncio.run(load_both())
    result.note("given_up", ledger.refusals.total())
    result.at_most("out_of_memory", sum(host.quota.kills for host in site.hosts), 0)
    wait_for_sealing(site, ledger, cores, result)
    measure_recovery(ledger, site.running, before_s, result)
    site.set_cores(ALL_CORES)
    ledger.audit(site, result)


def start(site, cores):
    """Start the hosts, let them load their code, and throttle them. Returns their ledger."""
    site.start(with_quotas=True)
    ledger = Ledger()
    for host in site.hosts:
        ledger.store([host], Series().batch(BATCH_MESSAGES))
    latency_s(ledger, site.hosts)
    site.set_cores(cores)
    return ledger


async def load_fully(site, ledger, seconds):
    """Send batches at the peak rate."""
    ends_s = time.monotonic() + seconds

    async def send():
        while time.monotonic() < ends_s:
            await send_batch(site, ledger)

    await asyncio.gather(*(send() for _ in range(PEAK_CLIENTS)))


async def overload(site, ledger, twin_ledger, options, result):
    """Start clients whatever the cluster does, and wait until each has succeeded or given up."""
    clients, memories_mb = [], []
    acknowledged_before, twin_before = len(ledger.ids), len(twin_ledger.ids)

    async def pause():
        memories_mb.append(memory_mb(site))
        await asyncio.sleep(0.1)

    async def offer(seconds):
        ends_s = time.monotonic() + seconds
        while time.monotonic() < ends_s:
            twin_batches = (len(twin_ledger.ids) - twin_before) / BATCH_MESSAGES
            while len(clients) < PEAK_CLIENTS + OVERLOAD * twin_batches:
                clients.append(asyncio.create_task(send_batch(site, ledger)))
            await pause()

    measured_s = options.seconds / 2 if options.kill_two else options.seconds
    fences_before = site.fences()
    await offer(measured_s)
    at_peak = len(twin_ledger.ids) - twin_before
    result.at_least("peak_per_s", round(at_peak / measured_s), 1)
    result.at_least("share_of_peak", (len(ledger.ids) - acknowledged_before) / max(at_peak, 1), 0.8)
    result.note("fences", site.fences() - fences_before)
    if options.kill_two:
        site.kill_all_but_one()
        await offer(measured_s)

    ended_s = time.monotonic()
    while not all(client.done() for client in clients):
        await pause()
    await asyncio.gather(*clients)
    result.note("backlog_s", time.monotonic() - ended_s)
    result.note("memory_peak_mb", max(memories_mb))
    result.note("batches", len(clients))


def wait_for_sealing(site, ledger, cores, result):
    """Post now and then until no host is busy. Sealing uses up a host's quota, so each step of a post waits for it."""

    def is_busy():
        before_s = {host: host.cpu_s() for host in site.running}
        time.sleep(SAMPLE_S)
        return any(host.cpu_s() - cpu_s > SAMPLE_S * BUSY_SHARE * cores for host, cpu_s in before_s.items())

    began_s, latencies_s = time.monotonic(), [0.0]
    while is_busy() and time.monotonic() - began_s < SEALING_S:
        latencies_s.append(latency_s(ledger, site.running))
    result.at_most("sealing_s", time.monotonic() - began_s, SEALING_S)
    result.at_most("latency_while_sealing_s", max(latencies_s), SLOWEST_POST_S)


async def send_batch(site, ledger):
    await store_with_retries(ledger, site.hosts, Series().batch(BATCH_MESSAGES, padding_bytes=PADDING_BYTES))


def memory_mb(site):
    """The memory of the host that uses most."""
    return max(host.quota.anonymous_bytes for host in site.hosts) // 2**20
