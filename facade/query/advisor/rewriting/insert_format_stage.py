"""Inserts a `format` stage into a query, so that its conditions can use the fields that a line format extracts.

    @service=nginx status=500   becomes   @service=nginx | format nginx | where status=500

The query's first filter is split into *conjuncts*, the conditions that are joined by AND. Those that read an extracted
field move behind the new stage. `format_stage_suggestions` decides when to suggest this.
"""

import functools
import re
from collections.abc import Collection, Iterable
from typing import NamedTuple

from common.errors import QueryError
from common.query.conditions.condition_tree import And, Builtin, Condition, Equals, Subject, subjects, terms
from common.query.grouping.group_by_dimensions import LEVEL, shape_field
from common.query.pipelines.column_types import is_internal
from common.query.pipelines.pipeline_plans import StagedQuery, on_messages, required_conditions, stored_subjects
from common.query.stages.format import ApplyFormat, format_stage
from common.query.syntax import parser
from common.query.syntax.split_query_text import read_pipeline
from common.query.values.text_normalisation import folded
from facade.query.advisor.rewriting import MAX_CHARACTERS, quote_masking

LEVEL_NAME = "level"  # stands for the level among the names of fields
_SERVICE_SUBJECTS = (Builtin.SERVICE, "service")


class Conjunct(NamedTuple):
    """One of the conditions that the first filter of a query requires, as it was typed."""

    text: str
    condition: Condition

    @property
    def names(self) -> set[str]:
        return _names(subjects(self.condition))

    @property
    def is_on_service(self) -> bool:
        return all(subject in _SERVICE_SUBJECTS for subject in subjects(self.condition))


class UnformattedQuery(NamedTuple):
    """A valid query without the stage `format`.

    Attributes:
        conjuncts: its first filter.
        later: the text of each stage after that.
        names: the stored fields that it reads, and LEVEL_NAME.
    """

    conjuncts: list[Conjunct]
    later: list[str]
    names: set[str]

    @property
    def services(self) -> list[str]:
        """The services that it selects by name."""
        tested = (pair for each in self.conjuncts if each.is_on_service for pair in terms(each.condition))
        return [term.text for term, is_positive in tested if is_positive and isinstance(term, Equals)]

    def of_service(self, service: str) -> "UnformattedQuery":
        """The same query for the lines of one service."""
        term = Conjunct(f"@service={quote_masking.phrase(service)}", Equals(Builtin.SERVICE, folded(service)))
        return self._replace(conjuncts=[term, *self.conjuncts])

    def selection(self, given: Collection[str]) -> str:
        """The conditions that test none of the names which a format gives."""
        return " ".join(each.text for each in self.conjuncts if each.names.isdisjoint(given))

    def with_format(self, name: str, given: Collection[str]) -> str:
        """Build the pipeline with a `format` stage before every condition that reads one of the `given` fields."""
        moved = " ".join(each.text for each in self.conjuncts if not each.names.isdisjoint(given))
        stages = [format_stage(name), *([f"where {moved}"] if moved else []), *self.later]
        return " | ".join([self.selection(given), *stages]).strip()


@functools.lru_cache(maxsize=256)
def unformatted(text: str, *, has_topics: bool) -> UnformattedQuery | None:
    """Split a query into its conjuncts and later stages.

    Returns None if it is too long or invalid, or already has a `format` stage.
    """
    if len(text) > MAX_CHARACTERS or quote_masking.revealed(text) != text:
        return None
    pipeline = read_pipeline(text, has_topics=has_topics)
    stages = [stage for part in pipeline.parts for stage in part.stages]
    if pipeline.mistake or any(isinstance(stage, ApplyFormat) for stage in stages):
        return None

    first, *others = pipeline.parts
    try:
        conjuncts = _conjuncts(first.text, has_topics=has_topics)
    except QueryError:
        return None

    # Note the stored fields that the later stages read.
    names = _names(stored_subjects(list(on_messages(stages))))
    return UnformattedQuery(conjuncts, [part.written for part in others], names)


def _conjuncts(text: str, *, has_topics: bool) -> list[Conjunct]:
    """Split a filter into its AND-ed conditions: `a (b OR c) d=1` gives `a`, `(b OR c)` and `d=1`.

    It splits at spaces outside parentheses. If the parser does not confirm that the pieces mean the same as the
    original, the whole filter is returned as one conjunct.
    """

    def conjunct(typed: str) -> Conjunct:
        parsed = parser.parse(typed, has_topics=has_topics)
        return Conjunct(typed, parsed.condition if isinstance(parsed, StagedQuery) else parsed)

    if text in ("", "*"):
        return []

    # Split at blanks, but rejoin a word with the previous one inside parentheses, after NOT, and around an operator.
    words: list[str] = []
    for word in quote_masking.hidden(text).split():
        previous = words[-1] if words else ""
        continues_previous = (
            previous.count("(") > previous.count(")")
            or re.search(r"(?:^| )NOT$|[=~<>]$", previous)
            or re.match("!?[=~<>]", word)
        )
        if continues_previous:
            words[-1:] = [f"{previous} {word}".lstrip()]
        elif word != "AND":
            words.append(word)

    # Let the parser confirm that the pieces mean the same as the whole.
    whole = conjunct(f"({text})")
    try:
        pieces = [conjunct(quote_masking.revealed(word)) for word in words]
    except QueryError:  # such as for OR
        return [whole]
    joined = And(tuple(piece.condition for piece in pieces))
    is_same = list(required_conditions(joined)) == list(required_conditions(whole.condition))
    return pieces if is_same else [whole]


def _names(read: Iterable[Subject]) -> set[str]:
    """Return the stored field names behind some query subjects, with LEVEL_NAME for the level."""
    names = (LEVEL_NAME if subject in (Builtin.LEVEL, LEVEL) else subject for subject in read)
    fields = (shape_field(name) or name for name in names if isinstance(name, str))
    return {name for name in fields if not name.startswith("@") and not is_internal(name)}
