"""Fetches the data for a comparison from the logging nodes: totals, field names, a random sample and exact counts.

The *matches* are the messages that the user's search selects, and the *others* are the rest. Matches are usually rare,
so they may be sampled at a higher rate than the others. Both periods (the requested range and the time before it) use
the same rates, so ratios of odds in the sample equal those in the whole log.

A *dimension* is something by which messages are compared: a field, or a derived value such as `@pattern`. The *form* of
a message is its text with the variable parts masked, and similar forms are merged into one pattern. With `by=kind`,
requests are grouped by kind instead of by pattern, or an access log would give a finding for each browser.
"""

import math
import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from common import ids
from common.client.discovery import LOGGING
from common.client.progress_deadlines import LONGEST_QUESTION_S
from common.error_tracking.divided_kinds import DividedKinds
from common.errors import UnavailableError
from common.formats.collection_metadata_fields import is_bookkeeping
from common.protocol.search import NO_SEARCH, Search
from common.query.conditions.condition_tree import EVERYTHING, Builtin, terms
from common.query.error_tracking import classify_record, own_words
from common.query.error_tracking.exception_dimensions import AROUND_QUOTE
from common.query.grouping.group_by_dimensions import LEVEL, PATTERN, RECORD_KEY, TOPIC, shape_field
from common.query.grouping.time_buckets import ALL_MS, SHORTEST_COUNTED_MS
from common.query.pipelines.column_types import TIME
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan, StagedQuery
from common.query.protocol.sample_encoding import SAMPLED_CHARACTERS
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.summary_requests import Count, Counted, Sample, Sampled, Survey, Surveyed
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.records import service_and_host
from common.query.reducers import message_templates
from common.query.reducers.counts_by_value import FIELD_NAMES, most_common
from common.query.stages.extract import Extract
from common.query.stages.math import Math
from common.query.stages.stats import Stats
from common.query.stages.where import Where
from common.query.values.text_normalisation import NOTES, folded
from common.telemetry.metrics import Timing
from facade.analysis.compare.findings_to_query_terms import Terms, is_clock, states_level
from facade.analysis.compare.sampled_messages import Columns, MessageSample
from facade.analysis.compare.significance import MIN_MATCHES, Against, Group, SamplingRates
from facade.analysis.compare.statistics import MatchCounts, Split
from facade.client.client import Client
from facade.greenlet_scheduler import TimeSlices
from facade.query.client.field_list_merging import FieldMerger
from facade.query.client.parallel_scans import DividedScan, Merger
from facade.query.client.table_queries import tabulate

SURVEY_S = 5.0  # After this time, a field list leaves out the older messages.
SAMPLE_S = 15.0  # After this time, a sample leaves out the older messages.
INDEX_S = 1.0  # A field list that takes longer does not come from indexes.
MAX_MESSAGES = 10_000_000  # A period is shortened to roughly this many messages.
SAMPLE_MESSAGES = 120_000  # A sample has at most this many messages.
SAMPLE_CELLS = 4_000_000  # A sample has at most this many cells; a message has one for each dimension.
CELL_BYTES = 8  # A cell of a sample takes this much memory.
TEXT_BYTES = 300  # Each distinct text in a sample takes about this much more.
MAX_FORMS = 5_000  # At most this many forms of the matches, and as many of the others, are merged into patterns.
STEPS = 30  # The range is divided into this many steps of time, to find bursts.
EARLIER_STEPS = 120  # The time before it has at most this many steps.
LISTED_NAMES = 8  # A note lists at most this many names.
# These bookkeeping fields are always compared, because one release or one replica is often the cause.
DEPLOYMENT_FIELDS = ("container_image", "container_name", "IMAGE_NAME", "CONTAINER_NAME")


class Period(NamedTuple):
    """A time range in milliseconds since 1970, without its end."""

    from_ms: int
    to_ms: int

    @property
    def bounds(self) -> dict[str, Any]:
        return {"after": ids.last_id(self.from_ms - 1) if self.from_ms else "", "before": ids.first_id(self.to_ms)}

    @property
    def length_ms(self) -> int:
        return self.to_ms - self.from_ms


class _MeasuredPeriod(NamedTuple):
    """A period with the numbers of its matches and of all its messages."""

    period: Period
    matches: int
    messages: int


class ClusterSource:
    """Queries the cluster for the data of one comparison.

    Call `measure` before any other method. The methods raise UnavailableError and RequestError.

    Attributes:
        periods: the requested range, followed by the time before it if that is part of the comparison.
        total: the numbers of messages in those periods, as counted by `measure`.
        is_partial: whether a limit has caused fields or patterns to be left out.
    """

    def __init__(
        self, client: Client, search: Search, timing: Timing, must_end: Callable[[], bool], *, has_topics: bool
    ) -> None:
        self._client = client
        self._timing = timing
        self._is_cancelled = must_end
        self._deadline_s = time.monotonic() + LONGEST_QUESTION_S
        self._slices = TimeSlices(client.scheduler)

        # Split the search into its conditions, which select the matches, and its other stages, such as `extract`.
        staged = staged_of(search)
        stages = tuple(stage for stage in staged.stages if not isinstance(stage, Where))
        self._search = search
        self._selection = staged.conditions
        # This search selects every message, but still runs the stages, so that the others have extracted fields too.
        self._everything = encoded_search(StagedQuery(EVERYTHING, stages)) if stages else NO_SEARCH
        # A stage such as `rename` removes what an earlier condition has tested, so the nodes must run them in order.
        self._has_other_stages = not all(isinstance(stage, Extract) for stage in stages)
        self._left_out = defaultdict[str, list[str]](list)  # names by the reason
        self._measured: dict[Period, _MeasuredPeriod] = {}
        self.terms = Terms(has_topics=has_topics)
        self.periods: list[Period] = []
        self.total = MatchCounts()
        self.is_partial = False

    def measure(self, periods: Sequence[Period]) -> None:
        """Count the matches and all messages of each period, and store the result in `periods` and `total`.

        A period with more than MAX_MESSAGES messages is shortened to its newest part.
        """

        def measured(period: Period) -> _MeasuredPeriod:
            """Count one period's messages and matches, shortening the period first if it has too many."""
            messages = self._count_steps(period, NO_SEARCH).total()
            if messages > MAX_MESSAGES:
                length_ms = math.ceil(period.length_ms * MAX_MESSAGES / messages)
                period = Period(period.to_ms - length_ms, period.to_ms)
                messages = self._count_steps(period, NO_SEARCH).total()
            matches = self._count_steps(period, self._search).total() if self._search else messages
            return _MeasuredPeriod(period, matches, messages)

        # The range need not be counted again when only the time before it has moved.
        calls = {period: partial(measured, period) for period in periods if period not in self._measured}
        self._measured |= zip(calls, self._client.scheduler.all(calls.values()), strict=True)
        results = [self._measured[period] for period in periods]
        self.periods = [result.period for result in results]
        self.total = _counts([number for result in results for number in (result.matches, result.messages)])

    def timeline(self, period: Period, step_ms: int) -> dict[int, Split]:
        """Count the matches and the other messages in each step of a period that has any, by the step's beginning."""
        counts = (partial(self._count_steps, period, search, step_ms) for search in (self._search, NO_SEARCH))
        matches, messages = self._client.scheduler.all(counts)
        return {start: _counts([matches[start], number]).recent for start, number in messages.items()}

    def forget_earlier(self) -> None:
        """Drop the time before the range from the comparison."""
        self.periods = self.periods[:1]
        self.total = MatchCounts(*self.total.recent)

    def sampling_rates(self, dimensions: int = 1) -> SamplingRates:
        """The sampling rates of matches and other messages that keep a sample within its size limits."""
        return SamplingRates.for_sample_size(self.total, min(SAMPLE_MESSAGES, SAMPLE_CELLS // dimensions))

    def sample(
        self, against: Against, *, by_kind: bool = False, with_bookkeeping: bool = True
    ) -> tuple[MessageSample, SamplingRates]:
        """Draw a random sample of each period, and return it together with the sampling rates that were used.

        The sample is a table with a row for each message, and a column for each *dimension*: a field, or a derived
        value such as `@pattern`. It is stored in four parts, called cells: the messages that match the search and the
        others, in the requested range and in the time before it.

        With `by_kind`, exceptions and requests are labelled with their kind instead of their pattern. If time or memory
        runs out, `periods` is shortened to what was read.
        """
        # Choose the columns. A merger collects the nodes' replies for one period. The mergers share `spellings`, so
        # that `GET` and `get`, which a query treats as equal, become one value in both periods.
        names = tuple(dict.fromkeys(self._dimensions(against, with_bookkeeping=with_bookkeeping)))
        if by_kind:
            names += (RECORD_KEY,)
        sampling_rates = self.sampling_rates(len(names))
        spellings = {name: dict[str, str]() for name in (TIME, *names)}
        # There is a merger for the time before even if that is not compared, because a sample always has four cells.
        mergers = [_SampleMerger(spellings, self.paced, self._client.memory.sample_bytes) for _ in range(2)]

        def draw(period: Period, merger: _SampleMerger) -> Period:
            """Sample one period into its merger. Return the part of it that was read before time or memory ran out."""
            request = Sample(
                search=self._everything,
                selection=self._search if self._has_other_stages else encoded_search(self._selection),
                names=names,
                match_share=sampling_rates.matches,
                other_share=sampling_rates.others,
                step_ms=max(self.periods[0].length_ms // STEPS, period.length_ms // EARLIER_STEPS, 1),
                **period.bounds,
            )
            scan = DividedScan(self._client, request, Sampled, self._timing, probes=False)

            # The scan returns a cursor only if it stopped early. The period then shrinks to the part after that cursor.
            cursor = scan.merge(merger, SAMPLE_S, self._must_end)
            return period._replace(from_ms=ids.time_ms(cursor)) if cursor else period

        draws = [partial(draw, period, merger) for period, merger in zip(self.periods, mergers, strict=False)]
        self.periods = self._client.scheduler.all(draws)

        # The four cells are the recent matches, the recent others, the earlier matches and the earlier others.
        cells = [cell for merger in mergers for cell in (merger.matches, merger.others)]
        if by_kind:
            self._merge_kinds(cells)
        else:
            self._replace_forms_by_patterns(cells)

        # Drop a derived column such as `@service` if it equals a field that it comes from, such as `app`. Otherwise
        # each finding about it would be reported twice.
        recent_matches = cells[0]
        for name, subject in service_and_host.SUBJECTS.items():
            source_fields = set(service_and_host.FIELDS[subject]) - {name}
            if name in names and any(recent_matches[name] == recent_matches.get(field) for field in source_fields):
                for cell in cells:
                    del cell[name]
        return MessageSample(cells, self.paced), sampling_rates

    def exact(self, groups: Sequence[Group]) -> list[MatchCounts]:
        """Count the matches and the other messages of each group exactly, on the nodes instead of in the sample.

        A group is a tuple of field values, such as `status=500 path=/cart`. The result is in the order of `groups`.
        """
        # Each period has one table for its matches and one for all its messages, with a column for each group.
        tables = [(period, search) for period in self.periods for search in (self._search, self._everything)]
        # If the user gave no search, both tables of a period are equal. The dictionary then runs their query only once.
        calls = {table: partial(self._count, groups, *table) for table in tables}
        rows = dict(zip(calls, self._client.scheduler.all(calls.values()), strict=True))
        return [_counts([rows[table][column] for table in tables]) for column in range(len(groups))]

    def paced(self, items: Iterable[Any]) -> Iterator[Any]:
        """Yield items while letting other requests run. Nested loops share one pace, and end at the deadline."""
        return self._slices.paced(items, self._must_end)

    def notes(self) -> Iterator[str]:
        """A sentence for each reason for which something was not compared."""
        for reason, names in self._left_out.items():
            more = f" and {len(names) - LISTED_NAMES} more" if len(names) > LISTED_NAMES else ""
            yield f"Left out, because {reason}: {', '.join(names[:LISTED_NAMES])}{more}."

    def _must_end(self) -> bool:
        """Return False, or raise UnavailableError after cancellation or timeout, so that no further scan begins."""
        if self._is_cancelled():
            raise UnavailableError(LOGGING, "the request was ended before the comparison was complete")
        if time.monotonic() >= self._deadline_s:
            raise UnavailableError(LOGGING, "the comparison took over an hour; choose a later start")
        return False

    def _count_steps(self, period: Period, search: Search, step_ms: int = ALL_MS) -> Counter[int]:
        """Count the messages that `search` finds in each step of `period`, by the step's beginning."""
        self._must_end()
        if step_ms < SHORTEST_COUNTED_MS:  # A Count request is cheaper, but does not support such short steps.
            stats = Stats((Aggregate("n", "count"),), (Dimension("start", Value(TIME)),))
            plan = Plan((stats, Math("start", Value("start"))), step_ms)  # `Math` turns the time into a number.
            table = Tabulate(search=search, plan=encoded_plan(plan), **period.bounds)
            with tabulate(self._client, table, self._timing, self._must_end) as answer:
                return Counter({int(start_ms): number for start_ms, number in answer.rows()})

        steps = Counter[int]()
        request = Count(step_ms=step_ms, search=search, **period.bounds)
        with DividedScan(self._client, request, Counted, self._timing) as replies:
            for reply in replies:
                self._must_end()
                steps.update({step.begin_ms: step.messages for step in reply.steps})
        return steps

    def _count(self, groups: Sequence[Group], period: Period, search: Search) -> list[int]:
        """Return, for each group, how many of its messages `search` finds in `period`."""
        # This raises if the request was cancelled or its time is up.
        self._must_end()

        # One table counts all groups, as `| stats count() if (a=1) as n0, count() if (b=2) as n1` would.
        conditions = enumerate(map(self.terms.condition, groups))
        stats = Stats(tuple(Aggregate(f"n{index}", "count", condition=condition) for index, condition in conditions))
        request = Tabulate(search=search, plan=encoded_plan(Plan((stats,))), **period.bounds)
        with tabulate(self._client, request, self._timing, self._must_end) as answer:
            return next(answer.rows())

    def _survey(self) -> FieldMerger:
        """List the fields, with their most common values, that the matches in the requested range have.

        For a large range, first try to list the fields of all messages, which is quick if the indexes can answer it.
        """
        # This maps each search to its time limit in seconds. The searches are tried in order.
        searches = {self._search: SURVEY_S}

        # `_everything` is empty unless the search has stages such as `extract`, whose fields no index knows.
        if sum(self.total.recent) > SAMPLE_MESSAGES and not self._everything:
            searches = {NO_SEARCH: INDEX_S} | searches
        for search, limit_s in searches.items():
            request = Survey(search=search, **self.periods[0].bounds)
            survey = FieldMerger()
            scan = DividedScan(self._client, request, Surveyed, self._timing, probes=False)
            cursor = scan.merge(survey, limit_s, self._must_end)

            # The list is complete if the scan finished in time (no cursor) and no field was cut off.
            if not (cursor or survey.truncated or len(survey.fields) > FIELD_NAMES):
                return survey
        # No list was complete. Use the last one, and note why it lacks fields.
        if cursor:
            self._note_omission("time ran out", "the fields that only older messages have")
        else:
            self._note_omission(f"only the {FIELD_NAMES} most common fields are compared", "the rarer fields")
        return survey

    def _dimensions(self, against: Against, *, with_bookkeeping: bool) -> Iterator[str]:
        """Yield the names of the dimensions to compare: the pattern, derived values such as the level, and fields.

        Fields that cannot give a useful finding are skipped, and some of the reasons are recorded for `notes`.
        *Bookkeeping* fields are those that a log shipper adds about its own work. A *derived* dimension, such as
        `@service`, is computed from whichever of several fields a message has.
        """
        searched = {term.subject for term, _ in terms(self._selection)}
        survey = self._survey()
        fields = survey.fields

        # Drop the bookkeeping fields, except those that the search tests or that describe a deployment.
        if not with_bookkeeping:
            wanted = {*searched, *DEPLOYMENT_FIELDS}
            fields = {
                name: summary
                for name, summary in fields.items()
                if name in wanted or not is_bookkeeping(name, next(iter(summary.values.counts), None))
            }
        yield PATTERN

        # A derived dimension adds nothing if every message has one of the fields that it is derived from.
        universal_fields = {name for name, summary in fields.items() if summary.messages == survey.messages}
        derived = {
            name: subject
            for name, subject in service_and_host.SUBJECTS.items()
            if universal_fields.isdisjoint(service_and_host.FIELDS[subject])
        }

        # The derived level is needed only if no field, such as `severity`, already states it.
        if not any(map(states_level, fields)):
            derived[LEVEL] = Builtin.LEVEL
        if self.terms.has_topics:
            derived[TOPIC] = Builtin.TOPIC
        yield from (name for name, subject in derived.items() if subject not in searched)

        # Then come the fields. `values` maps a field's most common values to their counts.
        for name, summary in self.paced(most_common(fields).items()):
            values = summary.values.counts
            # A finding about a field that the search tests would only restate the search. NOTES are the internal fields
            # in which Threefold records how it has parsed a line.
            restates_field = name in searched and against is Against.OTHERS
            restates_level = Builtin.LEVEL in searched and states_level(name)
            if name in NOTES or restates_field or restates_level or summary.messages < MIN_MATCHES:
                continue
            if name in (LEVEL, PATTERN, TOPIC, TIME) or name.startswith(("@shape(", "@record(")) or not name:
                self._left_out["their names are reserved"].append(name)
                continue
            if is_clock(name, values):
                self._left_out["they are clocks"].append(name)
                continue

            # Paths that hardly repeat, such as /orders/17, are also compared with their variable parts masked.
            has_plain_name = re.fullmatch(r"[\w.-]{1,200}", name)
            is_path = has_plain_name and all(text.startswith(("/", "http")) for text in values)
            if is_path and (summary.values.has_more or min(values.values()) < MIN_MATCHES):
                yield f"@shape({name})"
            if max(values.values()) >= MIN_MATCHES:
                yield name
            else:
                self._left_out["their values hardly repeat among the matches"].append(name)

    def _merge_kinds(self, cells: Sequence[Columns]) -> None:
        """Label each sampled message: an exception or a request by its kind, and any other by its pattern.

        Each of the `cells` is a part of the sample, as a dictionary of columns. On entry, the column RECORD_KEY has the
        key that identifies a message's kind, and PATTERN has its *form*, which is its text with the variable parts
        masked. The labels replace the forms in PATTERN, and RECORD_KEY is removed.
        """
        # First set the kinds aside, and blank the forms of those messages, so that they do not influence the patterns.
        kinds_by_cell = []
        for cell in self.paced(cells):
            column = cell.pop(RECORD_KEY)
            # No query could select a truncated key, so its messages keep their pattern.
            kind_by_key: dict[str | None, str] = {
                key: classify_record.listed(key)
                for key in self.paced(set(column))
                if key and _has_whole_kind(key) and classify_record.category_of(key) != "pattern"
            }
            kinds = list(map(kind_by_key.get, column))
            cell[PATTERN] = [None if kind else form for kind, form in zip(kinds, cell[PATTERN], strict=True)]
            kinds_by_cell.append(kinds)
        sampled_kinds = {kind for kinds in kinds_by_cell for kind in kinds if kind}
        self.terms = Terms(self.terms.has_topics, DividedKinds(self.paced(sampled_kinds)))

        # Then merge the remaining forms into patterns, and put the kinds into the blanks.
        self._replace_forms_by_patterns(cells)
        for cell, kinds in self.paced(zip(cells, kinds_by_cell, strict=True)):
            cell[PATTERN] = [kind or template for kind, template in zip(kinds, cell[PATTERN], strict=True)]

    def _replace_forms_by_patterns(self, sample_parts: Sequence[Columns]) -> None:
        """Merge similar texts in the sample's column PATTERN, by replacing each with the template that it fits.

        On entry, the column has *forms*: message texts with their numbers and ids masked. Forms that differ in a word,
        such as a user's name, may get one template, such as "user <*> left". Forms beyond the MAX_FORMS most frequent
        ones become None.

        `sample_parts` are four dictionaries of columns: the messages that match the search and the others, first in the
        requested range and then in the time before it.
        """
        # Count the forms of matches and of others separately, so that the many others cannot crowd out the matches.
        matches, others, earlier_matches, earlier_others = (part[PATTERN] for part in sample_parts)
        match_forms = Counter(filter(None, matches + earlier_matches))
        if len(match_forms) > MAX_FORMS:
            self._note_omission("the texts vary too much", "the rarer patterns")
        other_forms = Counter(filter(None, others + earlier_others))

        # Merge the most frequent forms of both sides into templates. All other forms are missing from `template_of`.
        frequent_forms = dict(match_forms.most_common(MAX_FORMS) + other_forms.most_common(MAX_FORMS))
        template_of: dict[str, str] = {}
        for template, forms in message_templates.merged(frequent_forms, self.paced):
            template_of.update(dict.fromkeys(forms, template))
        for part in self.paced(sample_parts):
            part[PATTERN] = list(map(template_of.get, part[PATTERN]))

    def _note_omission(self, reason: str, what: str) -> None:
        """Mark the result as partial, and add `what` to its note "Left out, because REASON: WHAT"."""
        self.is_partial = True
        self._left_out[reason].append(what)


class _SampleMerger(Merger[Sampled]):
    """Collects the nodes' sampled messages of one period into columns, separately for matches and others.

    Args:
        spellings: for each dimension, maps a normalised value to the first spelling that was seen. Values that
            the query operator `=` treats as equal thus count as one. Both periods share this mapping.
        paced: wraps long loops so that other requests can run in between.
        limit_bytes: sampling stops once the columns take this much memory.
    """

    def __init__(self, spellings: dict[str, dict[str, str]], paced: message_templates.Paced, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self.matches: Columns = {name: [] for name in spellings}
        self.others: Columns = {name: [] for name in spellings}
        self._spellings = spellings
        self._paced = paced
        self._size_bytes = 0

    def add(self, reply: Sampled) -> None:
        """Append the messages of one node's reply to the columns, and update the estimate of the memory they use."""
        for chunk in self._paced(reply.chunks):
            side = self.matches if chunk.matches else self.others
            for name, column in self._paced(zip(side, chunk.columns, strict=True)):
                # A column has its distinct values, and for each message an index into them.
                indices = column.indices()
                spellings = self._spellings[name]
                known_before = len(spellings)
                # Values are compared without regard to case, except in a column such as `@shape(path)`.
                key_of = str if shape_field(name) else folded
                # The first spelling of a value stands for all later ones. None and "" stay as they are.
                values = [text and spellings.setdefault(key_of(text), text) for text in column.values]
                side[name] += [values[index] for index in indices]
                self._size_bytes += CELL_BYTES * len(indices) + TEXT_BYTES * (len(spellings) - known_before)

    def is_done(self) -> bool:
        return self._size_bytes > self._limit_bytes


def _counts(cells: Sequence[float]) -> MatchCounts:
    """Convert [matches, messages, earlier matches, earlier messages] to MatchCounts. Missing numbers count as 0."""
    padded = list(cells) + [0] * (4 - len(cells))
    matches, messages, earlier_matches, earlier_messages = padded
    # The numbers come from separate queries, so late messages may make the matches exceed the messages.
    return MatchCounts(matches, max(messages - matches, 0), earlier_matches, max(earlier_messages - earlier_matches, 0))


def _has_whole_kind(sampled_key: str) -> bool:
    """Check that sampling has not truncated a key, except in its quote, which no label needs."""
    return len(sampled_key) < SAMPLED_CHARACTERS or (
        AROUND_QUOTE in sampled_key and not own_words.split(sampled_key)[1]
    )
