"""Ends the ignores whose errors surge, by storing a new version of their marks. See `marks/surges.py`.

Errors, Changes and rules then only read the mark, so they agree and do no counting. The elected evaluator runs this
even if there is no rule. It stores nothing else, so after a failover it counts the past week again.

Counting an hour takes a table query. To need few of these, `Match` tallies the lines that arrive. A mark is counted
again only when enough of them have arrived to make a surge possible.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import structlog

from common import ids
from common.alerts.evaluator_protocol import WATCHES, Match, Matched, MatchTally, Watch
from common.client.log_client import LogClient, loop_time
from common.error_tracking.error_line_definition import ERRORS
from common.error_tracking.logged_copies import condition_for
from common.error_tracking.marks.error_states import (
    LimitedMarks,
    MarkVerdicts,
    Occurrences,
    occurrences_from_rows,
    occurrences_plan,
)
from common.error_tracking.marks.mark_storage import LIMITED_MARKS, MarkIndex, MarkScope, StoredMark, marks_in_force
from common.error_tracking.marks.search_conditions import in_services, narrowed_search
from common.error_tracking.marks.surges import HOUR_MS, STEP_MS, WEEK_MS, hours_of
from common.errors import CostlyQueryError, TableLimitError, UnavailableError
from common.flow_control.pacing import Pacer
from common.protocol.search import NO_SEARCH, Search
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import RECORD_KEY
from common.query.protocol.search import encoded_search
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.syntax.parser import parse
from common.topics import stored_name
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.error_tracking.followed_marks import FollowedMarks

log = structlog.get_logger()

PACER = Pacer(9, shortest_s=3.0, longest_s=60.0)  # rests between two checks
CATCH_UP_PACER = Pacer(3, shortest_s=0.1, longest_s=60.0)
RETRY_S = 60.0  # The pause after a count that was too large, and after a crash.
_ERRORS = encoded_search(parse(ERRORS))


class _SurgeSource(NamedTuple):
    """The lines that count towards a surge: one scope's lines, and usually only its errors."""

    scope: MarkScope
    only_errors: bool

    @classmethod
    def of(cls, mark: StoredMark) -> "_SurgeSource":
        return cls(mark.scope, mark.counts_only_errors)

    @property
    def search(self) -> Search:
        return narrowed_search(_ERRORS if self.only_errors else NO_SEARCH, in_services([self.scope.service]))

    @property
    def topics(self) -> tuple[str]:
        return (stored_name(self.scope.topic),)


@dataclass
class _Progress:
    """What is known of one mark.

    Attributes:
        room: so many further lines must arrive before any hour that ends after `counted_ms` can be a surge.
        arrived_ms: the oldest time among the lines that were not counted yet.
    """

    arrived_ms: int
    room: int = 0
    counted_ms: int = 0

    def add(self, tally: MatchTally) -> None:
        self.arrived_ms = min(self.arrived_ms, tally.first_ms)
        self.room = self.room - tally.messages if tally.first_ms >= self.counted_ms else 0


class SurgeWatch:
    """Watches the ignores that a surge ends, for one term of an evaluator."""

    def __init__(self, client: LogClient, tables: Tables, now_ms: Callable[[], int]) -> None:
        self._client = client
        self._tables = tables
        self._now_ms = now_ms
        self._marks = FollowedMarks(client, now_ms)
        self._progress: dict[StoredMark, _Progress] = {}
        self._positions: dict[_SurgeSource, str] = {}
        self._retry_s: dict[_SurgeSource, float] = {}
        self._is_behind = False  # More had arrived than the last Match covered.

    async def run(self) -> None:
        """Check the marks until cancelled. A check that fails is made up for by the next one."""
        while True:
            began_s = loop_time()
            try:
                await self._check()
            except (UnavailableError, CostlyQueryError):  # The evaluator reports that the log cannot be read.
                began_s = loop_time()
            except Exception:
                log.exception("the check of ignored errors has crashed, and starts again")
                await asyncio.sleep(RETRY_S)
            pacer = CATCH_UP_PACER if self._is_behind else PACER
            await asyncio.sleep(pacer.rest_s(loop_time() - began_s))

    async def _check(self) -> None:
        self._is_behind = False
        await self._marks.read()
        now_ms = self._now_ms()
        watched = [mark for mark in marks_in_force(self._marks.latest.values(), None, now_ms) if mark.awaits_surge]
        self._progress = {mark: self._progress.get(mark) or _Progress(now_ms - WEEK_MS) for mark in watched}
        marks_of = defaultdict[_SurgeSource, list[StoredMark]](list)
        for mark in watched:
            marks_of[_SurgeSource.of(mark)].append(mark)
        self._positions = {source: self._positions.get(source, self._marks.topic.position) for source in marks_of}
        self._retry_s = {source: retry_s for source, retry_s in self._retry_s.items() if retry_s > loop_time()}

        sources = list(marks_of)
        for start in range(0, len(sources), WATCHES):
            await self._tally_arrivals({source: marks_of[source] for source in sources[start : start + WATCHES]})
        for source, marks in marks_of.items():
            due = [mark for mark in marks if self._progress[mark].room <= 0]
            if not due or source in self._retry_s:
                continue
            try:
                await self._count(source, due)
            except (CostlyQueryError, TableLimitError) as error:
                log.warning("ignored errors were not counted", service=source.scope.service, reason=str(error))
                self._retry_s[source] = loop_time() + RETRY_S

    async def _tally_arrivals(self, marks_of: dict[_SurgeSource, list[StoredMark]]) -> None:
        watches = tuple(
            Watch(
                position=self._positions[source],
                search=source.search,
                topics=source.topics,
                by=(RECORD_KEY,),
                needs_ids=False,
                knows_details=True,
            )
            for source in marks_of
        )
        reply = await self._client.ask(Match(watches=watches), Matched)
        for (source, marks), result in zip(marks_of.items(), reply.results, strict=True):
            self._is_behind |= result.behind > 0 and result.next != self._positions[source]
            self._positions[source] = self._marks.topic.position if result.error else result.next
            if result.error:  # Anything may have arrived.
                self._progress |= {mark: _Progress(self._now_ms() - WEEK_MS) for mark in marks}
            index = MarkIndex(marks)
            for tally in result.tallies:
                # Kinds beyond the limit of a reply share one tally without a group.
                kind = classify_record.spelled(tally.group[0] or "") if tally.group else None
                for mark in marks if kind is None else index.on_kind(source.scope, kind):
                    self._progress[mark].add(tally)

    async def _count(self, source: _SurgeSource, marks: Sequence[StoredMark]) -> None:
        """Count the hours that may have changed, and end the marks that have a surge."""
        from_ms = {mark: max(self._progress[mark].arrived_ms - HOUR_MS, mark.at_ms + 1) for mark in marks}
        index = MarkIndex(marks)
        lines_of = defaultdict[StoredMark, list[Occurrences]](list)
        for lines in await self._read(source, source.search, min(from_ms.values()), HOUR_MS):
            for mark in index.on_kind(lines.scope, lines.kind):
                if lines.last_ms >= from_ms[mark]:
                    lines_of[mark].append(lines)

        for mark in marks:
            # Any hour lies within two neighbouring hours of the clock, so usually these already rule out a surge.
            counts = Counter[int]()
            for lines in lines_of[mark]:
                counts[lines.first_ms // HOUR_MS] += lines.messages
            busiest = max((count + counts[hour + 1] for hour, count in counts.items()), default=0)
            if busiest >= mark.surge_lines:
                search = narrowed_search(source.search, condition_for(lines_of[mark]))
                by_minute = await self._read(source, search, from_ms[mark], STEP_MS, LimitedMarks([mark]).names)
                hours = list(hours_of(filter(MarkVerdicts([mark]).mark_of, by_minute)))
                if surge := next((hour for hour in hours if hour.lines >= mark.surge_lines), None):
                    await self._end(mark, surge.first_ms)
                    continue
                busiest = max((hour.lines for hour in hours), default=0)
            counted_ms = from_ms[mark] + HOUR_MS if from_ms[mark] > mark.at_ms + 1 else 0
            self._progress[mark] = _Progress(ids.HIGHEST_MS, mark.surge_lines - busiest, counted_ms)

    async def _read(
        self, source: _SurgeSource, search: Search, from_ms: int, step_ms: int, limits: Iterable[str] = ()
    ) -> list[Occurrences]:
        plan = occurrences_plan(step_ms, limits=limits)
        after = ids.last_id(from_ms - 1)
        request = Tabulate(after=after, before="", search=search, topics=source.topics, plan=encoded_plan(plan))
        return list(occurrences_from_rows(plan, (await self._tables.in_background(request)).rows()))

    async def _end(self, mark: StoredMark, surged_ms: int) -> None:
        """Store that the mark has ended, unless a user has changed it meanwhile."""
        # The marks are read from their start, because a restore may have removed this one.
        self._marks = FollowedMarks(self._client, self._now_ms)
        await self._marks.read()
        entry = self._marks.latest.get(mark.id)
        if entry and entry.mark == mark:
            await self._marks.topic.append([LIMITED_MARKS.encode(entry.ended_by_surge(surged_ms))])
            log.info("an ignored error has surged", mark=mark.id)
