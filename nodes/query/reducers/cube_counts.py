"""Counts the matches of a part from one of its cubes, without reading a row.

A cube has some hundred combinations, for which a call to Arrow costs more than the work. So a set of them is an integer
with one byte for each, and a term is evaluated by `bytes.translate`.
"""

import functools
import itertools
import operator
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.protocol.search import Search, condition_of
from common.query import tree
from common.query.dimensions import LEVEL, TEXT, TOPIC, is_field, skeleton_field
from common.query.labels import Label, label_of, may_read_text
from common.query.skeletons import skeleton_of
from common.query.sources import SUBJECTS
from common.query.tree import Builtin
from common.topics import shown_name
from nodes.query import labels, pruning, sources
from nodes.query.pushed import subjects as pushed_subjects
from nodes.storage.index import MINUTE_MS, Cube, PartIndex

KEPT_VALUES = 256  # limit on the values whose results a term keeps; most parts have the same ones
KEPT_PARTS = 2_048  # limit on the parts whose counts are cached; a table may cover any number

Group = tuple[str | None, ...]  # the value of each dimension; None if it is absent
CubeSteps = list[tuple[int, dict[Group, int]]]  # the start of each step that has matches, and their number by group


class CubeCounter:
    """Counts the matches of one search from cubes.

    Args:
        step_at: returns the start and the end of the step that contains a time.
        dimensions: by which matches are grouped.
        includes_ends: as in `common.query.plan.WindowPlan`. The counts may then list a step twice.
    """

    def __init__(
        self,
        search: Search,
        step_at: Callable[[int], tuple[int, int]],
        dimensions: Sequence[str],
        *,
        includes_ends: bool = False,
    ) -> None:
        self._step_at = step_at
        self._includes_ends = includes_ends
        self._dimensions = [(_subject_of(name), bool(skeleton_field(name))) for name in dimensions]
        self._condition = condition_of(search)
        terms = [term for term, _ in tree.terms(self._condition)]
        self._tests = {term: functools.lru_cache(KEPT_VALUES)(term.passes) for term in terms}
        self._subjects = {*(term.subject for term in terms), *map(_subject_of, dimensions)}
        self._labels = list(filter(None, map(label_of, self._subjects)))
        self._fields = [subject for subject in self._subjects if isinstance(subject, str) and not label_of(subject)]
        self._sources = self._subjects.intersection(SUBJECTS.values())
        self._is_possible = (
            pruning.uses_indexes(search)
            and all(map(pruning.is_cheap, terms))
            and not any(isinstance(term, tree.IsNumber) for term in terms)  # a cube knows no types
            and not any(map(may_read_text, self._subjects))
            and all(map(str.isascii, self._fields))
        )
        self._counted: dict[PartIndex, CubeSteps | None] = {}

    def steps(self, part: PartIndex) -> CubeSteps | None:
        """The counts of the whole part; None if no cube can answer the request."""
        if len(counted := self._counted) > KEPT_PARTS:
            counted = self._counted = {}  # other threads may still use the old one
        if self._is_possible and part not in counted:
            found = self._cube_of(part)
            counted[part] = found and self._count(*found)
        return counted.get(part)

    def _cube_of(self, part: PartIndex) -> tuple[list[tree.Subject], Cube] | None:
        """A cube with an axis for each subject that the part has, and the subjects of its axes; None if it has none."""
        needed: list[tree.Subject] = [name for name in self._fields if not part.lacks(name)]
        needed += [name for source in self._sources for name in sources.fields_in(part, source)]
        label_sources: dict[Label, list[tree.Subject]] = {}
        for label in self._labels:
            if (subjects := pushed_subjects.sources_in(part, label)) is None:
                return None
            label_sources[label] = subjects
            needed += subjects
        found = part.cube([name for name in needed if isinstance(name, str)])
        if not found or any(sources.needs_texts(part, source) for source in self._sources):
            return None
        if Builtin.LEVEL in (*self._subjects, *needed) and not part.has_current_levels():
            return None

        names, stored = found
        axes: list[tree.Subject] = [Builtin.LEVEL, *names]
        derived = {source: sources.axis(source, names, stored) for source in self._sources}
        if Builtin.TOPIC in self._subjects:
            derived[Builtin.TOPIC] = [shown_name(part.topic)], bytes(len(stored.counts))
        for label, subjects in label_sources.items():
            derived[label.subject] = labels.axis(label, list(map(axes.index, subjects)), stored)
        if None in derived.values():
            return None
        if not derived:
            return axes, stored
        values, codes = zip(*filter(None, derived.values()), strict=True)
        return [*axes, *derived], replace(stored, values=[*stored.values, *values], codes=[*stored.codes, *codes])

    def _count(self, axes: list[tree.Subject], cube: Cube) -> CubeSteps | None:
        end_ms = 0
        stops: dict[int, int] = {}  # the index at which the combinations of each step end
        edges: dict[int, int] = {}  # the same for the intervals that may have messages of the step before theirs
        for first_ms, last_ms, stop in cube.cells:
            if first_ms >= end_ms:
                begin_ms, end_ms = self._step_at(first_ms)
                if self._includes_ends and first_ms == begin_ms:
                    edges[begin_ms] = stop
            if last_ms >= end_ms:
                return None
            stops[begin_ms] = stop
        if edges and (cube.on_minute is None or any(begin_ms % MINUTE_MS for begin_ms in edges)):
            return None
        matches = self._select(self._condition, axes, cube).to_bytes(len(cube.counts))
        codes, groups = self._groups(axes, cube)
        steps: CubeSteps = []
        for begin_ms, span, counts in self._shares(cube, stops, edges):
            if 0 not in (within := matches[span]):
                totals = _totals(codes[span], counts, groups)
            elif 1 in within:
                totals = _totals(itertools.compress(codes[span], within), itertools.compress(counts, within), groups)
            else:
                continue
            if totals:
                steps.append((begin_ms, totals))
        return steps

    def _shares(
        self, cube: Cube, stops: dict[int, int], edges: dict[int, int]
    ) -> Iterator[tuple[int, slice, list[int]]]:
        """The start of a step, some combinations, and how many messages each of them gives that step."""
        start = 0
        for begin_ms, stop in stops.items():
            counts = cube.counts[start:stop]
            if begin_ms in edges and cube.on_minute:
                earlier = list(map(cube.on_minute.get, range(start, edges[begin_ms]), itertools.repeat(0)))
                yield self._step_at(begin_ms - 1)[0], slice(start, edges[begin_ms]), earlier
                counts[: len(earlier)] = map(operator.sub, counts, earlier)
            yield begin_ms, slice(start, stop), counts
            start = stop

    def _select(self, condition: tree.Condition, axes: list[tree.Subject], cube: Cube) -> int:
        """The combinations that meet a condition. A subject that is not among the axes is absent."""
        match condition:
            case tree.And((operand,)):
                return self._select(operand, axes, cube)
            case tree.And(operands):
                everything = int.from_bytes(b"\1" * len(cube.counts))
                return functools.reduce(
                    operator.and_, (self._select(operand, axes, cube) for operand in operands), everything
                )
            case tree.Or(operands):
                return functools.reduce(operator.or_, (self._select(operand, axes, cube) for operand in operands), 0)
            case tree.Not(operand):
                return self._select(tree.EVERYTHING, axes, cube) ^ self._select(operand, axes, cube)
        if condition.subject not in axes:
            return 0
        axis = axes.index(condition.subject)
        accepted = bytes(map(self._tests[condition], cube.values[axis]))
        return int.from_bytes(cube.codes[axis].translate(accepted.ljust(256, b"\0")))

    def _groups(self, axes: list[tree.Subject], cube: Cube) -> tuple[Sequence[int], list[Group]]:
        """For each combination an index into a list of groups, and that list, in which a group may repeat."""
        columns: list[tuple[bytes, list[str | None]]] = []
        for subject, by_skeleton in self._dimensions:
            if subject in axes:
                values = cube.values[axis := axes.index(subject)]
                columns.append((cube.codes[axis], [*(map(skeleton_of, values) if by_skeleton else values), None]))
            else:
                columns.append((bytes(len(cube.counts)), [None]))
        if not columns:
            return b"", [()]
        if len(columns) == 1:
            return columns[0][0], list(zip(columns[0][1]))
        numbers = defaultdict[Group, int](itertools.count().__next__)
        groups = zip(*(map(values.__getitem__, codes) for codes, values in columns), strict=True)
        return list(map(numbers.__getitem__, groups)), list(numbers)


def _totals(codes: Iterable[int], counts: Iterable[int], groups: list[Group]) -> dict[Group, int]:
    """Add up some counts by the groups that their codes stand for. A group without messages is left out."""
    if len(groups) == 1:
        return {groups[0]: total} if (total := sum(counts)) else {}
    by_code = [0] * len(groups)
    totals: dict[Group, int] = {}
    for code, count in zip(codes, counts):  # noqa: B905 (a keyword makes the call slow, and most steps are short)
        by_code[code] += count
    for code, count in enumerate(by_code):
        if count:
            totals[groups[code]] = totals.get(groups[code], 0) + count
    return totals


def _subject_of(dimension: str) -> tree.Subject:
    """What the values of a dimension are made of."""
    if is_field(dimension):
        return SUBJECTS.get(dimension, dimension)
    if dimension == LEVEL:
        return Builtin.LEVEL
    if dimension == TOPIC:
        return Builtin.TOPIC
    return name if (name := skeleton_field(dimension)) not in ("", TEXT) else Builtin.TEXT
