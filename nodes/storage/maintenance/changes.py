"""Lets background jobs sleep until the journal changes."""

import asyncio
import contextlib

LONGEST_S = 600.0  # limit on one wait


class ChangeSignal:
    """Counts the changes of a journal, in the thread of the event loop.

    A job notes `count` before it looks for work, and waits with that number. So it misses no change in between.
    """

    def __init__(self) -> None:
        self.count = 0
        self._waiting: list[asyncio.Event] = []

    def note(self) -> None:
        """Count a change, and wake the jobs."""
        self.count += 1
        for event in self._waiting:
            event.set()

    async def wait(self, seen: int, timeout_s: float = LONGEST_S) -> None:
        """Return when `count` differs from `seen`, or after a timeout."""
        if self.count != seen:
            return
        self._waiting.append(event := asyncio.Event())
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(timeout_s, LONGEST_S)):
                    await event.wait()
        finally:
            self._waiting.remove(event)
