"""Counts the matches of a part from one of its cubes, without reading a row.

A cube has some hundred combinations, for which a call to Arrow costs more than the work. So a set of them is an integer
with one byte for each, and a term is evaluated by `bytes.translate`.
"""

import functools
import itertools
import operator
from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

from common.protocol.search import Search, condition_of
from common.query import tree
from common.query.dimensions import LEVEL, TEXT, TOPIC, characters_of, is_field, key_of, shaped_field
from common.query.reducers.summaries import VALUE_CHARACTERS
from common.query.sources import SUBJECTS
from common.query.tree import Builtin
from common.query.value_shapes import shape_of
from common.topics import shown_name
from nodes.query import pruning, sources
from nodes.storage.segments.index.layout import Cube
from nodes.storage.segments.index.parts import PartIndex

KEPT_PARTS = 2_048  # limit on the parts whose counts are cached; a table may cover any number


class StepMatches(NamedTuple):
    """The matches that a part has in one step of time, and how many of them are in each group."""

    messages: int
    groups: dict[str, int]


class CubeCounter:
    """Counts the matches of one search from cubes.

    Args:
        step_at: returns the start and the end of the step that contains a time.
        by, group: as in Count.
        truncates: False keeps whole values in the keys of `group`.
    """

    def __init__(
        self,
        search: Search,
        step_at: Callable[[int], tuple[int, int]],
        *,
        by: Sequence[tree.Subject] = (),
        group: Sequence[str] = (),
        truncates: bool = True,
    ) -> None:
        self._step_at, self._group, self._truncates = step_at, group, truncates
        self._condition = condition_of(search)
        terms = [term for term, _ in tree.terms(self._condition)]
        self._by = [SUBJECTS.get(name, name) if isinstance(name, str) else name for name in by]
        self._subjects = {*(term.subject for term in terms), *self._by, *map(_subject_of, group)}
        self._fields = [subject for subject in self._subjects if isinstance(subject, str)]
        self._sources = self._subjects.intersection(SUBJECTS.values())
        self._is_possible = (
            pruning.uses_indexes(search)
            and all(map(pruning.is_cheap, terms))
            and not any(isinstance(term, tree.IsNumber) for term in terms)  # a cube knows no types
            and self._subjects.isdisjoint((Builtin.TEXT, Builtin.ANY_TEXT))
            and all(map(str.isascii, self._fields))
        )
        self._counted: dict[PartIndex, list[tuple[int, StepMatches]] | None] = {}

    def steps(self, part: PartIndex) -> list[tuple[int, StepMatches]] | None:
        """(start, matches) for each step, counted over the whole part; None if no cube can answer the request."""
        if len(counted := self._counted) > KEPT_PARTS:
            counted = self._counted = {}  # other threads may still use the old one
        if self._is_possible and part not in counted:
            fields = [name for name in self._fields if not part.lacks(name)]
            found = part.cube(fields + [name for source in self._sources for name in sources.fields_in(part, source)])
            if Builtin.LEVEL in self._subjects and not part.has_current_levels():
                found = None
            if found and any(sources.needs_texts(part, source) for source in self._sources):
                found = None
            counted[part] = found and self._count(*found, part.topic)
        return counted.get(part)

    def _count(self, names: list[str], cube: Cube, topic: str) -> list[tuple[int, StepMatches]] | None:
        stops, end_ms = dict[int, int](), 0  # the index at which the combinations of each step end
        for first_ms, last_ms, stop in cube.cells:
            if first_ms >= end_ms:
                begin_ms, end_ms = self._step_at(first_ms)
            if last_ms >= end_ms:
                return None
            stops[begin_ms] = stop
        axes: list[tree.Subject] = [Builtin.LEVEL, *names, Builtin.TOPIC]
        cube = Cube(
            cube.cells, [*cube.values, [shown_name(topic)]], [*cube.codes, bytes(len(cube.counts))], cube.counts
        )
        for source in self._sources:
            if not (derived := sources.axis(source, names, cube)):
                return None
            axes.append(source)
            cube.values.append(derived[0])
            cube.codes.append(derived[1])
        by_axes = [axes.index(subject) for subject in dict.fromkeys(self._by) if subject in axes]
        matches = _select(self._condition, axes, cube).to_bytes(len(cube.counts))
        keys = _keys(cube, axes, self._group, truncates=self._truncates)
        steps, start = [], 0
        for begin_ms, stop in stops.items():
            within = matches[start:stop]
            if messages := sum(itertools.compress(cube.counts[start:stop], within)):
                groups = _groups(cube, list(itertools.compress(range(start, stop), within)), by_axes) if by_axes else {}
                for index in itertools.compress(range(start, stop), within) if keys else ():
                    groups[keys[index]] = groups.get(keys[index], 0) + cube.counts[index]
                steps.append((begin_ms, StepMatches(messages, groups)))
            start = stop
        return steps


def _subject_of(dimension: str) -> tree.Subject:
    """What the values of a dimension are made of."""
    if is_field(dimension):
        return SUBJECTS.get(dimension, dimension)
    if dimension == LEVEL:
        return Builtin.LEVEL
    if dimension == TOPIC:
        return Builtin.TOPIC
    return name if (name := shaped_field(dimension)) not in ("", TEXT) else Builtin.TEXT


def _keys(cube: Cube, axes: list[tree.Subject], dimensions: Sequence[str], *, truncates: bool) -> list[str]:
    """The key of the group of each combination; none without dimensions."""
    columns = []
    for name in dimensions:
        if (subject := _subject_of(name)) in axes:
            axis, length = axes.index(subject), characters_of(name) if truncates else None
            values = map(shape_of, cube.values[axis]) if shaped_field(name) else cube.values[axis]
            parts = [*(key_of([value[:length]]) for value in values), key_of([None])]
            columns.append([parts[code] for code in cube.codes[axis]])
        else:
            columns.append([key_of([None])] * len(cube.counts))
    return list(map("".join, zip(*columns, strict=True)))


def _select(condition: tree.Condition, axes: list[tree.Subject], cube: Cube) -> int:
    """The combinations that meet a condition. A subject that is not among the axes is absent."""
    match condition:
        case tree.And((operand,)):
            return _select(operand, axes, cube)
        case tree.And(operands):
            everything = int.from_bytes(b"\1" * len(cube.counts))
            return functools.reduce(operator.and_, (_select(operand, axes, cube) for operand in operands), everything)
        case tree.Or(operands):
            return functools.reduce(operator.or_, (_select(operand, axes, cube) for operand in operands), 0)
        case tree.Not(operand):
            return _select(tree.EVERYTHING, axes, cube) ^ _select(operand, axes, cube)
    if condition.subject not in axes:
        return 0
    axis = axes.index(condition.subject)
    accepted = bytes(map(condition.accepts, cube.values[axis]))
    return int.from_bytes(cube.codes[axis].translate(accepted.ljust(256, b"\0")))


def _groups(cube: Cube, chosen: list[int], axes: list[int]) -> dict[str, int]:
    """The messages of some combinations by their first value on some axes, as `aggregates.groups` would count them."""
    groups = Counter[str]()
    for axis in axes:
        values, codes, counts = cube.values[axis], cube.codes[axis], [0] * (len(cube.values[axis]) + 1)
        for index in chosen:
            counts[codes[index]] += cube.counts[index]
        for value, count in zip(values, counts, strict=False):
            if value and count:
                groups[value[:VALUE_CHARACTERS]] += count
        chosen = [index for index in chosen if codes[index] == len(values)] if axis != axes[-1] else []
    return groups
