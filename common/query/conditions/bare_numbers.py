"""Finds the *bare numbers* of a query: the words of digits, which are not found inside longer numbers."""

import re

from common.query.conditions.condition_tree import EVERYTHING, Builtin, Condition, Regex, Term
from common.query.syntax.split_query_text import PipelineReader

_LIKE_BARE_NUMBER = re.compile(r"(?<![\w.=<>])[0-9]+(?![^\s)|])")  # Most queries have none, and need not be parsed.


def spans(query: str) -> dict[tuple[int, int], bool]:
    """Map the start and the end of each bare number to whether it is negated. The last number comes first."""
    if not _LIKE_BARE_NUMBER.search(query):
        return {}
    # Some stages are valid only with a time step, and others only without one.
    negated_by_span: dict[tuple[int, int], bool] = {}
    for has_step in (False, True):
        reader = _NumberReader(query, has_step=has_step)
        mistake = reader.read().mistake
        negated_by_span |= reader.negated_by_span
        if not mistake:
            break
    return dict(sorted(negated_by_span.items(), reverse=True))


def digits_of(term: Term) -> str:
    """Return the bare number from which a term was parsed, or "" for any other term."""
    return term.digits if isinstance(term, Regex) and term.subject is Builtin.ANY_TEXT else ""


def with_wildcards(query: str) -> str:
    """Widen a query, so that it also finds its numbers inside longer ones: `4711 -404` gives `*4711* -404`."""
    for (start, end), is_negated in spans(query).items():
        if not is_negated:
            query = f"{query[:start]}*{query[start:end]}*{query[end:]}"
    return query


class _NumberReader(PipelineReader):
    """Parses a query, and notes its bare numbers."""

    def __init__(self, query: str, *, has_step: bool) -> None:
        super().__init__(query, has_topics=False, has_step=has_step)
        self.negated_by_span: dict[tuple[int, int], bool] = {}

    def _number(self, _digits: str, start: int, /) -> Condition:
        self.negated_by_span[start, self.position] = self.is_negated
        return EVERYTHING  # Only the positions matter, also of a number that is too long for a term.
