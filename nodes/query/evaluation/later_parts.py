"""Keeps the later parts of long entries out of counts, statistics, tables and the tallies of rules.

`common.query.conditions.counting_entries` says which of them count nevertheless. Few batches have any part, and all
others pass unchanged, so indexes still answer for them.
"""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query.conditions import counting_entries
from common.query.conditions.condition_tree import EVERYTHING, Builtin, Condition, Subject, subjects
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.grouping.group_by_dimensions import RECORD_KEY, RECORD_KIND, TEXT
from common.query.pipelines import expressions
from common.query.pipelines.expressions import Aggregate, Arithmetic, Formula, Value
from common.query.pipelines.pipeline_plans import on_messages
from common.query.protocol.search import staged_of
from common.query.protocol.summary_requests import Classify, Count, Sample, ScanRequest, Survey
from common.query.protocol.tables import Tabulate, decoded_plan
from common.query.stages.base import RowStage, Stage
from common.query.stages.math import Math
from common.query.stages.stats import Stats
from common.query.stages.where import Where
from nodes.query.evaluation.filters import Evaluator
from nodes.storage.arrow_batch_exports import Batch

# LogQL counts the sizes that it adds up, to tell whether a window has any.
_OF_ALL_SIZES = ("sum", "rate", "count", "max")


def counted_by(request: ScanRequest | Tabulate) -> Condition:
    """Return the condition that the matches of a request must also meet to count."""
    filters = []
    if isinstance(request, Sample):
        filters = [staged_of(request.selection).conditions]
    elif isinstance(request, Tabulate):
        stages = on_messages(decoded_plan(request.plan).stages)
        filters = [stage.condition for stage in stages if isinstance(stage, Where)]
    return counting_entries.counted(request.search, groups_of(request), filters)


def groups_of(request: ScanRequest | Tabulate) -> Sequence[Subject]:
    """Return what a request groups its matches by."""
    match request:
        case Count():
            return (*request.by, *request.group)
        case Survey():
            return [request.name]
        case Classify(kinds=True):
            return [RECORD_KEY]
        case Tabulate():
            stages = on_messages(decoded_plan(request.plan).stages)
            return [dimension.value.source for stage in stages if isinstance(stage, Stats) for dimension in stage.by]
    return ()


def counting(batch: Batch, matches: pa.Array, counted: Condition, budget: TimeBudget) -> pa.Array:
    """Return a mask of those `matches` in a stored batch that count."""
    return pc.and_(matches, Evaluator(batch, batch.index, budget, 0).evaluate(counted, matches))


def further_parts(stages: Sequence[Stage]) -> dict[Aggregate, Condition]:
    """Return the aggregates of a table's first `stats` that also take parts which do not count, and which parts.

    `sum(len(msg))` takes all, also if a `math` has given that size a name or another unit. `count() if (deadlock)`
    takes those that have this word.
    """
    sizes: set[Subject] = set()  # the names of the computed fields that have a size
    tested: set[Subject] = set()
    for stage in stages:
        if isinstance(stage, Stats):
            return _further_parts_of(stage, sizes, tested)
        if not isinstance(stage, RowStage):
            break
        if isinstance(stage, Where):
            tested.update(subjects(stage.condition))
        if isinstance(stage, Math) and _is_size(stage.formula, sizes):
            sizes.add(stage.name)
        else:
            sizes.difference_update(stage.writes())
    return {}


def _further_parts_of(stats: Stats, sizes: set[Subject], tested: set[Subject]) -> dict[Aggregate, Condition]:
    is_by_kind = any(dimension.value.source in (RECORD_KEY, RECORD_KIND) for dimension in stats.by)
    parts: dict[Aggregate, Condition] = {}
    for aggregate in stats.aggregates:
        # A condition on the size may drop an entry's first part, and a mean would then divide by too few entries.
        is_whole_mean = aggregate.function == "mean" and sizes.isdisjoint({*tested, *subjects(aggregate.condition)})
        needs_all = is_whole_mean or aggregate.function in _OF_ALL_SIZES
        if needs_all and aggregate.value and _is_size(aggregate.value, sizes):
            parts[aggregate] = EVERYTHING
        elif not is_by_kind and (with_word := counting_entries.by_own_text(aggregate.condition)):
            parts[aggregate] = with_word
    return parts


def _is_size(formula: Formula, sizes: set[Subject]) -> bool:
    if isinstance(formula, Arithmetic):
        values = [part for part in expressions.parts_of(formula) if isinstance(part, Value)]
        return bool(values) and all(_is_size(value, sizes) for value in values)
    if not isinstance(formula, Value):
        return False
    is_length_of_text = formula.function == "len" and formula.source in (Builtin.TEXT, TEXT)
    is_length_of_line = formula.function == "length"  # Only LogQL has this function.
    return is_length_of_text or is_length_of_line or formula.source in sizes
