"""The function `now()`, which gives formulas the current time."""

from common.query.pipelines.column_types import NOW
from common.query.pipelines.expressions import Formula, Value
from common.query.syntax.stage_arguments import FunctionWithSyntax, StageParser


class Now(FunctionWithSyntax):
    """Stands for the name NOW, so that a stored rule gets a new time for each window."""

    name = "now"
    usage = "now()"
    summary = "the present time; in an alert rule with `stats`, the end of the window"
    example = "| stats max(@time) as last by host | where now() - last > 1h"

    def parse(self, _parser: StageParser) -> Formula:
        return Value(NOW)
