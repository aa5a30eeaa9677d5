"""The stage `top`, which lists the most frequent values of a field, as in `| top 3 path`."""

from common.query.conditions.condition_tree import EVERYTHING, And, Contains
from common.query.pipelines.column_types import SortKey
from common.query.pipelines.expressions import Aggregate
from common.query.stages.limit import Limit, LimitBy
from common.query.stages.sort import Sort
from common.query.stages.stats import Stats, parse_dimensions
from common.query.stages.where import Where
from common.query.syntax.stage_arguments import StageParser

ROWS = 10  # without a number


class Top(Stats, frozen=True):
    """Stands for `stats`, `where`, `sort` and `limit`. A plan has only those."""

    keyword = "top"
    usage = "top N NAME, …"
    summary = "lists the most frequent values with their `count`, by default 10, and leaves out rows without a value"
    example = "| top 3 path"
    continuations = "a comma"

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        """Parse `N NAME, ...`, and add the equivalent stages `stats`, `where`, `sort` and `limit`.

        With a time step, the limit applies within each step.
        """
        number = parser.take(r"([0-9]{1,12})(?![^\s|])\s*")
        rows = int(number[1]) if number else ROWS
        if parser.schema.is_grouped:  # Each group would count once, which looks like a ranking, but is none.
            parser.fail("top counts messages; after stats, use sort and limit", "| sort n desc | limit 10")
        by = parse_dimensions(parser, needs_by=False)
        parser.add(Stats((Aggregate("count", "count", None, EVERYTHING, ""),), by))

        # Drop the groups that lack a value: containing "" means that the value exists.
        step = parser.schema.step_column
        has_values = tuple(Contains(dimension.name, "") for dimension in by if dimension.name != step)
        parser.add(Where(And(has_values)))

        most_frequent = SortKey("count", descending=True)
        if step:
            parser.add(Sort((SortKey(step), most_frequent)))
            parser.add(LimitBy(rows, (step,)))
        else:
            parser.add(Sort((most_frequent,)))
            parser.add(Limit(rows))
