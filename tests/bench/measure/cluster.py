"""Three hosts with Hazelcast members: their rates, their memory, and the gap when two of them are killed."""

import time
from collections import Counter
from contextlib import ExitStack
from statistics import median

from scripts.shared.load_generator import Writers
from tests.bench.measure import plain_posts
from tests.bench.measure.host import SENDERS, MeasuredHost, check, kill
from tests.bench.measure.ingestion import send
from tests.bench.measure.logs import MixedLogs
from tests.support.served import LONGEST_S, status_of, wait_until_in_sync
from tests.support.waiting import eventually

HOSTS = 3
POSTS = 100  # before and after a kill


def measure(run):
    logs = MixedLogs()
    with ExitStack() as stack:
        hosts = [stack.enter_context(MeasuredHost(run, f"host-{number}")) for number in range(HOSTS)]
        _start_missing(hosts)
        eventually(lambda: _members(hosts[0]) == HOSTS, timeout_s=LONGEST_S, explain=lambda: "members are missing")
        small = send(run, hosts, logs, requests=120, size=10)
        large = send(run, hosts, logs, requests=10, size=1_000)
        posts = plain_posts.measure(run, hosts[0])
        gaps_ms = []
        for number in range(run.rounds):  # The hosts survive in turn, because only one has the leading registry.
            _start_missing(hosts)
            gaps_ms.append(_gap_ms(hosts, hosts[number], f"trial{number}"))
    return {
        "three hosts": {"pushes of 10": small, "pushes of 1,000": large},
        "plain posts to three hosts": posts,
        "failover": {"runs": len(gaps_ms), "median_ms": median(gaps_ms), "longest_ms": max(gaps_ms)},
    }


def _start_missing(hosts):
    addresses = [host.address for host in hosts]
    for host in hosts:
        if not host.processes:
            host.launch("--peers", ",".join(addresses), engine="hazelcast")
    for host in hosts:
        host.wait_until_ready()
    wait_until_in_sync(*addresses)


def _members(host):
    status = status_of(host.address)
    return status and min(node["members"] for node in status["logging_nodes"])


def _gap_ms(hosts, survivor, name):
    """Kill the other hosts, and return the longest time for which a client of the survivor got no acknowledgement."""
    with Writers(survivor.new_client, SENDERS, name, pause_s=0.005) as writers:
        writers.wait_for(POSTS, timeout_s=LONGEST_S)
        killed_s = time.monotonic()
        kill([host for host in hosts if host is not survivor])
        writers.wait_for(POSTS, timeout_s=LONGEST_S)
    check("failed posts", [], writers.failures)
    acknowledged = Counter(text for _, text in writers.acknowledged)
    check("stored posts", acknowledged, Counter(message.text for message in survivor.client.read(contains=name)))
    return writers.longest_gap_ms(killed_s)
