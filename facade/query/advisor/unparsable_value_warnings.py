"""Warns when a comparison or a statistic silently skips messages because it cannot parse their value.

For example, `took_ms>100` skips a message whose `took_ms` is "fast". A second search looks for one such *unreadable*
value to show, unless the nodes have already found all values readable (`nodes.query.shortcuts.readability`).
"""

import dataclasses
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from common import ids
from common.errors import CostlyQueryError, ServiceError
from common.protocol.requests_and_replies import Page
from common.protocol.search import TREE_CHARACTERS
from common.query.condition_tree import And, Condition, Or, Unreadable
from common.query.message_matching import DecodedMessage
from common.query.pipeline_plans import StagedQuery
from common.query.protocol.search import encoded_search, staged_of
from common.query.single_message_stages import MessageRow
from common.query.stages.where import Where
from common.query.text_normalisation import composed
from common.query.unparsable_values import lenient, unreadable_tests
from facade.client.client import Client
from facade.query.advisor.findings import FieldUse, Findings, UncheckedValues, UnreadableExample
from facade.query.client.parallel_scans import DividedScan
from facade.query.messages_to_json import after_stages
from facade.query.search_params import Query

SEARCH_S = 2.0  # An example is sought for at most this long.


class _Suspect(NamedTuple):
    """A place in a query at which a value may be unreadable, such as "fast" in `took_ms>100`.

    Attributes:
        query: selects the messages to examine.
        depth: the number of its stages that run before the tests.
        tests: for each value that is read there, the condition that finds a message in which it is unreadable.
        use: what reads the values.
    """

    query: StagedQuery
    depth: int
    tests: dict[Unreadable, Condition]
    use: FieldUse


def for_comparisons(client: Client, query: Query, must_end: Callable[[], bool], end: str | None = None) -> Findings:
    """Search for a message that is excluded only because a comparison cannot parse its value, and report it.

    With the cursor at the `end` of a response, only the values up to there are checked.
    """
    return _find_example(client, _covered_range(query, end), _suspects(staged_of(query.search)), must_end)


def for_statistics(client: Client, query: Query, field: str, must_end: Callable[[], bool], end: str | None) -> Findings:
    """Search for a match whose `field` is not a number, and so is left out of the statistics, and report it."""
    staged = staged_of(query.search)
    term = Unreadable(composed(field), "number")
    suspect = _Suspect(staged, len(staged.stages), {term: term}, FieldUse.STATISTICS)
    return _find_example(client, _covered_range(query, end), [suspect], must_end)


def _covered_range(query: Query, end: str | None) -> Query:
    """Narrow a query's time range to the part that one response has covered.

    `end` is the message id at which the response stopped, or None if it has covered the whole range. A newest-first
    response has covered the ids from that millisecond on, and any other the ids up to and including `end`.
    """
    if not end:
        return query
    if query.newest_first:
        return dataclasses.replace(query, after=max(query.after, ids.first_id(ids.time_ms(end))))
    return dataclasses.replace(query, before=ids.following(end))


def _suspects(staged: StagedQuery) -> Iterator[_Suspect]:
    """Yield each place at which a query must parse a value, as `took_ms>100` must parse a number.

    These are its first condition, and each stage that compares or computes. For each place, `tests` has conditions that
    find a value which cannot be parsed, and `depth` is the number of stages before it. The query's own conditions are
    made lenient, because they would otherwise exclude exactly the messages that are sought.
    """
    tolerant = staged.with_conditions(lenient)
    if tests := unreadable_tests(staged.condition):
        yield _Suspect(tolerant, 0, tests, FieldUse.CONDITION)
    for depth, stage in enumerate(staged.stages):
        tests = stage.unreadable_tests()
        if tests and stage.conditions():
            yield _Suspect(tolerant, depth, tests, FieldUse.CONDITION)
        elif tests:  # Omit the later stages, which would drop a message because this stage gave it no result.
            yield _Suspect(replace(tolerant, stages=tolerant.stages[:depth]), depth, tests, FieldUse.STAGE)


def _find_example(client: Client, query: Query, suspects: Iterable[_Suspect], must_end: Callable[[], bool]) -> Findings:
    """Search for a message with a value that the query cannot parse, such as "fast" for `took_ms>100`, and report it.

    Each suspect is a place in the query that parses values. They are searched in turn, newest messages first, until one
    has an example. If SEARCH_S runs out, the finding says instead how far back the values were checked. A search that
    fails is skipped.
    """
    ends_s = time.monotonic() + SEARCH_S
    for suspect in suspects:
        has_unreadable_value = Or(tuple(suspect.tests.values()))
        search = encoded_search(_with_condition_after(suspect.query, suspect.depth, has_unreadable_value))
        if len(search.tree) > TREE_CHARACTERS or must_end():
            break
        request = replace(query.request(1), search=search, newest_first=True)
        with suppress(ServiceError, CostlyQueryError), DividedScan(client, request, Page, wanted=1) as scan:
            for page in scan:
                if page.entries:
                    entry = page.entries[0]
                    message = DecodedMessage(entry.msg, entry.fields, entry.topic, entry.id)
                    return _report_example(client, suspect, message)
                if page.next and (time.monotonic() >= ends_s or must_end()):
                    return [UncheckedValues(page.next)]
    return []


def _report_example(client: Client, suspect: _Suspect, message: DecodedMessage) -> Findings:
    """Return a finding that shows the value in `message` that the query cannot parse, or [] if there is none."""
    # Nodes send a message as it is stored, so run the query's earlier stages again to get the value that was tested.
    earlier_stages = suspect.query.stages[: suspect.depth]
    earlier_search = encoded_search(replace(suspect.query, stages=earlier_stages))
    example = _value_in(after_stages(message, earlier_search, client.scheduler), suspect.tests)
    return [UnreadableExample(*example, suspect.use)] if example else []


def _with_condition_after(staged: StagedQuery, depth: int, condition: Condition) -> StagedQuery:
    """Return the query with `condition` inserted as a filter after its first `depth` stages."""
    if not depth:
        return replace(staged, condition=And((condition, staged.condition)))
    return replace(staged, stages=(*staged.stages[:depth], Where(condition), *staged.stages[depth:]))


def _value_in(row: MessageRow, tests: dict[Unreadable, Condition]) -> tuple[Unreadable, str] | None:
    """The first term whose value in a row is unreadable, and that value; None if there is none."""
    for term, test in tests.items():
        if row.satisfies(test):
            return term, str(row.field(term.subject) if isinstance(term.subject, str) else row.read(term.subject))
    return None
