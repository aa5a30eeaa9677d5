"""Keeps the source maps that events have needed lately, within the facade's memory budget.

A map is loaded in the background when an event first names it, and only one at a time. The positions that were looked
up are cached apart from their maps, so an error that keeps occurring needs no map at all.
"""

import asyncio
from collections import OrderedDict, defaultdict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, Self

import structlog

from common.errors import ServiceError
from common.flow_control.pacing import RateLimit, TokenBucket
from common.runtime.memory_budget import MIB
from facade.api.handler_dependencies import AdapterState
from facade.client.client import Client
from facade.error_tracking.stored_events.minified_frames import MapProblem
from facade.greenlet_scheduler import Event, Scheduler, Semaphore
from facade.sentry.source_maps.map_reader import (
    MapReader,
    OriginalPlace,
    Position,
    ReaderError,
    why_maps_cannot_be_read,
)
from facade.sentry.source_maps.reader_program import MALFORMED
from facade.sentry.source_maps.store import MapStore, StoredMap

log = structlog.get_logger()

WAIT_S = 5.0  # Events wait for a map until this long after its load began. Later ones are stored without it.
HURRY_CHECK_S = 0.05
LOAD_S = 60.0  # limit on reading a map from the nodes, and on the wait for its turn
RETRY_S = 300.0  # A map that could not be loaded is left alone for this long, unless it is uploaded again.
IO_RETRY_S = 10.0  # replaces RETRY_S after an I/O error, which is not the fault of the map
# Debug ids are public, so anybody can name more maps than fit, or invent positions. So the loads and lookups of a
# service may take only a minute, and after that a tenth of the time. A token is a millisecond.
WORK_TIME = RateLimit(burst=60_000, interval_s=0.01)
LEAST_MEMORY_BYTES = 64 * MIB  # even on the smallest host; enough for the map of a usual page
MAX_READERS = 16  # Each is a process.
MAX_QUEUED_LOADS = 32
MAX_WAITING_EVENTS = 48  # fewer than `[facade] threads`, so that other senders are still served
MAX_FAILURES = 1_000
CACHED_POSITIONS = 2_000  # of about 1 kB each

# A process needs about this much while it parses, as measured. Most is for the syntax tree of the script.
PROCESS_BYTES, BYTES_PER_MAP_BYTE, BYTES_PER_SCRIPT_BYTE = 20 * MIB, 4, 35
SMALL_SCRIPT_BYTES = MIB  # A larger one is parsed only if the map lacks the source code, which names functions better.


class UnusableMapError(Exception):
    """A map cannot be applied to this event."""

    def __init__(self, problem: MapProblem) -> None:
        super().__init__(problem)
        self.problem = problem


class WaitLimit(NamedTuple):
    """How long one event may wait for all its maps.

    Attributes:
        must_hurry: returns True if waiting longer for a map to load would get other events refused.
    """

    deadline_s: float
    must_hurry: Callable[[], bool]


class _MapKey(NamedTuple):
    service: str
    debug_id: str
    version: str


@dataclass(frozen=True)
class _Load:
    done: "asyncio.Future[None]"
    began_s: float


class _Failure(NamedTuple):
    problem: MapProblem
    time_s: float


class LoadedMaps(AdapterState):
    """The maps of one facade. Call it in a greenlet of the scheduler.

    Args:
        memory_bytes: the limit on all loaded maps, together with the one that is being parsed.
    """

    def __init__(self, scheduler: Scheduler, memory_bytes: int) -> None:
        self._scheduler = scheduler
        self._memory_bytes = memory_bytes
        self._turn_to_load = Semaphore(scheduler, 1)
        self._loads: dict[_MapKey, _Load] = {}
        self._work_time = defaultdict[str, TokenBucket](TokenBucket)  # by service
        self._waiting_events = 0
        # In each of these, the least recently used comes first.
        self._readers: OrderedDict[_MapKey, MapReader] = OrderedDict()
        self._failures: OrderedDict[_MapKey, _Failure] = OrderedDict()
        self._origins: OrderedDict[tuple[_MapKey, Position], OriginalPlace | None] = OrderedDict()

    @classmethod
    def create(cls, client: Client, _settings: Any, _folder: Path | None, /) -> Self:
        return cls(client.scheduler, max(client.memory.source_map_bytes, LEAST_MEMORY_BYTES))

    def start(self, stop: Event, /) -> None:
        stop.then(self.close)

    def close(self) -> None:
        """End the processes that hold maps."""
        while self._readers:
            self._readers.popitem()[1].close()

    def new_wait_limit(self, must_hurry: Callable[[], bool]) -> WaitLimit:
        """Return the limit for an event that arrives now."""
        return WaitLimit(self._scheduler.time() + WAIT_S, must_hurry)

    def origins(
        self, store: MapStore, service: str, debug_id: str, positions: set[Position], limit: WaitLimit
    ) -> dict[Position, OriginalPlace | None]:
        """Look up positions in a service's map, before the event's deadline. Raises UnusableMapError."""
        try:
            # The store is asked each time, so that a deletion or a new upload takes effect on every host.
            version = store.version_of(service, debug_id, self._seconds_until(limit.deadline_s))
            if version is None:
                raise UnusableMapError(MapProblem.MISSING)
            key = _MapKey(service, debug_id, version)
            origins = {}
            for position in positions:
                if (key, position) in self._origins:
                    self._origins.move_to_end((key, position))
                    origins[position] = self._origins[key, position]
            if new_positions := list(positions - origins.keys()):
                origins |= self._look_up(store, key, new_positions, limit)
        except (ServiceError, TimeoutError) as error:
            raise UnusableMapError(MapProblem.SLOW) from error
        return origins

    def _look_up(
        self, store: MapStore, key: _MapKey, positions: list[Position], limit: WaitLimit
    ) -> dict[Position, OriginalPlace | None]:
        """Ask the process of a map, and cache its answers."""
        if self._waiting_events >= MAX_WAITING_EVENTS or not self._has_work_time(key.service):
            raise TimeoutError
        self._waiting_events += 1
        try:
            reader = self._reader_of(store, key, limit)
            try:
                places = reader.origins(positions, self._seconds_until(limit.deadline_s))
            finally:
                self._charge(key.service, reader.take_cpu_s())
        except ReaderError as error:
            if self._readers.get(key) is reader:  # The next event loads the map again.
                self._readers.pop(key).close()
            raise TimeoutError from error
        finally:
            self._waiting_events -= 1

        origins = dict(zip(positions, places, strict=True))
        self._origins.update(((key, position), origin) for position, origin in origins.items())
        while len(self._origins) > CACHED_POSITIONS:
            self._origins.popitem(last=False)
        return origins

    def _reader_of(self, store: MapStore, key: _MapKey, limit: WaitLimit) -> MapReader:
        """Return the reader of a map, after loading that if necessary. Raises UnusableMapError or TimeoutError."""
        if key not in self._readers and not self._recent_problem(key):
            if key not in self._loads and len(self._loads) < MAX_QUEUED_LOADS:
                done = self._scheduler.started(lambda: self._load(store, key))
                self._loads[key] = _Load(done, self._scheduler.time())
            if load := self._loads.get(key):
                self._wait_for(load, limit)
        if key not in self._readers:
            raise UnusableMapError(self._recent_problem(key) or MapProblem.SLOW)
        self._readers.move_to_end(key)
        return self._readers[key]

    def _wait_for(self, load: _Load, limit: WaitLimit) -> None:
        """Wait until a load has ended, or the event must hurry. Raises TimeoutError."""
        deadline_s = min(limit.deadline_s, load.began_s + WAIT_S)
        while not (load.done.done() or limit.must_hurry()):
            timeout_s = min(self._seconds_until(deadline_s), HURRY_CHECK_S)
            with suppress(TimeoutError):
                self._scheduler.wait(load.done, timeout_s)

    def _load(self, store: MapStore, key: _MapKey) -> None:
        """Add a map to the readers or to the failures. If a later try may succeed, it is added to neither."""
        try:
            with self._turn_to_load.held(LOAD_S):
                if not self._has_work_time(key.service):
                    return
                began_s = self._scheduler.time()
                try:
                    self._readers[key] = self._parse(self._read(store, key))
                finally:
                    self._charge(key.service, self._scheduler.time() - began_s)
                self._make_room(0, kept_readers=1)
        except UnusableMapError as error:
            log.warning("cannot use a source map", project=key.service, debug_id=key.debug_id, problem=error.problem)
            self._failures[key] = _Failure(error.problem, self._scheduler.time())
            if len(self._failures) > MAX_FAILURES:
                self._failures.popitem(last=False)
        except (ServiceError, TimeoutError) as error:
            log.warning("cannot load a source map", project=key.service, debug_id=key.debug_id, error=repr(error))
        finally:
            del self._loads[key]

    def _read(self, store: MapStore, key: _MapKey) -> StoredMap:
        """Read a map from the nodes, unless this host could not use it anyway."""
        if why_maps_cannot_be_read():
            raise UnusableMapError(MapProblem.NO_LIBRARY)
        entry = store.entry_of(key.service, key.debug_id, LOAD_S)
        if entry and 2 * sum(entry.sizes) > self._memory_bytes:  # The facade and the reader would each hold a copy.
            raise UnusableMapError(MapProblem.TOO_LARGE)
        stored = store.load(key.service, key.debug_id, LOAD_S)
        if stored is None:
            raise UnusableMapError(MapProblem.DAMAGED)
        return stored

    def _parse(self, stored: StoredMap) -> MapReader:
        """Start a reader. If that fails, try without the script, which only helps to name functions."""
        is_worth_parsing = len(stored.script) <= SMALL_SCRIPT_BYTES or b'"sourcesContent"' not in stored.map_json
        for script in [stored.script, b""] if stored.script and is_worth_parsing else [b""]:
            self._make_room(
                PROCESS_BYTES + BYTES_PER_MAP_BYTE * len(stored.map_json) + BYTES_PER_SCRIPT_BYTE * len(script)
            )
            try:
                return MapReader(self._scheduler, stored.map_json, script, self._memory_bytes)
            except OSError as error:
                log.warning("an I/O error has stopped the reader of a source map", error=str(error))
                raise UnusableMapError(MapProblem.IO_ERROR) from error
            except ReaderError as error:
                if error.status == MALFORMED:
                    raise UnusableMapError(MapProblem.DAMAGED) from error
                log.info("the reader of a source map has failed", status=error.status, with_script=bool(script))
        raise UnusableMapError(MapProblem.TOO_LARGE)

    def _make_room(self, needed_bytes: int, kept_readers: int = 0) -> None:
        """End the least recently used readers, until `needed_bytes` are free or only `kept_readers` remain."""
        while len(self._readers) > kept_readers:
            held_bytes = sum(reader.size_bytes for reader in self._readers.values())
            if held_bytes + needed_bytes <= self._memory_bytes and len(self._readers) <= MAX_READERS:
                return
            self._readers.popitem(last=False)[1].close()

    def _has_work_time(self, service: str) -> bool:
        return self._work_time[service].ready_s(WORK_TIME) <= self._scheduler.time()

    def _charge(self, service: str, seconds: float) -> None:
        self._work_time[service].take(WORK_TIME, self._scheduler.time(), round(1_000 * seconds))

    def _recent_problem(self, key: _MapKey) -> MapProblem | None:
        failure = self._failures.get(key)
        if not failure:
            return None
        retry_s = IO_RETRY_S if failure.problem is MapProblem.IO_ERROR else RETRY_S
        return failure.problem if self._scheduler.time() - failure.time_s < retry_s else None

    def _seconds_until(self, deadline_s: float) -> float:
        """Return the time that is left. Raises TimeoutError if there is none."""
        seconds = deadline_s - self._scheduler.time()
        if seconds <= 0:
            raise TimeoutError
        return seconds
