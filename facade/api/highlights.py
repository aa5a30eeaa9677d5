"""Finds the matches for `with=matches`, within a limit on the time for a whole page.

RE2 cannot be interrupted, but it releases the interpreter lock. So a message on which the search may take long is
highlighted in a thread, and the facade's own thread serves other requests meanwhile.
"""

import asyncio
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from msgspec import UNSET

from common.errors import OverrunError
from common.protocol.search import Search, search_cost, staged_of
from common.query.cost import INLINE_WORK, TimeBudget
from common.query.message import DecodedMessage, Span, merged
from common.query.tree import Builtin, Subject, terms
from facade.api.schema import Highlights
from facade.scheduler import PACE_S, Scheduler, is_abandoned

PAGE_S = 1.0  # limit on the processor time for one page; an ordinary query takes 0.05 s for 1,000 messages
WAIT_S = 3.0  # limit on the time for which one page waits for the thread, which all requests share

_Step = dict[Subject, list[Span]]

_thread = ThreadPoolExecutor(1, thread_name_prefix="highlights")  # starts when it is first needed


class Highlighter:
    """Highlights the messages of one page."""

    def __init__(self, scheduler: Scheduler, search: Search) -> None:
        self._scheduler = scheduler
        self._terms = [term for term, is_positive in terms(staged_of(search).conditions) if is_positive]
        self._cost = search_cost(search)
        self._budget = TimeBudget(PAGE_S)
        self._waited_s = 0.0

    def highlights(self, message: DecodedMessage) -> Highlights:
        """Where the search matches a message. Once the time is used up, the result says that it is incomplete."""
        steps, done, is_complete = message.matches(self._terms), list[_Step](), False
        with suppress(OverrunError):
            if self._cost * message.characters > INLINE_WORK:
                self._run_in_thread(steps, done)
            else:
                while not self._run_for_a_turn(steps, done):
                    self._scheduler.sleep(0.0)
            is_complete = True
        spans: _Step = {}
        for step in filter(None, done.copy()):  # the thread may still add one
            for subject, found in step.items():
                spans.setdefault(subject, []).extend(found)
        in_fields = {name: merged(spans[name]) for name in spans if isinstance(name, str)}
        return Highlights(merged(spans.get(Builtin.TEXT, ())), in_fields, incomplete=not is_complete or UNSET)

    def _run_for_a_turn(self, steps: Iterator[_Step], done: list[_Step]) -> bool:
        """Run steps for about PACE_S; True if none is left."""
        ends_s = time.perf_counter() + PACE_S
        with self._budget:
            for step in steps:
                done.append(step)
                if time.perf_counter() > ends_s:
                    return False
        return True

    def _run_in_thread(self, steps: Iterator[_Step], done: list[_Step]) -> None:
        def run() -> None:
            while not self._run_for_a_turn(steps, done):
                pass

        self._budget.is_cancelled |= is_abandoned()
        self._budget.check()
        began_s = self._scheduler.time()
        ended = asyncio.wrap_future(_thread.submit(run), loop=self._scheduler.loop)
        try:
            self._scheduler.wait(ended, max(WAIT_S - self._waited_s, 0.0))
        except TimeoutError as error:
            self._budget.is_cancelled = True
            ended.cancel()
            raise OverrunError from error
        self._waited_s += self._scheduler.time() - began_s
