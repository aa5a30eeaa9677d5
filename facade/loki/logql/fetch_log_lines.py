"""Fetches the lines of a LogQL log query. The nodes run its search, and the facade applies the remaining stages."""

import math
import sys
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing
from functools import cached_property, partial
from itertools import islice
from typing import NamedTuple

from common.errors import RequestError
from common.formats.entry_parts import PART
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_MESSAGES, Read
from common.query.conditions import counting_entries
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.search_cost_limits import cost_of
from common.query.loki import filters_to_conditions, parsers_to_extract_stages
from common.query.loki.logql_syntax_tree import (
    Drop,
    FilterGroup,
    Keep,
    LabelMatcher,
    LineFilter,
    PipelineStage,
    TextParser,
)
from common.query.loki.run_pipeline_on_line import LabelledLine
from common.query.protocol.search import Matcher, encoded_search
from facade.greenlet_scheduler import connection_closed
from facade.loki.logql.node_access import LogSource
from facade.loki.logql.pipeline import LogPipeline
from facade.regex_thread import offloaded

FORMATTED_LINES = 100_000  # The facade applies one pipeline to at most this many messages, which takes seconds.
ANSWER_CHARACTERS = 64 * 2**20  # One request holds at most this much in texts and labels.
COPIES = 2  # A line is in memory twice: as its text, and as JSON.
LINE_BYTES = 400  # The objects of a line take this much memory, without their texts.
LABEL_BYTES = 80  # The objects of a label take this much.


class StreamEntry(NamedTuple):
    """A line, the id of its message, and whether it counts. A later part of a long entry usually does not."""

    id: str
    line: LabelledLine
    counts: bool = True


class LineScanner:
    """The lines of one pipeline. Its methods raise RequestError beyond a limit, and ServiceError."""

    def __init__(self, source: LogSource, pipeline: LogPipeline) -> None:
        self._source = source
        self._pipeline = pipeline
        self._cost = sum(map(_cost, pipeline.translation.remaining))

    def first(self, after: str, before: str, limit: int, *, newest_first: bool = False) -> list[StreamEntry]:
        """Return the first `limit` lines between two ids, where "" means no bound. Their total size is limited."""
        entries = list[StreamEntry]()
        characters = 0
        # The search is exact if the nodes apply all filters. Otherwise the facade rejects further messages, and there
        # is no telling how many it needs for `limit` lines.
        wanted = limit if self._pipeline.translation.is_exact else math.inf
        with closing(self.scan(after, before, wanted, newest_first=newest_first)) as scan:
            for entry in islice(scan, limit):
                labels = entry.line.labels
                texts = (entry.line.text, *labels, *labels.values())
                characters += sum(map(len, texts))
                if characters > ANSWER_CHARACTERS:
                    raise RequestError(
                        f"the lines exceed {ANSWER_CHARACTERS >> 20} MiB in total; "
                        f"ask for fewer, such as limit={len(entries)}"
                    )
                self._source.memory.add(LINE_BYTES + COPIES * sum(map(sys.getsizeof, texts)))
                entries.append(entry)
        return entries

    def scan(
        self, after: str, before: str, wanted: float = math.inf, *, newest_first: bool = False
    ) -> Generator[StreamEntry, None, None]:
        """Yield the lines between two ids. `wanted` is roughly how many messages the caller will need.

        Raises RequestError after FORMATTED_LINES messages.
        """
        search = self._pipeline.translation.search
        limit = int(min(wanted, PAGE_MESSAGES))
        request = Read(after=after, before=before, search=search, limit=limit, newest_first=newest_first)
        messages = 0
        with closing(self._source.pages(request, wanted)) as pages:
            for page in pages:
                # Yield all that is within the limit before raising, because the caller may need no more than that.
                yield from self.applied(page.entries[: FORMATTED_LINES - messages])
                messages += len(page.entries)
                check_formatted(messages)

    def applied(self, messages: Iterable[Message]) -> Iterator[StreamEntry]:
        """The lines of messages that the search has found, without those that a later filter rejects."""
        for message in self._source.paced(messages):
            # A stage may have a slow regular expression. If the estimated work is large, it runs in another thread.
            work = self._cost * (len(message.msg) + len(message.fields))
            apply = partial(self._pipeline.apply, message)
            if line := offloaded(self._source.scheduler, work, apply, connection_closed.get()):
                counts = PART not in message.fields or self._counted.matches(message)
                yield StreamEntry(message.id, line, counts)

    @cached_property
    def _counted(self) -> Matcher:
        """Tells which parts of a long entry count, as the nodes do, but also knows the filters that they never see."""
        translation = self._pipeline.translation
        line_filters = (stage for stage in translation.remaining if isinstance(stage, LineFilter))
        filters = [filters_to_conditions.line_condition(stage, Builtin.TEXT) for stage in line_filters]
        return Matcher(encoded_search(counting_entries.counted(translation.search, filters=filters)))


def check_formatted(messages: int) -> None:
    """Raise RequestError if the facade may not apply a pipeline to so many messages."""
    if messages > FORMATTED_LINES:
        raise RequestError(
            f"the query would format over {FORMATTED_LINES:,} lines, as for line_format or label_format; "
            'choose a shorter range, or filter before formatting, such as |= "error"'
        )


def _cost(stage: PipelineStage) -> int:
    """The worst-case work of a stage for one byte; see `common.query.conditions.search_cost_limits`."""
    match stage:
        case TextParser():
            return parsers_to_extract_stages.stage_of(stage, "line").cost()
        case LineFilter():
            return cost_of(filters_to_conditions.line_condition(stage, Builtin.TEXT))
        case LabelMatcher() | FilterGroup():
            return cost_of(filters_to_conditions.label_condition(stage, str))
        case Drop(choices) | Keep(choices):
            return sum(_cost(choice) for choice in choices if not isinstance(choice, str))
    return 1
