"""Warns about messages that a search correctly leaves out, but that its author probably wants.

For example, `level>=error` misses the lines of an access log that have a status of 500 and no level. An `Omission`
pairs such a narrow `term` with the condition that was probably `meant`; its `missed` matches what only the latter
finds. A second search looks for one such message, unless the nodes have ruled that out
(`nodes.query.shortcuts.omissions`). That search is brief, so there may be such messages even without a hint.
"""

import dataclasses
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from common import ids
from common.errors import CostlyQueryError, ServiceError
from common.protocol.requests_and_replies import Page
from common.protocol.search import TREE_CHARACTERS, Search
from common.query.conditions.condition_tree import And, Builtin, Condition, Equals, Not, Or, Regex
from common.query.conditions.message_matching import DecodedMessage
from common.query.hints.missed_match_hints import SERVER_ERROR, Omission, omissions_of, omitted_sources
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.protocol.search import encoded_search, staged_of
from facade.client.client import Client
from facade.query.advisor.field_and_value_lookups import range_of
from facade.query.advisor.findings import Findings, OmittedPair, OmittedServerErrors, OmittedSource, QueryFinding
from facade.query.advisor.rewriting import quote_masking
from facade.query.client.parallel_scans import DividedScan
from facade.query.search_params import Query

SEARCH_S = 1.0  # After a search without matches, an example is sought for this long. Otherwise it gets one request.
BEYOND_PAGE_MS = 3_600_000  # The newest page looks for omissions up to this long before its oldest message.


def for_search(
    client: Client, query: Query, must_end: Callable[[], bool], *, has_matches: bool, end: str | None = None
) -> Findings:
    """Warn if a term of the search excludes a message that its author probably wants.

    For example, `level>=error` misses a line with `status=500` and no level. An *omission* describes such a term, with
    the wider condition that was probably meant. `end` is the cursor of the next page, if there is one.
    """
    staged = staged_of(query.search)
    omissions = omissions_of(staged.condition)
    if not omissions:
        return []
    time_range = range_of(query.given)
    # Look only a little beyond the page that was returned, so that this check does not slow down as the log grows.
    if has_matches and end and query.newest_first:
        earliest_ms = max(ids.time_ms(end) - BEYOND_PAGE_MS, 0)
        time_range = dataclasses.replace(time_range, after=max(time_range.after, ids.first_id(earliest_ms)))

    # Look for a message that the search does not find, but that it would find if its terms were widened. That implies
    # `missed`, which is added only because it lets indexes prune.
    missed = _missed_by_a_term(omissions)
    omissions = list(map(_with_whole_pair, omissions))
    omitted = And((missed, Not(staged.condition), _widened(staged.condition, omissions)))

    # A search that has found something gets only one further request.
    limit_s = 0.0 if has_matches else SEARCH_S
    return _find_missed(client, time_range, StagedQuery(omitted, staged.stages), omissions, must_end, limit_s=limit_s)


def for_rule(client: Client, search: Search, must_end: Callable[[], bool]) -> Findings:
    """Warn if an alert rule tests `service` or `host`, and `@service` or `@host` would match more messages.

    The rule's other terms are ignored, because the messages that it waits for may not exist yet.
    """
    omissions = omitted_sources(staged_of(search).condition)
    if not omissions:
        return []
    return _find_missed(client, Query(), _missed_by_a_term(omissions), omissions, must_end, limit_s=0.0)


def _missed_by_a_term(omissions: Sequence[Omission]) -> Condition:
    return Or(tuple(omission.missed for omission in omissions))


def _with_whole_pair(omission: Omission) -> Omission:
    """Require word boundaries around an omission's `key=value`, so that `user=eve` does not match `user=evelyn`."""
    if not omission.pair:
        return omission
    whole = Regex(Builtin.TEXT, quote_masking.whole_pair(omission.pair))
    return omission._replace(meant=And((omission.meant, whole)))


def _widened(condition: Condition, omissions: Sequence[Omission]) -> Condition:
    """Replace each too narrow term of a condition by an OR of itself and what was probably meant."""
    match condition:
        case And(operands) | Or(operands):
            return type(condition)(tuple(_widened(operand, omissions) for operand in operands))
    meant = [omission.meant for omission in omissions if omission.term == condition]
    return Or((condition, *meant)) if meant else condition


def _find_missed(
    client: Client,
    query: Query,
    any_omission: Condition | StagedQuery,
    omissions: Sequence[Omission],
    must_end: Callable[[], bool],
    *,
    limit_s: float,
) -> Findings:
    """Search for one message that the query misses although its author probably wants it, and return warnings for it.

    For example, `level>=error` misses an access log line with the status 500. Each of `omissions` describes one such
    gap. `any_omission` is what to search for: it matches the messages in any of those gaps.

    The search covers the time range of `query`, newest first. It returns no warnings if the condition is too large, if
    no node answers, or if `must_end` returns True. It also gives up after `limit_s`, but not before the first reply.
    """
    if isinstance(any_omission, StagedQuery) and not any_omission.stages:
        any_omission = any_omission.condition
    search = encoded_search(any_omission)
    if len(search.tree) > TREE_CHARACTERS or must_end():
        return []
    request = replace(query.request(1), search=search, newest_first=True)
    deadline_s = time.monotonic() + limit_s
    with suppress(ServiceError, CostlyQueryError), DividedScan(client, request, Page, wanted=1) as scan:
        for page in scan:
            if page.entries:
                # Report each omission whose missed condition this message satisfies.
                entry = page.entries[0]
                example = DecodedMessage(entry.msg, entry.fields)
                findings = [_finding(omission) for omission in omissions if example.satisfies(omission.missed)]
                return list(dict.fromkeys(findings))  # Several omissions may have the same finding.
            if time.monotonic() >= deadline_s or must_end():
                break
    return []


def _finding(omission: Omission) -> QueryFinding:
    """Convert an omission into the finding that explains it to the user."""
    # There are three cases: a `key=value` pair that stands only in the text, a filter by level that misses lines with a
    # status of 5xx, and `service` or `host` where `@service` or `@host` would find more.
    term, meant, pair = omission
    if pair:
        return OmittedPair(pair)
    if meant == SERVER_ERROR:
        return OmittedServerErrors()
    return OmittedSource(str(term.subject), term.text if isinstance(term, Equals) else None)
