"""Lets background jobs sleep until the journal changes."""

import asyncio
import contextlib

from common.notifier import Notifier

LONGEST_S = 600.0  # limit on one wait


class ChangeSignal:
    """A `Notifier` that counts the changes of a journal, in the thread of the event loop.

    A job notes `count` before it looks for work, and waits with that number. So it misses no change in between.
    """

    def __init__(self) -> None:
        self.count = 0
        self._notifier = Notifier()

    def note(self) -> None:
        """Count a change, and wake the jobs."""
        self.count += 1
        self._notifier.notify()

    async def wait(self, seen: int, timeout_s: float = LONGEST_S) -> None:
        """Return when `count` differs from `seen`, or after a timeout."""
        if self.count == seen:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(timeout_s, LONGEST_S)):
                    await self._notifier.wait()
