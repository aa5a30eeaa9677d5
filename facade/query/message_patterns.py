"""Groups messages into patterns of similar text, for `GET /v1/patterns` and for counts by `@pattern`.

The *form* of a message is its text with the variable parts, such as numbers, masked. The nodes count the messages of
each form, in reply to a `Classify` request. The facade merges similar forms into one *template*, which clients see as a
*pattern*: "user ann logged in" and "user bob logged in" may become "user <*> logged in". With `new_since`, it also
scans the *history* before that time, and lists only the patterns that do not occur there.

With `by=kind`, the keys of `common.query.error_tracking` take the place of the forms.

All services share the limit on forms. At that limit, and also at `top`, those that take most of it give way,
so that a flood of random text from one service does not hide the errors of another.
"""

import heapq
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from msgspec import UNSET, UnsetType, structs

from common import ids
from common.analysis import largest_services
from common.error_tracking import merging_similar_kinds
from common.error_tracking.divided_kinds import DividedKinds
from common.error_tracking.headline_from_line import headline_of
from common.error_tracking.marks.search_conditions import without_services
from common.errors import QueryError, RequestError
from common.formats.lines.catalog import FormatCatalog
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import Message, fields_of
from common.query.conditions.condition_tree import HasElement, Or
from common.query.error_tracking import classify_record, kind_details, own_words
from common.query.grouping.group_by_dimensions import PATTERN, RECORD_KIND
from common.query.grouping.time_buckets import trend_step_ms
from common.query.levels.log_levels import LEVELS
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.protocol.partial_count_encoding import FormCount
from common.query.protocol.summary_requests import Classified, Classify
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.reducers import message_templates
from common.query.reducers.message_templates import Paced, Seen
from common.query.syntax import parser
from common.query.syntax.conditions import QUERY_CHARACTERS, TERMS
from common.query.values import masking_for_patterns
from common.telemetry.metrics import Timing
from facade.api import query_string
from facade.client.client import Client
from facade.query import search_params
from facade.query.client.parallel_scans import DividedScan, Merger
from facade.query.client.table_queries import tabulate
from facade.query.messages_to_json import root_cause_body, service_of
from facade.query.pattern_rows import MEASURES, PatternQuestion, PatternTally, TemplateRow, in_order
from facade.query.pattern_titles import title_of
from facade.query.schema import PatternExample, PatternRow, PatternSummary, Trend

OWN_PARAMETERS = ("new_since", "top", "sort", "with", "by")
PARAMETERS = (*OWN_PARAMETERS, "from", "to", *search_params.SEARCH)
TOP = 50  # A response lists this many patterns by default.
# These are the time limits of the three steps of a request. Their sum stays below the 60 s after which proxies close a
# silent connection.
RANGE_S = 15.0
HISTORY_S = 20.0
EXAMPLES_S = 10.0
NAMES_S = 4.0  # When the groups of a count are named, the scan and the examples each get this long.
# With this many forms, a scan leaves out the services that have most of them. The scan of the history for `new_since`
# keeps all services, but from then on looks only for the recent forms.
MOST_FORMS = 30_000
MOST_CHARACTERS = 3_000_000  # The same happens when the forms have this many characters together.
# Random text is slow to group, so a scan may time out before it reaches those limits. It then also leaves out the
# largest services, if it has found at least RANDOM_FORMS forms, with at most RANDOM_REPEATS messages each on average.
RANDOM_FORMS = 50
RANDOM_REPEATS = 100
FURTHER_SCAN_SHARE = 0.5  # A scan without the largest services gets this share of the first one's time.
EXAMPLE_CHARACTERS = 4_000


def parse(
    parameters: query_string.Parameters,
    *,
    has_topics: bool = False,
    formats: FormatCatalog | None = None,
    orders: Collection[str] = MEASURES,
) -> PatternQuestion:
    """Validate the parameters of `GET /v1/patterns`, and return what they ask for. Raises RequestError."""
    query_string.refuse_unknown(parameters, PARAMETERS)
    given = search_params.options(parameters)
    now_ns = time.time_ns()
    selection = {name: value for name, value in parameters.items() if name not in OWN_PARAMETERS}
    if not has_topics:
        # Without configured topics, `@topic` in a query means an ordinary field, so a pattern's query must not use it.
        selection.pop(query_string.TOPIC, None)
    query = search_params.parse(selection, now_ns, has_topics=has_topics, formats=formats)

    # `new_since` becomes the id at which the history ends. "" means that all patterns are wanted.
    history_end = (
        ids.first_id(query_string.ms_of(given["new_since"], "new_since", now_ns)) if given.get("new_since") else ""
    )

    sort = given.get("sort") or "count"
    if sort != "count" and sort not in orders:
        *others, last = orders
        raise RequestError(f"sort must be count, {', '.join(others)} or {last}, not {sort[:40]!r}")
    extras = given.get("with", "")
    if extras not in ("", "services"):
        raise RequestError(f"for patterns, with takes only services, not {extras[:40]!r}")
    by = given.get("by") or "pattern"
    if by not in ("pattern", "kind"):
        raise RequestError(f"for patterns, by must be pattern or kind, not {by[:40]!r}")
    return PatternQuestion(
        query,
        history_end,
        query_string.number(given, "top", TOP),
        order=sort,
        with_services=bool(extras),
        by_kind=by == "kind",
    )


def _forms_with_words(reply: Classified) -> Iterable[FormCount]:
    """Return the forms of a reply, each once. The keys of kinds get the program's own words back."""
    if not reply.words:
        return reply.forms
    pairs = zip(reply.forms, reply.words, strict=True)
    return (count._replace(form=own_words.appended(count.form, words)) for count, words in pairs)


class _LimitedMerger(Merger[Classified]):
    """A merger that ends its scan when that has brought too many different forms.

    Attributes:
        richest_range: the bounds `after` and `before` of the scan's reply with the most forms.
    """

    def __init__(self) -> None:
        self.begin(Classify())

    def begin(self, request: Classify) -> None:
        """Prepare for a scan. The limits on forms apply to each scan separately."""
        self.richest_range = request.after, request.before
        self._request = request  # what the replies have not covered yet
        self._most_in_reply = 0
        self._messages = 0
        self._forms = 0
        self._characters = 0  # of those forms together

    def add(self, reply: Classified) -> None:
        self._messages += sum(form_count.messages for form_count in reply.forms)
        if len(reply.forms) > self._most_in_reply:
            self._most_in_reply = len(reply.forms)
            self.richest_range = ids.previous(reply.next) if reply.next else self._request.after, self._request.before
        self._request = structs.replace(self._request, before=reply.next or "")

    def is_done(self) -> bool:
        return _is_full(self._forms, self._characters)

    @property
    def is_crowded(self) -> bool:
        """True if there are so many forms that they are probably why the scan has ended early, even if time ran out."""
        return self.is_done() or self._forms >= max(RANDOM_FORMS, self._messages / RANDOM_REPEATS)

    def _count_new(self, form: str) -> None:
        self._forms += 1
        self._characters += len(form)


class _FormMerger(_LimitedMerger):
    """The messages of each form. Trends get longer steps as the range of times grows."""

    def __init__(self, paced: Paced) -> None:
        super().__init__()
        self.tallies: dict[str, PatternTally] = {}
        self._paced = paced
        self._first_ms = ids.HIGHEST_MS
        self._last_ms = 0
        self._step_ms = 1_000

    def add(self, reply: Classified) -> None:
        """Add a reply's counts to the tally of each form, first coarsening all trends if the time range has grown."""
        super().add(reply)
        if not reply.forms:
            return

        # Extend the time range. If it now needs longer steps, convert the existing trends.
        self._first_ms = min(self._first_ms, *(form_count.first_ms for form_count in reply.forms))
        self._last_ms = max(self._last_ms, ids.time_ms(max(form_count.last_id for form_count in reply.forms)))
        step_ms = trend_step_ms(self._first_ms, self._last_ms)
        if step_ms > self._step_ms:
            self._step_ms = step_ms
            for tally in self._paced(self.tallies.values()):
                tally.trend = _sum_trends([tally.trend], step_ms)

        for form_count in self._paced(_forms_with_words(reply)):
            if form_count.form not in self.tallies:
                self.tallies[form_count.form] = PatternTally()
                self._count_new(form_count.form)
            tally = self.tallies[form_count.form]
            tally.add(form_count)
            trend = tally.trend
            for step, messages in zip(form_count.steps, form_count.counts, strict=True):
                # The reply numbers its steps. Convert to a time, and round that down to a step of this merger.
                time_ms = step * reply.step_ms // self._step_ms * self._step_ms
                trend[time_ms] = trend.get(time_ms, 0) + messages  # `+=` is twice as slow for a missing key.


class _FirstTimeMerger(_LimitedMerger):
    """The time of the first message of each form."""

    def __init__(self, paced: Paced) -> None:
        super().__init__()
        self.first_ms: dict[str, int] = {}
        self._paced = paced

    def add(self, reply: Classified) -> None:
        """Keep the earliest time of each form."""
        super().add(reply)
        for form_count in self._paced(_forms_with_words(reply)):
            if form_count.form not in self.first_ms:
                self._count_new(form_count.form)
            self.first_ms[form_count.form] = min(
                form_count.first_ms, self.first_ms.get(form_count.form, ids.HIGHEST_MS)
            )


class _HistoryMerger(Merger[Classified]):
    """Collects the forms in the history. It stops once all `recent` forms have occurred, because then none is new."""

    def __init__(self, recent: Iterable[str], paced: Paced) -> None:
        self.earlier: dict[str, Seen] = {}
        self.lacks_forms = False  # some that are not recent were dropped
        self._unseen = set(recent)  # the recent forms that have not occurred in the history so far
        self._paced = paced
        self._characters = 0  # of all earlier forms together

    def add(self, reply: Classified) -> None:
        """Add up the messages of each form (masked text) in a reply about the time before the range.

        Once `earlier` has reached its memory limit, a further form is added only if it is in `_unseen`, the recent
        forms that the history has not shown yet, because that decides whether it is new. Any other sets `lacks_forms`.
        """
        for form, messages, level, *_ in self._paced(_forms_with_words(reply)):
            if known := self.earlier.get(form):
                self.earlier[form] = Seen(known.messages + messages, max(known.level, level))
            elif form in self._unseen or not _is_full(len(self.earlier), self._characters):
                self.earlier[form] = Seen(messages, level)
                self._characters += len(form)
                self._unseen.discard(form)
            else:
                self.lacks_forms = True

    def is_done(self) -> bool:
        return not self._unseen


class _Coverage(NamedTuple):
    """Which messages a scan has examined.

    Attributes:
        parts: consecutive ranges, the newest first. Each leaves out more services than the one before it.
        crowded_out: for each service that was left out, the id at which that began.
        cursor: the id before which no message was examined, or None if the scan has reached the start of its range.
        unmatched: the number of messages that did not fit a stage of the search, if it has stages.
    """

    parts: list[Classify]
    crowded_out: dict[str | None, str]
    cursor: str | None
    unmatched: int | UnsetType

    @property
    def crowded_out_text(self) -> str:
        """Names the messages that were left out in favour of other services."""
        names = ", ".join("(no service)" if service is None else service for service in self.crowded_out)
        return f"the messages of {names} before {ids.time_text(max(self.crowded_out.values()))}"


class _Example(NamedTuple):
    """The example message of a pattern. All members are empty if it could not be fetched.

    `listed` is its form in the response, `text` its text without any wrapper, and `error` its error field.
    """

    listed: PatternExample | None = None
    text: str = ""
    error: str = ""

    @classmethod
    def of(cls, message: Message) -> "_Example":
        """Build the example from a stored message, truncating the texts that the response shows."""
        stored = message.msg[:EXAMPLE_CHARACTERS]
        # The pattern comes from the text inside any wrapper, such as a JSON line. It is listed only if it differs.
        text = unwrapped(message.msg)[0]
        inner = text[:EXAMPLE_CHARACTERS]
        fields = fields_of(message.fields)
        listed = PatternExample(
            id=message.id,
            time=ids.time_text(message.id),
            msg=stored,
            text=UNSET if inner == stored else inner,
            service=service_of(message.msg, fields),
            error=root_cause_body(message.msg, fields),
        )
        return cls(listed, text, masking_for_patterns.error_of(fields))

    @property
    def words(self) -> str:
        """The text from which its pattern takes the case of words."""
        return f"{self.text[:EXAMPLE_CHARACTERS]} {self.error[:EXAMPLE_CHARACTERS]}"

    def title(self, template: str, category: str) -> str:
        """Return the title to show for a template, which depends on its category, such as pattern or exception."""
        if category == "pattern":
            return title_of(template, self.text, self.error)
        if category == "exception" and self.listed and self.listed.error:
            return classify_record.title_of_exception(self.listed.error.line, template, example=self.words)
        return classify_record.shown(template)

    def headline(self, title: str) -> str | UnsetType:
        """Return a more readable alternative to a pattern's title, or UNSET if there is none.

        The title itself must not change, because commands write it to pipes.
        """
        headline = headline_of(title, self.text)
        return UNSET if headline == title else headline


class PatternSearch:
    """Finds the patterns for one request. Its methods raise UnavailableError.

    `answer` takes all steps. They are public, so that another list can be built from them: `count`, `merge`, `rows`,
    `present` and `overview`.

    Attributes:
        notes: sentences on what was left out. A caller may add its own.
    """

    def __init__(
        self,
        client: Client,
        timing: Timing,
        must_end: Callable[[], bool],
        *,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.has_matches = False
        self.notes: list[str] = []
        self._client = client
        self._timing = timing
        self._must_end = must_end
        self._clock = clock
        self._paced = client.scheduler.paced
        self._divided_kinds = DividedKinds()
        self._examined: list[Classify] = []  # the parts of the range whose forms were counted
        self._unmatched: int | UnsetType = UNSET
        self._counted: dict[str, PatternTally] = {}
        self._steps = range(0)  # the start times of the steps that all trends share

    @property
    def is_partial(self) -> bool:
        """True if a limit has made the result incomplete or inexact."""
        return bool(self.notes)

    def answer(self, question: PatternQuestion) -> PatternSummary:
        """Find the patterns of the newest matches that can be examined within the limits, and build the response.

        A *form* is a message's text with its numbers and ids masked, and a *tally* holds the counts of one form. A
        *template* is the pattern that similar forms share, such as "user <*> logged in". The *history* is the time
        before `new_since`.
        """
        tallies = self.count(question)
        forms_by_template = dict(self.merge(question, tallies))
        rows = self.rows(question, forms_by_template, tallies)
        if len(rows) > question.top or (question.with_services and rows):
            self._add_services(rows)
        chosen = in_order(rows, question, {**MEASURES, "count": lambda row: row.total.messages})

        terms = []
        for row in self._paced(chosen):
            if question.by_kind:
                excluded = merging_similar_kinds.excluded_from(row.template, forms_by_template, self._paced(tallies))
                terms.append(self.kind_term(row.template, excluded))
            else:
                terms.append(f"{PATTERN}={_quoted(masking_for_patterns.spelled(row.template))}")
        listed = self.present(question, chosen, terms, tallies)
        return PatternSummary(patterns=listed, more_patterns=len(rows) > len(listed), **self.overview(tallies))

    def count(self, question: PatternQuestion) -> dict[str, PatternTally]:
        """Scan the range of a question, and return the tally of each form. This step comes first."""
        tallies = self._count_forms(question.request, RANGE_S)
        self._divided_kinds = DividedKinds(self._paced(tallies if question.by_kind else ()))
        self._counted = tallies
        return tallies

    def merge(self, question: PatternQuestion, tallies: dict[str, PatternTally]) -> Iterable[merging_similar_kinds.Row]:
        """Merge similar forms, and return each template with its forms. With `new_since`, only new ones remain."""
        if question.history_end and tallies:
            history = structs.replace(question.request, after="", before=question.history_end, dated=False)
            return self._new_templates(tallies, history)
        return merging_similar_kinds.merged({form: tally.messages for form, tally in tallies.items()}, self._paced)

    def rows(
        self, question: PatternQuestion, forms_by_template: dict[str, list[str]], tallies: dict[str, PatternTally]
    ) -> list[TemplateRow]:
        """Add up the tallies of each template. Unless the order is "count", also look for its first time ever."""
        totals = self._totals(forms_by_template, tallies)
        request = question.request
        earlier_ms = {}
        if question.order != "count" and request.after and totals and not question.history_end:
            history = structs.replace(request, after="", before=ids.first_id(ids.time_ms(request.after) + 1))
            earlier_ms = self._first_times(totals, history)
        return [
            TemplateRow(
                template, forms_by_template[template], total, earlier_ms.get(template, total.first_ms), total.last_id
            )
            for template, total in self._paced(totals.items())
        ]

    def present(
        self,
        question: PatternQuestion,
        rows: Sequence[TemplateRow],
        terms: Sequence[str],
        tallies: dict[str, PatternTally],
    ) -> list[PatternRow]:
        """Fetch an example for each row, and convert it for a response. `terms` select the messages of the rows."""
        # Forms without a row count too, because the scan has chosen the length of its steps for all forms, and its
        # counts cannot be divided into shorter steps.
        self._steps = _trend_steps(question.messages, [*self._counted.values(), *tallies.values()])
        examples = self._fetch_examples([row.example_id for row in rows], EXAMPLES_S)
        search = as_one_query(question.messages.given)
        listed = []
        for row, term, example in self._paced(zip(rows, terms, examples, strict=True)):
            category = classify_record.category_of(row.template)
            title = example.title(row.template, category)
            pattern = PatternRow(
                pattern=classify_record.shown(row.template, example.words),
                query=self._append_term(term, search),
                messages=row.total.messages,
                level=LEVELS[row.total.level] if row.total.level >= 0 else None,
                trend=self.in_steps(tallies[form].trend for form in self._paced(row.forms)),
                first=ids.text_of_ms(row.total.first_ms),
                last=ids.time_text(row.total.last_id),
                example=example.listed,
                title=title,
                headline=example.headline(title) if category == "pattern" else UNSET,
                services=[name for name in row.services if name is not None] if question.with_services else UNSET,
                first_ever=UNSET if question.order == "count" else ids.text_of_ms(row.first_ever_ms),
                category=category if question.by_kind else UNSET,
            )
            listed.append(pattern)
        return listed

    def overview(self, tallies: dict[str, PatternTally]) -> dict[str, Any]:
        """Return the members of `GroupedMessages`. This step comes last, because any other may add a note."""
        return {
            "messages": sum(tally.messages for tally in tallies.values()),
            "trend": Trend(ids.text_of_ms(self._steps.start), self._steps.step // 1_000),
            "approximate": self.is_partial,
            "note": " ".join(dict.fromkeys(self.notes)) or UNSET,
            "unmatched": self._unmatched,
        }

    def in_steps(self, trends: Iterable[Counter[int]]) -> list[int]:
        """Add trends up, and return a count for each of the steps of time that `present` has chosen."""
        counts = [0] * len(self._steps)
        start_ms, step_ms = self._steps.start, self._steps.step
        end_ms = start_ms + len(counts) * step_ms
        for trend in trends:
            for time_ms, count in trend.items():
                if start_ms <= time_ms < end_ms:
                    counts[(time_ms - start_ms) // step_ms] += count
        return counts

    def examined_since(self, oldest_ms: int) -> Iterator[Classify]:
        """Yield the parts of the range whose forms were counted, without the time before `oldest_ms`.

        Tables have no time limit, so they must read no more than the scan has.
        """
        before_oldest = ids.last_id(oldest_ms - 1) if oldest_ms else ""
        for part in self._examined:
            if not part.before or before_oldest < part.before:
                yield structs.replace(part, after=max(part.after, before_oldest))

    def table(self, messages: Classify, stages: str) -> Iterator[list[Any]]:
        """Yield the rows of a table about the messages that a scan selects."""
        plan = encoded_plan(parser.parse_table(stages).plan)
        request = Tabulate(after=messages.after, before=messages.before, search=messages.search, plan=plan)
        with tabulate(self._client, request, self._timing, self._must_end) as table:
            yield from self._paced(table.rows())

    def parts_of(self, template: str) -> list[str]:
        """Return a key that names all parts of a row's kind, if any were counted. They have rows of their own."""
        return [template + kind_details.ALL_PARTS] if self._divided_kinds.has_parts(template) else []

    def kind_term(self, template: str, excluded: list[str]) -> str:
        """Return the query term that selects the kinds that fit a template, except those in `excluded`.

        If the exclusions would make the query too long, they are left out, and a note says so.
        """
        term = f"{RECORD_KIND} = {_quoted(classify_record.spelled(template))}"
        excluded = [*excluded, *self.parts_of(template)]
        if not excluded:
            return term
        exact = f"{term} -{RECORD_KIND} = ({', '.join(_quoted(classify_record.spelled(key)) for key in excluded)})"
        if len(exact) <= QUERY_CHARACTERS and len(excluded) <= TERMS // 2:  # The search has terms too.
            return exact
        self.notes.append(f"The query for {classify_record.shown(template)} also finds lines that it does not count.")
        return term

    def names(self, query: search_params.Query, top: int, counted: set[str]) -> dict[str, str]:
        """Map each of the forms in `counted` to the pattern under which a count by `@pattern` lists it.

        A count may take several responses. Unless `is_partial`, they agree, because each looks at the whole range.
        """
        # Count the forms of the whole range, whatever the cursor is, and merge them into templates.
        full_range = search_params.parse({name: value for name, value in query.given.items() if name != "after"})
        tallies = self._count_forms(
            Classify(after=full_range.after, before=full_range.before, search=query.search), NAMES_S
        )
        forms_by_template = dict(message_templates.merged(counted.union(tallies), self._paced))
        totals = self._totals(forms_by_template, tallies)

        # A pattern takes the case of its words from an example. Only the most frequent ones are worth that request.
        frequent = heapq.nlargest(max(top, TOP), totals, key=lambda template: (totals[template].messages, template))
        newest_ids = [totals[template].last_id for template in frequent]
        examples = dict(zip(frequent, self._fetch_examples(newest_ids, NAMES_S), strict=True))

        pattern_by_form: dict[str, str] = {}
        for template, forms in self._paced(forms_by_template.items()):
            pattern = masking_for_patterns.shown(template, examples.get(template, _Example()).words)
            pattern_by_form.update(dict.fromkeys(forms, pattern))
        return pattern_by_form

    def _totals(
        self, template_forms: dict[str, list[str]], tallies: dict[str, PatternTally]
    ) -> dict[str, PatternTally]:
        """Add up the tallies of each template's forms; do not use their trends. Templates without any are omitted."""
        totals = defaultdict[str, PatternTally](PatternTally)
        for template, forms in self._paced(template_forms.items()):
            if len(forms) == 1 and forms[0] in tallies:
                totals[template] = tallies[forms[0]]
                continue
            for form in self._paced(filter(tallies.__contains__, forms)):
                totals[template].add(tallies[form])
        return totals

    def _count_forms(self, request: Classify, limit_s: float) -> dict[str, PatternTally]:
        """Scan a range, and return the tally of each form. If a limit ends the scan early, add a note that says so."""
        merger = _FormMerger(self._paced)
        coverage = self._scan(request, merger, limit_s)
        self._examined = coverage.parts
        self._unmatched = coverage.unmatched
        self.has_matches |= bool(merger.tallies)
        if coverage.crowded_out:
            self.notes.append(
                f"There are too many different texts, so {coverage.crowded_out_text} may be missing; "
                "narrow the query or the time range."
            )
        if coverage.cursor:
            reason = "they have too many different texts" if merger.is_done() else "time ran out"
            self.notes.append(
                f"Only the messages since {ids.time_text(coverage.cursor)} were examined, because {reason}; "
                "narrow the query or the time range."
            )
        return merger.tallies

    def _scan(self, request: Classify, merger: _LimitedMerger, limit_s: float) -> _Coverage:
        """Feed the forms of a range to `merger`. If there are too many, go on without the services that have most."""
        parts: list[Classify] = []
        crowded_out: dict[str | None, str] = {}
        unmatched: int | UnsetType = UNSET
        while True:
            scan = DividedScan(self._client, request, Classified, self._timing)
            merger.begin(request)
            scan_s = FURTHER_SCAN_SHARE * limit_s if parts else limit_s
            cursor = scan.merge(merger, scan_s, self._must_end, self._clock, drains=False)
            parts.append(structs.replace(request, after=ids.previous(cursor)) if cursor else request)
            if (further := scan.unmatched()) is not UNSET:
                unmatched = (unmatched or 0) + further
            may_go_on = len(parts) < largest_services.MOST_READS and not self._must_end()
            if not (cursor and merger.is_crowded and may_go_on):
                return _Coverage(parts, crowded_out, cursor, unmatched)

            # The replies do not tell whose forms they have. Counting those of one reply is quick, and usually enough.
            after, before = merger.richest_range
            sample = structs.replace(request, after=after, before=before)
            form_counts = dict(self.table(sample, f"| stats distinct({_dimension_of(request)}) by @service"))
            services = largest_services.largest(form_counts)
            if not services:  # The messages have just been removed.
                return _Coverage(parts, crowded_out, cursor, unmatched)
            crowded_out |= dict.fromkeys(services, cursor)
            request = structs.replace(request, before=cursor, search=without_services(request.search, services))

    def _first_times(self, listed_templates: Iterable[str], history: Classify) -> dict[str, int]:
        """Scan the history, and return the time (in ms) of each template's first message there, if it has any."""
        # Kinds have their first times even without trends (`dated`), so nodes can answer from their indexes alone.
        request = structs.replace(history, dated=not history.kinds)
        merger = _FirstTimeMerger(self._paced)
        coverage = self._scan(request, merger, HISTORY_S)
        if coverage.crowded_out:
            self.notes.append(
                f"Some patterns may be older: {coverage.crowded_out_text} have too many different texts; "
                "narrow the query."
            )
        if coverage.cursor:
            self.notes.append(
                f"Some patterns may be older: the messages before {ids.time_text(coverage.cursor)} were not examined; "
                "narrow the query."
            )

        # Group the earlier forms by family (their punctuation, or a request's status), the oldest first. A form can fit
        # only a template of its own family, so that saves most comparisons.
        first_ms_by_form = merger.first_ms
        oldest_first = defaultdict[str, list[str]](list)
        for form in self._paced(sorted(first_ms_by_form, key=first_ms_by_form.__getitem__)):
            oldest_first[merging_similar_kinds.family_of(form)].append(form)

        # A template's first time is that of the oldest earlier form that fits it. One without wildcards fits only
        # itself.
        first_ms = {}
        for template in self._paced(listed_templates):
            similar = (
                oldest_first[merging_similar_kinds.family_of(template)]
                if merging_similar_kinds.is_template(template)
                else [template]
            )
            oldest_form = merging_similar_kinds.first_of(
                template, filter(first_ms_by_form.__contains__, self._paced(similar))
            )
            if oldest_form is not None:
                first_ms[template] = first_ms_by_form[oldest_form]
        return first_ms

    def _add_services(self, rows: Sequence[TemplateRow]) -> None:
        """Set the `services` of each row, which takes another scan."""
        # The table has a row for each form and service. This maps a form, as the table spells it, to its template.
        template_of = {classify_record.spelled(form): row.template for row in rows for form in self._paced(row.forms)}
        counts = {row.template: Counter[str | None]() for row in self._paced(rows)}
        for part in self.examined_since(min(row.total.first_ms for row in rows)):
            for form, service, messages in self.table(part, f"| stats count() by {_dimension_of(part)}, @service"):
                if form in template_of:
                    counts[template_of[form]][service] += messages
        for row in self._paced(rows):
            row.services = [name for name, _ in counts[row.template].most_common()]

    def _new_templates(self, tallies: dict[str, PatternTally], history: Classify) -> Iterator[tuple[str, list[str]]]:
        """Scan the history, and yield each template that does not occur there, together with its forms."""
        scan = DividedScan(self._client, history, Classified, self._timing)
        merger = _HistoryMerger(tallies, self._paced)
        cursor = scan.merge(merger, HISTORY_S, self._must_end, self._clock, drains=False)
        if merger.is_done():
            return  # Every recent form occurs in the history.

        # Warn if the history is incomplete, because its scan ran out of time or found too many forms.
        if cursor:
            self.notes.append(
                f"Some patterns may not be new: there was no time to read further back than {ids.time_text(cursor)}"
                "; narrow the query."
            )
        elif merger.lacks_forms:
            self.notes.append(
                "Some patterns may resemble old ones: the earlier messages have too many different texts."
            )

        recent = {form: Seen(tally.messages, tally.level) for form, tally in self._paced(tallies.items())}
        for template, members in merging_similar_kinds.new_among(recent, merger.earlier, self._paced):
            if merger.lacks_forms and not classify_record.request_of(template):
                # Some old forms were dropped, and one of them might fit this template's wildcards. So list only the
                # exact forms, which are known to be new.
                yield from ((form, [form]) for form in members)
            else:
                yield template, members

    def _fetch_examples(self, message_ids: list[str], limit_s: float) -> list[_Example]:
        """Fetch the messages that serve as examples of patterns, and return one for each id, in the same order.

        An example is empty if its message no longer exists, or was not fetched within `limit_s`.
        """
        deadline_s = self._clock() + limit_s
        messages = self._paced(self._client.find_all(message_ids))
        examples = {}
        while not self._must_end() and self._clock() < deadline_s:
            message = next(messages, None)  # This may ask a node, so the time is checked first.
            if message is None:
                break
            examples[message.id] = _Example.of(message)
        return [examples.get(message_id, _Example()) for message_id in message_ids]

    def _append_term(self, term: str, search_prefix: str | None) -> str:
        """Return a query for the messages that match both the user's search and a pattern's `term`.

        `search_prefix` already ends with a separator, as in "level=error ". It is None if the user's parameters cannot
        be written as one query. In that case, or if the result would be too long, return only the term, and add a note
        for the user.
        """
        if search_prefix is not None and len(search_prefix) + len(term) <= QUERY_CHARACTERS:
            return search_prefix + term
        self.notes.append("The search is too long to be part of each query; give it as a second q.")
        return term


def as_one_query(given: query_string.Parameters) -> str | None:
    """Combine `q`, `contains`, `field.NAME` and `topic` into one query text to which a term can be appended.

    For example, `q=a OR b` with `contains=disk` gives `(a OR b ) msg=*"disk"* `. Returns None if they cannot be
    combined, as with two queries that both have stages.
    """
    # Every piece ends with the separator that lets the next one follow.
    conditions: list[str] = []
    pipelines: list[str] = []  # the queries with stages
    for name, value in given.items():
        values = query_string.as_list(value)
        if name == "q":
            for text in filter(str.strip, values):
                parsed = parser.parse(text)
                if isinstance(parsed, StagedQuery):
                    pipelines.append(f"{text} | where ")
                else:
                    # A query with OR needs parentheses. A single `name=value` is parsed as an Or too (the value equals
                    # it, or is an array that has it), but needs none. The space before `)` keeps it out of a word such
                    # as `f(x`.
                    has_choice = isinstance(parsed, Or) and not isinstance(parsed.operands[-1], HasElement)
                    condition = parser.without_prefix(text)
                    conditions.append(f"({condition} ) " if has_choice else f"{condition} ")
        elif name == "contains":
            conditions += [f"msg=*{_quoted(text)}* " for text in values if text]
        elif name.startswith("field."):
            equalities = (f"{_quoted(name.removeprefix('field.'))}={_quoted(text)}" for text in values)
            conditions.append(f"({' OR '.join(equalities)}) ")
    if topics := query_string.topic_names(given):
        conditions.append(f"({' OR '.join(f'@topic={topic}' for topic in topics)}) ")

    # The result is of use only if it still parses with a pattern's term after it, and has at most one pipeline.
    combined = "".join([*pipelines, *conditions])
    try:
        parser.parse(f'{combined}@pattern=""')
    except QueryError:
        return None
    return combined if len(pipelines) <= 1 else None


def _dimension_of(request: Classify) -> str:
    """Return the name by which a table groups messages as this request does."""
    return RECORD_KIND if request.kinds else PATTERN


def _is_full(form_count: int, characters: int) -> bool:
    return form_count >= MOST_FORMS or characters >= MOST_CHARACTERS


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _sum_trends(trends: Iterable[Counter[int]], step_ms: int) -> Counter[int]:
    """Add trends up, in steps of `step_ms`."""
    total = Counter[int]()
    for trend in trends:
        for time_ms, messages in trend.items():
            total[time_ms - time_ms % step_ms] += messages
    return total


def _trend_steps(query: search_params.Query, tallies: list[PatternTally]) -> range:
    """Choose the time steps that all trends share, and return their start times, in ms.

    They cover the query's range. Where that is unbounded, they end at the oldest or newest match.
    """
    # Collect the times that the steps must cover: the bounds of the range, and the oldest and the newest match.
    times_ms = []
    if query.after:
        times_ms.append(ids.time_ms(query.after) + 1)
    if query.before:
        times_ms.append(ids.time_ms(query.before) - 1)
    if tallies:
        times_ms.append(min(tally.first_ms for tally in tallies))
        times_ms.append(ids.time_ms(max(tally.last_id for tally in tallies)))

    # The first step begins at a multiple of the step's length.
    first_ms = min(times_ms, default=0)
    last_ms = max(times_ms, default=0)
    step_ms = trend_step_ms(first_ms, last_ms)
    return range(first_ms - first_ms % step_ms, last_ms + 1, step_ms)
