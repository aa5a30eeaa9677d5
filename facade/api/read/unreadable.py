"""Warns of values that a comparison or a statistic cannot read, and therefore leaves out.

A second search looks for one example, because the first may be answered from indexes without meeting any value. For a
field of JSON numbers, or one with few values, the indexes answer the second search too.
"""

import json
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress

from msgspec.structs import replace

from common.errors import CostlyQueryError, ServiceError
from common.protocol.messages import Page
from common.protocol.search import TREE_CHARACTERS, Search, staged_of
from common.query import quantities, tree
from common.query.message import DecodedMessage
from common.query.sources import SUBJECTS
from common.query.stages import StagedQuery
from common.query.text import composed
from common.query.tree import And, Builtin, Condition, Not, Or, Subject, Unreadable
from facade.api.query import Query
from facade.api.read.presenter import with_extracted
from facade.client.client import Client
from facade.client.scans import DividedScan

SEARCH_S = 2.0  # limit on looking for an example; without one there is no hint
EXAMPLE_CHARACTERS = 60

_NAMES: dict[Subject, str] = {subject: name for name, subject in SUBJECTS.items()}
_NAMES |= {Builtin.TEXT: "msg", Builtin.TOPIC: "@topic"}
_PLURALS = {"number": "numbers", "duration": "durations", "size": "sizes", "address": "IP addresses"}


def for_comparisons(client: Client, wanted: Query, must_end: Callable[[], bool]) -> str:
    """The hint for a value that no comparison can read, in a message that the other conditions allow; else ""."""
    staged = staged_of(wanted.search)
    if not (example := _example(client, wanted, _suspects(staged), must_end)):
        return ""
    term, value = example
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


def for_statistics(client: Client, wanted: Query, field: str, must_end: Callable[[], bool]) -> str:
    """The hint for a match whose field is no number; else ""."""
    staged = staged_of(wanted.search)
    suspect = staged, len(staged.stages), [And((Unreadable(composed(field), "number"),))]
    if not (example := _example(client, wanted, iter([suspect]), must_end)):
        return ""
    term, value = example
    hint = f"The statistics leave out {_described(term, value)}."
    for function, read in (("seconds", quantities.seconds), ("bytes", quantities.size)):
        if read(value) is not None:
            return f"{hint} A table reads units: | stats sum({function}({field}))."
    return hint


# A query, a number of its stages, and tests to apply after those. Each test begins with an Unreadable term.
_Suspect = tuple[StagedQuery, int, list[And]]


def _suspects(staged: StagedQuery) -> Iterator[_Suspect]:
    """What to look for before the stages, and after each of them."""
    stages = tuple(replace(stage, condition=_lenient(stage.condition)) for stage in staged.stages)
    lenient = StagedQuery(_lenient(staged.condition), stages)
    for depth, condition in enumerate([staged.condition, *(stage.condition for stage in staged.stages)]):
        tests = defaultdict[Subject, list[Condition]](list)
        used = [term for term, _ in tree.terms(condition)]
        for unreadable in dict.fromkeys(filter(None, map(_unreadable_for, used))):
            tests[unreadable.subject].append(unreadable)
        for term in used:
            if isinstance(term, tree.Equals) and term.subject in tests:  # the query deals with this value
                tests[term.subject].append(Not(term))
        if tests:
            yield lenient, depth, [And(tuple(operands)) for operands in tests.values()]


def _unreadable_for(condition: Condition | tree.Term) -> Unreadable | None:
    match condition:
        case tree.Compare(subject):
            return Unreadable(subject, "number")
        case tree.CompareQuantity(subject, kind=kind):
            return Unreadable(subject, kind)
        case tree.InNetwork(subject):
            return Unreadable(subject, "address")
    return None


def _lenient(condition: Condition, *, is_positive: bool = True) -> Condition:
    """The condition, except that no message fails it because of an unreadable value."""
    match condition:
        case And(operands) | Or(operands):
            return type(condition)(tuple(_lenient(operand, is_positive=is_positive) for operand in operands))
        case Not(operand):
            return Not(_lenient(operand, is_positive=not is_positive))
    return Or((condition, unreadable)) if is_positive and (unreadable := _unreadable_for(condition)) else condition


def _example(
    client: Client, wanted: Query, suspects: Iterator[_Suspect], must_end: Callable[[], bool]
) -> tuple[Unreadable, str] | None:
    """An unreadable value in the range, with the term that has found it."""
    ends_s = time.monotonic() + SEARCH_S
    for staged, depth, tests in suspects:
        search = Search.of(_narrowed(staged, depth, Or(tuple(tests))))
        if len(search.tree) > TREE_CHARACTERS or must_end():
            return None
        request = replace(wanted.request(1), search=search, newest_first=True)
        with suppress(ServiceError, CostlyQueryError), DividedScan(client, request, Page, wanted=1) as scan:
            for page in scan:
                if page.entries:
                    earlier = Search.of(replace(staged, stages=staged.stages[:depth]))
                    entry = with_extracted(page.entries[0], earlier, client.scheduler)
                    return _value_in(DecodedMessage(entry.msg, entry.fields, entry.topic), tests)
                if time.monotonic() >= ends_s or must_end():
                    return None
    return None


def _narrowed(staged: StagedQuery, depth: int, condition: Condition) -> StagedQuery:
    """The query with a further condition after `depth` stages."""
    if not depth:
        return replace(staged, condition=And((condition, staged.condition)))
    stages = list(staged.stages)
    stages[depth - 1] = replace(stages[depth - 1], condition=And((condition, stages[depth - 1].condition)))
    return replace(staged, stages=tuple(stages))


def _value_in(message: DecodedMessage, tests: list[And]) -> tuple[Unreadable, str] | None:
    for test in tests:
        if isinstance(term := test.operands[0], Unreadable) and message.satisfies(test):
            return term, next(filter(term.accepts, message.values_of(term.subject).values()))
    return None


def _described(term: Unreadable, value: str) -> str:
    shown = json.dumps(value[:EXAMPLE_CHARACTERS], ensure_ascii=not value.isprintable())
    return f"values of {_NAMES.get(term.subject, term.subject)} that are not {_PLURALS[term.kind]}, such as {shown}"
