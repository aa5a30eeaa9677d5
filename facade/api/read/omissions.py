"""Warns of messages that a search rightly leaves out, but that its author probably wants.

A second search looks for one example. It is brief, so without a hint there may still be such messages.
"""

import json
import re
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple, cast

import re2
from msgspec.structs import replace

from common.errors import CostlyQueryError, ServiceError
from common.protocol.messages import Page
from common.protocol.search import TREE_CHARACTERS, Search, staged_of
from common.query.levels import ERROR, INFO
from common.query.message import DecodedMessage
from common.query.plan import StagedQuery
from common.query.sources import SUBJECTS
from common.query.text import folded
from common.query.tree import (
    EVERYTHING,
    And,
    Builtin,
    Compare,
    Condition,
    Contains,
    Equals,
    Not,
    OneOf,
    Or,
    Regex,
    Term,
    Wildcard,
)
from facade.api.query import Query
from facade.client.client import Client
from facade.client.scans import DividedScan

SEARCH_S = 1.0  # limit on looking for an example if a search has found nothing; otherwise one short request is made
MOST_OMISSIONS = 12  # limit on what one search looks for
PAIR_CHARACTERS = 100  # limit on a `name=value` that is looked for in texts

_SERVER_ERROR = And((Compare("status", ">=", "500"), Compare("status", "<", "600"), Not(Contains(Builtin.LEVEL, ""))))
_ADD_STATUS = (
    "Some messages with a status of 5xx have no level, as in access logs. "
    "To include them, write (level>=error OR status>=500)."
)


class _Omission(NamedTuple):
    """A term of a search, the condition for what it was probably meant to find as well, and the hint for that."""

    term: Term
    meant: Condition
    hint: str


def for_search(client: Client, wanted: Query, must_end: Callable[[], bool], *, has_matches: bool) -> str:
    """The hint for a message in the range that only a narrow term keeps from matching; else ""."""
    staged = staged_of(wanted.search)
    required = list(_required_terms(staged.condition))
    omissions = [*_of_sources(required), *_of_levels(required), *_of_pairs(required)][:MOST_OMISSIONS]
    if not omissions:
        return ""
    missed = _missed_by_a_term(omissions)  # implied by the rest, but it lets indexes prune
    omitted = And((missed, Not(staged.condition), _widened(staged.condition, omissions)))
    limit_s = 0.0 if has_matches else SEARCH_S
    return _hint(client, wanted, StagedQuery(omitted, staged.stages), omissions, must_end, limit_s=limit_s)


def for_rule(client: Client, search: Search, must_end: Callable[[], bool]) -> str:
    """The hint for a `service` or `host` that misses any message. Those that a rule waits for may not exist yet."""
    required = list(_required_terms(staged_of(search).condition))
    if not (omissions := list(_of_sources(required))[:MOST_OMISSIONS]):
        return ""
    return _hint(client, Query(), _missed_by_a_term(omissions), omissions, must_end, limit_s=0.0)


def _missed_by_a_term(omissions: Sequence[_Omission]) -> Condition:
    """The messages that some term was meant to find, but does not."""
    return Or(tuple(And((omission.meant, Not(cast("Condition", omission.term)))) for omission in omissions))


def _required_terms(condition: Condition) -> Iterator[Term]:
    """The terms that can make a message match: neither negated, nor beside something that is always true."""
    match condition:
        case And(operands) | Or(operands):
            if isinstance(condition, And) or EVERYTHING not in operands:
                for operand in operands:
                    yield from _required_terms(operand)
        case Term():
            yield condition


def _of_sources(required: Sequence[Term]) -> Iterator[_Omission]:
    for term in required:
        if isinstance(term, Equals | OneOf | Wildcard | Regex) and (derived := f"@{term.subject}") in SUBJECTS:
            example = f"{derived}={_quoted(term.text)}" if isinstance(term, Equals) else derived
            hint = (
                f"{example} finds more: {term.subject} is only the field of that name, "
                f"and some messages name their {term.subject} in another way."
            )
            yield _Omission(term, replace(term, subject=SUBJECTS[derived]), hint)


def _of_levels(required: Sequence[Term]) -> Iterator[_Omission]:
    """`level>=info` includes errors too, but is no search for them."""
    if Equals(Builtin.LEVEL, INFO) not in required:
        for term in (Equals(Builtin.LEVEL, ERROR), Contains(Builtin.ANY_TEXT, ERROR)):
            if term in required:
                yield _Omission(term, _SERVER_ERROR, _ADD_STATUS)


def _of_pairs(required: Sequence[Term]) -> Iterator[_Omission]:
    for term in required:
        if not (isinstance(term, Equals) and isinstance(term.subject, str) and term.text):
            continue
        if len(pair := f"{term.subject}={term.text}") > PAIR_CHARACTERS:
            continue
        for written in (pair, f'{term.subject}="{term.text}"'):
            whole = Regex(Builtin.TEXT, rf"(?:^|[^\w.-]){re2.escape(written)}(?:$|[^\w.-]|\.(?:$|\s))")
            hint = f"Some messages have {written} only in their text. To find them, quote it: {_phrase(written)}."
            yield _Omission(term, And((Contains(Builtin.TEXT, folded(written)), whole)), hint)


def _widened(condition: Condition, omissions: Sequence[_Omission]) -> Condition:
    """The condition that also finds what was meant."""
    match condition:
        case And(operands) | Or(operands):
            return type(condition)(tuple(_widened(operand, omissions) for operand in operands))
    meant = [omission.meant for omission in omissions if omission.term == condition]
    return Or((condition, *meant)) if meant else condition


def _hint(
    client: Client,
    wanted: Query,
    omitted: Condition | StagedQuery,
    omissions: Sequence[_Omission],
    must_end: Callable[[], bool],
    *,
    limit_s: float,
) -> str:
    """The hints that apply to the newest omitted message; "" if none is found in time, or if no node answers."""
    if isinstance(omitted, StagedQuery) and not omitted.stages:
        omitted = omitted.condition
    search = Search.of(omitted)
    if len(search.tree) > TREE_CHARACTERS or must_end():
        return ""
    request = replace(wanted.request(1), search=search, newest_first=True)
    ends_s = time.monotonic() + limit_s
    with suppress(ServiceError, CostlyQueryError), DividedScan(client, request, Page, wanted=1) as scan:
        for page in scan:
            if page.entries:
                example = DecodedMessage(page.entries[0].msg, page.entries[0].fields)
                hints = (
                    hint for term, meant, hint in omissions if example.satisfies(meant) and not example.passes(term)
                )
                return " ".join(dict.fromkeys(hints))
            if time.monotonic() >= ends_s or must_end():
                break
    return ""


def _quoted(value: str) -> str:
    return value if re.fullmatch(r"[\w./:-]+", value) else _phrase(value)


def _phrase(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
