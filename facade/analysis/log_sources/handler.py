"""Handles `GET /v1/sources`, which lists the log sources and says how well their lines are parsed.

A *source* is the lines of one service from one file or container. One table query counts the lines of all sources. The
newest lines of each listed source are then fetched and parsed again with the current configuration, to find a *remedy*:
a change of settings that would extract more from them. Once lines have been stored with a new format, the source is
judged by these, and not by the earlier ones.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from statistics import fmean
from typing import Annotated, Any, Literal, NamedTuple

import falcon
import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from common import ids
from common.formats.lines.format_schema import FORMAT_FIELD
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Page
from common.protocol.search import Search
from common.query.pipelines.pipeline_plans import combined
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.syntax import parser
from common.query.syntax.quoting import quoted
from common.query.values.text_normalisation import NOT_UTF8_NOTE
from common.telemetry.metrics import Timing
from common.text import times
from facade.analysis.compare.findings_to_query_terms import Terms
from facade.analysis.compare.significance import DimensionValue
from facade.analysis.log_sources.declined_items import DeclinedTotal, find_declined
from facade.analysis.log_sources.parsing_remedies import (
    Remedy,
    RemedyFinder,
    SourceSample,
    again_command,
    format_query,
    has_wrong_boundaries,
    lacking_parts,
)
from facade.analysis.log_sources.reparse_sample_lines import SampledLine, current_formats, sampled_lines
from facade.analysis.log_sources.sender_remedies import (
    encoding_remedy,
    glob_for_any_date,
    misdated_lines,
    service_remedy,
    site_remedy,
    zone_remedy,
)
from facade.analysis.log_sources.uncollected_files import UncollectedLog, find_uncollected
from facade.analysis.log_sources.unknown_levels import LevelPlaces
from facade.api import query_string
from facade.api.handler_dependencies import ListedUpload
from facade.ingest.cooperative_yielding import Turns
from facade.ingest.parsing.format_from_source_name import CONTAINER_FIELDS, FILE_FIELDS
from facade.query import paging, search_params
from facade.query.advisor import query_checks, suggestions
from facade.query.advisor.findings import members_of
from facade.query.advisor.query_checks import SearchOutcome
from facade.query.client.parallel_scans import DividedScan
from facade.query.client.table_queries import tabulate
from facade.query.handler_dependencies import QueryServices
from facade.query.schema import Advised

PARAMETERS = ("top", "from", "to", *search_params.SEARCH)
TOP = 100  # A response lists this many sources by default.
SAMPLE_LINES = 50
SAMPLES_AT_ONCE = 4
UNLEVELLED_LINES = 500  # So many of a source's newest lines without a level are searched for an unknown one.
SAMPLES_S = 20.0  # No further sample is read after this time.
SPREAD_POINTS = 20  # To estimate its share with a time, a source is sampled at so many evenly spread points.
POINT_LINES = 10  # So many lines are read at each point.
MOSTLY_DATED = 0.9  # If this share of the newest lines has a time, misdated ones cannot have skewed it much.
SIBLINGS = 10  # A drafted `start` is tried on the samples of this many sources of its service, the largest first.
USUAL_SHARE = 0.8  # By chance, a format's share of all lines may be this fraction of its share in the sample.
MOST_ROWS = 10_000  # A row of the table is a source and a stored format.

_ORIGIN_FIELDS = (*FILE_FIELDS, *CONTAINER_FIELDS)  # The first one that a line has names its source.
_TABLE = (
    "| stats count() as lines, count() if (level=*) as with_level, max(@time) as newest,"
    f" count() if ({NOT_UTF8_NOTE}=*) as not_utf8"
    f" by @service, {FORMAT_FIELD}, {', '.join(_ORIGIN_FIELDS)}"
    f" | sort lines desc | limit {MOST_ROWS // 5} by @service | limit {MOST_ROWS}"
)
_Share = Annotated[float, Meta(ge=0, le=1)]


class ListedSource(Struct, frozen=True):
    """The lines of one service from one file or container, or those of it that name neither."""

    service: Annotated[str | None, Meta(description="Its `@service`")]
    file: Annotated[str | None, Meta(description="The path of its file")]
    container: Annotated[str | None, Meta(description="The name of its container, if it has no file")]
    query: Annotated[str, Meta(description="The terms that select its lines")]
    lines: Annotated[int, Meta(description="Number of its stored records")]
    last_seen: Annotated[str, Meta(description="The time of the newest one")]
    level_share: Annotated[_Share, Meta(description="The share of them that is stored with a level")]
    sampled: Annotated[int, Meta(description="Number of its newest records that were read again")]
    time_share: Annotated[_Share | None, Meta(description="The estimated share of records with a time of their own")]
    format: Annotated[str | None, Meta(description="What reads most of these now; `auto` for the usual rules")]
    remedy: Annotated[Remedy | None, Meta(description="Null if nothing would read the sample better")]
    older_query: Annotated[str, Meta(description="If older lines lack `format`: a query that applies it")]
    older_command: Annotated[str, Meta(description="For wrong times or boundaries: the command that reads them again")]
    lacks: Annotated[list[Literal["level", "time"]], Meta(description="What is not found in many sampled lines")]


class SourceList(Advised, frozen=True):
    """The sources of the matching messages."""

    sources: Annotated[list[ListedSource], Meta(description="At most `top`, by service, the largest of each first")]
    messages: Annotated[int, Meta(description="Number of matching messages")]
    more_sources: Annotated[bool, Meta(description="Smaller sources were left out")]
    notes: Annotated[list[str], Meta(description="What was left out, in sentences for people")]
    uncollected: Annotated[list[UncollectedLog], Meta(description="By host; of the parameters, only `topic` applies")]
    declined: Annotated[list[DeclinedTotal], Meta(description="By service; only `topic`, `from` and `to` apply")]
    uploads: Annotated[list[ListedUpload], Meta(description="The latest `top` source maps; only `topic` applies")]


class _SourceKey(NamedTuple):
    """A service, and the field that names the file or the container. Each is "" if the lines have none."""

    service: str
    field: str
    value: str


@dataclass(slots=True)
class _SourceCounts:
    lines: int = 0
    with_level: int = 0
    newest_ms: int = 0
    not_utf8: int = 0
    formats: Counter[str | None] = field(default_factory=Counter)


class _LinesOfSource(NamedTuple):
    """Lines of a source, the newest first.

    Attributes:
        newest: its newest lines.
        current: the lines by which it is judged. These are the same, unless the source has got a new format. Once lines
            are stored with that format, they replace those that predate it.
    """

    newest: Sequence[SampledLine] = ()
    current: Sequence[SampledLine] = ()


@suggestions.corrects_errors
def list_sources(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `GET /v1/sources`: validate the parameters, survey the sources, and respond with JSON."""
    context = request.context
    query_string.refuse_unknown(request.params, PARAMETERS)
    top = query_string.number(search_params.options(request.params), "top", TOP)
    selection = {name: value for name, value in request.params.items() if name != "top"}
    query = search_params.parse(selection, has_topics=services.has_topics, formats=services.formats)
    answer = SourceSurvey(services, query, context.timing, context.must_end).answer(top)
    advice = query_checks.for_search(services, query, SearchOutcome(answer.messages > 0), context.must_end)
    response.data = msgspec.json.encode(replace(answer, **members_of(advice)))


class SourceSurvey:
    """Collects the answer to one `GET /v1/sources` request. Its methods raise UnavailableError and RequestError."""

    def __init__(
        self, services: QueryServices, query: search_params.Query, timing: Timing, must_end: Callable[[], bool]
    ) -> None:
        self._services = services
        self._client = services.client
        self._catalog = services.formats
        self._terms = Terms(has_topics=services.has_topics)
        self._selection = query
        self._timing = timing
        self._must_end = must_end
        self._counts = defaultdict[_SourceKey, _SourceCounts](_SourceCounts)
        # For each service, the fields such as `container` that name its sources.
        self._origin_fields = defaultdict[str, set[str]](set)
        self._level_remedies: dict[_SourceKey, Remedy | None] = {}

    def answer(self, top: int) -> SourceList:
        """Count the lines of all sources, sample up to `top` of them, and list those with their remedies."""
        messages = self._count()
        uncollected, notes = find_uncollected(self._services, self._selection, self._timing, self._must_end)
        declined, declined_notes = find_declined(self._services, self._selection, self._timing)
        notes += declined_notes
        uploads = [file for state in self._services.adapter_states.values() for file in state.uploads(self._services)]
        if len(uploads) > top:
            notes.append(f"Older source maps that only `threefold source-maps list` shows: {len(uploads) - top}.")
        chosen = _round_robin_by_service(self._counts, top)
        deadline_s = time.monotonic() + SAMPLES_S
        samples = dict(self._samples(chosen, deadline_s))
        time_shares = {key: self._time_share(key, sample, deadline_s) for key, sample in samples.items()}

        # List the sources by service, those without one last, and within a service the largest first.
        keys = sorted(chosen, key=lambda key: (not key.service, key.service.lower(), -self._counts[key].lines))
        finder = RemedyFinder(self._catalog)
        samples_by_service = defaultdict[str, list[Sequence[SampledLine]]](list)
        for key, sample in samples.items():
            samples_by_service[key.service].append(sample.current)

        # Describe each source, and give it to the finder, along with the samples of its service (its siblings).
        listed = []
        for key in keys:
            with self._turns():
                siblings = samples_by_service[key.service][:SIBLINGS]
                sample = samples.get(key, _LinesOfSource())
                source = SourceSample(key.service, self._query(key), sample.current, siblings)
                finder.add(source)
                listed.append(self._describe(key, source, sample.newest, time_shares.get(key)))

        # Say what the answer lacks.
        if left_out := len(self._counts) - len(keys):
            notes.append(f"Smaller sources that are not listed: {left_out}. Ask for more, or narrow the query.")
        if uncounted := messages - sum(counts.lines for counts in self._counts.values()):
            notes.append(f"There are too many sources, so {uncounted} lines of the smallest ones are not counted.")
        if unsampled := sum(not source.sampled for source in listed):
            notes.append(f"Sources that were not sampled in time, and may need a remedy: {unsampled}.")
        listed = [
            _with_unknown_levels(_with_remedy(source, remedy), self._level_remedies.get(key))
            for key, source, remedy in zip(keys, listed, finder.remedies(), strict=True)
        ]

        # Garbled lines may be too rare for the sample, or another remedy may come first.
        for key, entry in zip(keys, listed, strict=True):
            if (count := self._counts[key].not_utf8) and not (entry.remedy and entry.remedy.kind == "encoding"):
                notes.append(
                    f"Lines of {key.value or key.service or 'no service'} that were not UTF-8, and were read as "
                    f"Windows-1252: {count}. Their sender needs the setting `encoding`, such as --encoding gbk."
                )
        return SourceList(
            sources=listed,
            messages=messages,
            more_sources=bool(left_out or uncounted),
            notes=notes,
            uncollected=uncollected,
            declined=declined,
            uploads=uploads[:top],
        )

    def _count(self) -> int:
        """Fill `_counts` and `_origin_fields` from one table query, and return the total number of matching lines."""
        query = self._selection
        plan = encoded_plan(parser.parse_table(_TABLE).plan)
        request = Tabulate(after=query.after, before=query.before, search=query.search, plan=plan)
        with tabulate(self._client, request, self._timing, self._must_end) as answer:
            rows = self._client.scheduler.paced(answer.rows())

            # A source has one row for each format in which its lines were stored, so add its rows up.
            for service, stored_format, *origins, lines, with_level, newest, not_utf8 in rows:
                key = _key_of(service, origins)
                self._origin_fields[key.service].add(key.field)
                counts = self._counts[key]
                counts.lines += lines
                counts.with_level += with_level
                counts.not_utf8 += not_utf8
                counts.newest_ms = max(counts.newest_ms, times.ns_of_text(newest) // 1_000_000)
                counts.formats[stored_format] += lines
            return answer.messages

    def _samples(self, keys: Sequence[_SourceKey], deadline_s: float) -> Iterator[tuple[_SourceKey, _LinesOfSource]]:
        """Fetch and parse the newest lines of each source, several at a time, until the deadline."""
        for start in range(0, len(keys), SAMPLES_AT_ONCE):
            if time.monotonic() >= deadline_s or self._must_end():
                return
            group = keys[start : start + SAMPLES_AT_ONCE]
            pages = self._client.scheduler.all(partial(self._newest_messages, key) for key in group)
            for key, messages in zip(group, pages, strict=True):
                newest = self._parsed(messages)
                sample = _LinesOfSource(newest, self._current_lines(key, newest))
                self._level_remedies[key] = self._level_remedy(key, sample.current)
                yield key, sample

    def _parsed(self, messages: Sequence[Message]) -> list[SampledLine]:
        with self._turns():
            return sampled_lines(messages, self._catalog)

    def _current_lines(self, key: _SourceKey, newest: list[SampledLine]) -> list[SampledLine]:
        """Replace those of the newest lines that predate the source's format with lines that were stored with it.

        The earlier lines may seem to be the newest, because they got the time of their arrival.
        """
        format_name = _most_common(line.reading.format for line in newest if line.predates_format)
        if not format_name or not self._counts[key].formats[format_name]:
            return newest
        formatted = self._parsed(self._newest_messages(key, f"{FORMAT_FIELD}={quoted(format_name)}"))
        others = [
            line for line in newest if not line.predates_format and line.stored_fields.get(FORMAT_FIELD) != format_name
        ]
        return sorted([*formatted, *others], key=lambda line: -line.time_ms)[:SAMPLE_LINES]

    def _time_share(self, key: _SourceKey, sample: _LinesOfSource, deadline_s: float) -> float | None:
        """Estimate the share of a source's lines that were stored with the right time of their own.

        Lines without one got the time of their arrival or of their file, so they gather at the end of the source. If
        there are many among the newest lines, the estimate therefore uses lines from the whole source.
        """
        lines = sample.current
        if not lines:
            return None
        in_wrong_zone = misdated_lines(lines)
        share = (sum(line.was_dated for line in lines) - sum(line.was_dated for line in in_wrong_zone)) / len(lines)
        has_all_lines = self._counts[key].lines <= len(lines)
        if has_all_lines or share >= MOSTLY_DATED:
            return share

        # Older lines would mislead if they predate the format, or hide a wrong zone, which only live lines reveal.
        has_new_format = lines is not sample.newest
        if has_new_format or in_wrong_zone or time.monotonic() >= deadline_s or self._must_end():
            return share

        # Many programs write no time at all. Their oldest lines show that, which saves the scan of the whole source.
        if not share:
            oldest = self._read(key, "", SAMPLE_LINES, self._selection.before, newest_first=False)
            if not any(line.was_dated for line in self._parsed(oldest[::-1])):
                return share

        # In a small source, a page reaches into the part of the next point, so only its nearest lines count.
        nearest = max(self._counts[key].lines // (2 * SPREAD_POINTS), 1)
        pages = self._client.scheduler.all(
            partial(self._newest_messages, key, "", POINT_LINES, time_ms) for time_ms in self._spread_times_ms(key)
        )
        shares = [fmean(line.was_dated for line in self._parsed(page)[:nearest]) for page in pages if page]
        return round(fmean(shares), 2) if shares else share

    def _spread_times_ms(self, key: _SourceKey) -> list[int]:
        """Divide a source's lines into SPREAD_POINTS equal parts, and return the time of the middle line of each."""
        query = self._selection
        newest_ms = self._counts[key].newest_ms
        # The percentiles of very many values are only within 1 %. That is precise enough for ages, but not for times.
        percentiles = ", ".join(f"p{100 * (part + 0.5) / SPREAD_POINTS:g}(age)" for part in range(SPREAD_POINTS))
        plan = encoded_plan(parser.parse_table(f"| math {newest_ms} - @time as age | stats {percentiles}").plan)
        request = Tabulate(after=query.after, before=query.before, search=self._search(key), plan=plan)
        with tabulate(self._client, request, self._timing, self._must_end) as answer:
            return [newest_ms - int(age_ms) for row in answer.rows() for age_ms in row if age_ms is not None]

    def _level_remedy(self, key: _SourceKey, lines: Sequence[SampledLine]) -> Remedy | None:
        """Search all lines of a source that lack a level for an unknown word in its place, and name that word."""
        counts = self._counts[key]
        if not 0 < counts.with_level < counts.lines:
            return None
        with self._turns():
            places = LevelPlaces(lines)
        if not (terms := places.query()):
            return None
        messages = self._newest_messages(key, terms, UNLEVELLED_LINES)
        with self._turns():
            formats = current_formats(lines, self._catalog)
            return places.remedy(messages, formats, _most_common(line.reading.format for line in lines) or "")

    def _newest_messages(
        self, key: _SourceKey, terms: str = "", limit: int = SAMPLE_LINES, up_to_ms: int | None = None
    ) -> Sequence[Message]:
        """Fetch the newest messages of one source, or those up to a time, that also match further `terms`."""
        # Start the scan at the source's newest line, so that it skips all later messages.
        before = ids.first_id((self._counts[key].newest_ms if up_to_ms is None else up_to_ms) + 1)

        # The user's own end still applies if it is earlier. It is "" if there is none.
        return self._read(key, terms, limit, min(before, self._selection.before or before), newest_first=True)

    def _read(self, key: _SourceKey, terms: str, limit: int, before: str, *, newest_first: bool) -> Sequence[Message]:
        search = self._search(key, terms)
        query = search_params.Query(self._selection.after, before, newest_first=newest_first, search=search)
        with DividedScan(self._client, query.request(limit), Page, self._timing, wanted=limit) as scan:
            return paging.fill_page(scan, limit, self._must_end).entries

    def _search(self, key: _SourceKey, terms: str = "") -> Search:
        """Combine the user's search with the query that selects one source, and with further `terms`."""
        condition = parser.parse(f"{self._query(key)} {terms}", has_topics=self._terms.has_topics)
        staged = staged_of(self._selection.search)
        return encoded_search(combined([staged if staged.stages else staged.condition, condition]))

    def _query(self, key: _SourceKey) -> str:
        """Build the query that selects exactly one source, such as `@service=web container=web-1`.

        A line belongs to the first of _ORIGIN_FIELDS that it has. So the query also excludes the lines that have an
        earlier one of those fields, if the service has such lines.
        """
        terms = [self._terms.query((DimensionValue("@service", key.service),)) if key.service else "-@service=*"]
        in_use = self._origin_fields[key.service]
        for name in _ORIGIN_FIELDS:
            if name == key.field:
                terms.append(self._terms.query((DimensionValue(name, key.value),)))
                break
            if name in in_use:
                # `filename` names a source only if it is an absolute path, so only such lines are excluded.
                terms.append(f"-{name}={quoted('/')}*" if name in FILE_FIELDS[1:] else f"-{name}=*")
        return " ".join(terms)

    def _describe(
        self, key: _SourceKey, source: SourceSample, newest: Sequence[SampledLine], time_share: float | None
    ) -> ListedSource:
        """Build the response's entry for one source from its counts, its sample and its `newest` lines.

        Each sampled line is known in two states: `stored_fields` is how it was stored, and `reading` is how today's
        configuration parses its text. If older lines were stored without the format that reads the source now, the
        entry gets a query that applies the format to them. No query can repair a wrong time or a record that was split,
        so for those it also gets a command that reads the file again.
        """
        counts = self._counts[key]
        lines = source.lines

        # Find the format that reads the source now, and the newest lines that it parses.
        format_name = _most_common(line.reading.format for line in lines)
        parsed = [line for line in newest if line.reading.fields.get(FORMAT_FIELD) == format_name]
        # If the format's share of all lines is clearly below its share of the sample, older lines lack it. The two
        # shares are cross-multiplied, because the sample may be empty.
        is_rarer = counts.formats[format_name] * len(newest) < USUAL_SHARE * len(parsed) * counts.lines
        has_unparsed_history = is_rarer or any(line.predates_format for line in parsed)

        # Find the lines that only reading the file again would repair: their time or their boundaries are wrong.
        misread = [line for line in parsed if line.reading.has_time and not line.was_dated]
        if format_name and parsed and not misread:
            older = [line for line in newest if FORMAT_FIELD not in line.stored_fields]
            misread = older if has_wrong_boundaries(self._catalog.named(format_name), older) else []

        return ListedSource(
            service=key.service or None,
            file=key.value if key.field in FILE_FIELDS else None,
            container=key.value if key.field in CONTAINER_FIELDS else None,
            query=source.query,
            lines=counts.lines,
            last_seen=ids.text_of_ms(counts.newest_ms),
            level_share=counts.with_level / counts.lines,
            sampled=len(lines),
            time_share=time_share,
            format=format_name,
            remedy=zone_remedy(source) or self._service_remedy(key, source) or encoding_remedy(source),
            older_query=format_query(source.query, format_name) if format_name and has_unparsed_history else "",
            older_command=again_command(misread[0]) if has_unparsed_history and misread else "",
            # Threefold's own reports need no format.
            lacks=[] if key.service.startswith("threefold-") else lacking_parts(lines),
        )

    def _service_remedy(self, key: _SourceKey, source: SourceSample) -> Remedy | None:
        """Advise setting the service's name, if a log is split among several services, or shares one with other sites.

        A file whose lines have three services is listed as three sources. Only the one with the newest line gets the
        advice. Once the user has followed it, that is the source with the new name, so the advice disappears.
        """
        # These lines name neither a file nor a container.
        if not key.field:
            return None
        siblings = [other for other in self._counts if other.value == key.value]
        if key != self._most_recent_source(siblings):
            return None
        return service_remedy(source, {other.service for other in siblings}) or self._site_remedy(key, source)

    def _site_remedy(self, source_key: _SourceKey, source: SourceSample) -> Remedy | None:
        """Return the advice to use a website's name as the service of its log, or None if that does not apply.

        For /var/www/shop/storage/logs/laravel.log, the name is `shop`. If the site writes one file a day, only the
        newest file gets the advice, which has a glob pattern for them all.
        """
        path = source_key.value
        if not path.startswith("/"):
            return None
        if source_key != self._newest_by_glob[glob_for_any_date(path)]:
            return None
        # A file that has since been given another service no longer shares this one.
        paths_of_service = [key.value for key in self._newest_by_glob.values() if key.service == source_key.service]
        return site_remedy(source, paths_of_service)

    @cached_property
    def _newest_by_glob(self) -> dict[str, _SourceKey]:
        """For each file, or each series of daily files, the source that has its newest line."""
        oldest_first = sorted(self._counts, key=lambda key: (self._counts[key].newest_ms, key))
        return {glob_for_any_date(key.value): key for key in oldest_first}

    def _most_recent_source(self, keys: Iterable[_SourceKey]) -> _SourceKey:
        """Return the source that has the newest line. A tie is broken by the key, so that the result is stable."""
        return max(keys, key=lambda key: (self._counts[key].newest_ms, key))

    def _turns(self) -> Turns:
        """Lets other requests run while lines are read."""
        return Turns(self._client.scheduler, lambda: False)


def _with_remedy(source: ListedSource, format_remedy: Remedy | None) -> ListedSource:
    """Attach a format remedy to a source, unless it already has an important one about its time zone or service."""
    is_kept = not format_remedy or (source.remedy and source.remedy.is_important)
    return source if is_kept else replace(source, remedy=format_remedy)


def _with_unknown_levels(source: ListedSource, level_remedy: Remedy | None) -> ListedSource:
    """Attach the remedy for unknown levels to a source. If it has another one, that gets this advice too."""
    if not level_remedy:
        return source
    if not source.remedy:
        return replace(source, remedy=level_remedy)
    advice = f"{source.remedy.advice} {level_remedy.advice}"
    return replace(source, remedy=replace(source.remedy, advice=advice, is_important=True))


def _key_of(service: str | None, origins: Sequence[Any]) -> _SourceKey:
    """Identify a source by its service and its first usable origin. `origins` has the values of _ORIGIN_FIELDS."""
    for name, value in zip(_ORIGIN_FIELDS, origins, strict=True):
        needs_absolute_path = name in FILE_FIELDS[1:]  # A relative `filename` is likely a source code file.
        if value and (not needs_absolute_path or value.startswith("/")):
            return _SourceKey(service or "", name, value)
    return _SourceKey(service or "", "", "")


def _round_robin_by_service(counts: dict[_SourceKey, _SourceCounts], top: int) -> list[_SourceKey]:
    """Choose `top` sources: the largest of each service, then the second largest of each, and so on.

    That way, a service with many files cannot crowd out the other services.
    """
    seen = Counter[str]()
    ranks = {}
    for key in sorted(counts, key=lambda key: -counts[key].lines):
        ranks[key] = seen[key.service]
        seen[key.service] += 1
    return sorted(ranks, key=ranks.__getitem__)[:top]


def _most_common(names: Iterable[str]) -> str | None:
    return next((name for name, _ in Counter(names).most_common(1)), None)
