"""Runs requests to the Hazelcast map as background tasks, so that a post or a read can stop waiting for a slow map."""

import asyncio
import contextlib
from collections.abc import Coroutine
from typing import Any

import structlog
from hazelcast.errors import HazelcastError

from common.errors import StoreError
from nodes.hazelcast.client import MapClient, first_line

log = structlog.get_logger()

HUNG_S = 0.5  # while a request has been open for longer, posts and reads bypass the map


class OpenRequests:
    """Runs the requests of one client in tasks, and tells from their age whether the map hangs."""

    def __init__(self, client: MapClient) -> None:
        self._client = client
        self._loop = asyncio.get_running_loop()
        self._began_s: dict[asyncio.Task[bool], float] = {}  # the oldest first

    def is_responsive(self) -> bool:
        """True if the client is connected, and no request has been open for HUNG_S."""
        now_s = self._loop.time()
        # `_began_s` has the start times of the open requests, the oldest first.
        oldest_began_s = next(iter(self._began_s.values()), now_s)
        return self._client.is_connected and now_s - oldest_began_s < HUNG_S

    def start(self, request: Coroutine[Any, Any, None]) -> "asyncio.Task[bool]":
        """Run a request in a task that continues if the caller stops waiting. The task's result is True on success."""

        async def attempt() -> bool:
            with contextlib.suppress(StoreError):
                await request
                return True
            return False

        task = asyncio.create_task(attempt())
        self._began_s[task] = self._loop.time()
        task.add_done_callback(self._began_s.pop)
        return task


def quiet_abandoned_calls(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Handle an event loop's uncaught exceptions: log those of Hazelcast at debug level, and all others as usual.

    A Hazelcast call may fail after its caller has stopped waiting for it. That is harmless, and needs no traceback.
    """
    error = context.get("exception")
    if isinstance(error, HazelcastError):
        log.debug("an abandoned Hazelcast call failed", reason=first_line(error))
    else:
        loop.default_exception_handler(context)
