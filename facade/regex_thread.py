"""Runs slow regular expressions in a worker thread, so that they do not block the event loop.

An RE2 match cannot be interrupted, but it releases the GIL.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from common.client.discovery import LOGGING
from common.errors import CostlyQueryError, UnavailableError
from common.protocol.search import TOO_COSTLY
from common.query.conditions.search_cost_limits import INLINE_WORK
from facade.greenlet_scheduler import Event, Scheduler

WAIT_S = 20.0  # One message waits for the thread at most this long. Its own work takes about 1 s at most.

T = TypeVar("T")

_thread = ThreadPoolExecutor(1, thread_name_prefix="extraction")  # shared by all requests; starts when first needed


def offloaded(scheduler: Scheduler, work: int, call: Callable[[], T], abandoned: Event | None = None) -> T:
    """Return `call()`, running it in the worker thread if its estimated `work` exceeds INLINE_WORK.

    `work` is the worst-case cost from `common.query.conditions.search_cost_limits`. Only the calling greenlet waits for
    the thread.

    Raises:
        CostlyQueryError: there is no result after WAIT_S.
        UnavailableError: the event `abandoned` was set first, because the request has ended.
    """
    if work <= INLINE_WORK:
        return call()
    future = asyncio.wrap_future(_thread.submit(call), loop=scheduler.loop)
    try:
        # Cancel the wait when `abandoned` is set. Without one, use an event that is never set.
        with (abandoned or scheduler.event()).calling(future.cancel):
            return scheduler.wait(future, WAIT_S)
    except asyncio.CancelledError as error:
        raise UnavailableError(LOGGING, "the request was ended while it waited for a regular expression") from error
    except TimeoutError as error:
        future.cancel()
        raise CostlyQueryError(TOO_COSTLY) from error
