"""The object store of a simulated archive: in memory, slow, and sometimes away."""

import secrets
from collections import Counter
from contextlib import ExitStack
from typing import NamedTuple
from unittest import mock

from common.errors import StoreError
from nodes.storage.archive import archiver, manifest, manifest_checkpoints, uploader
from nodes.storage.maintenance.compaction import compactor
from nodes.storage.segments import bucket_range_reads, file_reader, file_state_across_threads

LATENCY_S = (0.03, 0.1)  # of one request
# With these constants, tiny segments go through every job and every kind of request within some seconds.
CONSTANTS = {
    archiver: {"POLL_S": 0.75, "SMALL_BYTES": 12_000},
    manifest_checkpoints: {"LEAST_MANIFESTS": 5},
    uploader: {"LIST_S": 4.0, "PAGE_S": 0.5, "PAGE_NAMES": 20},
    compactor: {"TIDY_S": 2.0},
    file_state_across_threads: {"SMALL_BYTES": 5_000},
    file_reader: {"TAIL_BYTES": 3_000},
    bucket_range_reads: {"GAP_BYTES": 200},
}
# Half of the runs have caches that hold only a few segments, so that reads need the bucket again and again.
SMALL_CACHES = {"FETCHED_BYTES": 30_000, "DECODED_BYTES": 150_000, "HASH_BYTES": 5_000}


class Outage(NamedTuple):
    """A time in which the requests of one node, or with an empty address of all, fail after `stall_s`."""

    began_s: float
    ends_s: float
    address: str = ""
    stall_s: float = 0.0


class ObjectStore:
    """The bucket that all nodes share. Until it is closed, CONSTANTS apply, and the seed decides the names of objects.

    Attributes:
        limits: the ArchiveLimits of the nodes.
        objects, ever: the content by name of the present objects, and of all that were ever stored.
        states: the objects as they were just after each manifest.
        outages: past and present ones.
        lossy_until_s: until then, half of the puts and deletes report a failure although they succeed.
        counts: how often each kind of request or job happened.
    """

    def __init__(self, world, limits):
        self.world, self.limits = world, limits
        self.objects, self.ever, self.counts = {}, {}, Counter()
        self.states, self.outages, self.lossy_until_s = [], [], 0.0
        self._patches = ExitStack()
        for module, values in [
            *CONSTANTS.items(),
            *[(file_state_across_threads, SMALL_CACHES)] * world.random.randrange(2),
        ]:
            self._patches.enter_context(mock.patch.multiple(module, **values))
        self._patches.enter_context(mock.patch.object(secrets, "token_hex", lambda n: world.random.randbytes(n).hex()))

    def outage_of(self, address):
        """The outage that a node has now, if any."""
        present = (outage for outage in self.outages if outage.began_s <= self.world.now_s < outage.ends_s)
        return next((outage for outage in present if outage.address in ("", address)), None)

    def was_away(self, began_s, ended_s):
        """True if a node may have regarded the bucket as failed at some moment between two times."""
        noticed_s = 2 * archiver.POLL_S  # only the next round of its archiver tells it that the bucket is back
        return any(one.began_s <= ended_s and began_s <= one.ends_s + one.stall_s + noticed_s for one in self.outages)

    def heal(self):
        """End all faults."""
        self.outages = [outage._replace(ends_s=min(outage.ends_s, self.world.now_s)) for outage in self.outages]
        self.lossy_until_s = 0.0

    def close(self):
        """Restore the constants."""
        self._patches.close()


class SimulatedBucket:
    """A nodes.storage.archive.bucket.Bucket of the process at an address."""

    url = "s3://simulated"
    doubt = ""

    def __init__(self, object_store, address, process):
        self._store, self._address, self._process = object_store, address, process
        self._objects, self._random = object_store.objects, object_store.world.random
        self.failure, self.requests, self.received_bytes = "", 0, 0

    def request(self, call):
        """Run a call after half a round trip, and deliver its result after the rest of its round trips."""
        process, future = self._process, self._process.create_future()

        def run():
            before = self.requests
            try:
                finish, outcome = future.set_result, call()
            except Exception as error:
                finish, outcome = future.set_exception, error
            rest_s = max(self.requests - before - 0.5, 0) * self._random.uniform(*LATENCY_S)
            process.call_later(rest_s, lambda: future.done() or finish(outcome))

        outage = self._store.outage_of(self._address)
        process.call_later(self._random.uniform(*LATENCY_S) / 2 + (outage.stall_s if outage else 0.0), run)
        return future

    def get(self, name, **_timeout):
        self._send(is_read=True)
        return self._objects.get(name)

    def get_ranges(self, name, ranges):
        if (data := self.get(name)) is None:
            return None
        self._store.counts["ranged reads"] += list(ranges) != [(0, len(data))]
        return [data[start:end] for start, end in ranges]

    def size(self, name):
        return None if (data := self.get(name)) is None else len(data)

    def names(self, folder):
        self._send(is_read=True)
        return sorted(name for name in self._objects if name.startswith(f"{folder}/"))

    def pages(self, folder):
        names = self.names(folder)
        for start in range(0, len(names), uploader.PAGE_NAMES):
            yield names[start : start + uploader.PAGE_NAMES]
            self._send(is_read=True)

    def create(self, name, data, **_draft):
        self._send(is_read=False)
        self._store.ever[name] = stored = self._objects.setdefault(name, data)
        if stored is data and name.startswith(manifest.MANIFESTS):
            self._store.states.append(dict(self._objects))
        self._receive()
        return stored == data

    def delete(self, name):
        self._send(is_read=False)
        self._store.counts["swept objects"] += self._objects.pop(name, None) is not None
        self._receive()

    def probe(self):
        self._send(is_read=False)

    def _send(self, *, is_read):
        self.requests += 1
        if self._store.outage_of(self._address):
            self._store.counts["refused requests"] += 1
            reason = f"{self.url} refuses connections"
            self.failure = reason if is_read else self.failure
            raise StoreError(reason)

    def _receive(self):
        if self._store.world.now_s < self._store.lossy_until_s and self._random.randrange(2):
            self._store.counts["lost replies"] += 1
            raise StoreError(f"{self.url} closes connections without a response")
