"""Events of Sentry's SDKs at real hosts: while hosts die, and among envelopes that are meant to exhaust memory."""

import gzip
import secrets
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import cramjam

from tests.support.cluster.loopback_site import site  # noqa: F401 (a fixture)
from tests.support.cluster.sentry_hosts import GROWTH_MIB, HOSTS, MIB, add_dsn_at, peak_memory_mib, status_of_post
from tests.support.http_client import client
from tests.support.sentry import crash, envelope, event
from tests.support.served import LONGEST_S, wait_until_in_sync
from tests.support.servers import facade_on
from tests.support.waiting import eventually

EVENTS_PER_PHASE = 40


def stored_event_ids(address):
    """How often each event is stored; None if the facade cannot tell yet."""
    with client(address) as http:
        reply = http.call("GET", "/v1/table?q=sentry.event_id%3D*+|+stats+count()+by+sentry.event_id")
    return Counter(dict(reply.document["rows"])) if reply.status == 200 else None


def test_each_acknowledged_event_is_stored_once_although_two_of_three_hosts_are_killed(site):  # noqa: F811 (a fixture)
    """Like a load balancer, each sender repeats a failed request at the next host. At the end all are sent again."""
    addresses = [site.address(number) for number in HOSTS]
    hosts = [site.serve(number, *site.data(number), "--peers", ",".join(addresses)) for number in HOSTS]
    wait_until_in_sync(*addresses)
    dsn = add_dsn_at(addresses[0], "shop")
    survivor = addresses[-1]
    acknowledged = {}  # the envelopes, by the ids of their events
    stop = threading.Event()

    def stream(first):
        while not stop.wait(0.05):
            item = crash()
            body = envelope(item)
            if any(status_of_post(address, dsn, body) == 200 for address in addresses[first:] + addresses[:first]):
                acknowledged[item[1]["event_id"]] = body

    def await_more_events():
        wanted = len(acknowledged) + EVENTS_PER_PHASE
        eventually(lambda: len(acknowledged) >= wanted, timeout_s=LONGEST_S)

    with ThreadPoolExecutor(len(HOSTS)) as pool:
        streams = [pool.submit(stream, first) for first in range(len(HOSTS))]
        try:
            await_more_events()
            for host in hosts[:2]:
                host.process.kill()
            await_more_events()
        finally:
            stop.set()
    for finished in streams:
        finished.result()

    stored = eventually(lambda: stored_event_ids(survivor))
    assert acknowledged.keys() <= stored.keys()
    assert {1} == set(stored.values())
    assert {200} == {status_of_post(survivor, dsn, body) for body in acknowledged.values()}
    assert stored == stored_event_ids(survivor)


def test_costly_envelopes_take_limited_memory_while_other_events_are_stored(embedded_cluster):
    """Bombs are refused. Huge events are shortened, whether they consist of one string, many values or many levels."""
    zeros = envelope(("attachment", bytes(300 * MIB)))
    compressed_bombs = [
        (gzip.compress(zeros, compresslevel=1), "gzip"),
        (bytes(cramjam.zstd.compress(zeros)), "zstd"),
        (bytes(cramjam.brotli.compress(zeros, level=1)), "br"),
    ]
    extras = [
        b'"%b"' % (b"word " * 3 * MIB),
        b"[%b0]" % (b"0," * 7 * MIB),
        b'{%b"b":0}' % (b'"a":0,' * 2 * MIB),
        b"[" * 200 + b'"%b"' % (b"x" * 15 * MIB) + b"]" * 200,
    ]
    huge = [(gzip.compress(envelope(("event", b'{"extra":{"a":%b}}' % extra)), 1), "gzip") for extra in extras]

    with facade_on("built-in", embedded_cluster.path) as (address, process), ThreadPoolExecutor(8) as pool:
        costly, ordinary = (add_dsn_at(address, f"{name}-{secrets.token_hex(4)}") for name in ("costly", "ordinary"))
        assert 200 == status_of_post(address, ordinary, envelope(event()))
        before_mib = peak_memory_mib(process)

        answers = [pool.submit(status_of_post, address, costly, *request) for request in compressed_bombs + huge]
        meanwhile = {status_of_post(address, ordinary, envelope(event())) for _ in range(10)}

        assert [413] * len(compressed_bombs) + [200] * len(huge) == [answer.result() for answer in answers]
        assert {200} == meanwhile
        assert peak_memory_mib(process) - before_mib < GROWTH_MIB
