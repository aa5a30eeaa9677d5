"""Runs questions on snapshots of a journal, in its threads and within the `limits`."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, TypeVar

from common.protocol.alerts import Match, Watched
from common.protocol.messages import Classify, Count, Read, ReadSince, ScanRequest, Survey
from nodes.query import feed, scans, views
from nodes.query.limits import ScanLimits, ScanQueue
from nodes.storage.journal import SqliteJournal
from nodes.storage.log.snapshot import Log

T = TypeVar("T")


class Scanner:
    """Answers the scans, reads by position and watches of one node, each as far as it gets in `journal.scan_s`."""

    def __init__(self, journal: SqliteJournal) -> None:
        self._journal, self._queue = journal, ScanQueue()

    async def scan(self, request: ScanRequest) -> Any:
        kinds: dict[type, Any] = {
            Read: scans.search,
            Count: scans.count,
            Survey: scans.survey,
            Classify: scans.classify,
        }
        return await self._run(kinds[type(request)], request)

    async def since(self, request: ReadSince, stored: Mapping[int, int], live: Sequence[int]) -> feed.FeedPage:
        read = partial(feed.read, stored=stored, live=live)
        if request.search:
            return await self._run(read, request)
        return await self._journal.short_read(lambda log: read(log, request), request.topics)

    async def match(self, request: Match, stored: Mapping[int, int], live: Sequence[int]) -> tuple[Watched, ...]:
        def match(log: Log, request: Match, limits: ScanLimits) -> tuple[Watched, ...]:
            from nodes.query.watches import matching  # noqa: PLC0415 (imports pyarrow)

            return matching.match(log, request, limits, stored=stored, live=live)

        return await self._run(match, request)

    async def _run(self, work: Callable[[Log, Any, ScanLimits], T], request: Any) -> T:
        view = (
            None
            if isinstance(request, Match)
            else partial(views.of_request, topics=request.topics, search=request.search)
        )
        return await self._queue.run(
            lambda limits: self._journal.long_read(lambda log: work(log, request, limits), view),
            self._journal.scan_s,
            is_brief=getattr(request, "brief", False),
        )
