"""Evaluates a search and its dimensions on the stored groups of a part, instead of on its rows.

A *group* has the rows that agree in kind, service, level and a few fields, so one test decides all its rows. A duration
is an exception: a group stores only that its rows have one, as the value True. So `took>2s` becomes a limit that single
rows must still pass. NotStoredError means that the groups cannot answer, and the rows must be read.
"""

import functools
import itertools
import operator
from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from common.query.conditions import condition_tree
from common.query.error_tracking import classify_record
from common.query.error_tracking.kind_details import covering_names
from common.query.grouping.group_by_dimensions import LEVEL, RECORD_KEY, RECORD_KIND, RECORD_VALUES, TOPIC
from common.query.pipelines.pipeline_plans import required_conditions
from common.query.records.service_and_host import DERIVED, FROM_FIELDS
from common.topics import shown_name
from nodes.query.evaluation.filters import is_cheap
from nodes.query.evaluation.group_by_dimensions import is_stored_name
from nodes.query.shortcuts import pruning
from nodes.query.shortcuts.error_tracking.stored_format import EXTRACTIONS, MOST_GROUPS, GroupValue, KindGroups
from nodes.query.shortcuts.index_lookups import derived_value_fields
from nodes.storage.search_index_exports import PartIndex

_DIMENSION_OF = {DERIVED[name]: name for name in (LEVEL, TOPIC, RECORD_KIND, *FROM_FIELDS)}
_EXTRACTED = {place.field for place in EXTRACTIONS.values()}

_NOT_KEPT: Final = True  # As the value of a group: its rows have a value, but the index has not kept it.


class NotStoredError(Exception):
    """The stored kinds of a part lack something that a question needs."""


class DurationLimit(NamedTuple):
    """Selects the rows of a group whose duration in `field` is above `limit`."""

    field: str
    limit: float


Selection = dict[int, DurationLimit | None]  # the groups that have matches; None if all their rows match


class GroupTests:
    """Remembers the results of terms during one scan, because most parts have the same groups."""

    def __init__(self) -> None:
        self.spelled = functools.lru_cache(MOST_GROUPS)(classify_record.spelled)
        self.of_term = functools.cache(_test_of)
        self.key_passes = functools.lru_cache(MOST_GROUPS)(self._key_passes)
        # The groups may have the environment and the release only for errors, so other operands narrow them first.
        self.ordered = functools.cache(lambda condition: sorted(required_conditions(condition), key=_tests_deployment))

    def _key_passes(self, term: condition_tree.Term, key: str) -> bool:
        """Test a key's `@record(kind)`, and the kinds of which that is a part."""
        return any(map(self.of_term(term), covering_names(self.spelled(key))))


class GroupReader:
    """The groups of one part. Lists have an element for each group. Methods raise NotStoredError.

    Attributes:
        extracted: the fields that the stages so far have made from the texts.
    """

    def __init__(self, part: PartIndex, groups: KindGroups, tests: GroupTests) -> None:
        self.groups = groups
        self.extracted: set[str] = set()
        self._part = part
        self._tests = tests
        self._group_count = groups.size
        self._record_values: dict[str, list[GroupValue]] = {}

    def values(self, name: str) -> list[GroupValue]:
        """Return each group's value of a field or dimension. Raises NotStoredError if the groups cannot tell.

        A value is a text, None if the group's rows have none, or _NOT_KEPT.
        """
        stored = self.groups.values

        # The index also has durations that were extracted from the texts. Such a field exists for a query only after
        # its own stage has extracted it.
        if name in _EXTRACTED and not (name in self.extracted and name in stored):
            raise NotStoredError
        if name in stored:
            return stored[name]
        if name == RECORD_KIND:
            return self._kinds
        if name in RECORD_VALUES:
            if name not in self._record_values:
                self._record_values[name] = self._derive(name)
            return self._record_values[name]
        if name == TOPIC:
            return [shown_name(self._part.topic)] * self._group_count
        if is_stored_name(name) and self._part.lacks(name):
            return [None] * self._group_count
        raise NotStoredError

    def lacks(self, name: str) -> bool:
        """True if no group has a value."""
        return self.values(name).count(None) == self._group_count

    def texts(self, name: str, selected: list[bool]) -> list[GroupValue]:
        """Return each group's value of a field as a text, or None, for use as a key of `by`.

        A value that is _NOT_KEPT raises NotStoredError if the group is selected. In any other group it does not matter,
        and becomes None.
        """
        values = self.values(name)
        if _NOT_KEPT not in values:
            return values
        if _NOT_KEPT in itertools.compress(values, selected):
            raise NotStoredError
        return [None if value is _NOT_KEPT else value for value in values]

    def meeting(self, condition: condition_tree.Condition) -> list[bool]:
        """Return whether each group meets a condition."""
        match condition:
            case condition_tree.Not(operand):
                return list(map(operator.not_, self.meeting(operand)))
            case condition_tree.And(operands):
                return self._combined(operands, operator.and_, neutral=True)
            case condition_tree.Or(operands):
                return self._combined(operands, operator.or_, neutral=False)
        if self._is_ruled_out(condition):
            return [False] * self._group_count
        values = self._values_to_test(condition)
        distinct = set(values)
        passing = self._passing(condition, distinct)
        if len(passing) in (0, len(distinct)):  # This is usual, because most parts have one service.
            return [bool(passing)] * self._group_count
        return [value in passing for value in values]

    def narrowed(self, selection: Selection, condition: condition_tree.Condition) -> Selection:
        """Return the groups of a selection that also meet a condition.

        A selection maps each matching group to None if all its rows match, or to a limit that their durations must
        exceed. So `level=error took>2s` may narrow `{0: None, 1: None}` to `{1: DurationLimit("took", 2.0)}`.
        """
        if not selection:
            return selection
        if isinstance(condition, condition_tree.And):
            return functools.reduce(self.narrowed, self._tests.ordered(condition), selection)
        if isinstance(condition, condition_tree.Or):
            united: Selection = {}
            for operand in condition.operands:
                further = self.narrowed(selection, operand)
                if any(further[group] != united[group] for group in further.keys() & united.keys()):
                    raise NotStoredError  # A group has only one limit, and the operands disagree on it.
                united |= further
                if united == selection:
                    break
            return united
        if (
            isinstance(condition, condition_tree.Compare | condition_tree.CompareQuantity)
            and condition.subject in self.groups.durations
        ):
            return self._compared(selection, condition)
        if isinstance(condition, condition_tree.Not):
            return self._groups_not_meeting(selection, condition.operand)
        return self._tested(selection, condition)

    def _groups_not_meeting(self, selection: Selection, condition: condition_tree.Condition) -> Selection:
        """Return the groups of a selection that do not meet a condition, as for `-level=debug`.

        A selection maps each matching group of rows to None, or to a duration that its rows must still exceed.
        """
        if not _tests_deployment(condition):
            meets_condition = self.meeting(condition)
            return {group: limit for group, limit in selection.items() if not meets_condition[group]}

        # The index may have the environment and the release only for groups of errors. `meeting` would test all groups,
        # and raise NotStoredError for the others. So test just the selected ones.
        excluded = self.narrowed(dict.fromkeys(selection), condition)
        is_partly_excluded = any(excluded.values())  # Only some rows of a group meet the condition.
        if is_partly_excluded:
            raise NotStoredError
        return {group: limit for group, limit in selection.items() if group not in excluded}

    def _tested(self, selection: Selection, term: condition_tree.Term) -> Selection:
        """Return the selected groups that pass a term. It tests only those, because earlier terms often leave few."""
        if self._is_ruled_out(term):
            return {}
        values = self._values_to_test(term)
        distinct = set(map(values.__getitem__, selection))
        passing = self._passing(term, distinct)
        if len(passing) == len(distinct):
            return selection
        return {group: threshold for group, threshold in selection.items() if values[group] in passing}

    def _values_to_test(self, term: condition_tree.Term) -> list[GroupValue]:
        name = _name_of(term.subject)
        return self.values(RECORD_KEY if name == RECORD_KIND else name)

    def _passing(self, term: condition_tree.Term, values: set[GroupValue]) -> set[GroupValue]:
        """Return those of the values that pass a term. Raises NotStoredError if one of them is not known.

        A value is a text, None if it is absent, or _NOT_KEPT.
        """
        # `field=*` only asks whether there is a value, which _NOT_KEPT answers. For a derived value such as
        # `@record(status)`, _NOT_KEPT leaves even that open.
        asks_for_any_value = isinstance(term, condition_tree.Contains) and not term.text
        if asks_for_any_value and term.subject not in condition_tree.RECORD_SPELLINGS:
            return values - {None}
        if _NOT_KEPT in values:
            raise NotStoredError
        if _name_of(term.subject) == RECORD_KIND:
            return {key for key in values if self._tests.key_passes(term, str(key))}
        return set(filter(self._tests.of_term(term), values))

    def _is_ruled_out(self, term: condition_tree.Term) -> bool:
        """True if a derived value cannot pass a term anywhere in the part. Then the groups need not have its fields."""
        return term.subject in condition_tree.RECORD_SPELLINGS and not pruning.may_pass(term, self._part)

    def _derive(self, spelling: str) -> list[GroupValue]:
        """Derive a value such as `@record(status)`, which `spelling` names, from the fields of each group of rows.

        Each result is a text, None for no value, or _NOT_KEPT if the index has not kept a field that it depends on.
        """
        sources = derived_value_fields.sources_in(self._part, spelling)
        if sources is None:
            raise NotStoredError
        fields = {name: self._field_by_group(name) for name in derived_value_fields.fields_of(sources)}

        # Derive from the known texts first. Then overwrite the result of each group that lacks one of its inputs.
        known_texts = {}
        for name, values in fields.items():
            known_texts[name] = [value if isinstance(value, str) else None for value in values]
        results: list[GroupValue] = [*derived_value_fields.derived(sources, known_texts, self._group_count)]
        for values in fields.values():
            if _NOT_KEPT in values:
                results = [
                    _NOT_KEPT if value is _NOT_KEPT else result for value, result in zip(values, results, strict=True)
                ]
        return results

    def _field_by_group(self, name: str) -> list[GroupValue]:
        """Return each group's value of a stored field, like `values`.

        Unlike `values`, it also answers for a field that the groups do not store, if the part's index shows that all
        messages have the same value.
        """
        is_only_in_part_index = name not in self.groups.values and name in self._part.entry.fields
        if is_only_in_part_index:
            single_value = self._part.few_values(name, 1)  # empty unless the field has exactly one distinct value
            if single_value and self._part.has_everywhere(name):
                return [*single_value] * self._group_count
        return self.values(name)

    @functools.cached_property
    def _kinds(self) -> list[GroupValue]:
        return list(map(self._tests.spelled, self.groups.values[RECORD_KEY]))

    def _compared(
        self, selection: Selection, term: condition_tree.Compare | condition_tree.CompareQuantity
    ) -> Selection:
        """Narrow a selection by a comparison of a duration, such as `took>2s`.

        A group whose value is _NOT_KEPT has readable durations, which differ from row to row. It stays selected, with a
        limit that its rows must exceed. A group whose value is an unreadable text, such as "-", is tested on that text.

        Raises NotStoredError for a second limit on a group, or for any relation other than `>`.
        """
        field = _name_of(term.subject)

        # The index parsed this field as plain numbers ("") or as "seconds". The term must read it in the same way.
        function = self.groups.durations[field]
        if isinstance(term, condition_tree.Compare):
            threshold = DurationLimit(field, float(term.number))
            reads_alike = not function
        else:
            threshold = DurationLimit(field, term.bound)
            reads_alike = function == "seconds" and term.kind == "duration"

        values = self.values(field)
        narrowed: Selection = {}
        for group, earlier in selection.items():
            if values[group] is _NOT_KEPT:
                if earlier or not reads_alike or term.relation != ">":  # A cell stores a maximum, but no minimum.
                    raise NotStoredError
                narrowed[group] = threshold
            elif values[group] is not None and self._tests.of_term(term)(values[group]):
                narrowed[group] = earlier
        return narrowed

    def _combined(
        self, operands: Collection[condition_tree.Condition], combine: Callable[[bool, bool], bool], *, neutral: bool
    ) -> list[bool]:
        """Return whether each group meets an And or an Or of these operands, and stop once all groups are decided.

        `neutral` is the result of an operand that changes nothing: True for And, and False for Or.
        """
        results = [neutral] * self._group_count
        for operand in operands:
            further = self.meeting(operand)
            if neutral not in further:  # This operand alone decides all groups.
                return further
            if (not neutral) in further:
                results = list(map(combine, results, further))
            if neutral not in results:  # All groups are decided.
                break
        return results


def _name_of(subject: condition_tree.Subject) -> str:
    """Return the name under which groups store a term's subject. Raises NotStoredError if they cannot have it."""
    if subject in _DIMENSION_OF:
        return _DIMENSION_OF[subject]
    if isinstance(subject, str) and is_stored_name(subject):
        return subject
    raise NotStoredError


def _tests_deployment(condition: condition_tree.Condition) -> bool:
    """True if a condition tests the environment or the release."""
    return any(
        subject in (condition_tree.Builtin.ENVIRONMENT, condition_tree.Builtin.RELEASE)
        for subject in condition_tree.subjects(condition)
    )


def _test_of(term: condition_tree.Term) -> Callable[[GroupValue], bool]:
    """Return a cached function that tests a group's value. Raises NotStoredError if the term needs the rows."""
    needs_json_type = isinstance(term, condition_tree.IsNumber)  # A group does not know the types of its values.
    if needs_json_type or not is_cheap(term):
        raise NotStoredError
    return functools.lru_cache(MOST_GROUPS)(lambda value: value is not None and bool(term.passes(value)))
