"""Warns of values that a comparison or a statistic cannot read, and therefore leaves out.

A second search looks for one example, unless the nodes have found all values readable (`nodes.query.readability`).
"""

import dataclasses
import json
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from common import ids
from common.errors import CostlyQueryError, ServiceError
from common.protocol.messages import Page
from common.protocol.search import TREE_CHARACTERS, Search, staged_of
from common.query import quantities
from common.query.message import DecodedMessage
from common.query.readability import lenient, unreadable_tests
from common.query.sources import SUBJECTS
from common.query.stages import StagedQuery
from common.query.text import composed
from common.query.tree import And, Builtin, Condition, Or, Subject, Unreadable
from facade.api.query import Query
from facade.api.read.presenter import with_extracted
from facade.client.client import Client
from facade.client.scans import DividedScan

SEARCH_S = 2.0  # limit on looking for an example
EXAMPLE_CHARACTERS = 60

_NAMES: dict[Subject, str] = {subject: name for name, subject in SUBJECTS.items()}
_NAMES |= {Builtin.TEXT: "msg", Builtin.TOPIC: "@topic"}
_PLURALS = {"number": "numbers", "duration": "durations", "size": "sizes", "address": "IP addresses"}


class _Suspect(NamedTuple):
    """A query, a number of its stages, and the `unreadable_tests` to apply after those."""

    query: StagedQuery
    depth: int
    tests: dict[Unreadable, Condition]


def for_comparisons(client: Client, wanted: Query, must_end: Callable[[], bool], end: str | None = None) -> str:
    """The hint for a value that no comparison can read, in a message that the other conditions allow; else "".

    With the cursor at the `end` of a response, only the values up to there are checked.
    """
    return _search(client, _until(wanted, end), _suspects(staged_of(wanted.search)), must_end, for_example)


def for_statistics(client: Client, wanted: Query, field: str, must_end: Callable[[], bool], end: str | None) -> str:
    """Like `for_comparisons`, for a match whose field is no number."""
    staged, term = staged_of(wanted.search), Unreadable(composed(field), "number")
    suspect = _Suspect(staged, len(staged.stages), {term: term})
    return _search(client, _until(wanted, end), [suspect], must_end, _for_skipped)


def for_example(term: Unreadable, value: str) -> str:
    """The hint for a value that a comparison cannot read."""
    name = _NAMES.get(term.subject, term.subject)
    hint = f"The comparison is false for {_described(term, value)}."
    if term.kind == "address":
        return hint
    if quantities.number(value) is not None:
        return f"{hint} Compare values without a unit to a plain number, such as {name}>100."
    if quantities.seconds(value) is not None:
        return f"{hint} To compare durations, write a unit, such as {name}>1s."
    if quantities.size(value) is not None:
        return f"{hint} To compare sizes, write a unit, such as {name}>10MB."
    return hint


def _for_skipped(term: Unreadable, value: str) -> str:
    hint = f"The statistics leave out {_described(term, value)}."
    for function, read in (("seconds", quantities.seconds), ("bytes", quantities.size)):
        if read(value) is not None:
            return f"{hint} A table reads units: | stats sum({function}({term.subject}))."
    return hint


def _until(wanted: Query, end: str | None) -> Query:
    if end and wanted.newest_first:
        return dataclasses.replace(wanted, after=max(wanted.after, ids.first_id(ids.time_ms(end))))
    return dataclasses.replace(wanted, before=ids.following(end)) if end else wanted


def _suspects(staged: StagedQuery) -> Iterator[_Suspect]:
    """What to look for before the stages, and after each of them."""
    for depth, condition in enumerate([staged.condition, *(stage.condition for stage in staged.stages)]):
        if tests := unreadable_tests(condition):
            stages = tuple(replace(stage, condition=lenient(stage.condition)) for stage in staged.stages)
            yield _Suspect(StagedQuery(lenient(staged.condition), stages), depth, tests)


def _search(
    client: Client,
    wanted: Query,
    suspects: Iterable[_Suspect],
    must_end: Callable[[], bool],
    hint_for: Callable[[Unreadable, str], str],
) -> str:
    """The hint for the newest unreadable value in the range; "" if there is none, or if no node answers."""
    ends_s = time.monotonic() + SEARCH_S
    for staged, depth, tests in suspects:
        search = Search.of(_narrowed(staged, depth, Or(tuple(tests.values()))))
        if len(search.tree) > TREE_CHARACTERS or must_end():
            return ""
        request = replace(wanted.request(1), search=search, newest_first=True)
        with suppress(ServiceError, CostlyQueryError), DividedScan(client, request, Page, wanted=1) as scan:
            for page in scan:
                if page.entries:
                    earlier = Search.of(replace(staged, stages=staged.stages[:depth]))
                    entry = with_extracted(page.entries[0], earlier, client.scheduler)
                    example = _value_in(DecodedMessage(entry.msg, entry.fields, entry.topic), tests)
                    return hint_for(*example) if example else ""
                if page.next and (time.monotonic() >= ends_s or must_end()):
                    return f"Messages before {ids.time_text(page.next)} were not checked for unreadable values."
    return ""


def _narrowed(staged: StagedQuery, depth: int, condition: Condition) -> StagedQuery:
    """The query with a further condition after `depth` stages."""
    if not depth:
        return replace(staged, condition=And((condition, staged.condition)))
    stages = list(staged.stages)
    stages[depth - 1] = replace(stages[depth - 1], condition=And((condition, stages[depth - 1].condition)))
    return replace(staged, stages=tuple(stages))


def _value_in(message: DecodedMessage, tests: dict[Unreadable, Condition]) -> tuple[Unreadable, str] | None:
    for term, test in tests.items():
        if message.satisfies(test):
            return term, next(filter(term.accepts, message.values_of(term.subject).values()))
    return None


def _described(term: Unreadable, value: str) -> str:
    shown = json.dumps(value[:EXAMPLE_CHARACTERS], ensure_ascii=not value.isprintable())
    return f"values of {_NAMES.get(term.subject, term.subject)} that are not {_PLURALS[term.kind]}, such as {shown}"
