"""Finds out where each service logs durations, by reading a sample of its lines.

A duration may be in a field, such as `response_time_ms=12`, or in the text, as in "done in 25ms". A `DurationSource`
describes one such place, and builds the query terms with which the detector of slowdowns reads it.
"""

import bisect
import itertools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

from common.analysis.changes.baseline_periods import SteppedPeriod
from common.analysis.changes.duration_field_names import (
    AFTER_AGENT,
    AMOUNT,
    IN_TEXT,
    TextDuration,
    is_duration_name,
    words_of,
)
from common.analysis.changes.log_queries import LogReader, RequestGenerator
from common.analysis.changes.query_for_series import query_of
from common.analysis.changes.time_series import LineSeries
from common.protocol.log_message import Message, fields_of
from common.query.conditions.condition_tree import compiled
from common.query.syntax.quoting import quoted
from common.query.values import number_and_unit_parsing
from common.query.values.text_normalisation import as_text

SAMPLED_SERVICES = 30  # the busiest ones
SAMPLE_LINES = 100
MIN_LINES = 5
MAX_SOURCES = 10
MAX_NAME_CHARACTERS = 600  # of all sources together, because one query names each of them four times

# These are matched against the words of a field's name, such as "response time ms".
_UNITS_S = {
    r"\b(?:ns|nano\w+)$|^event duration$": 1e-9,
    r"\b(?:us|micro\w+)$": 1e-6,
    r"\b(?:ms|milli\w+)$": 1e-3,
    r"\b(?:s|secs?|seconds)$|^rt$|^(?:request|upstream response) time$": 1.0,  # The last ones are nginx's.
}


class DurationSource(NamedTuple):
    """Where lines have their duration.

    Attributes:
        field: as a query spells it.
        unit_s: the seconds in one of its units, if that is known.
        has_unit: its values are texts such as `25ms`.
        in_text: its place in the text, if it is not a stored field.
    """

    field: str
    unit_s: float | None = 1.0
    has_unit: bool = True
    in_text: TextDuration | None = None

    @property
    def stage(self) -> str:
        """The stage that makes `field`, if it needs one."""
        return self.in_text.stage if self.in_text else ""

    @property
    def value(self) -> str:
        """The duration as a number, for an aggregate."""
        return f"seconds({self.field})" if self.has_unit else self.field

    @property
    def presence(self) -> str:
        """The terms that select the lines with such a duration, after `stage`."""
        return f"{self._required_field_term}{self.field}=*"

    def above(self, limit: float) -> str:
        """The terms that select the lines with a duration above `limit`, after `stage`."""
        return f"{self._required_field_term}{self.field}>{self._format_limit(limit)}"

    def query_above(self, limit: float) -> str:
        """Like `above`, as a whole query for users."""
        if not self.in_text:
            return self.above(limit)
        search = self._required_field_term or rf'msg~"{AMOUNT}\b" '  # It lets the index rule out other lines.
        return f"{search}| regexp {quoted(self.in_text.pattern)} | duration>{self._format_limit(limit)}"

    @property
    def _required_field_term(self) -> str:
        """The term "NAME=* " if only lines with the field NAME have this duration in their text, and otherwise ""."""
        return f"{self.in_text.needs}=* " if self.in_text and self.in_text.needs else ""

    def _format_limit(self, limit: float) -> str:
        """Write a limit for a query, without an exponent: 0.00005 becomes "0.00005s", or "0.00005" without a unit."""
        number = f"{limit:.9f}".rstrip("0").removesuffix(".")
        return f"{number}s" if self.has_unit else number


def find_duration_sources(
    reader: LogReader, totals: Iterable[LineSeries], period: SteppedPeriod
) -> RequestGenerator[dict[DurationSource, list[LineSeries]]]:
    """Sample the busiest services to find the fields or texts in which they log durations.

    Such a place is a *source*, for example the field `response_time_ms`. `totals` has one series for each service,
    which counts all of its lines in each step (time bucket). The result maps each source to the series of the services
    that use it.
    """
    services = defaultdict[DurationSource, list[LineSeries]](list)
    busiest = sorted(totals, key=lambda total: total.total(period), reverse=True)[:SAMPLED_SERVICES]
    for total in busiest:
        if total.total(period) < MIN_LINES:
            break
        sample = yield from _first_lines(reader, total, period)
        sources = [source for message in reader.paced(sample) for source in _duration_sources(message)]
        for source in dict.fromkeys(sources):
            services[source].append(total)
    return _within_query_limits(services)


def _first_lines(reader: LogReader, series: LineSeries, period: SteppedPeriod) -> RequestGenerator[Sequence[Message]]:
    """Read a sample of one service's lines: its first SAMPLE_LINES in a period. `series` has its counts over time."""
    # Read only as many time buckets as it takes. With 60, 70 and 50 lines in three buckets, a sample of 100 ends in the
    # second. The final bucket is left out of the sums, so that the search ends there if the lines are too few.
    buckets = series.within(period)
    running_totals = list(itertools.accumulate(buckets.lines[:-1]))
    last_bucket = bisect.bisect_left(running_totals, SAMPLE_LINES)
    start_ms = buckets.firsts_ms[0]
    end_ms = buckets.lasts_ms[last_bucket] + 1
    return (yield from reader.messages(start_ms, end_ms, query_of(series), SAMPLE_LINES))


def _within_query_limits(by_source: dict[DurationSource, list[LineSeries]]) -> dict[DurationSource, list[LineSeries]]:
    """Drop the last sources until one query can name all the remaining duration fields.

    A source is a place where lines have a duration, such as the field `response_time_ms`. `by_source` begins with those
    of the busiest services, so the quietest ones lose theirs.
    """
    kept = {}
    name_characters = 0
    for source, services in itertools.islice(by_source.items(), MAX_SOURCES):
        name_characters += len(source.field)
        if name_characters > MAX_NAME_CHARACTERS:
            break
        kept[source] = services
    return kept


def _duration_sources(message: Message) -> Iterator[DurationSource]:
    """Yield the places where a message has a duration: fields such as `took_ms=12` and `took=12ms`, or its text.

    The text is searched only if no field is named like a duration. AFTER_AGENT finds a bare number after the user agent
    of an access log line, and IN_TEXT a number with a unit, as in "done in 25ms".
    """
    fields = fields_of(message.fields)
    names = [name for name in fields if is_duration_name(name)]
    for name in names:
        if number_and_unit_parsing.number(as_text(fields[name])) is not None:
            yield _source_in_field(name, has_unit=False)
        elif number_and_unit_parsing.seconds(as_text(fields[name])) is not None:
            yield _source_in_field(name, has_unit=True)
    if names:
        return
    if AFTER_AGENT.needs in fields and compiled(AFTER_AGENT.pattern).search(message.msg):
        yield DurationSource(AFTER_AGENT.field, has_unit=False, in_text=AFTER_AGENT)
    elif compiled(IN_TEXT.pattern).search(message.msg):
        yield DurationSource(IN_TEXT.field, in_text=IN_TEXT)


@lru_cache(maxsize=64)
def _source_in_field(name: str, *, has_unit: bool) -> DurationSource:
    """Describe a field that holds durations. If its values are bare numbers, guess their unit from its name."""
    field = name if re.fullmatch(r"[\w.]+", name) else quoted(name)
    if has_unit:
        return DurationSource(field)
    unit_s = next((unit_s for ending, unit_s in _UNITS_S.items() if re.search(ending, words_of(name))), None)
    return DurationSource(field, unit_s, has_unit=False)
