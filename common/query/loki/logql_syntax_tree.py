"""The syntax tree of a log query in LogQL. Facades send its stages to the nodes."""

import operator
from typing import Literal

from msgspec import Struct

from common.query.conditions.condition_tree import RELATIONS

Comparison = Literal["==", "!=", "<", "<=", ">", ">="]
COMPARISONS = {"==": operator.eq, "!=": operator.ne, **RELATIONS}


class Node(Struct, frozen=True, array_like=True, tag=True):
    """A node of the tree."""


class LabelMatcher(Node, frozen=True):
    """`app="web"`, in a selector or as a label filter. A regular expression must match the whole value."""

    label: str
    operator: Literal["=", "!=", "=~", "!~"]
    value: str


class NumberFilter(Node, frozen=True):
    """`status >= 500` or `took > 1s`. `value` is a text that `values.number_and_unit_parsing` reads as a `kind`.

    A pushed line whose value cannot be converted passes, and gets an error. If it `is_strict`, it is rejected instead.
    """

    label: str
    operator: Comparison
    kind: Literal["number", "duration", "size"]
    value: str
    is_strict: bool = False


class FilterGroup(Node, frozen=True):
    """Label filters that are joined by `and` or by `or`."""

    operator: Literal["and", "or"]
    operands: "tuple[LabelFilter, ...]"


LabelFilter = LabelMatcher | NumberFilter | FilterGroup


class LineFilter(Node, frozen=True):
    """`|= "a" or "b"`: the line has one of the values. With `!=` and `!~` it has none of them."""

    operator: Literal["|=", "!=", "|~", "!~"]
    values: tuple[str, ...]

    @property
    def is_negated(self) -> bool:
        return self.operator.startswith("!")

    @property
    def is_regex(self) -> bool:
        return self.operator.endswith("~")


class FieldParser(Node, frozen=True):
    """`| json` or `| logfmt`. `paths` has each label of `| json code="response.status"`, with the keys to its value."""

    kind: Literal["json", "logfmt"]
    paths: tuple[tuple[str, tuple[str, ...]], ...] = ()
    keeps_empty: bool = False  # `| logfmt --keep-empty`


class TextParser(Node, frozen=True):
    """`| regexp "…"` or `| pattern "…"`."""

    kind: Literal["regexp", "pattern"]
    expression: str


class Placeholder(Node, frozen=True):
    """`{{.label}}` in a template; `{{__line__}}` if `label` is None."""

    label: str | None


Template = tuple[str | Placeholder, ...]
SAME_LINE = (Placeholder(None),)


class LineFormat(Node, frozen=True):
    """`| line_format "{{.method}} {{.path}}"`."""

    template: Template


class LabelFormat(Node, frozen=True):
    """`| label_format new=old, other="{{.a}}"`: each label, with the label that is renamed to it or with a template."""

    assignments: tuple[tuple[str, str | Template], ...]


class Drop(Node, frozen=True):
    """`| drop a, b="x"`."""

    labels: tuple[str | LabelMatcher, ...]


class Keep(Node, frozen=True):
    """`| keep a, b="x"`."""

    labels: tuple[str | LabelMatcher, ...]


class Decolorize(Node, frozen=True):
    """`| decolorize`."""


PipelineStage = (
    LineFilter | LabelFilter | FieldParser | TextParser | LineFormat | LabelFormat | Drop | Keep | Decolorize
)


class LogQuery(Node, frozen=True):
    """A selector with its pipeline."""

    selector: tuple[LabelMatcher, ...]
    stages: tuple[PipelineStage, ...] = ()


def changes_line(stage: PipelineStage) -> bool:
    return isinstance(stage, LineFormat | Decolorize)


def names_in(choices: tuple[str | LabelMatcher, ...]) -> list[str]:
    """The labels that `drop` or `keep` names, with or without a value."""
    return [choice if isinstance(choice, str) else choice.label for choice in choices]
