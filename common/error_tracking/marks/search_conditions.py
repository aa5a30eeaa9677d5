"""Builds search conditions that select the messages to which marks can apply.

A mark (a decision to ignore or resolve a kind of error) has a *scope*, which is one service in one topic.
"""

import re
from collections.abc import Iterable

from common.error_tracking.marks.mark_limits import DIMENSION_OF
from common.protocol.search import Search
from common.query.conditions.condition_tree import (
    ERROR_DIMENSIONS,
    RECORD_SPELLINGS,
    And,
    Condition,
    Not,
    Or,
    Subject,
    subjects,
)
from common.query.grouping.group_by_dimensions import ENVIRONMENT, RECORD_KIND, RECORD_VALUES, VALUE_CHARACTERS
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.protocol.search import encoded_search, staged_of
from common.query.records.derived_record_values import FIELDS
from common.query.stages.where import Where
from common.query.syntax.parser import parse
from common.query.syntax.quoting import quoted


def value_term(name: str, value: str | None) -> str:
    """Build the query term that selects one value, such as `@service="shop"`. For None, it is `-@service=*`.

    Counts and marks truncate values to VALUE_CHARACTERS. So a value of that length may be incomplete, and is searched
    for as a prefix.
    """
    equals = " = " if name in RECORD_VALUES else "="
    if value is None:
        return f"-{name}{equals}*"
    may_be_truncated = len(value) >= VALUE_CHARACTERS
    return f"{name}{equals}{quoted(value[:VALUE_CHARACTERS])}{'*' if may_be_truncated else ''}"


def service_term(service: str | None) -> str:
    return value_term("@service", service)


def exact_service_term(service: str) -> str:
    """Like `service_term`, but it tells `CRON` from `cron`, as marks do."""
    end = "" if len(service) >= VALUE_CHARACTERS else "$"
    escaped = re.sub(r"[^\w\-\x80-\U0010ffff]", lambda match: f"\\x{ord(match[0]):02x}", service)
    return f'@service~"(?-i)^{escaped}{end}"'


def in_services(services: Iterable[str | None]) -> Condition:
    return Or(tuple(staged_of(encoded_search(parse(service_term(service)))).condition for service in services))


def error_condition(kind: str, service: str | None) -> Condition:
    """Build the condition for one error's lines: those of `service` whose kind fits `kind`, as in "user <*> left".

    It selects at least the lines that are affected if somebody ignores or resolves that error.
    """
    kind_search = encoded_search(parse(f"{RECORD_KIND} = {quoted(kind)}"))
    kind_condition = staged_of(kind_search).condition
    return And((in_services([service]), kind_condition))


def narrowed_search(search: Search, condition: Condition) -> Search:
    """Add a condition. It follows the stages, because they may set the service."""
    staged = staged_of(search)
    if staged.stages:
        return encoded_search(StagedQuery(staged.condition, (*staged.stages, Where(condition))))
    return encoded_search(And((staged.condition, condition)))


def without_services(search: Search, services: Iterable[str | None]) -> Search:
    """Narrow a search to the lines of all other services."""
    return narrowed_search(search, Not(in_services(services)))


def limit_named_by(search: Search) -> str | None:
    """Return "caller", "route" or "remote_host" if a search has a condition on that value, to which a mark is limited.

    A condition on `@host` does not limit a mark, because it is a usual way to find an error that all hosts have.
    """
    tested = _tested_names(search)
    names = (name for name, dimension in DIMENSION_OF.items() if name != "host" and dimension in tested)
    return next(names, None)


def names_environment(search: Search) -> bool:
    """Check whether a search has a condition on `@record(environment)`, or on a field from which that is derived.

    If so, a mark that is made from this search may be limited to an environment.
    """
    environment_fields = {ENVIRONMENT, *FIELDS[ENVIRONMENT]}
    return not environment_fields.isdisjoint(_tested_names(search))


def _tested_names(search: Search) -> set[Subject]:
    """Return what the conditions of a search test. Derived values are named as in a query."""
    spellings = RECORD_SPELLINGS | ERROR_DIMENSIONS
    return {spellings.get(subject, subject) for subject in subjects(staged_of(search).conditions)}
