"""Applies the stages of a LogQL pipeline, such as `| json | status >= 500`, to records pushed through Loki's API.

It works on whole columns, and computes nothing until a filter or a table asks for it: a label after some stages is
derived from the labels and the line before the last of them. `common.query.loki.run_pipeline_on_line` defines what the
stages mean, and computes, record by record, whatever has no columnar rule here. A test compares the two on random
pipelines.
"""

import re
from collections.abc import Callable, Iterable
from functools import partial
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns, strings
from common.query.conditions.condition_tree import compiled
from common.query.conditions.search_cost_limits import STEP_WORK
from common.query.labels.loki_labels import DETECTED_LEVEL
from common.query.loki import filters_to_conditions, parsers_to_extract_stages, prefilters
from common.query.loki.logql_syntax_tree import (
    Decolorize,
    Drop,
    FieldParser,
    FilterGroup,
    Keep,
    LabelFilter,
    LabelFormat,
    LabelMatcher,
    LineFilter,
    LineFormat,
    NumberFilter,
    PipelineStage,
    Placeholder,
    TextParser,
    changes_line,
    names_in,
)
from common.query.loki.pushed_line_expressions import YES, Asked, PushReading, labels_key, may_change, series_key
from common.query.loki.restoring_pushed_lines import compact
from common.query.loki.run_pipeline_on_line import (
    ERROR,
    ERROR_DETAILS,
    ERROR_LABELS,
    FILTER_ERROR,
    JSON_ERROR,
    JSON_STARTS,
)
from common.query.values.text_normalisation import EXTRACTED
from nodes.query.evaluation.batch_after_stages import spread
from nodes.query.evaluation.loki_lines import logql_parsers, numeric_comparisons
from nodes.query.evaluation.loki_lines.restore_lines_and_labels import PushedRecords, combined, first_present, mapped

MOST_LABELS = 64  # limit on the different labels of a batch that are combined by column

_ASSERTION = re.compile(r"[$^]|\\[AbBz]")  # may be one of RE2's anchors or word boundaries

Stages = tuple[PipelineStage, ...]


class _LabelFilterResult(NamedTuple):
    """What a label filter does to some records, as two masks."""

    passes: pa.Array
    gets_error: pa.Array  # A comparison could not parse the record's value, which sets its label `__error__`.


def read(records: PushedRecords, reading: PushReading) -> pa.Array:  # noqa: PLR0911 (one for each kind)
    """Answer a *reading*, a question such as "the label `status` after `| json`", for each record.

    The result equals `PushReading.of_entry` of each record. A yes-or-no question gives YES or null.
    """
    pipeline = _Pipeline(records)
    match reading.asked:
        case Asked.PASSES:
            return pc.if_else(_passing(records, reading.stages), YES, pa.scalar(None, pa.string()))
        case Asked.IN_CLOCK:
            # Here `label` is a word, and the question is whether a timestamp in the line contains it.
            return pc.if_else(records.clocks_contain(reading.label), YES, pa.scalar(None, pa.string()))
        case Asked.LINE:
            return pipeline.line(reading.stages)
        case Asked.LABEL:
            return pipeline.label(reading.stages, reading.label)
        case Asked.NUMBER | Asked.DURATION | Asked.SIZE:
            return numeric_comparisons.respelled(
                pipeline.label(reading.stages, reading.label), reading.asked, records.budget
            )
        case Asked.ALL_LABELS | Asked.LABELS_WITH_VALUE:
            return pipeline.all_labels(reading)
        case Asked.STREAM_LABEL:
            return records.stream_label(reading.label)
        case Asked.STREAM:
            # All stream labels of a record as one key. With many different names, a column for each costs too much.
            names = {name for layout in records.labels.distinct for name in layout.stream}
            if len(names) > MOST_LABELS:
                return records.for_each(reading.of_entry)
            return combined({name: records.stream_label(name) for name in names}, len(records), labels_key)

    # The remaining reading asks for the sorted names of each record's stream labels.
    return records.labels.by_record([compact(sorted(layout.stream)) for layout in records.labels.distinct], pa.string())


def _passing(records: PushedRecords, stages: Stages) -> pa.Array:
    """Return whether each record passes all filters among the stages.

    Once most records are rejected, the later stages process only the remaining ones.
    """
    pipeline = _Pipeline(records)
    selected = columns.constant(len(records), value=True)  # A mask over `records`: those that `pipeline` still has.
    passes = selected  # A mask over the selected records: those that have passed all filters so far.
    for index, stage in enumerate(stages):
        if not isinstance(stage, LineFilter | LabelFilter):
            continue
        if not passes.true_count:
            break

        # More than half are rejected, so go on with a new pipeline that has only the survivors.
        if passes.false_count > passes.true_count:
            selected = spread(passes, selected).fill_null(fill_value=False)
            pipeline = _Pipeline(records.subset(selected))
            passes = columns.constant(selected.true_count, value=True)
        passes = pc.and_(passes, pipeline.passes(stages[:index], stage))
    return spread(passes, selected).fill_null(fill_value=False)


class _Pipeline:
    """Computes and caches the lines and labels of some records after any stages. An absent label is null."""

    def __init__(self, records: PushedRecords) -> None:
        self._records = records
        self._budget = records.budget
        self._labels: dict[tuple[Stages, str], pa.Array] = {}
        self._lines: dict[Stages, pa.Array] = {}
        self._json: dict[Stages, logql_parsers.JsonLines] = {}
        self._captures: dict[Stages, dict[str, pa.Array]] = {}

    def passes(self, earlier: Stages, stage: LineFilter | LabelFilter) -> pa.Array:
        """Return whether each record passes a filter that follows the stages `earlier`."""
        if not isinstance(stage, LineFilter):
            return self._apply_label_filter(earlier, stage).passes
        is_found = (
            self._find(self.line(earlier), stage) if any(map(changes_line, earlier)) else self._find_in_pushed(stage)
        )
        return pc.invert(is_found) if stage.is_negated else is_found

    def line(self, stages: Stages) -> pa.Array:
        stages = _up_to_last(stages, changes_line)
        if stages not in self._lines:
            self._lines[stages] = self._line_after(stages[:-1], stages[-1]) if stages else self._records.lines
        return self._lines[stages]

    def label(self, stages: Stages, name: str) -> pa.Array:
        """Return the label `name` of each record after these stages.

        Without a columnar rule, it goes record by record.
        """
        # Drop the trailing stages that cannot change this label, so that more requests share a cache entry.
        stages = _up_to_last(stages, partial(may_change, label=name))
        if (stages, name) not in self._labels:
            values = self._label_after(stages[:-1], stages[-1], name) if stages else self._records.sent_label(name)

            # None means that Arrow cannot compute this stage, so Python runs the stages on each record.
            if values is None:
                values = self._records.for_each(PushReading.after(stages, Asked.LABEL, name).of_entry)
            self._labels[stages, name] = values
        return self._labels[stages, name]

    def all_labels(self, reading: PushReading) -> pa.Array:
        """Return, for each record, one key that encodes all its labels after the reading's stages."""
        names = self._possible_names(reading.stages)
        if names is None or len(names) > MOST_LABELS:
            return self._records.for_each(reading.of_entry)
        encode = partial(series_key, keeps_empty=reading.asked is Asked.ALL_LABELS)
        return combined({name: self.label(reading.stages, name) for name in names}, len(self._records), encode)

    def _find_in_pushed(self, line_filter: LineFilter) -> pa.Array:
        """Return whether each original line contains what a line filter looks for.

        Restoring lines is slow, so the stored values are searched first. Only the lines that they leave in doubt are
        restored.
        """
        records = self._records

        # There is nothing to save if the lines need no restoring, or are cached. `()` means "after no stages".
        if records.has_plain_lines or () in self._lines:
            return self._find(self.line(()), line_filter)

        # Rule out the lines whose stored values show that they cannot contain it. For a filter that is not negated, the
        # scan's search has already applied this prefilter.
        in_doubt = self._constant(value=True)
        if line_filter.is_negated:
            in_doubt = records.meeting(prefilters.for_line_filter(line_filter), in_doubt)

        # A match in one piece of a line is a match in the line, unless the expression looks beyond what it matches.
        is_found = self._constant(value=False)
        if not (line_filter.is_regex and any(map(_ASSERTION.search, line_filter.values))):
            for has_piece, values_where in records.quick_pieces():
                tested = pc.and_(in_doubt, has_piece)
                if tested.true_count:
                    matches = pc.replace_with_mask(tested, tested, self._find(values_where(tested), line_filter))
                    is_found = pc.or_(is_found, matches)
                    in_doubt = pc.and_not(in_doubt, matches)
                if not in_doubt.true_count:
                    break

        # Restore and search only the lines that may still contain it.
        if not in_doubt.true_count:
            return is_found
        return pc.replace_with_mask(is_found, in_doubt, self._find(records.subset(in_doubt).lines, line_filter))

    def _find(self, lines: pa.Array, line_filter: LineFilter) -> pa.Array:
        """Return whether each line matches one of a filter's values, ignoring its negation. Null gives false."""
        if isinstance(lines, pa.DictionaryArray):
            used = columns.without_unused(lines)
            return self._find(used.dictionary, line_filter).take(used.indices).fill_null(fill_value=False)
        is_found = columns.constant(len(lines), value=False)
        if not len(lines):
            return is_found
        for expression in filters_to_conditions.line_expressions(line_filter):
            results = []

            # A larger regular expression gets smaller chunks, so that the time budget is still checked often.
            for chunk in strings.slices(lines, 2 * STEP_WORK // max(compiled(expression).programsize, 2)):
                with self._budget:
                    results.append(pc.match_substring_regex(chunk, expression))
            is_found = pc.or_(is_found, pa.concat_arrays(results).fill_null(fill_value=False))
        return is_found

    def _possible_names(self, stages: Stages) -> set[str] | None:
        """Return the names of the labels that a record may have after these stages; None if only its line tells.

        It starts with the labels that the shipper sent. A stage that makes `app` may also make `app_extracted`, which
        is the name that Loki uses if `app` is taken. The error labels are left out.
        """
        sent_names = {DETECTED_LEVEL}
        for layout in self._records.labels.distinct:
            sent_names.update(layout.stream, layout.metadata)

        names: set[str] | None = sent_names
        for stage in stages:
            match stage:
                case FieldParser(paths=()):  # A bare `json` or `logfmt` may make any label.
                    names = None
                case Keep(choices):  # After `keep`, the names are known again.
                    names = set(names_in(choices))
                case FieldParser(paths=made) | LabelFormat(made) if names is not None:
                    names.update(_with_extracted_forms(name for name, _ in made))
                case TextParser() if names is not None:
                    names.update(_with_extracted_forms(parsers_to_extract_stages.names_of(stage)))
        return None if names is None else names.difference(ERROR_LABELS)

    def _line_after(self, earlier: Stages, stage: PipelineStage) -> pa.Array:
        """Return the lines after `stage`, which changes them and follows the stages `earlier`."""
        # Arrow handles two cases: `decolorize`, and a `line_format` that is a single label, such as "{{.msg}}". Python
        # runs any other stage record by record.
        match stage:
            case Decolorize():
                return strings.without_colours(self.line(earlier))
            case LineFormat((Placeholder(str(name)),)):
                return columns.plain(self.label(earlier, name)).fill_null("")
        return self._records.for_each(PushReading.after((*earlier, stage), Asked.LINE).of_entry)

    def _label_after(self, earlier: Stages, stage: PipelineStage, name: str) -> pa.Array | None:
        """Return the label `name` after a stage that may change it, or None if it must be computed record by record."""
        # The caller has checked that the stage may change this label. So a `keep` with only plain names does not list
        # it, and removes it.
        match stage:
            case Drop(choices) if name in choices:
                return self._absent()
            case Keep(choices) if all(isinstance(choice, str) for choice in choices):
                return self._absent()
            case LabelFormat(assignments):
                return self._renamed(earlier, assignments, name)
        if name == ERROR:
            return self._error_label(earlier, stage)
        if name != ERROR_DETAILS and isinstance(stage, FieldParser | TextParser):
            return self._parsed(earlier, stage, name)
        return None

    def _renamed(self, earlier: Stages, assignments: tuple[tuple[str, object], ...], name: str) -> pa.Array | None:
        """Return the label `name` after `| label_format target=source`.

        Return None unless a single plain renaming affects it. It must then be computed record by record.
        """
        # An assignment is a (target, source) pair. A source that is not a string is a template, which needs Python.
        involved = [assignment for assignment in assignments if name in assignment]
        target, source = involved[0]
        if len(involved) > 1 or not isinstance(source, str):
            return None

        # Renaming removes the source.
        if source == name:
            return self._absent()

        # If another assignment touches the source too, their order matters.
        if sum(source in assignment for assignment in assignments) > 1:
            return None

        # The target gets the source's value, and keeps its own where the source is absent.
        return first_present(self.label(earlier, source), self.label(earlier, target))

    def _parsed(self, earlier: Stages, parser: FieldParser | TextParser, name: str) -> pa.Array | None:
        """Return the label `name` after a parser such as `| json`, or None if it must be computed record by record.

        A parser fills only the labels that are still absent. If it finds `app`, and the shipper has sent a label `app`,
        it fills `app_extracted` instead.
        """
        plain_name = name.removesuffix(EXTRACTED)
        # There is no rule by column if an earlier stage has renamed or dropped either of the two labels.
        renames_and_drops = (stage for stage in earlier if isinstance(stage, LabelFormat | Drop | Keep))
        if any(may_change(stage, label) for stage in renames_and_drops for label in (name, plain_name)):
            return None
        before = self.label(earlier, name)

        if isinstance(parser, FieldParser) and parser.paths:  # It has the form `| json name="path"`.
            paths = [path for label, path in parser.paths if label == name]
            is_simple = parser.kind == "json" and name == plain_name and len(paths) == 1
            return self._at_path(earlier, paths[0], name) if is_simple else None

        # Every record has the label already, so the parser cannot fill it anywhere.
        if not before.null_count:
            return before

        # `| logfmt --keep-empty` also makes labels with empty values, which the extraction by column skips.
        if isinstance(parser, FieldParser) and parser.keeps_empty:
            return None

        parsed = self._values_in_lines(earlier, parser, name)
        if plain_name != name:
            # `app_extracted` also gets the `app` in the line of each record that was sent with a label `app`.
            was_sent = self.label((), plain_name).is_valid()
            displaced = columns.only(self._values_in_lines(earlier, parser, plain_name), was_sent)
            if pc.and_(parsed.is_valid(), displaced.is_valid()).true_count:
                # A line has both `app` and `app_extracted`. The first counts, and columns do not tell which that is.
                return None
            parsed = first_present(parsed, displaced)
        return first_present(before, parsed)

    def _values_in_lines(self, earlier: Stages, parser: FieldParser | TextParser, name: str) -> pa.Array:
        """Return the values that a parser extracts under `name` from the lines after the stages `earlier`."""
        if parser.kind == "json":
            return self._json_lines(earlier).value_named(name)
        if isinstance(parser, FieldParser):
            return logql_parsers.logfmt_value(self.line(earlier), name, self._budget)
        stages = (*earlier, parser)
        if stages not in self._captures:
            self._captures[stages] = logql_parsers.captures(self.line(earlier), parser, self._budget)
        return self._captures[stages].get(name, self._absent())

    def _at_path(self, earlier: Stages, path: tuple[str, ...], name: str) -> pa.Array:
        """Return the label `name` after `| json name="path"`.

        A label that the shipper sent wins, then the value at the path, then the label so far. If there is none of
        these, the label is empty for a JSON line, and absent for any other.
        """
        lines = self._json_lines(earlier)
        is_json = _is_among(lines.first_characters(), JSON_STARTS)
        at_path = columns.only(lines.value_at(path), is_json)
        empty = columns.only(pa.repeat("", len(is_json)), is_json)
        return first_present(self.label((), name), at_path, self.label(earlier, name), empty)

    def _error_label(self, earlier: Stages, stage: PipelineStage) -> pa.Array | None:
        """Return each record's label `__error__` after `stage`, which follows the stages `earlier`.

        Return None if Arrow cannot compute it for this stage. The caller then computes it record by record.
        """
        earlier_errors = columns.plain(self.label(earlier, ERROR))

        # A filter such as `| status > 400` sets it if the value is not a number, but an earlier error stays.
        if isinstance(stage, LabelFilter):
            if _tests_error_that_it_sets(stage):
                return None
            gets_error = self._apply_label_filter(earlier, stage).gets_error
            return pc.coalesce(earlier_errors, pc.if_else(gets_error, FILTER_ERROR, earlier_errors))

        # `| json` sets it if the line is not valid JSON, and `| logfmt` never does.
        if isinstance(stage, FieldParser):
            if stage.kind == "logfmt":
                return earlier_errors
            return pc.if_else(self._json_failures(earlier, stage), JSON_ERROR, earlier_errors)
        return None

    def _json_failures(self, earlier: Stages, parser: FieldParser) -> pa.Array:
        """Return a mask of the records for which `| json` sets the label `__error__`."""
        lines = self._json_lines(earlier)
        if not parser.paths:
            return lines.has_mistake()

        # With paths, a line that starts like JSON fails only if it is invalid at one of those paths. Any other line
        # fails unless it is empty.
        first_characters = lines.first_characters()
        starts_like_json = _is_among(first_characters, JSON_STARTS)
        has_invalid_member = lines.has_invalid([path for _, path in parser.paths])
        is_empty_or_json = _is_among(first_characters, ("", *JSON_STARTS))
        return pc.or_(pc.and_(starts_like_json, has_invalid_member), pc.invert(is_empty_or_json))

    def _apply_label_filter(self, earlier: Stages, label_filter: LabelFilter) -> _LabelFilterResult:
        """Apply a label filter, such as `app="cart"` or `status >= 500`, that follows the stages `earlier`."""
        match label_filter:
            case LabelMatcher(name):
                matches = partial(filters_to_conditions.matches_pushed, label_filter)
                results = mapped(self.label(earlier, name), matches, pa.bool_(), self._budget)
                passes_if_absent = matches("")  # An absent label is matched as if it were the empty string.
                return self._without_errors(results.fill_null(passes_if_absent))
            case NumberFilter(name):
                values = self.label(earlier, name)
                results = numeric_comparisons.compared(values, label_filter, self._budget)
                # `results` is null where the value is missing or unreadable. A strict filter rejects both.
                if label_filter.is_strict:
                    return self._without_errors(results.fill_null(fill_value=False))
                # Otherwise a record with an unreadable value passes, and gets an error.
                is_unreadable = pc.and_(values.is_valid(), results.is_null())
                return _LabelFilterResult(passes=pc.coalesce(results, is_unreadable), gets_error=is_unreadable)

        return self._apply_filter_group(earlier, label_filter)

    def _apply_filter_group(self, earlier: Stages, group: FilterGroup) -> _LabelFilterResult:
        """Apply label filters joined by `and` or `or`, such as `a="x" or b > 5`, after the stages `earlier`."""
        # If one filter tests the `__error__` that another may set, as in `b > 5 and __error__=""`, Python must go
        # record by record. The errors are left out then, because `_error_label` does not use them for such a group.
        if _tests_error_that_it_sets(group):
            reading = PushReading(Asked.PASSES, stages=(*earlier, group))
            yes_or_null = self._records.for_each(reading.of_entry)
            return self._without_errors(yes_or_null.is_valid())

        first_operand, *other_operands = group.operands
        passes, gets_error = self._apply_label_filter(earlier, first_operand)
        for operand in other_operands:
            result = self._apply_label_filter(earlier, operand)
            if group.operator == "and":
                gets_error = pc.or_(gets_error, result.gets_error)
                passes = pc.and_(passes, result.passes)
            else:  # `or` does not try this operand for a record that has passed already, so it sets no error there.
                gets_error = pc.or_(gets_error, pc.and_not(result.gets_error, passes))
                passes = pc.or_(passes, result.passes)
        return _LabelFilterResult(passes, gets_error)

    def _without_errors(self, passes: pa.Array) -> _LabelFilterResult:
        return _LabelFilterResult(passes, gets_error=self._constant(value=False))

    def _json_lines(self, earlier: Stages) -> logql_parsers.JsonLines:
        stages = _up_to_last(earlier, changes_line)
        if stages not in self._json:
            self._json[stages] = logql_parsers.JsonLines(self._records, self.line(stages) if stages else None)
        return self._json[stages]

    def _absent(self) -> pa.Array:
        return pa.nulls(len(self._records), pa.string())

    def _constant(self, *, value: bool) -> pa.Array:
        return columns.constant(len(self._records), value=value)


def _with_extracted_forms(names: Iterable[str]) -> list[str]:
    """Add the name that Loki gives each label after a name clash: ["app"] gives ["app", "app_extracted"]."""
    return [name + suffix for name in names for suffix in ("", EXTRACTED)]


def _up_to_last(stages: Stages, matters: Callable[[PipelineStage], bool]) -> Stages:
    """Some stages without those after the last one that matters."""
    while stages and not matters(stages[-1]):
        stages = stages[:-1]
    return stages


def _tests_error_that_it_sets(label_filter: LabelFilter) -> bool:
    """True if one test of a filter may set the error that another one reads, as in `b > 5 and __error__=""`.

    On columns, each test sees only the labels from before the filter, so such a filter must run record by record.
    """
    tests = filters_to_conditions.tests_in(label_filter)
    has_comparison = any(isinstance(test, NumberFilter) for test in tests)
    return len(tests) > 1 and has_comparison and any(test.label in ERROR_LABELS for test in tests)


def _is_among(values: pa.Array, choices: tuple[str, ...]) -> pa.Array:
    return pc.is_in(values, pa.array(list(choices), pa.string()))
