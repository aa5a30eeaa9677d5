"""Defines *readings*: questions about a line pushed through Loki's API, such as "the label `status` after `| json`".

A reading is encoded into the subject of a `labels.loki_labels.Label`, and so travels to the nodes like a field's
name. One search can therefore cover all records: a pushed one gives the result of the reading, and any other one the
value of the label.
"""

import enum
import functools
from collections.abc import Mapping, Sequence
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from common.errors import RequestError
from common.query.loki import filters_to_conditions, label_value_parsing, parsers_to_extract_stages
from common.query.loki.logql_syntax_tree import (
    Drop,
    FieldParser,
    Keep,
    LabelFilter,
    LabelFormat,
    LineFilter,
    NumberFilter,
    PipelineStage,
    TextParser,
    changes_line,
    names_in,
)
from common.query.loki.restoring_pushed_lines import PushedEntry, compact
from common.query.loki.run_pipeline_on_line import ERROR_LABELS, LabelledLine
from common.query.values.text_normalisation import EXTRACTED

STAGES = 200  # limit on the stages of a reading; LogQL's own is lower
YES = "yes"


class Asked(enum.StrEnum):
    """What a reading gives. Sets of labels and of names are JSON."""

    NOTHING = "nothing"
    PASSES = "passes"  # YES if no filter among the stages rejects the line
    LINE = "line"
    LABEL = "label"
    # A label for `unwrap`, by `label_value_parsing.respelled`.
    NUMBER, DURATION, SIZE = "number", "duration", "size"
    ALL_LABELS = "all labels"  # except the error labels
    LABELS_WITH_VALUE = "labels with value"  # also without the empty ones
    STREAM_LABEL = "stream label"  # as a selector sees it
    STREAM = "stream"
    STREAM_NAMES = "stream names"
    IN_CLOCK = "in clock"  # YES if a clock may spell the word that is given as the label; only nodes ask this


class PushReading(Struct, frozen=True, array_like=True):
    """Something about a pushed line. Except for PASSES, it is asked only of lines that pass the stages."""

    asked: Asked
    label: str = ""
    stages: Annotated[tuple[PipelineStage, ...], Meta(max_length=STAGES)] = ()

    @classmethod
    def after(cls, stages: Sequence[PipelineStage], asked: Asked, label: str = "") -> "PushReading":
        """Build the question `asked` about a pushed line after some LogQL stages, omitting the irrelevant ones.

        For example, the label `app` needs no `| json status` before it. Line filters are always left out, because only
        lines that pass them are asked.
        """
        if label and not any(may_change(stage, label) for stage in stages):
            return cls(asked, label)
        if asked is Asked.LINE and not any(map(changes_line, stages)):
            return cls(asked)
        return cls(asked, label, tuple(stage for stage in stages if not isinstance(stage, LineFilter)))

    def encoded(self) -> str:
        return msgspec.json.encode(self).decode()

    def of_entry(self, entry: PushedEntry) -> str | None:  # noqa: PLR0911 (one for each kind)
        """Apply the stages to one line that was pushed through Loki's API, and return what is asked, or None if absent.

        A yes-or-no question gives YES or None.
        """
        # IN_CLOCK asks whether a word may be part of the line's timestamp. It only serves to rule lines out quickly, so
        # YES is always safe.
        if self.asked in (Asked.NOTHING, Asked.IN_CLOCK):
            return YES if self.asked is Asked.IN_CLOCK else None
        line = LabelledLine.of(entry)
        try:
            results = list(map(line.apply, self.stages))
        except RequestError:  # a template has outgrown its limit. The facade says so when it formats this line.
            results = []
        match self.asked:
            case Asked.PASSES:
                return YES if all(results) else None
            case Asked.LINE:
                return line.text
            case Asked.LABEL:
                return line.get(self.label)
            case Asked.NUMBER | Asked.DURATION | Asked.SIZE:
                return label_value_parsing.respelled(self.asked, line.value(self.label))
            case Asked.ALL_LABELS | Asked.LABELS_WITH_VALUE:
                return series_key(line.labels, keeps_empty=self.asked is Asked.ALL_LABELS)
            case Asked.STREAM_LABEL:
                return entry.stream.get(self.label)
            case Asked.STREAM:
                return labels_key(entry.stream)

        # The remaining reading is STREAM_NAMES.
        return compact(sorted(entry.stream))


@functools.lru_cache(maxsize=256)
def decode_reading(encoded: str) -> PushReading:
    """The inverse of `PushReading.encoded`; raises ValueError."""
    return msgspec.json.decode(encoded, type=PushReading)


def labels_key(labels: Mapping[str, str]) -> str:
    """Some labels as a text that is equal for equal labels."""
    return compact(dict(sorted(labels.items())))


def series_key(labels: Mapping[str, str], *, keeps_empty: bool) -> str:
    """`labels_key` for those labels of a line that identify its series."""
    wanted = (name for name, value in labels.items() if name not in ERROR_LABELS and (value or keeps_empty))
    return labels_key({name: labels[name] for name in wanted})


def may_change(stage: PipelineStage, label: str) -> bool:
    """Check whether a stage may add, change or remove a label. False means that it never does, for any line."""
    match stage:
        case FieldParser(paths=paths):
            # Without paths, a parser may make any label.
            made = [name for name, _ in paths]
            return not made or label in (*made, *ERROR_LABELS) or label.removesuffix(EXTRACTED) in made
        case TextParser():
            return not {label, label.removesuffix(EXTRACTED)}.isdisjoint(parsers_to_extract_stages.names_of(stage))
        case LabelFormat(assignments):
            return any(label in assignment for assignment in assignments)
        case Drop(choices):
            return label in names_in(choices)
        case Keep(choices):
            return label not in (*choices, *ERROR_LABELS)

    # Of the other stages, only a comparison of numbers changes labels: it sets the error if it cannot parse a value.
    is_comparison = isinstance(stage, LabelFilter) and NumberFilter in map(type, filters_to_conditions.tests_in(stage))
    return is_comparison and label in ERROR_LABELS
