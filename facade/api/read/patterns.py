"""`GET /v1/patterns`: the kinds of the matching messages. Nodes count forms, and the facade merges similar ones."""

import heapq
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from msgspec import UNSET, UnsetType

from common import ids
from common.errors import QueryError
from common.formats.wrappers import unwrapped
from common.protocol.messages import Classified, Classify
from common.protocol.summaries import FormCount
from common.query import masking, parser
from common.query.levels import LEVELS
from common.query.plan import StagedQuery
from common.query.reducers import templates
from common.query.reducers.templates import Paced, Seen
from common.query.steps import trend_step_ms
from common.query.syntax.conditions import QUERY_CHARACTERS
from common.query.text import fields_of
from common.query.tree import HasElement, Or
from common.telemetry.metrics import Timing
from facade.api import query
from facade.api.schema import ListedPattern, PatternExample, PatternList, Trend
from facade.client.client import Client
from facade.client.scans import DividedScan, Merger

OWN_PARAMETERS = ("new_since", "top")
PARAMETERS = (*OWN_PARAMETERS, "from", "to", *query.SEARCH)
TOP = 50  # patterns by default
# Time limits. Their sum stays below the 60 s after which proxies close a silent connection.
RANGE_S, HISTORY_S, EXAMPLES_S = 15.0, 20.0, 10.0
NAMES_S = 4.0  # for each of these steps after a count
MOST_FORMS = 30_000  # after which a scan of the range ends, and one of the history only strikes out forms
MOST_CHARACTERS = 3_000_000  # of these forms
EXAMPLE_CHARACTERS = 4_000
EXAMPLES_AT_ONCE = 4


class PatternQuestion(NamedTuple):
    """What a client asks.

    Attributes:
        messages: those that are counted.
        history_end: the exclusive bound of the ids among which a pattern must not occur; "" to list all patterns.
        top: limit on the patterns.
    """

    messages: query.Query
    history_end: str
    top: int


def parse(parameters: query.Parameters, *, has_topics: bool = False) -> PatternQuestion:
    """What the parameters ask for; raises RequestError."""
    query.refuse_unknown(parameters, PARAMETERS)
    given = query.options(parameters)
    now_ns = time.time_ns()
    others = {name: value for name, value in parameters.items() if name not in OWN_PARAMETERS}
    if not has_topics:
        others.pop(query.TOPIC, None)  # a pattern's query cannot name it, because `@topic` is a field
    wanted = query.parse(others, now_ns, has_topics=has_topics)
    end = ids.first_id(query.ms_of(given["new_since"], "new_since", now_ns)) if given.get("new_since") else ""
    return PatternQuestion(wanted, end, query.number(given, "top", TOP))


@dataclass(slots=True)
class _PatternTally:
    """The messages of a form or a template; see `FormCount`. `trend` is by a time within each step."""

    messages: int = 0
    level: int = -1
    first_ms: int = ids.HIGHEST_MS
    last_id: str = ""
    trend: Counter[int] = field(default_factory=Counter)

    def add(self, other: "FormCount | _PatternTally") -> None:
        self.messages, self.level = self.messages + other.messages, max(self.level, other.level)
        self.first_ms, self.last_id = min(self.first_ms, other.first_ms), max(self.last_id, other.last_id)


class _FormMerger(Merger[Classified]):
    """The messages of each form. Trends get longer steps as the range of times grows."""

    def __init__(self, paced: Paced) -> None:
        self.tallies: dict[str, _PatternTally] = {}
        self._paced, self._characters = paced, 0
        self._first_ms, self._last_ms, self._step_ms = ids.HIGHEST_MS, 0, 1_000

    def add(self, reply: Classified) -> None:
        for counted in self._paced(reply.forms):
            if counted.form not in self.tallies:
                self.tallies[counted.form] = _PatternTally()
                self._characters += len(counted.form)
            tally = self.tallies[counted.form]
            tally.add(counted)
            self._first_ms = min(self._first_ms, counted.first_ms)
            self._last_ms = max(self._last_ms, ids.time_ms(counted.last_id))
            for step, messages in zip(counted.steps, counted.counts, strict=True):
                tally.trend[step * reply.step_ms // self._step_ms * self._step_ms] += messages
        if self.tallies and (step_ms := trend_step_ms(self._first_ms, self._last_ms)) > self._step_ms:
            self._step_ms = step_ms
            for tally in self._paced(self.tallies.values()):
                tally.trend = _coarser(tally.trend, step_ms)

    def is_done(self) -> bool:
        return _is_full(len(self.tallies), self._characters)


class _HistoryMerger(Merger[Classified]):
    """Collects the forms in the history. It stops once all `recent` forms have occurred, because then none is new."""

    def __init__(self, recent: Iterable[str], paced: Paced) -> None:
        self.earlier: dict[str, Seen] = {}
        self.lacks_forms = False  # some that are not recent were dropped
        self._unseen, self._paced, self._characters = set(recent), paced, 0

    def add(self, reply: Classified) -> None:
        for form, messages, level, *_ in self._paced(reply.forms):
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


class _Example(NamedTuple):
    """A message as it is listed, and the text from which its pattern takes the case of words; empty if it is unread."""

    listed: PatternExample | None = None
    words: str = ""


class PatternSearch:
    """Finds the patterns for one request. Its methods raise UnavailableError."""

    def __init__(
        self,
        client: Client,
        timing: Timing,
        must_end: Callable[[], bool],
        *,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._client, self._timing, self._must_end, self._clock = client, timing, must_end, clock
        self._paced = client.scheduler.paced
        self._notes: list[str] = []  # on what was left out
        self._unmatched: int | UnsetType = UNSET

    @property
    def is_partial(self) -> bool:
        """True if it has left something out."""
        return bool(self._notes)

    def answer(self, question: PatternQuestion) -> PatternList:
        """The patterns of the newest matches that can be examined within the limits."""
        wanted, history_end = question.messages, question.history_end
        after = max(wanted.after, ids.previous(history_end)) if history_end else wanted.after
        tallies = self._tallies(Classify(after=after, before=wanted.before, search=wanted.search), RANGE_S)
        if history_end and tallies:
            groups = self._new(tallies, Classify(before=history_end, search=wanted.search, dated=False))
        else:
            groups = templates.merged(tallies, self._paced)
        members = dict(groups)
        totals = self._totals(members, tallies)
        # Among new patterns, a rare error is more important than frequent chatter.
        chosen = heapq.nlargest(
            question.top, totals, lambda key: (bool(history_end) and totals[key].level, totals[key].messages, key)
        )
        chosen.sort(key=lambda template: -totals[template].messages)
        step_ms, steps = _steps(wanted, list(tallies.values()))
        examples = self._examples([totals[template].last_id for template in chosen], EXAMPLES_S)
        listed, search = [], _as_one_query(wanted.given)
        for template, example in self._paced(zip(chosen, examples, strict=True)):
            total, trend = totals[template], Counter[int]()
            for form in self._paced(members[template]):
                trend.update(_coarser(tallies[form].trend, step_ms))
            listed.append(
                ListedPattern(
                    pattern=masking.shown(template, example.words),
                    query=self._query(template, search),
                    messages=total.messages,
                    level=LEVELS[total.level] if total.level >= 0 else None,
                    trend=[trend[begin_ms] for begin_ms in steps],
                    first=ids.text_of_ms(total.first_ms),
                    last=ids.time_text(total.last_id),
                    example=example.listed,
                )
            )
        return PatternList(
            messages=sum(tally.messages for tally in tallies.values()),
            trend=Trend(ids.text_of_ms(steps.start), step_ms // 1_000),
            patterns=listed,
            more_patterns=len(totals) > len(listed),
            approximate=self.is_partial,
            note=" ".join(dict.fromkeys(self._notes)) or UNSET,
            unmatched=self._unmatched,
        )

    def names(self, wanted: query.Query, top: int, counted: set[str]) -> dict[str, str]:
        """The pattern of each of some forms that a count has found.

        A count may take several responses. Unless `is_partial`, they agree, because each looks at the whole range.
        """
        whole = query.parse({name: value for name, value in wanted.given.items() if name != "after"})
        tallies = self._tallies(Classify(after=whole.after, before=whole.before, search=wanted.search), NAMES_S)
        members = dict(templates.merged(counted.union(tallies), self._paced))
        totals = self._totals(members, tallies)
        chosen = heapq.nlargest(max(top, TOP), totals, lambda key: (totals[key].messages, key))
        examples = dict(zip(chosen, self._examples([totals[key].last_id for key in chosen], NAMES_S), strict=True))
        names = {key: masking.shown(key, examples.get(key, _Example()).words) for key in self._paced(members)}
        return {form: names[template] for template, similar in self._paced(members.items()) for form in similar}

    def _totals(self, members: dict[str, list[str]], tallies: dict[str, _PatternTally]) -> dict[str, _PatternTally]:
        """The messages of each template that has any, without their trend."""
        totals = defaultdict[str, _PatternTally](_PatternTally)
        for template, similar in self._paced(members.items()):
            for form in self._paced(filter(tallies.__contains__, similar)):
                totals[template].add(tallies[form])
        return totals

    def _tallies(self, request: Classify, limit_s: float) -> dict[str, _PatternTally]:
        scan, merger = DividedScan(self._client, request, Classified, self._timing), _FormMerger(self._paced)
        cursor = scan.merge(merger, limit_s, self._must_end, self._clock, drains=False)
        self._unmatched = scan.unmatched()
        if cursor:
            reason = "they have too many different texts" if merger.is_done() else "time ran out"
            self._notes.append(
                f"Only the messages since {ids.time_text(cursor)} were examined, because {reason}; "
                "narrow the query or the time range."
            )
        return merger.tallies

    def _new(self, tallies: dict[str, _PatternTally], history: Classify) -> Iterator[tuple[str, list[str]]]:
        """The templates of those forms whose kind does not occur in the history."""
        scan = DividedScan(self._client, history, Classified, self._timing)
        merger = _HistoryMerger(tallies, self._paced)
        cursor = scan.merge(merger, HISTORY_S, self._must_end, self._clock, drains=False)
        if merger.is_done():
            return
        if cursor:
            self._notes.append(
                f"Some patterns may not be new: there was no time to read further back than {ids.time_text(cursor)}"
                "; narrow the query."
            )
        elif merger.lacks_forms:
            self._notes.append(
                "Some patterns may resemble old ones: the earlier messages have too many different texts."
            )
        recent = {form: Seen(tally.messages, tally.level) for form, tally in self._paced(tallies.items())}
        for template, members in templates.new_among(recent, merger.earlier, self._paced):
            # An old form that is unknown here might fit a template.
            yield from ((form, [form]) for form in members) if merger.lacks_forms else [(template, members)]

    def _examples(self, message_ids: list[str], limit_s: float) -> list[_Example]:
        ends_s = self._clock() + limit_s

        def example(message_id: str) -> _Example:
            if self._must_end() or self._clock() >= ends_s or not (message := self._client.find(message_id)[0]):
                return _Example()
            stored, inner = message.msg[:EXAMPLE_CHARACTERS], unwrapped(message.msg)[0][:EXAMPLE_CHARACTERS]
            listed = PatternExample(message_id, ids.time_text(message_id), stored, UNSET if inner == stored else inner)
            return _Example(listed, f"{inner} {masking.error_of(fields_of(message.fields))[:EXAMPLE_CHARACTERS]}")

        calls, examples = [partial(example, message_id) for message_id in message_ids], []
        for start in range(0, len(calls), EXAMPLES_AT_ONCE):
            examples += self._client.scheduler.all(calls[start : start + EXAMPLES_AT_ONCE])
        return examples

    def _query(self, template: str, search: str | None) -> str:
        """A result of `_as_one_query`, narrowed to a template."""
        term = f"@pattern={_quoted(masking.spelled(template))}"
        if search is not None and len(search) + len(term) <= QUERY_CHARACTERS:
            return search + term
        self._notes.append("The search is too long to be part of each query; give it as a second q.")
        return term


def _as_one_query(given: query.Parameters) -> str | None:
    """The search that some parameters describe, as a query that a term may follow; None if there is no such query."""
    conditions, pipelines = list[str](), list[str]()
    for name, value in given.items():
        values = [value] if isinstance(value, str) else value
        if name == "q":
            for text in filter(str.strip, values):
                parsed = parser.parse(text)
                if parser.is_pipeline(text):  # there, a filter that begins with a word needs its keyword
                    pipelines.append(f"{text} | where ")
                elif isinstance(parsed, StagedQuery):
                    pipelines.append(f"{text} | ")
                else:  # the space ends a word that has opened a parenthesis
                    # A single `name=value` is an Or too, but needs no parentheses.
                    has_choice = isinstance(parsed, Or) and not isinstance(parsed.operands[-1], HasElement)
                    conditions.append(f"({text} ) " if has_choice else f"{text} ")
        elif name == "contains":
            conditions += [f"msg=*{_quoted(text)}* " for text in values if text]
        elif name.startswith("field."):
            equalities = (f"{_quoted(name.removeprefix('field.'))}={_quoted(text)}" for text in values)
            conditions.append(f"({' OR '.join(equalities)}) ")
    if topics := query.topic_names(given):
        conditions.append(f"({' OR '.join(f'@topic={topic}' for topic in topics)}) ")
    combined = "".join([*pipelines, *conditions])
    try:
        parser.parse(f'{combined}@pattern=""')
    except QueryError:
        return None
    return combined if len(pipelines) <= 1 else None


def _is_full(number: int, characters: int) -> bool:
    return number >= MOST_FORMS or characters >= MOST_CHARACTERS


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _coarser(trend: Counter[int], step_ms: int) -> Counter[int]:
    coarser = Counter[int]()
    for time_ms, messages in trend.items():
        coarser[time_ms - time_ms % step_ms] += messages
    return coarser


def _steps(wanted: query.Query, tallies: list[_PatternTally]) -> tuple[int, range]:
    """The length and the starts of the steps of all trends. They cover the range, or without bounds the matches."""
    times = [ids.time_ms(wanted.after) + 1] if wanted.after else []
    times += [ids.time_ms(wanted.before) - 1] if wanted.before else []
    if tallies:
        times += [min(tally.first_ms for tally in tallies), ids.time_ms(max(tally.last_id for tally in tallies))]
    first_ms, last_ms = min(times, default=0), max(times, default=0)
    step_ms = trend_step_ms(first_ms, last_ms)
    return step_ms, range(first_ms - first_ms % step_ms, last_ms + 1, step_ms)
