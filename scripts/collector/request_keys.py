"""Chooses the idempotency keys of requests so that a power cut repeats no line, without a flush for each request.

A power cut takes the state's last commits with it. The next run then starts at earlier positions, and knows nothing of
the requests in between: the *lost* requests. So their keys must be predictable. They form a *series*, of which only the
first key is random and flushed to the disk. Each further key follows from the previous one, and the state counts them
together with the positions. A key never depends on the lines.

After any run that did not end cleanly, the next one *recovers*. With its requests it names the first key that its state
takes for unused. A server looks up what was stored under that key and the following ones, and leaves those lines out
(see `facade.ingest.sending.lost_requests`). The series must not change meanwhile, so each request is flushed instead.
"""

import base64
import zlib
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qs

from ..client.idempotency_keys import new_key
from .problem_reports import Reports
from .source_interface import Batch, Chunk
from .state import INTERRUPTION, REBOOT, SMALL_BYTES, State

KEYS_S = 23 * 3_600  # nodes remember a key for 24 hours
# These bound what a server must read in a recovery. Usually the state has flushed itself well before.
UNFLUSHED_BYTES, UNFLUSHED_RECORDS = 8_388_608, 50_000
NARROWEST, WIDEST = 256, 32_768  # limits on the `width` of a series
# A recovery ends when nothing is left to send. But it lasts for at least SHORTEST_RECOVERY_S, because rotated files
# must be found first, and the last entry of a file waits for a pause.
SHORTEST_RECOVERY_S, LONGEST_RECOVERY_S = 15.0, 3_600.0

_SERIES = "key series"
_RECOVERY = "lost requests"
_TIME_DIGITS = 12  # A key begins with a time in milliseconds. Counting that up keeps keys ascending, as nodes prefer.
_HOUR_S = 3_600


@dataclass
class _Series:
    """The keys that follow from a random `seed`. Each topic has its own, because a server searches only one topic.

    Attributes:
        width: none of its requests has more lines. A server must try so many numbers, as any of them may be dropped.
        hour: when it was last used, in hours since 1970.
        used: by topic, the number of its requests that have stored something. The key of any other is used again, so
            the first unused key is the end of the series.
    """

    seed: str = field(default_factory=new_key)
    width: int = NARROWEST
    hour: int = 0
    used: dict[str, int] = field(default_factory=dict)

    def next_key(self, topic: str) -> str:
        time_ms = int(self.seed[:_TIME_DIGITS], 16) + self.used.get(topic, 0)
        return f"{time_ms:0{_TIME_DIGITS}x}{self.seed[_TIME_DIGITS:]}{zlib.crc32(topic.encode()):08x}"


class RequestKeys:
    """Gives each request its key, and has the state flushed whenever a recovery could not find that key."""

    def __init__(self, state: State, reports: Reports, now: Callable[[], float]) -> None:
        self._state, self._reports, self._now = state, reports, now
        self._began_s = now()
        self._bytes = self._records = 0  # of the requests since the state's last flush
        self._seen_flushes = state.flushes
        self._must_renew = False
        self._has_doubted = False

        saved = state.load(_SERIES)
        # By topic, the server's note of the lost lines that have come again, or None once all have.
        self._matched: dict[str, str | None] = state.load(_RECOVERY, {})
        self.is_recovering = bool(saved and state.interruption)
        if self.is_recovering:
            self._series = _Series(**saved)
            if now() - self._series.hour * _HOUR_S > KEYS_S:
                self._doubt()
        else:
            if state.interruption:
                self._doubt()
            self._renew(NARROWEST)

    def for_request(self, batch: Batch, query: str) -> dict[str, Any]:
        """Return the members of a new request that identify it: `key`, and during a recovery perhaps `lost`."""
        if batch.rereads is None:  # No run reads these lines again.
            return {"key": new_key()}
        topic = _topic_of(query)
        if self.is_recovering and abs(self._now() - self._began_s) < LONGEST_RECOVERY_S:
            self._state.flush_next_commit()
            matched = self._matched.get(topic, "")
            if matched is None or not batch.rereads:
                return {"key": new_key()}
            series = self._series
            lost = {"key": series.next_key(topic), "width": series.width, "matched": matched, "chunks": batch.rereads}
            return {"key": new_key(), "lost": lost}

        if self._seen_flushes != self._state.flushes:
            self._seen_flushes = self._state.flushes
            self._bytes = self._records = 0
        size = sum(map(_encoded_bytes, batch.chunks))
        self._bytes += size
        if size > SMALL_BYTES:  # The state flushes such a request anyway, so its lines need not be counted.
            self._renew(NARROWEST)
        else:
            lines = sum(map(_line_count, batch.chunks))
            is_full = self._bytes > UNFLUSHED_BYTES or self._records > UNFLUSHED_RECORDS or lines > self._series.width
            if is_full or batch.has_new_input or self._must_renew or self.is_recovering:
                self._renew(min(max(2 * lines, NARROWEST), WIDEST))
        self._save_series()
        return {"key": self._series.next_key(topic)}

    def acknowledge(self, request: dict[str, Any], answer: dict[str, Any], *, was_repeated: bool) -> None:
        """Note a server's answer to a request, which may be that of the previous run."""
        topic = _topic_of(request["query"])
        if self.is_in_series(request):
            self._records += answer["stored"]
            if answer["stored"]:
                self._series.used[topic] = self._series.used.get(topic, 0) + 1
                self._save_series()
            elif was_repeated:  # Another server may have stored some of it.
                self.retire_key()

        if "lost" in request and self.is_recovering:
            result = answer.get("lost")
            if not result:  # The server or its nodes cannot look for the lost requests.
                self._doubt()
            self._matched[topic] = result["matched"] if result and result["unmatched"] else None
            self._state.set(_RECOVERY, self._matched)

    def is_in_series(self, request: dict[str, Any]) -> bool:
        """Check whether a request that is not acknowledged yet has a key of the series, and not a random one."""
        return bool(request["key"] == self._series.next_key(_topic_of(request["query"])))

    def retire_key(self) -> None:
        """Never use the last request's key again, because something may be stored under it."""
        self._must_renew = True

    def note_caught_up(self) -> None:
        """End the recovery, because nothing is left to send, unless further input may still be found."""
        if abs(self._now() - self._began_s) >= SHORTEST_RECOVERY_S:
            self.end_recovery()

    def end_recovery(self) -> None:
        self._renew(NARROWEST)

    def _renew(self, width: int) -> None:
        """Begin a new series, and forget any lost requests. A flush makes sure that they are not needed again."""
        self._series = _Series(width=width)
        self._must_renew = self.is_recovering = False
        self._save_series()
        self._state.set(_RECOVERY, None)
        self._state.set(INTERRUPTION, None)
        self._state.flush_next_commit()

    def _save_series(self) -> None:
        self._series.hour = int(self._now() // _HOUR_S)
        self._state.set(_SERIES, vars(self._series))

    def _doubt(self) -> None:
        """Report that lost requests cannot be looked up. A kill alone loses none."""
        if self._state.interruption == REBOOT and not self._has_doubted:
            self._has_doubted = True
            self._reports.doubt("the machine went down while the collector ran, so its last lines may be stored twice")


def _topic_of(query: str) -> str:
    return parse_qs(query).get("topic", [""])[0] if "topic=" in query else ""


def _encoded_bytes(chunk: Chunk) -> int:
    return len(chunk.get("data", "")) + sum(map(len, chunk.get("entries", ())))


def _line_count(chunk: Chunk) -> int:
    if "data" not in chunk:
        return len(chunk["entries"])
    data = base64.b64decode(chunk["data"])
    return 1 + max(data.count(b"\n"), data.count(b"\r"))
