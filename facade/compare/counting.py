"""Gets the counts of a comparison from the nodes: by field lists, patterns and table queries."""

import math
import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from common import ids
from common.errors import TableLimitError
from common.protocol.messages import Classified, Classify, Survey, Surveyed
from common.protocol.search import NO_SEARCH, Search, staged_of
from common.protocol.tables import Tabulate, encoded_plan
from common.query import sources
from common.query.dimensions import LEVEL, PATTERN, TOPIC
from common.query.reducers import templates
from common.query.reducers.summaries import FIELD_NAMES, VALUE_CHARACTERS, Summary, most_common
from common.query.stages import StagedQuery
from common.query.table import plan
from common.query.text import SPELLINGS
from common.query.tree import EVERYTHING, Builtin, Condition, Not, Or, terms
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.client.scans import DividedScan, Merger
from facade.client.surveys import FieldMerger
from facade.client.tables import tabulate
from facade.compare.model import FEWEST_MATCHES, Against, Group
from facade.compare.ranking import FieldCounts, GroupSeries, Strata
from facade.compare.statistics import MatchCounts
from facade.compare.terms import Terms, is_clock, states_level

# Time limits: of each field list, of the patterns, of the fields with many values, and of each breakdown.
SURVEY_S, PATTERNS_S, LARGE_FIELDS_S, STRATA_S = 5.0, 4.0, 4.0, 6.0
MOST_MESSAGES = 10_000_000  # of a period, roughly. Indexes list their fields at once, but tables must read them
SAMPLE_MESSAGES, SAMPLE_MATCHES = 300_000, 20_000  # more of both would add time, but hardly any certainty
MOST_VALUES = 2_000  # of a field in each period: those with the most matches
MOST_FORMS = 10_000
STRATA_ROWS = 10_000  # one table has as many fields as give at most about so many combinations
STEPS, EARLIER_STEPS = 30, 120  # of the series in the range, and at most before it
LISTED_NAMES = 8  # in a note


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


class _FormCounter(Merger[Classified]):
    def __init__(self) -> None:
        self.forms = Counter[str]()

    def add(self, reply: Classified) -> None:
        self.forms.update({counted.form: counted.messages for counted in reply.forms})

    def is_done(self) -> bool:
        return len(self.forms) > MOST_FORMS


class ClusterSource:
    """The CountSource of one comparison. `survey` comes first. Its methods raise UnavailableError and RequestError.

    Attributes:
        periods: the range, and the time before it if that is compared.
        left_out: the fields that were not compared in full, by the reason.
        is_partial: a limit has left something out.
    """

    def __init__(
        self,
        client: Client,
        search: Search,
        timing: Timing,
        must_end: Callable[[], bool],
        *,
        has_topics: bool,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._client, self._timing, self._must_end, self._clock = client, timing, must_end, clock
        self._paced, self._has_topics = client.scheduler.paced, has_topics
        staged = staged_of(search)
        stages = tuple(replace(stage, condition=EVERYTHING) for stage in staged.stages)
        self._selection = staged.conditions
        # The searches for the matches and for all messages, which get the extracted fields too.
        self._searches = search, Search.of(StagedQuery(EVERYTHING, stages)) if stages else NO_SEARCH
        self._surveys: list[FieldMerger] = []  # for each period and search
        self._sizes: dict[str, int] = {}
        self.terms = Terms(has_topics=has_topics)
        self.periods: list[Period] = []
        self.left_out = defaultdict[str, list[str]](list)
        self.is_partial = False

    @property
    def total(self) -> MatchCounts:
        return _counts([survey.messages for survey in self._surveys])

    def survey(self, periods: Sequence[Period]) -> None:
        """List the fields in each period. One that takes too long is shortened to its newest part."""
        calls = [partial(self._survey, period, is_sampled=period == periods[-1]) for period in periods]
        for period, surveys in self._client.scheduler.all(calls):
            self.periods.append(period)
            self._surveys += surveys

    def forget_earlier(self) -> None:
        del self.periods[1:], self._surveys[2:]

    def fields(self, against: Against) -> dict[str, FieldCounts]:
        """The counts for the values of all fields that can be compared, and for patterns."""
        subjects = {term.subject for term, _ in terms(self._selection)}
        listed, total = most_common(self._surveys[0].fields), self.total
        if self._surveys[0].truncated or len(listed) < len(self._surveys[0].fields):
            self._omit(f"only the {FIELD_NAMES} most common fields are compared", "the rarer fields")
        fields, large = dict[str, FieldCounts](), self._derived(subjects)
        for name, summary in self._paced(listed.items()):
            values = summary.values.counts
            is_restated = name in subjects and against is Against.OTHERS
            is_restated |= Builtin.LEVEL in subjects and states_level(name)
            if name in (SPELLINGS, *large) or is_restated or summary.messages < FEWEST_MATCHES:
                continue
            if name in (LEVEL, PATTERN, TOPIC, plan.TIME) or name.startswith("@shape(") or not name:
                self.left_out["their names are reserved"].append(name)
            elif is_clock(name, values):
                self.left_out["they are clocks"].append(name)
            elif (surveyed := self._surveyed(name)) is not None:
                fields[name] = FieldCounts(surveyed, total)
            else:
                if re.fullmatch(r"[\w.-]+", name) and all(text.startswith(("/", "http")) for text in values):
                    large.append(f"@shape({name})")
                if max(values.values(), default=0) >= FEWEST_MATCHES:
                    large.append(name)
                else:
                    self.left_out["their values hardly repeat"].append(name)
        fields |= {name: FieldCounts(values, total) for name, values in self._large_fields(large)}
        fields[PATTERN] = self._patterns(against)
        fields = {name: field for name, field in fields.items() if list(field.values.values()) not in ([], [total])}
        self._sizes = {name: len(field.values) + 1 for name, field in fields.items()}
        return fields

    def strata(self, groups: Sequence[Group], fields: Sequence[str]) -> list[dict[str, Strata]]:
        conditions, ends_s = list(map(self.terms.condition, groups)), self._clock() + STRATA_S
        strata: list[dict[str, Strata]] = [{} for _ in groups]
        for index, names in enumerate(self._packed(fields)):
            if index and self._clock() >= ends_s:
                self._omit("time ran out, so they were compared only singly", *names)
                continue
            tables = self._tables(plan.Plan((_stats(conditions, names),)))
            for place, name in enumerate(names):
                sums = [self._sums(rows, place, len(names)) for rows in tables]
                texts = dict.fromkeys(text for by_text in sums for text in by_text)
                for column, by_field in self._paced(enumerate(strata)):
                    cells = ([by_text[text][column] if text in by_text else 0 for by_text in sums] for text in texts)
                    by_field[name] = {text: _counts(row) for text, row in zip(texts, cells, strict=True) if any(row)}
        return strata

    def series(self, groups: Sequence[Group], without: Sequence[Group] = ()) -> list[GroupSeries]:
        step_ms = max(self.periods[0].length_ms // STEPS, 1)
        stages: tuple[plan.TableStage, ...] = (_stats(list(map(self.terms.condition, groups)), [plan.TIME]),)
        if without:
            stages = (plan.Where(Not(Or(tuple(map(self.terms.condition, without))))), *stages)
        tables = self._tables(plan.Plan(stages, step_ms))
        steps: list[list[list[tuple[float, float]]]] = [[[], []] for _ in groups]
        for period, (matching, everything) in enumerate(zip(tables[::2], tables[1::2], strict=True)):
            matches_at = {row[0]: row[1:] for row in matching}
            for step, *row in everything:
                for own, matches, messages in zip(steps, matches_at.get(step, [0] * len(row)), row, strict=True):
                    own[period].append((matches, max(messages - matches, 0)))
        return [GroupSeries(*own) for own in steps]

    def notes(self) -> Iterator[str]:
        """A sentence for each reason in `left_out`."""
        for reason, repeated in self.left_out.items():
            names = list(dict.fromkeys(repeated))
            more = f" and {len(names) - LISTED_NAMES} more" if len(names) > LISTED_NAMES else ""
            yield f"Left out, because {reason}: {', '.join(names[:LISTED_NAMES])}{more}."

    def _survey(self, period: Period, *, is_sampled: bool) -> tuple[Period, list[FieldMerger]]:
        """A period that `is_sampled` only shows what is usual, so its newest part may be enough."""
        surveys: dict[Search, FieldMerger] = {}
        densities: dict[Search, float] = {}  # messages per millisecond
        for may_shorten in (True, False):  # the second round repeats what was read for a longer period
            for search in dict.fromkeys(self._searches[::-1]):
                if search in surveys:
                    continue
                request, surveys[search] = Survey(search=search, **period.bounds), FieldMerger()
                scan = DividedScan(self._client, request, Surveyed, self._timing, probes=False)
                cursor = scan.merge(surveys[search], SURVEY_S if may_shorten else math.inf, self._must_end, self._clock)
                if may_shorten and cursor:
                    period, surveys = period._replace(from_ms=ids.time_ms(cursor)), {search: surveys[search]}
                densities[search] = max(surveys[search].messages, 1) / max(period.length_ms, 1)
            matches, messages = (densities[search] for search in self._searches)
            enough_ms = max(SAMPLE_MATCHES / matches, SAMPLE_MESSAGES / messages) if is_sampled else math.inf
            if may_shorten and (length_ms := math.ceil(min(enough_ms, MOST_MESSAGES / messages))) < period.length_ms:
                period, surveys = period._replace(from_ms=period.to_ms - length_ms), {}
        return period, [surveys[search] for search in self._searches]

    def _derived(self, subjects: set[Builtin | str]) -> list[str]:
        """The dimensions that no stored field stands for, and that the query does not fix."""
        stored = self._surveys[0].fields.keys()
        derived = {name: subject for name, subject in sources.SUBJECTS.items() if not stored & sources.FIELDS[subject]}
        if not any(map(states_level, stored)):
            derived[LEVEL] = Builtin.LEVEL
        if self._has_topics:
            derived[TOPIC] = Builtin.TOPIC
        return [name for name, subject in derived.items() if subject not in subjects]

    def _surveyed(self, name: str) -> dict[str, MatchCounts] | None:
        """The counts of a field from the field lists; None unless these have all of its values in full."""
        tallies = [survey.fields.get(name, Summary()).values for survey in self._surveys]
        if any(tally.has_more or tally.is_approximate for tally in tallies):
            return None
        if any(name not in names for survey in self._surveys for names in survey.truncated):
            return None
        texts = dict.fromkeys(text for tally in tallies for text in tally.counts)
        if len(texts) > MOST_VALUES or any(len(text) == VALUE_CHARACTERS for text in texts):
            return None
        return {text: _counts([tally.counts[text] for tally in tallies]) for text in texts}

    def _large_fields(self, names: Sequence[str]) -> Iterator[tuple[str, dict[str, MatchCounts]]]:
        ends_s = self._clock() + LARGE_FIELDS_S
        for name in names:
            if self._clock() >= ends_s:
                self._omit("time ran out", name)
                continue
            try:
                yield name, self._tabulated(name)
            except TableLimitError:
                self._omit("they have too many values", name)

    def _tabulated(self, name: str) -> dict[str, MatchCounts]:
        """The counts of the values that have the most matches in either period."""
        stats = _stats([self._selection, EVERYTHING], [name])
        order = plan.Sort(tuple(plan.SortKey(aggregate.name, descending=True) for aggregate in stats.aggregates))
        wanted = plan.Plan((stats, order, plan.Limit(MOST_VALUES)))
        calls = [partial(self._rows, wanted, period, self._searches[1]) for period in self.periods]
        tables = self._client.scheduler.all(calls)
        if len(tables[0]) == MOST_VALUES and tables[0][-1][1] >= FEWEST_MATCHES:
            self._omit(f"only {MOST_VALUES:,} values of a field are compared", f"the rarer values of {name}")
        by_text = [{text: cells for text, *cells in rows if text is not None} for rows in tables]
        # A value beyond the limit may have as many messages as the last one. Candidates are counted again.
        floors = [rows[-1][1:] if len(rows) == MOST_VALUES else [0, 0] for rows in tables]
        return {
            text: _counts([cell for rows, floor in zip(by_text, floors, strict=True) for cell in rows.get(text, floor)])
            for text in self._paced(dict.fromkeys(text for rows in by_text for text in rows))
        }

    def _patterns(self, against: Against) -> FieldCounts:
        """The counts of the patterns. With an earlier period, those of the matches suffice to find candidates."""

        def forms(period: Period, search: Search) -> Counter[str]:
            request, merger = Classify(search=search, dated=False, **period.bounds), _FormCounter()
            scan = DividedScan(self._client, request, Classified, self._timing)
            if scan.merge(merger, PATTERNS_S, self._must_end, self._clock, drains=False):
                self._omit("there are too many texts", "the patterns that only older messages have")
            return merger.forms

        searches = self._searches if against is Against.OTHERS else self._searches[:1]
        calls = [partial(forms, period, search) for period in self.periods for search in searches]
        first, second = self._client.scheduler.all(calls)
        # A scan that has ended early is a sample.
        whole = self._surveys[0].messages, self._surveys[1 if against is Against.OTHERS else 2].messages
        scales = whole[0] / (first.total() or 1), whole[1] / (second.total() or 1)
        values = {}
        for template, members in templates.merged(dict.fromkeys([*first, *second]), self._paced):
            matches = scales[0] * sum(first[form] for form in members)
            reference = scales[1] * sum(second[form] for form in members)
            values[template] = _counts(
                [matches, reference] if against is Against.OTHERS else [matches, 0, reference, 0]
            )
        return FieldCounts(values, self.total)

    def _packed(self, fields: Sequence[str]) -> Iterator[list[str]]:
        """The fields for each table."""
        names: list[str] = []
        for name in fields:
            if names and math.prod(self._sizes[field] for field in (*names, name)) > STRATA_ROWS:
                yield names
                names = []
            names.append(name)
        if names:
            yield names

    def _sums(self, rows: list[list[Any]], place: int, dimensions: int) -> Mapping[str | None, list[int]]:
        """The counts of a table, added up by one of its dimensions."""
        grouped = defaultdict(list)
        for row in self._paced(rows):
            grouped[row[place]].append(row[dimensions:])
        return {text: list(map(sum, zip(*cells, strict=True))) for text, cells in self._paced(grouped.items())}

    def _tables(self, wanted: plan.Plan) -> list[list[list[Any]]]:
        """The rows for each period and search. A facade asks for at most two tables at once."""

        def of_period(period: Period) -> list[list[list[Any]]]:
            own = replace(wanted, step_ms=max(wanted.step_ms, period.length_ms // EARLIER_STEPS))
            rows = {search: self._rows(own, period, search) for search in dict.fromkeys(self._searches)}
            return [rows[search] for search in self._searches]

        tables = self._client.scheduler.all([partial(of_period, period) for period in self.periods])
        return [rows for pair in tables for rows in pair]

    def _rows(self, wanted: plan.Plan, period: Period, search: Search) -> list[list[Any]]:
        request = Tabulate(search=search, plan=encoded_plan(wanted), **period.bounds)
        pages = tabulate(self._client, request, self._timing, self._must_end)
        return [row for page in self._paced(pages) for row in msgspec.json.decode(page.json_rows())]

    def _omit(self, reason: str, *names: str) -> None:
        self.is_partial = True
        self.left_out[reason] += names


def _stats(conditions: Sequence[Condition], dimensions: Sequence[str]) -> plan.Stats:
    return plan.Stats(
        tuple(plan.Aggregate(f"n{place}", "count", condition=condition) for place, condition in enumerate(conditions)),
        tuple(plan.Dimension(f"by{place}", plan.Value(name)) for place, name in enumerate(dimensions)),
    )


def _counts(cells: Sequence[float]) -> MatchCounts:
    """Convert the numbers of matches and of all messages in one or two periods."""
    matches, messages, earlier_matches, earlier_messages, *_ = *cells, 0, 0, 0, 0
    return MatchCounts(matches, max(messages - matches, 0), earlier_matches, max(earlier_messages - earlier_matches, 0))
