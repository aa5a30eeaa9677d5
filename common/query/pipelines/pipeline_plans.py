"""Defines the two types of pipeline that facades build from a query and nodes run.

A StagedQuery is a search: it finds messages, and its stages change their fields. A Plan turns the messages of a search
into a table. A *subject* is what a term or a stage reads, such as a field or the text.
"""

import functools
import operator
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Annotated, ClassVar

from msgspec import Meta

from common.query import stages as registry
from common.query.conditions.condition_tree import And, Builtin, Condition, Expression, Subject, subjects
from common.query.grouping.time_buckets import StepLength, even_ms
from common.query.labels.loki_labels import extracted_name
from common.query.pipelines.column_types import NOW, PlanNode, Schema
from common.query.stages.base import RowStage, Stage
from common.query.stages.where import Where

SEARCH_STAGES = 8  # limit on the stages of a search, besides its filters
STAGES = 64  # limit on the stages of a plan

if TYPE_CHECKING:
    AnyStage = Stage
    AnyRowStage = RowStage
else:  # msgspec decodes a union of structs by their tags
    AnyStage = functools.reduce(operator.or_, registry.all_classes())
    AnyRowStage = functools.reduce(operator.or_, (cls for cls in registry.all_classes() if issubclass(cls, RowStage)))


class StagedQuery(Expression, frozen=True, tag="pipeline"):
    """A search with stages: a condition on the stored message, and the stages for the messages that meet it."""

    condition: Condition
    stages: Annotated[tuple[AnyRowStage, ...], Meta(max_length=STAGES)]

    @property
    def conditions(self) -> Condition:
        """All conditions, to list their terms. They cannot be evaluated without the stages."""
        return And((self.condition, *(condition for stage in self.stages for condition in stage.conditions())))

    def with_conditions(self, rewrite: Callable[[Condition], Condition]) -> "StagedQuery":
        """The same query, in which `rewrite` has replaced the first condition and each filter."""
        stages = (Where(rewrite(stage.condition)) if isinstance(stage, Where) else stage for stage in self.stages)
        return StagedQuery(rewrite(self.condition), tuple(stages))

    @property
    def is_too_long(self) -> bool:
        return sum(not isinstance(stage, Where) for stage in self.stages) > SEARCH_STAGES


class Plan(PlanNode, frozen=True):
    """The stages after a search. The constructor raises ValueError unless they make a table.

    Attributes:
        step_ms, tz: the steps of the dimension TIME, as in `grouping.time_buckets.step_at`; "" is UTC. A Stats
        groups by
            time only if it has that dimension.
        phases_ms: if there are any, steps start at these times after each multiple of `step_ms` instead, in UTC.
    """

    includes_ends: ClassVar[bool] = False

    stages: Annotated[tuple[AnyStage, ...], Meta(max_length=STAGES)]
    step_ms: StepLength = 1
    tz: Annotated[str, Meta(max_length=64)] = ""
    phases_ms: Annotated[tuple[Annotated[int, Meta(ge=0, lt=2**48)], ...], Meta(max_length=2)] = ()

    def __post_init__(self) -> None:
        if self.phases_ms and not even_ms(self.step_ms):
            raise ValueError("phases need steps of one length")
        if self.schema().is_open:
            raise ValueError("a table needs a stage that names its columns")

    def schema(self) -> Schema:
        """The columns after the last stage."""
        return schema_after(self.stages)

    @property
    def reads_clock(self) -> bool:
        return any(NOW in stage.reads() for stage in self.stages)

    @property
    def needs_start(self) -> bool:
        """True if the query needs a start time, because a stage such as `rate` uses the length of the whole range."""
        schema = Schema()
        for stage in self.stages:
            stage.advance(schema)
            if stage.uses_range() and not schema.step_column:
                return True
        return False


class WindowPlan(Plan, frozen=True):
    """A plan whose steps include their end instead of their start, as the windows of LogQL do.

    That moves only the messages whose ids have no fraction of a millisecond. Only row stages may precede its Stats.
    """

    includes_ends: ClassVar[bool] = True


def schema_after(stages: Iterable[Stage]) -> Schema:
    """The schema of messages that have passed some stages; raises ValueError if one cannot stand where it does."""
    schema = Schema()
    for stage in stages:
        stage.advance(schema)
    return schema


def on_messages(stages: Iterable[Stage]) -> Iterator[Stage]:
    """Yield the leading stages that work on whole messages, up to and including the first that fixes the columns."""
    schema = Schema()
    for stage in stages:
        if not schema.is_open:
            return
        yield stage
        stage.advance(schema)


def is_changed(subject: Subject, stages: Sequence[Stage]) -> bool:
    """True if a subject no longer has its stored values after some stages."""
    if subject is Builtin.LEVEL:
        return any(stage.changes_level for stage in stages)
    return isinstance(subject, str) and any(stage.changes(extracted_name(subject)) for stage in stages)


def stored_subjects(stages: Sequence[Stage]) -> Iterator[Subject]:
    """What some stages read of the stored messages, and not of the results of earlier stages."""
    for index, stage in enumerate(stages):
        yield from (subject for subject in stage.reads() if not is_changed(subject, stages[:index]))


def combined(queries: Iterable[Condition | StagedQuery]) -> Condition | StagedQuery:
    """One query for the messages that all of several queries find.

    The queries without stages are applied last, so they can test the fields that the others make.

    Conditions on what no stage changes are moved before all stages, where indexes serve them.
    """
    first: list[Condition] = []
    stages: list[RowStage] = []

    def add_filter(condition: Condition) -> None:
        """Put each conjunct of a condition before all stages if none changes what it tests, and else at the end."""
        for operand in required_conditions(condition):
            if not any(is_changed(subject, stages) for subject in subjects(operand)):
                first.append(operand)
            elif isinstance(stages[-1], Where):  # Consecutive filters become one.
                stages[-1] = Where(And((*required_conditions(stages[-1].condition), operand)))
            else:
                stages.append(Where(And((operand,))))

    for query in sorted(queries, key=lambda query: not isinstance(query, StagedQuery)):
        if not isinstance(query, StagedQuery):
            add_filter(query)
            continue
        add_filter(query.condition)
        for stage in query.stages:
            if isinstance(stage, Where):
                add_filter(stage.condition)
            else:
                stages.append(stage)
    return StagedQuery(And(tuple(first)), tuple(stages)) if stages else And(tuple(first))


def required_conditions(condition: Condition) -> Iterator[Condition]:
    """Yield the operands of a condition's nested ANDs, each of which must hold. Any other condition yields itself."""
    if isinstance(condition, And):
        for operand in condition.operands:
            yield from required_conditions(operand)
    else:
        yield condition
