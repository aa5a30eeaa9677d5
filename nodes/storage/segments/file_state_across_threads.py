"""Holds the state that all threads of a journal share about its segment files: caches, known damage, and deletions.

The *catalog* in SQLite lists the files that are in use. A file that it no longer lists is deleted by a *sweep*, once no
running read needs it. A *copy* is a local file with the content of an object in the archive's bucket.
"""

import contextlib
import errno
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import cast

import structlog

from common.errors import DamagedError, StoreError
from nodes.storage.db.disk_reserve import Reserve
from nodes.storage.db.packed_erasure_records import ErasureIndex
from nodes.storage.db.repair_advice import repair_advice
from nodes.storage.db.segment_folder import DAMAGED, Folder
from nodes.storage.segments.bucket_range_reads import ByteRange, Fetched, Remote, fetch
from nodes.storage.segments.cache import Cache, CacheBudget
from nodes.storage.segments.catalog import BLOCK, HISTORY, SEALED, Segment, is_intact
from nodes.storage.segments.query_result_cache import ResultCache
from nodes.storage.segments.sealed_idempotency_keys import ClaimIndex
from nodes.storage.value_types import IdRange

logger = structlog.get_logger()

# Separate caches, so that a long read cannot evict what commits need. On a small host, their sum is limited too.
# The caches then shrink in proportion to these limits, so raising one takes room from the others.
FOOTER_BYTES = 40_000_000  # about 10 million messages
DECODED_BYTES = 64_000_000  # a row group of each run of a large segment, which each page in the order of time needs
COLUMN_BYTES = 48_000_000  # rare matches, and dictionary-encoded columns: about three fields of 10 million messages
MATCH_BYTES = 12_000_000  # which rows a search finds: 80 million rows if it finds many, and ten times as many if few
HASH_BYTES = 48_000_000  # 12 million ids and keys
INDEX_BYTES = 100_000_000  # the indexes of about 90 million lines in mixed formats
INDEX_SHARE = 1 / 3  # of the limit on all caches stays with the indexes, however much a scan reads
CHECKSUM_BYTES = 16_000_000  # for files of earlier versions with about a billion messages
FETCHED_BYTES = 64_000_000  # of objects and column chunks from the bucket
SMALL_BYTES = 262_144  # A smaller object is fetched whole, which takes no longer than a round trip.
PART_BYTES = 300  # A fetched byte range takes about this much memory besides its content.

_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)  # these say nothing about the file

MOST_RANGES = 256  # More changed ranges than this in one topic are replaced by one that covers them all.


class ChangedRanges:
    """The bounds of the segments of one tier that were added, dropped or masked. Any thread may use it."""

    def __init__(self) -> None:
        self._ranges: dict[str, set[IdRange]] = {}
        self._lock = threading.Lock()

    def note(self, segment: Segment) -> None:
        """Record the id range of a changed segment.

        Above MOST_RANGES, a topic's ranges collapse into one that covers all.
        """
        with self._lock:
            ranges = self._ranges.setdefault(segment.topic, set())
            ranges.add(IdRange(segment.first_id, segment.last_id))
            if len(ranges) > MOST_RANGES:
                self._ranges[segment.topic] = {IdRange(min(ranges).first, max(ids.last for ids in ranges))}

    def take(self) -> dict[str, set[IdRange]]:
        """Return the ranges of each topic since the last call."""
        with self._lock:
            ranges, self._ranges = self._ranges, {}
        return ranges


class Segments:
    """The segment files of a journal.

    Args:
        folder: has the files, and the copies of archived segments.

    Attributes:
        history_bytes: the size of the copies when they were last trimmed.
        remote: the bucket, if there is one.
        erasures: the index of packed erasures.
        reserve: the space with which `write` succeeds on a full disk.
        damaged: why each missing or damaged local segment cannot be read, by name. The dict is replaced, never changed.
        lost: the same for objects in the bucket, as sentences; the one that has failed last comes last.
        strays: the path or URL of each unlisted file that is kept for lack of proof, and when it is read again.
        changed: for files and for objects, where their catalog has changed.
        last_id: no id in a block or a segment is higher; "" if there are none. Reads use their snapshot's instead.
        unfinished: the names of the segments into which the sealer is moving messages.
        claims: the idempotency keys of sealed messages.
        cache_budget: the limit on the sum of all caches.
    """

    def __init__(self, folder: Folder) -> None:
        self.folder = folder
        self.claims = ClaimIndex()
        self.unfinished: frozenset[str] = frozenset()
        self.remote: Remote | None = None
        self.changed = {tier: ChangedRanges() for tier in SEALED}
        self.erasures = ErasureIndex()
        self.reserve = Reserve(None)
        self.lost: dict[str, str] = {}
        self.damaged: dict[str, str] = {}
        self.strays: dict[str, float] = {}
        self.last_id = ""
        self.history_bytes = 0

        # Each cache has a limit of its own, and all share one budget.
        self.cache_budget = budget = CacheBudget()
        self._fetched = Cache(FETCHED_BYTES, budget)
        self.footers = Cache(FOOTER_BYTES, budget)
        self.decoded = Cache(DECODED_BYTES, budget)
        self.hashes = Cache(HASH_BYTES, budget)
        self.indexes = Cache(INDEX_BYTES, budget, reserved_share=INDEX_SHARE)
        self.checksums = Cache(CHECKSUM_BYTES, budget)
        self.columns = Cache(COLUMN_BYTES, budget)
        self.matches = Cache(MATCH_BYTES, budget)
        self.results = ResultCache(budget)

        self._pins: set[object] = set()  # a token for each read that is running; see `pinned`
        self._sweep_candidates: set[str] = set()  # files that may not be listed
        self._garbage: dict[str, set[object]] = {}  # the pins that may still need each unlisted file
        self._lock = threading.Lock()

    def write(self, name: str, data: bytes) -> None:
        """Store a file that replaces rows or other files, and so frees space. Raises OSError."""
        self._garbage.pop(name, None)  # it may be listed again, so more reads may need it
        self.queue_for_sweep([name])
        self.reserve.cover(lambda: self.folder.write(name, data), len(data))
        self.reserve.fit(len(data))

    def queue_for_sweep(self, names: Iterable[str]) -> None:
        """Have the next sweep delete some files unless the catalog lists them then.

        The caller must have proof that their messages are stored elsewhere or removed; see
        `maintenance.safe_to_delete_check`. Names of blocks are ignored, because a block is in SQLite and has no file.
        """
        with self._lock:
            self._sweep_candidates.update(name for name in names if not name.startswith(BLOCK))

    def is_queued_for_sweep(self, name: str) -> bool:
        """Return True if a file is already queued for a sweep, which deletes it unless the catalog lists it."""
        # `_garbage` has the files that an earlier sweep has left, because a running read may still need them.
        return name in self._sweep_candidates or name in self._garbage

    @property
    def needs_sweep(self) -> bool:
        """True if a file may be unlisted."""
        return bool(self._sweep_candidates or self._garbage)

    @contextlib.contextmanager
    def pinned(self) -> Iterator[None]:
        """Prevent the sweep from deleting any file that the catalog lists at any time during the `with` block."""
        self._pins.add(pin := object())
        try:
            yield
        finally:
            self._pins.remove(pin)

    def sweep(self, is_listed: Callable[[str], object]) -> bool:
        """Delete the queued files that the catalog no longer lists. Returns False if some must wait for a read to end.

        A read that began before a file was dropped may still open it. So each running read holds a *pin*, and
        `_garbage` has, for each unlisted file, the pins that it is waiting for. No job may be writing a file meanwhile.
        `is_listed` must read the present catalog without a pin.
        """
        with self._lock:
            candidates = self._sweep_candidates.copy()

        # Check the new candidates, and again the files that have been waiting for reads.
        unlisted = {name for name in candidates | self._garbage.keys() if not is_listed(name)}
        self.clear_damage(unlisted)
        # A file that is newly unlisted waits for all running reads. One from an earlier sweep waits only for those of
        # its reads that are still running.
        pins = self._pins.copy()
        self._garbage = {name: self._garbage.get(name, pins) & pins for name in unlisted}
        with self._lock:
            self._sweep_candidates -= candidates

        # Delete the files that no read needs any more.
        for name in [name for name, needed_by in self._garbage.items() if not needed_by]:
            self.folder.remove(name)
            del self._garbage[name]
        if unlisted:
            self._discard_cached(unlisted)
        return not self._garbage

    def _discard_cached(self, names: set[str]) -> None:
        """Discard what was read or computed from some files, because it may contain erased values."""

        def has_name(key: object) -> bool:
            return not names.isdisjoint(key) if isinstance(key, tuple) else key in names

        for cache in (self.decoded, self.indexes, self.columns, self.matches, self.results):
            cache.discard_if(has_name)

    def look_for(self, listed: Iterable[Segment]) -> None:
        """Check that the file of each local segment exists and has the right size, and report it as damaged otherwise.

        It also lets the reserve of disk space grow to fit these files.
        """
        for segment in listed:
            if not (segment.is_block or segment.is_archived):
                self.reserve.fit(segment.size_bytes)
                size_bytes = self.folder.size(segment.name)
                if size_bytes != segment.size_bytes:
                    self.report(segment.name, "it is missing" if size_bytes is None else "it has the wrong size")

    def verify(self, name: str) -> None:
        """Compare a whole file with its hash, and note the result in `damaged`."""
        if name.startswith(HISTORY) and not self.folder.has(name):
            return
        try:
            if is_intact(name, self.folder.read(name)):
                self.clear_damage([name])
            else:
                self.report(name, "its checksum is wrong")
        except OSError as error:
            self.report(name, error)

    def report(self, name: str, cause: Exception | str) -> StoreError:
        """Record and log that a file is damaged, and return the error that its reader should raise.

        A shortage of memory or file descriptors is not recorded, because it says nothing about the file.
        """
        reason = "it is missing" if isinstance(cause, FileNotFoundError) else str(cause).strip()
        sentence = f"the segment {self.folder.path / name} cannot be read: {reason}"
        if isinstance(cause, MemoryError) or getattr(cause, "errno", 0) in _SHORTAGES:
            return StoreError(sentence)
        self.indexes.discard(name)  # the damage may have hidden its index

        # For an archived segment, it may be only the local copy that is damaged. That is handled separately.
        if name.startswith(HISTORY):
            return self._report_archived(name, reason)
        with self._lock:
            if name not in self.damaged:
                logger.error(
                    "a segment is damaged", path=str(self.folder.path / name), reason=reason, advice=self.advice
                )
                self.damaged = self.damaged | {name: reason}
        return DamagedError(f"{sentence}; {self.advice}")

    @property
    def advice(self) -> str:
        """What to do about a damaged segment. A peer or a local copy may mend it first."""
        return f"if that lasts, {repair_advice(self.folder.path.parent)}"

    def is_damaged(self, name: str) -> bool:
        """Return True if a file or an object is known to be damaged or missing."""
        return name in self.damaged or name in self.lost

    def require_intact(self, name: str) -> None:
        """Raise StoreError if a file is known to be damaged."""
        if reason := self.damaged.get(name):
            raise self.report(name, reason)

    def clear_damage(self, names: Collection[str]) -> None:
        """Note that files were repaired or are no longer needed."""
        with self._lock:
            self.damaged = {name: reason for name, reason in self.damaged.items() if name not in names}
            self.lost = {name: reason for name, reason in self.lost.items() if name not in names}

    # Archived segments

    def report_lost(self, name: str, sentence: str) -> DamagedError:
        """Note that the bucket's object is damaged or missing, and return the error for its reader."""
        sentence = f"{sentence}; {self.advice}"
        with self._lock:
            if name not in self.lost:
                logger.error("an archived segment cannot be read", name=name, reason=sentence, is_copy=False)

            # Move it to the end, so that the latest failure comes last. The dict is replaced, because threads read it
            # without the lock.
            self.lost = {other: reason for other, reason in self.lost.items() if other != name} | {name: sentence}

        # The cached byte ranges of the object may be the damaged ones.
        self._fetched.discard_if(lambda key: key[0] == name)
        return DamagedError(sentence)

    def copies(self) -> dict[str, int]:
        """Return the size of each copy on the disk, by name; raises OSError."""
        return self.folder.sizes(f"{HISTORY}/")

    def is_remote(self, segment: Segment) -> bool:
        """Return True if a segment is only in the bucket."""
        return segment.is_archived and not self.folder.has(segment.name)

    def require_remote(self) -> Remote:
        """Return the bucket; raises StoreError at once if it has failed."""
        if not self.remote or self.remote.failure:
            cause = self.remote.failure if self.remote else "[archive] url is not set at this node"
            raise StoreError(f"this needs archived messages, but {cause}")
        return self.remote

    def cached(self, name: str, part: ByteRange) -> bytes | None:
        """Return a part of an object, if it was fetched recently."""
        return cast("bytes | None", self._fetched.peek((name, part)))

    def fetch(self, segment: Segment, parts: Sequence[ByteRange]) -> Fetched:
        """Fetch byte ranges of an archived segment, or all of a small one, and cache them. It blocks.

        Raises:
            StoreError: the bucket has failed, or its object is missing or damaged.
        """
        remote = self.require_remote()
        name = segment.name
        whole = (0, segment.size_bytes)
        if segment.size_bytes <= SMALL_BYTES:
            received = fetch(remote, name, [whole])
        elif whole in parts:
            # A large object that is known to be damaged is not downloaded again. The archiver notices when it is back.
            known_damage = self.lost.get(name)
            if known_damage:
                raise DamagedError(known_damage)
            data = remote.get(name)
            received = None if data is None else {whole: data}
        else:
            received = fetch(remote, name, parts)

        # Verify what has arrived. Only a whole object can be compared with the hash in its name.
        if not received:
            raise self.report(name, "it is missing")
        if any(len(content) != end - start for (start, end), content in received.items()):
            raise self.report(name, "it has the wrong size")
        if whole in received and not is_intact(name, received[whole]):
            raise self.report(name, "its checksum is wrong")

        for part, content in received.items():
            self._fetched.put((name, part), content, len(content) + PART_BYTES)
        return {(name, part): content for part, content in received.items()}

    def _report_archived(self, name: str, reason: str) -> StoreError:
        """Rename a damaged copy, so that the next read uses the bucket. Without a copy, the object is damaged."""
        sentence = f"the archived segment {name} cannot be read: {reason}"
        if not self.folder.has(name):
            return self.report_lost(name, sentence)
        logger.error("an archived segment cannot be read", name=name, reason=reason, is_copy=True)
        with contextlib.suppress(OSError):
            self.folder.rename(name, name + DAMAGED)
        return DamagedError(sentence)
