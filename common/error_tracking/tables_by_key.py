"""Lets a table group by the keys of kinds, which no query can spell, instead of their display texts."""

from msgspec.structs import replace

from common.query.grouping.group_by_dimensions import RECORD_KEY, RECORD_KIND
from common.query.pipelines.expressions import Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.stages.stats import Stats


def with_kind_keys(plan: Plan) -> Plan:
    """If a plan begins with `stats ... by @record(kind)`, put the key of each kind into that column."""
    stats, *others = plan.stages
    if not isinstance(stats, Stats):
        return plan
    by = tuple(Dimension(by.name, Value(RECORD_KEY)) if by.name == RECORD_KIND else by for by in stats.by)
    return replace(plan, stages=(replace(stats, by=by), *others))
