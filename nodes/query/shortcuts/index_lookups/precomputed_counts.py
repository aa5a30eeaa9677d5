"""Counts the matches of a search in a part of a file from the precomputed counts in its index, without reading a row.

A *cube* is such a table of counts. Each of its *combinations* (rows) is an interval of time, a level and the values of
some fields, with the number of messages that have these, such as (12:00 to 12:05, error, status=500): 17. An *axis* is
one column of that table, as a list of values and a one-byte *code* for each combination. The first axis has the levels.
A *subject* is what a term tests or a count groups by: a field, the level, the service and so on.

A cube has some hundred combinations, for which a call to Arrow costs more than the work. So a set of them is an integer
with one byte for each, and a term is evaluated by `bytes.translate`.
"""

import functools
import itertools
import operator
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.protocol.search import Search
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import Builtin
from common.query.grouping.group_by_dimensions import LEVEL, TEXT, TOPIC, is_field, shape_field
from common.query.labels.loki_labels import Label, label_of, may_read_text
from common.query.records.service_and_host import FROM_FIELDS, SUBJECTS
from common.query.values.text_normalisation import LAYOUT
from common.query.values.value_shapes import shape_of
from common.topics import shown_name
from nodes.query.evaluation import apply_search_to_batch
from nodes.query.evaluation.filters import is_cheap
from nodes.query.shortcuts.index_lookups import (
    derived_value_fields,
    logql_label_fields,
    loki_push_label_fields,
    service_and_host_fields,
)
from nodes.storage.search_index_exports import MINUTE_MS, Cube, PartIndex

KEPT_VALUES = 256  # limit on the values whose results a term keeps; most parts have the same ones
KEPT_PARTS = 2_048  # limit on the parts whose counts are cached; a table may cover any number

Group = tuple[str | None, ...]  # the value of each dimension; None if it is absent
CubeSteps = list[tuple[int, dict[Group, int]]]  # the start of each step that has matches, and their number by group


class CubeCounter:
    """Counts the matches of one search from cubes.

    Args:
        step_at: returns the start and the end of the step that contains a time.
        dimensions: by which matches are grouped.
        includes_ends: a step includes its end instead of its start, as in LogQL. The counts may then list a step twice.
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
        # The subject of each dimension, and whether it groups by the shapes of its values.
        self._dimensions = [(_subject_of(name), bool(shape_field(name))) for name in dimensions]
        self._condition = apply_search_to_batch.bare_condition(search)
        terms = [term for term, _ in condition_tree.terms(self._condition)]
        self._tests = {term: functools.lru_cache(KEPT_VALUES)(term.passes) for term in terms}

        # A cube is a table of counts by the values of some fields, and needs a column (an axis) for each subject that
        # the terms test or the dimensions group by. Sort the subjects by how that axis is found: a stored field has its
        # own, while LogQL labels, the service and host (`_sources`), and values such as `@record(status)` are derived
        # from fields that differ from part to part.
        self._subjects = {*(term.subject for term in terms), *map(_subject_of, dimensions)}
        self._labels = list(filter(None, map(label_of, self._subjects)))
        self._fields = [subject for subject in self._subjects if isinstance(subject, str) and not label_of(subject)]
        self._sources = self._subjects.intersection(SUBJECTS.values())
        self._record_values = self._subjects.intersection(condition_tree.RECORD_SPELLINGS)

        self._is_possible = (
            apply_search_to_batch.uses_indexes(search)
            and all(map(is_cheap, terms))
            and not any(isinstance(term, condition_tree.IsNumber) for term in terms)  # a cube knows no types
            and not any(map(may_read_text, self._subjects))  # a cube has no texts
            and all(map(str.isascii, self._fields))  # another name may be stored in several Unicode compositions
        )
        self._counted: dict[PartIndex, CubeSteps | None] = {}

    def steps(self, part: PartIndex) -> CubeSteps | None:
        """Return the part's matches by step and group, or None if no cube can answer. The result is cached."""
        counted = self._counted
        if len(counted) > KEPT_PARTS:
            counted = self._counted = {}  # It is replaced and not cleared, because other threads may still use it.
        if self._is_possible and part not in counted:
            axes_and_cube = self._cube_of(part)
            counted[part] = self._count(*axes_and_cube) if axes_and_cube else None
        return counted.get(part)

    def _cube_of(self, part: PartIndex) -> tuple[list[condition_tree.Subject], Cube] | None:
        """Find a cube that has a column (an axis) for each subject that the search tests or groups by.

        A cube is a table of counts in the index, such as (12:00 to 12:05, error, status=500): 17. A subject that no
        message of the part has needs no axis. Return the subjects of the axes in order, such as `[LEVEL, "status"]`,
        and the cube. Return None if the index has no suitable cube.
        """
        # Stored levels that were derived by other rules may be wrong now.
        if Builtin.LEVEL in self._subjects and not part.has_current_levels():
            return None

        # List the stored fields that the cube needs, including those behind values such as `@record(status)`.
        fields = [name for name in self._fields if not part.lacks(name)]
        record_sources = {}
        for subject in self._record_values:
            # These are the fields that may give the value. None means that the index does not list all the part's
            # fields.
            sources = derived_value_fields.sources_in(part, condition_tree.RECORD_SPELLINGS[subject])
            if sources is None:
                return None
            if sources:  # Without an axis, a subject counts as absent.
                record_sources[subject] = sources
                fields += [name for name in derived_value_fields.fields_of(sources) if name not in fields]

        # Find a cube with those fields. Its first axis has the levels.
        if self._labels or self._sources or Builtin.TOPIC in self._subjects:
            found = self._derived_cube(part, fields)
        elif named_cube := part.cube(fields):
            field_names, cube = named_cube
            found = [Builtin.LEVEL, *field_names], cube
        else:
            found = None
        if not (found and record_sources):
            return found

        # Add a computed axis for each `@record(...)` value.
        axes, cube = found
        derived = {
            subject: derived_value_fields.axis(sources, axes, cube) for subject, sources in record_sources.items()
        }
        return _extended(axes, cube, derived)

    def _derived_cube(self, part: PartIndex, fields: list[str]) -> tuple[list[condition_tree.Subject], Cube] | None:
        """Like `_cube_of`, for a request that needs derived subjects: LogQL labels, the service, the host or the topic.

        A cube, the table of counts in the index, has a column (an axis) only for the level and for stored fields. So
        this finds a cube with the fields from which those subjects are derived, and adds a computed axis for each. For
        example, if the field `app` names the service, a cube by `app` gets a further axis for the service.

        Return None if no cube has those fields, or if a service or host may come from the text.
        """
        # Choose a stored cube that has the fields themselves, and those from which sources and labels are derived.
        needed: list[condition_tree.Subject] = [*fields]
        label_sources: dict[Label, list[condition_tree.Subject]] = {}
        for label in self._labels:
            subjects = loki_push_label_fields.sources_in(part, label)
            if subjects is None:
                return None
            label_sources[label] = subjects
            needed += subjects

        # These are the service and the host, as far as the request or one of its labels needs them.
        source_subjects = self._sources.union(subject for subject in SUBJECTS.values() if subject in needed)
        needed += [name for source in source_subjects for name in service_and_host_fields.fields_in(part, source)]
        named_cube = part.cube([name for name in needed if isinstance(name, str)])
        if not named_cube or any(service_and_host_fields.needs_texts(part, source) for source in source_subjects):
            return None
        if Builtin.LEVEL in needed and not part.has_current_levels():
            return None

        # Compute a further axis, as its values and its codes, for each subject that is not stored.
        field_names, stored = named_cube
        stored_axes: list[condition_tree.Subject] = [Builtin.LEVEL, *field_names]
        derived = {source: service_and_host_fields.axis(source, field_names, stored) for source in source_subjects}
        if Builtin.TOPIC in self._subjects:  # A part has one topic, so each combination has the code 0.
            derived[Builtin.TOPIC] = [shown_name(part.topic)], bytes(len(stored.counts))
        if not (with_sources := _extended(stored_axes, stored, derived)):
            return None
        axes, cube = with_sources

        # Labels come last, because they may depend on the axes that were just added.
        derived = {}
        for label, subjects in label_sources.items():
            numbers = {subject: axes.index(subject) for subject in subjects}
            is_pushed = label.reading and not part.lacks(LAYOUT)

            # A label with an `origin` is computed from several inputs. Any other takes the first source that is set.
            if not is_pushed and logql_label_fields.simplified(label, part).origin:
                derived[label.subject] = logql_label_fields.derived_axis(label, numbers, cube)
            else:
                derived[label.subject] = logql_label_fields.axis(label, list(numbers.values()), cube)
        return _extended(axes, cube, derived)

    def _count(self, axes: list[condition_tree.Subject], cube: Cube) -> CubeSteps | None:
        """Sum up the matching rows of a cube by step of time and group. `axes` has the subject of each of its columns.

        A row of the cube is a *combination*: an interval of time, a level and some field values, with its number of
        messages. `cube.cells` lists the intervals. The result is like `[(step_start_ms, {("web-1",): 17})]`, or None if
        an interval spans two steps, so that its count cannot be assigned.
        """
        # Assign each interval to its step. The combinations are sorted by interval, so those of a step are consecutive.
        end_ms = 0
        stops: dict[int, int] = {}  # By the start of a step: the index at which its combinations end.
        # With `includes_ends`, a message precisely on the start of a step belongs to the step before. For each step
        # that may have such messages, this has the index at which the combinations of its first interval end.
        edges: dict[int, int] = {}
        for first_ms, last_ms, stop in cube.cells:
            if first_ms >= end_ms:
                begin_ms, end_ms = self._step_at(first_ms)
                if self._includes_ends and first_ms == begin_ms:
                    edges[begin_ms] = stop
            if last_ms >= end_ms:  # The interval reaches into the next step.
                return None
            stops[begin_ms] = stop
        # A cube counts the messages exactly on a boundary only for whole minutes.
        if any(begin_ms % MINUTE_MS for begin_ms in edges):
            return None

        matches = self._select(self._condition, axes, cube).to_bytes(len(cube.counts))  # 1 or 0 for each combination
        codes, groups = self._groups(axes, cube)
        steps: CubeSteps = []
        for begin_ms, span, counts in self._counts_by_step(cube, stops, edges):
            # If all combinations of the step match, sum them all. If only some do, pick those out.
            within = matches[span]
            if 0 not in within:
                totals = _totals(codes[span], counts, groups)
            elif 1 in within:
                totals = _totals(itertools.compress(codes[span], within), itertools.compress(counts, within), groups)
            else:
                continue
            if totals:
                steps.append((begin_ms, totals))
        return steps

    def _counts_by_step(
        self, cube: Cube, end_row_by_step: dict[int, int], boundary_end_by_step: dict[int, int]
    ) -> Iterator[tuple[int, slice, list[int]]]:
        """Divide a cube's rows of counts among the steps of time. Yield (start of a step, slice of rows, their counts).

        The rows are sorted by time. With `end_row_by_step` of `{0: 3, 60000: 5}`, the rows 0 to 2 belong to the step at
        0, and the rows 3 and 4 to the next.

        In LogQL, a message exactly on a step's start belongs to the step before, which is then yielded a further time.
        For each step that may have such messages, `boundary_end_by_step` has the index at which their rows end, and
        `cube.on_minute` has their number in each row. For other queries, `boundary_end_by_step` is empty.
        """
        start = 0
        for begin_ms, stop in end_row_by_step.items():
            counts = cube.counts[start:stop]
            if begin_ms in boundary_end_by_step and cube.on_minute:
                # Move the messages that lie precisely on the start of this step to the step before.
                boundary_end = boundary_end_by_step[begin_ms]
                boundary_rows = range(start, boundary_end)
                on_boundary = list(map(cube.on_minute.get, boundary_rows, itertools.repeat(0)))  # 0 if absent
                previous_begin_ms, _ = self._step_at(begin_ms - 1)
                yield previous_begin_ms, slice(start, boundary_end), on_boundary
                # Subtract them from the first rows of this step: the counts [5, 3, 4] less [1, 0] leave [4, 3, 4].
                counts[: len(on_boundary)] = map(operator.sub, counts, on_boundary)
            yield begin_ms, slice(start, stop), counts
            start = stop

    def _select(self, condition: condition_tree.Condition, axes: list[condition_tree.Subject], cube: Cube) -> int:
        """Return which rows (combinations) of a cube meet a condition, as an integer with a byte of 1 or 0 for each.

        If the first and the last of three rows match, the result is 0x010001. AND, OR and NOT are then single
        operations on integers. No message has a subject that is not among the axes, so a term on it is false.
        """
        match condition:
            case condition_tree.And((operand,)):
                return self._select(operand, axes, cube)
            case condition_tree.And(operands):
                everything = int.from_bytes(b"\1" * len(cube.counts))
                return functools.reduce(
                    operator.and_, (self._select(operand, axes, cube) for operand in operands), everything
                )
            case condition_tree.Or(operands):
                return functools.reduce(operator.or_, (self._select(operand, axes, cube) for operand in operands), 0)
            case condition_tree.Not(operand):
                return self._select(condition_tree.EVERYTHING, axes, cube) ^ self._select(operand, axes, cube)
        if condition.subject not in axes:
            return 0
        axis = axes.index(condition.subject)
        # An axis has a list of values, and a one-byte code for each row that indexes that list. Test each value once.
        # `translate` then replaces each code by its result, and the code for "absent" by 0.
        accepted = bytes(map(self._tests[condition], cube.values[axis]))
        return int.from_bytes(cube.codes[axis].translate(accepted.ljust(256, b"\0")))

    def _groups(self, axes: list[condition_tree.Subject], cube: Cube) -> tuple[Sequence[int], list[Group]]:
        """Return the group of each row (combination) of a cube, as indices and the list of groups that they index.

        A group is a tuple with the value of each dimension. For `by host`, three rows may give the indices [0, 1, 0]
        and `[("web-1",), ("web-2",), (None,)]`. A group may occur twice in that list, as when two paths have the same
        shape. If there is only one group, the indices are empty.
        """
        columns: list[tuple[bytes, list[str | None]]] = []  # The codes and the values of each dimension.
        for subject, by_shape in self._dimensions:
            if subject in axes:
                axis = axes.index(subject)
                values = map(shape_of, cube.values[axis]) if by_shape else cube.values[axis]
                columns.append((cube.codes[axis], [*values, None]))  # The last code stands for an absent value.
            else:  # No message of the part has this subject.
                columns.append((bytes(len(cube.counts)), [None]))
        if not columns:
            return b"", [()]
        if len(columns) == 1:  # The codes of a single dimension can serve as the indices.
            ((only_codes, only_values),) = columns
            # All rows have the same value, as is usual for the service within one file.
            if only_codes.count(only_codes[0]) == len(only_codes):
                return b"", [(only_values[only_codes[0]],)]
            return only_codes, list(zip(only_values))
        numbers = defaultdict[Group, int](itertools.count().__next__)  # A new group gets the next number.
        groups = zip(*(map(values.__getitem__, codes) for codes, values in columns), strict=True)
        return list(map(numbers.__getitem__, groups)), list(numbers)


def _extended(
    axes: list[condition_tree.Subject],
    cube: Cube,
    derived: dict[condition_tree.Subject, tuple[list[str], bytes] | None],
) -> tuple[list[condition_tree.Subject], Cube] | None:
    """Append the `derived` axes to a cube, and return the subjects of all axes and the new cube.

    Return None if one of them is None, which means that it has too many values for codes of one byte.
    """
    if None in derived.values():
        return None
    if not derived:
        return axes, cube
    values, codes = zip(*filter(None, derived.values()), strict=True)
    return [*axes, *derived], replace(cube, values=[*cube.values, *values], codes=[*cube.codes, *codes])


def _totals(codes: Iterable[int], counts: Iterable[int], groups: list[Group]) -> dict[Group, int]:
    """Add up some counts by the groups that their codes stand for. A group without messages is left out."""
    if len(groups) == 1:
        return {groups[0]: total} if (total := sum(counts)) else {}

    # Sum by code first, which needs no hashing. Two codes may stand for equal groups, so merge those afterwards.
    by_code = [0] * len(groups)
    totals: dict[Group, int] = {}
    for code, count in zip(codes, counts):  # noqa: B905 (a keyword makes the call slow, and most steps are short)
        by_code[code] += count
    for code, count in enumerate(by_code):
        if count:
            totals[groups[code]] = totals.get(groups[code], 0) + count
    return totals


def _subject_of(dimension: str) -> condition_tree.Subject:
    """Return the subject from whose values a dimension is computed, such as the field `path` for `@shape(path)`."""
    if is_field(dimension):
        return FROM_FIELDS.get(dimension, dimension)
    if dimension == LEVEL:
        return Builtin.LEVEL
    if dimension == TOPIC:
        return Builtin.TOPIC
    field = shape_field(dimension)
    return Builtin.TEXT if field in ("", TEXT) else field  # Patterns and `@shape(msg)` are computed from the text.
