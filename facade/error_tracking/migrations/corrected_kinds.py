"""Converts the marks after an upgrade, and names in the status the rules and saved searches on corrected kinds.

The rules of earlier releases are gone, so a corrected kind is recognised by its traces: no line has it, but there are
exceptions with all its words. A kind that merely has not occurred for a while has no such lines.
"""

import contextlib
import re
import time
from collections.abc import Callable, Iterator

from common.alerts.rule_encoding import RULES
from common.error_tracking.migrations.earlier_kinds import MAY_BE_CORRECTED
from common.errors import InvalidMessageError, RequestError, ServiceError
from common.query.conditions.condition_tree import And, Builtin, Condition, Contains, Equals, Regex, Term, terms
from common.query.pipelines.expressions import Aggregate
from common.query.pipelines.pipeline_plans import Plan
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.tables import Tabulate, decoded_plan, encoded_plan
from common.query.stages.stats import Stats
from common.query.syntax.parser import parse, parse_table
from common.query.values.text_normalisation import folded
from common.telemetry.metrics import Timing
from common.topics import Topics
from facade.client import replicated_objects
from facade.client.client import Client
from facade.error_tracking.migrations.mark_conversion import convert_marks
from facade.query.client.table_queries import tabulate
from facade.query.migrations.changed_queries import IDLE_S, ChangedQueries
from facade.query.saved_searches.storage import SEARCHES
from facade.status.warning_types import Concern

MOST_WORDS = 20  # of a kind, which are looked for in the log
REMEDY = "Copy the present kind from `threefold errors --queries` into each query, and save it again."

_COUNT = Plan((Stats((Aggregate("n", "count"),), ()),))
_WORD = re.compile(r"[^\W\d_]{3,}")
_PLACEHOLDER = re.compile(r"<[^<> ]*>|\(\?:.*?\)\+|\[\^.*?\]")  # such as `<anonymous>`, or a wildcard in a pattern


class CorrectedKinds(ChangedQueries):
    """The `StatusPart` that names them until their queries are changed."""

    def __init__(self, client: Client, clock: Callable[[], float] = time.perf_counter) -> None:
        super().__init__(client, clock)
        self._verdicts: dict[tuple[Term, Topics], bool] = {}  # They are kept for IDLE_S, because each takes a search.
        self._forget_at_s = float("-inf")

    def warnings(self) -> Iterator[str]:
        for noun, names in self._names.items():
            if names:
                listed = ", ".join(f"the {noun} {name}" for name in names)
                text = f"a corrected kind of error matches nothing in {listed}: put its present kind into each query"
                yield Concern(text, f"a corrected kind in a {noun}", REMEDY)

    def _read(self) -> None:
        try:
            if self._clock() >= self._forget_at_s:
                self._verdicts.clear()
                with contextlib.suppress(RequestError):  # A table that is too large now will be so in a moment, too.
                    convert_marks(self._client)
                self._forget_at_s = self._clock() + IDLE_S
            names: dict[str, list[str]] = {"rule": [], "saved search": []}
            for noun, name, condition, topics in self._client.scheduler.paced(self._queries()):
                if any(self._is_corrected(term, topics) for term, _ in terms(condition)):
                    names[noun].append(name)
        except (ServiceError, RequestError):  # The status already says that the log cannot be read.
            return
        self._names = names
        if not any(names.values()):
            self._read_at_s = self._clock() + IDLE_S

    def _queries(self) -> Iterator[tuple[str, str, Condition, Topics]]:
        """Yield the noun, the name, the conditions and the topics of each rule and saved search."""
        for name, entry in sorted(replicated_objects.read(self._client, RULES, Timing()).items()):
            if rule := entry.rule:
                with contextlib.suppress(InvalidMessageError):
                    plan = decoded_plan(rule.plan) if rule.plan else None
                    yield "rule", name, _conditions(staged_of(rule.search).conditions, plan), rule.topics
        for name, saved in sorted(replicated_objects.read(self._client, SEARCHES, Timing()).items()):
            if saved.search and "kind)" in saved.search.query.lower():
                with contextlib.suppress(RequestError):
                    yield "saved search", name, _conditions_in(saved.search.query), saved.search.topics

    def _is_corrected(self, term: Term, topics: Topics) -> bool:
        if term.subject is not Builtin.RECORD_KIND or not isinstance(term, Equals | Regex):
            return False
        if (term, topics) not in self._verdicts:
            text = term.text if isinstance(term, Equals) else term.pattern
            words = _WORD.findall(_PLACEHOLDER.sub(" ", text))[:MOST_WORDS]
            has_words = (Contains(Builtin.ANY_TEXT, folded(word)) for word in words)
            similar = And((*has_words, _conditions_in(MAY_BE_CORRECTED)))
            is_corrected = False
            with contextlib.suppress(RequestError):
                is_corrected = bool(words) and not self._finds(term, topics) and self._finds(similar, topics)
            self._verdicts[term, topics] = is_corrected
        return self._verdicts[term, topics]

    def _finds(self, condition: Condition, topics: Topics) -> bool:
        request = Tabulate(search=encoded_search(condition), plan=encoded_plan(_COUNT), needs_details=True)
        with tabulate(self._client.within(topics), request, Timing(), lambda: False) as table:
            return any(count for (count,) in table.rows())


def _conditions_in(query: str) -> Condition:
    try:
        return staged_of(encoded_search(parse(query, has_topics=True))).conditions
    except RequestError:
        table = parse_table(query, has_topics=True)
        return _conditions(staged_of(encoded_search(table.search)).conditions, table.plan)


def _conditions(of_search: Condition, plan: Plan | None) -> Condition:
    stages = plan.stages if plan else ()
    return And((of_search, *(condition for stage in stages for condition in stage.conditions())))
