"""Waits for a condition, with a deadline; and a clock that does not wait."""

import asyncio
import threading
import time
from contextlib import suppress

PAUSE_S = (0.02, 0.3)  # the shortest and the longest pause between two probes


def eventually(probe, *, timeout_s=60.0, pause=None, explain=None):
    """Call `probe` until it returns something true, and return that.

    Args:
        probe: returns None or something false while the condition does not hold.
        timeout_s: seconds after which AssertionError is raised.
        pause: called between two probes, for example to turn an event loop; by default it sleeps for a tenth of the
            time so far, within PAUSE_S, so that a long wait takes little CPU time from what it waits for.
        explain: returns what was seen instead, for the error; by default the error has the last result of `probe`.
    """
    began_s = time.monotonic()
    found = None
    while (waited_s := time.monotonic() - began_s) < timeout_s:
        if found := probe():
            return found
        if pause:
            pause()
        else:
            threading.Event().wait(min(max(waited_s / 10, PAUSE_S[0]), PAUSE_S[1]))
    seen = explain() if explain else f"the last result was {found!r}"
    raise AssertionError(f"the condition did not hold within {timeout_s} s: {seen}")


async def becomes(expected, probe, *, timeout_s=60.0):
    """Return as soon as `probe` returns what is expected; raise AssertionError after `timeout_s`."""
    ends, pause = time.monotonic() + timeout_s, asyncio.Event()
    while (found := await probe()) != expected:
        assert time.monotonic() < ends, f"still {found!r} after {timeout_s} s"
        with suppress(TimeoutError):
            await asyncio.wait_for(pause.wait(), 0.01)


class ManualClock:
    """A clock, in seconds, that a test moves."""

    def __init__(self, now_s=0.0):
        self.now_s = now_s

    def __call__(self):
        """The time that the test has set."""
        return self.now_s
