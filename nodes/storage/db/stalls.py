"""Tells reads that are slow from reads that hang on the disk or on the bucket."""

import asyncio
import contextlib
import time
from collections.abc import Iterator

# A step of a read takes about a quarter of a second on an idle machine, and some seconds with a tenth of a core.
LONGEST_STEP_S = 30.0
SILENT_BUCKET_S = 0.5  # less than PENDING_S, so that the first reply about a bucket that is away claims no progress


class StallWatch:
    """Knows since when each read of a journal has been running in its thread, or waiting for the bucket."""

    def __init__(self) -> None:
        self._steps: dict[object, float] = {}  # any thread changes it
        self._downloads: dict[object, float] = {}
        self._downloaded_s = float("-inf")

    @contextlib.contextmanager
    def step(self) -> Iterator[None]:
        """Watch a block that runs in a thread. The wait for that thread does not count."""
        token = object()
        self._steps[token] = time.monotonic()
        try:
            yield
        finally:
            del self._steps[token]

    @contextlib.contextmanager
    def download(self) -> Iterator[None]:
        """Watch a block in the event loop that waits for the bucket."""
        token, clock = object(), asyncio.get_running_loop().time
        self._downloads[token] = clock()
        try:
            yield
            self._downloaded_s = clock()
        finally:
            del self._downloads[token]

    def reason(self, now_s: float) -> str:
        """Why reads make no progress; "" if they do. `now_s` is the time of the event loop."""
        step_began_s = min(self._steps.copy().values(), default=float("inf"))
        if time.monotonic() - step_began_s > LONGEST_STEP_S:
            return f"a read of its disk has been running for over {LONGEST_STEP_S:g} s"
        download_began_s = min(self._downloads.values(), default=float("inf"))
        if now_s - max(download_began_s, self._downloaded_s) > SILENT_BUCKET_S:
            return "the bucket of the archive has not answered yet"
        return ""
