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
from common.query.conditions.condition_tree import And, Condition, Or, Unreadable
from common.query.conditions.message_matching import DecodedMessage
from common.query.hints.unparsable_values import lenient, unreadable_tests
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.pipelines.single_message_stages import MessageRow
from common.query.protocol.search import encoded_search, staged_of
from common.query.stages.where import Where
from common.query.values.text_normalisation import composed
from facade.client.client import Client
from facade.query.advisor.findings import FieldUse, Findings, UncheckedValues, UnreadableExample
from facade.query.client.parallel_scans import DividedScan
from facade.query.messages_to_json import after_stages
from facade.query.search_params import Query

SEARCH_S = 2.0  # An example is sought for at most this long.


class _ParseSite(NamedTuple):
    """A place in a query at which a value may be unreadable, such as "fast" in `took_ms>100`.

    Attributes:
        query: selects the messages to examine.
        stages_before: the number of its stages that run before the tests.
        tests: for each value that is read there, the condition that finds a message in which it is unreadable.
        use: what reads the values.
    """

    query: StagedQuery
    stages_before: int
    tests: dict[Unreadable, Condition]
    use: FieldUse


def for_comparisons(client: Client, query: Query, must_end: Callable[[], bool], end: str | None = None) -> Findings:
    """Search for a message that is excluded only because a comparison cannot parse its value, and report it.

    With the cursor at the `end` of a response, only the values up to there are checked.
    """
    return _find_unparsable(client, _covered_range(query, end), _parse_sites(staged_of(query.search)), must_end)


def for_statistics(client: Client, query: Query, field: str, must_end: Callable[[], bool], end: str | None) -> Findings:
    """Search for a match whose `field` is not a number, and so is left out of the statistics, and report it."""
    staged = staged_of(query.search)
    term = Unreadable(composed(field), "number")
    site = _ParseSite(staged, len(staged.stages), {term: term}, FieldUse.STATISTICS)
    return _find_unparsable(client, _covered_range(query, end), [site], must_end)


def _covered_range(query: Query, stopped_at_id: str | None) -> Query:
    """Narrow a query's time range to the part that one response has covered.

    `stopped_at_id` is the response's cursor, or None if it has covered the whole range. For a newest-first query, the
    range then begins at the start of that id's millisecond. For any other, it ends with that id.
    """
    if not stopped_at_id:
        return query
    if query.newest_first:
        return dataclasses.replace(query, after=max(query.after, ids.first_id(ids.time_ms(stopped_at_id))))
    return dataclasses.replace(query, before=ids.following(stopped_at_id))


def _parse_sites(staged: StagedQuery) -> Iterator[_ParseSite]:
    """Yield each place at which a query must parse a value, as `took_ms>100` must parse a number.

    These are its first condition, and each stage that compares or computes. For each place, `tests` has conditions that
    find a value which cannot be parsed. The query's own conditions are made lenient, because they would otherwise
    exclude exactly the messages that are sought.
    """
    tolerant = staged.with_conditions(lenient)
    if tests := unreadable_tests(staged.condition):
        yield _ParseSite(tolerant, 0, tests, FieldUse.CONDITION)
    for stages_before, stage in enumerate(staged.stages):
        tests = stage.unreadable_tests()
        if tests and stage.conditions():
            yield _ParseSite(tolerant, stages_before, tests, FieldUse.CONDITION)
        elif tests:  # Omit the later stages, which would drop a message because this stage gave it no result.
            yield _ParseSite(
                replace(tolerant, stages=tolerant.stages[:stages_before]), stages_before, tests, FieldUse.STAGE
            )


def _find_unparsable(
    client: Client, query: Query, sites: Iterable[_ParseSite], must_end: Callable[[], bool]
) -> Findings:
    """Search for a message with a value that the query cannot parse, such as "fast" for `took_ms>100`, and report it.

    The sites are searched in turn, newest messages first, until one has an example. If SEARCH_S runs out, the finding
    says instead how far back the values were checked. A search that fails is skipped.
    """
    deadline_s = time.monotonic() + SEARCH_S
    for site in sites:
        has_unreadable_value = Or(tuple(site.tests.values()))
        search = encoded_search(_with_condition_after(site.query, site.stages_before, has_unreadable_value))
        if len(search.tree) > TREE_CHARACTERS or must_end():
            break
        request = replace(query.request(1), search=search, newest_first=True)
        with suppress(ServiceError, CostlyQueryError), DividedScan(client, request, Page, wanted=1) as scan:
            for page in scan:
                if page.entries:
                    entry = page.entries[0]
                    message = DecodedMessage(entry.msg, entry.fields, entry.topic, entry.id)
                    return _report_example(client, site, message)
                if page.next and (time.monotonic() >= deadline_s or must_end()):
                    return [UncheckedValues(page.next)]
    return []


def _report_example(client: Client, site: _ParseSite, message: DecodedMessage) -> Findings:
    """Return a finding that shows the value in `message` that the query cannot parse, or [] if there is none."""
    # Nodes send a message as it is stored, so run the query's earlier stages again to get the value that was tested.
    earlier_stages = site.query.stages[: site.stages_before]
    earlier_search = encoded_search(replace(site.query, stages=earlier_stages))
    term_and_value = _unparsable_value_in(after_stages(message, earlier_search, client.scheduler), site.tests)
    return [UnreadableExample(*term_and_value, site.use)] if term_and_value else []


def _with_condition_after(staged: StagedQuery, stage_count: int, condition: Condition) -> StagedQuery:
    """Return the query with `condition` inserted as a filter after its first `stage_count` stages."""
    if not stage_count:
        return replace(staged, condition=And((condition, staged.condition)))
    return replace(staged, stages=(*staged.stages[:stage_count], Where(condition), *staged.stages[stage_count:]))


def _unparsable_value_in(row: MessageRow, tests: dict[Unreadable, Condition]) -> tuple[Unreadable, str] | None:
    """Return the first query term that cannot parse its value in this row, together with that value, or None.

    An example is `took_ms>100` with the value "fast". Each condition in `tests` holds if its term's value is
    unparsable. A term's subject is either the name of a field, or a value that is derived from the message.
    """
    for term, test in tests.items():
        if row.satisfies(test):
            return term, str(row.field(term.subject) if isinstance(term.subject, str) else row.read(term.subject))
    return None
