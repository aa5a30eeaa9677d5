"""The syntax tree of metric queries; log queries are in `common.query.loki.logql_syntax_tree`.

Both have only the supported constructs. `facade.loki.logql.parser` refuses the others.
"""

from typing import Literal

from common.errors import RequestError
from common.query.loki.logql_syntax_tree import Comparison, LogQuery, Node

BinaryOperator = Literal["+", "-", "*", "/", "%", "^", "or", "and", "unless"] | Comparison
LineFunction = Literal["count_over_time", "rate", "bytes_over_time", "bytes_rate", "absent_over_time"]
UnwrapFunction = Literal[
    "rate",
    "sum_over_time",
    "avg_over_time",
    "min_over_time",
    "max_over_time",
    "quantile_over_time",
    "stddev_over_time",
    "stdvar_over_time",
    "first_over_time",
    "last_over_time",
    "absent_over_time",
]
VectorFunction = Literal[
    "sum", "count", "avg", "min", "max", "stddev", "stdvar", "topk", "bottomk", "sort", "sort_desc"
]


class UnsupportedError(RequestError):
    """Raised for a construct of LogQL that Threefold does not have."""

    def __init__(self, construct: str, advice: str = "") -> None:
        super().__init__(f"{construct} is not supported" + (advice and f"; {advice}"))


class Unwrap(Node, frozen=True):
    """`| unwrap size`, `| unwrap duration(took)` or `| unwrap bytes(size)`."""

    label: str
    unit: Literal["", "seconds", "bytes"] = ""


class LabelGrouping(Node, frozen=True):
    """`by (a, b)` or `without (a, b)`."""

    labels: tuple[str, ...]
    without: bool = False


class RangeAggregation(Node, frozen=True):
    """`rate({…}[5m] offset 1h)`. The label filters after `unwrap` are the last stages of `log`."""

    function: LineFunction | UnwrapFunction
    log: LogQuery
    range_ms: int
    offset_ms: int = 0
    unwrap: Unwrap | None = None
    quantile: float | None = None
    grouping: LabelGrouping | None = None


class VectorAggregation(Node, frozen=True):
    """`sum by (a) (…)`. Only `topk` and `bottomk` have `k`, which is at least 1."""

    function: VectorFunction
    operand: "MetricQuery"
    grouping: LabelGrouping | None = None
    k: int | None = None


class LabelReplacement(Node, frozen=True):
    """`label_replace(…, "label", "template", "source", "expression")`."""

    operand: "MetricQuery"
    label: str
    template: str
    source: str
    expression: str


class Matching(Node, frozen=True):
    """`on (a) group_left (b)`: the vector matching of a binary operation.

    Attributes:
        key: the labels on which series are joined. `on` is like `by`, and `ignoring` is like `without`.
        many: the "many" side of a many-to-one or one-to-many join; "" for one-to-one.
        included: the labels that a result copies from the "one" side.
    """

    key: LabelGrouping = LabelGrouping((), without=True)
    many: Literal["", "left", "right"] = ""
    included: tuple[str, ...] = ()


class BinaryOperation(Node, frozen=True):
    """`a / b`, or `a > bool b` with `is_bool`."""

    operator: BinaryOperator
    left: "MetricQuery"
    right: "MetricQuery"
    is_bool: bool = False
    matching: Matching = Matching()


class Scalar(Node, frozen=True):
    """A number, or the result of operators on numbers."""

    value: float


class Vector(Node, frozen=True):
    """`vector(1)`: one series without labels."""

    value: float


MetricQuery = RangeAggregation | VectorAggregation | LabelReplacement | BinaryOperation | Scalar | Vector
Query = LogQuery | MetricQuery
