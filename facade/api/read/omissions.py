"""Warns of messages that a search rightly leaves out, but that its author probably wants.

For example, `level>=error` misses the lines of an access log that have a status of 500 and no level. An *omission*
pairs such a narrow term with the condition that was probably *meant*. A second search looks for one message that only
the latter finds, unless the nodes have ruled that out (`nodes.query.shortcuts.omissions`). It is brief, so without a
hint there may still be such messages.
"""

import json
import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

import re2
from msgspec.structs import replace

from common.errors import CostlyQueryError, ServiceError
from common.protocol.messages import Page
from common.protocol.search import TREE_CHARACTERS, Search, staged_of
from common.query.message import DecodedMessage
from common.query.omissions import SERVER_ERROR, Omission, omissions_of, omitted_sources
from common.query.plan import StagedQuery
from common.query.tree import (
    And,
    Builtin,
    Condition,
    Equals,
    Not,
    Or,
    Regex,
)
from facade.api.query import Query
from facade.client.client import Client
from facade.client.scans import DividedScan

SEARCH_S = 1.0  # After a search without matches, an example is sought for this long. Otherwise it gets one request.

SERVER_ERRORS_HINT = (
    "Some messages with a status of 5xx have no level, as in access logs. "
    "To include them, write (level>=error OR status>=500)."
)


def for_search(client: Client, wanted: Query, must_end: Callable[[], bool], *, has_matches: bool) -> str:
    """The hint for a message in the range that only a narrow term keeps from matching; else ""."""
    staged = staged_of(wanted.search)
    omissions = omissions_of(staged.condition)
    if not omissions:
        return ""
    # Look for a message that the search does not find, but that it would find if its terms were widened. That implies
    # `missed`, which is added only because it lets indexes prune.
    missed = _missed_by_a_term(omissions)
    omissions = list(map(_with_whole_pair, omissions))
    omitted = And((missed, Not(staged.condition), _widened(staged.condition, omissions)))
    limit_s = 0.0 if has_matches else SEARCH_S
    return _hint(client, wanted, StagedQuery(omitted, staged.stages), omissions, must_end, limit_s=limit_s)


def for_rule(client: Client, search: Search, must_end: Callable[[], bool]) -> str:
    """The hint for a `service` or `host` that misses any message. Those that a rule waits for may not exist yet."""
    omissions = omitted_sources(staged_of(search).condition)
    if not omissions:
        return ""
    return _hint(client, Query(), _missed_by_a_term(omissions), omissions, must_end, limit_s=0.0)


def _missed_by_a_term(omissions: Sequence[Omission]) -> Condition:
    return Or(tuple(omission.missed for omission in omissions))


def _with_whole_pair(omission: Omission) -> Omission:
    """Narrow an omission to the texts that have its whole pair: `user=eve` does not mean `user=evelyn`."""
    if not omission.pair:
        return omission
    whole = Regex(Builtin.TEXT, rf"(?:^|[^\w.-]){re2.escape(omission.pair)}(?:$|[^\w.-]|\.(?:$|\s))")
    return omission._replace(meant=And((omission.meant, whole)))


def _widened(condition: Condition, omissions: Sequence[Omission]) -> Condition:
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
    omissions: Sequence[Omission],
    must_end: Callable[[], bool],
    *,
    limit_s: float,
) -> str:
    """Search the range of `wanted` for the newest message that is `omitted`, and return the advice that applies to it.

    Returns "" if none is found within `limit_s`, or if no node answers. At least one request is made.
    """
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
                entry = page.entries[0]
                example = DecodedMessage(entry.msg, entry.fields)
                advice = [_advice(omission) for omission in omissions if example.satisfies(omission.missed)]
                return " ".join(dict.fromkeys(advice))  # Several omissions may have the same advice.
            if time.monotonic() >= ends_s or must_end():
                break
    return ""


def _advice(omission: Omission) -> str:
    term, meant, pair = omission
    if pair:
        return f"Some messages have {pair} only in their text. To find them, quote it: {_phrase(pair)}."
    if meant == SERVER_ERROR:
        return SERVER_ERRORS_HINT
    example = f"@{term.subject}={_quoted(term.text)}" if isinstance(term, Equals) else f"@{term.subject}"
    return (
        f"{example} finds more: {term.subject} is only the field of that name, "
        f"and some messages name their {term.subject} in another way."
    )


def _quoted(value: str) -> str:
    return value if re.fullmatch(r"[\w./:-]+", value) else _phrase(value)


def _phrase(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
