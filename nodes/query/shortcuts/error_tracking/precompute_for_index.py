"""Computes the counts by kind of message that are stored in a part's index when its file is written.

A *group* has the rows that agree in kind, service, level and a few fields. An *interval* has the rows of one multiple
of the *grain*, such as half an hour. A *cell* sums up one group in one interval; see this package's `__init__.py`. All
values come from the functions that a scan would call, so that both give the same answers.
"""

import math
from collections.abc import Callable, Iterator
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.analysis.changes.duration_field_names import AFTER_AGENT, is_duration_name
from common.error_tracking.marks.error_states import SENDER_FIELDS
from common.formats.ansi_colours import ESCAPE
from common.formats.entry_parts import PART
from common.query import functions
from common.query.arrow import columns
from common.query.functions.base import State
from common.query.functions.max import Maximum
from common.query.functions.sum import Sum
from common.query.grouping.group_by_dimensions import ENVIRONMENT, LEVEL, RECORD_KEY, RELEASE, STATUS
from common.query.records.derived_record_values import sources_among
from common.query.values.text_normalisation import FAILED_UNIT
from nodes.query.evaluation import derived_record_values, group_by_dimensions
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.batch_after_stages import spread
from nodes.query.evaluation.error_tracking.message_kinds import TooDiverseError, coalesced, keys_of
from nodes.query.reducers.grouping import grouped
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.shortcuts import normalised_from_index  # noqa: F401 (they speed up the kinds here, too)
from nodes.query.shortcuts.error_tracking import (
    normalised_errors,  # noqa: F401 (they speed up the kinds here, too)
    stored_format,
)
from nodes.query.shortcuts.error_tracking.stored_format import MOST_GROUPS, CellInterval, GroupValue, KindGroups
from nodes.query.shortcuts.index_lookups import derived_value_fields
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import MINUTE_MS, PartIndex

FEW = 100  # A part of any length may have so many groups or cells.
# With fewer rows, the groups, or the ids of their last rows, would take too much space.
ROWS_PER_GROUP = 12
ROWS_PER_ID = 60
# The values of one dimension in all groups may take these bytes, before compression.
FEW_VALUE_BYTES = 16_000
VALUE_BYTES_PER_ROW = 6
# Errors, Changes and the rules of `setup` ask for these. Each is kept if it hardly adds groups.
OPTIONAL_DIMENSIONS = ("status", FAILED_UNIT, "JOB_TYPE", "@host")
OPTIONAL_GROWTH = 1.25
OPTIONAL_GROUPS = 32
MOST_RECORD_FIELDS = 12  # limit on the further fields that are kept for the status, the environment and the release
RECORD_VALUE_BYTES = 64  # With a longer value, such a field is not kept. A name and a commit's hash fit.
MOST_DURATION_FIELDS = 6
MOST_UNREADABLE = 32  # different values of a duration, such as "-"
# The grains in minutes, each with the rows that it needs for a cell. The steps of a day's views are half an hour long.
# The last grain makes one interval of the whole part.
GRAINS = ((1, 100), (5, 100), (30, 6), (180, 32), (1_440, 32), (2**40, 0))

_ESCAPES = rf"\\|#0|{ESCAPE}"  # They may hide a duration from the normalised form of a text.


class _DurationColumn(NamedTuple):
    """The function that reads a field, and for each row its number, or else its unreadable text."""

    function: str
    numbers: pa.Array
    unreadable: pa.Array


def build(part: Batch, known_keys: pa.Array, rest: Callable[[], None]) -> dict[str, bytes]:
    """Return the index sections with a part's stored kinds, by name, or {} if it has too many kinds.

    `known_keys` has what `read_kind_keys` gave for each row in its previous file. Only where it is null is a kind
    derived. `rest` is called between the steps of the work, so that the caller can pause.
    """
    normalised = part.normalised_texts()
    if normalised is None:  # Random text has no normalised texts.
        return {}
    try:
        return _sections(part, known_keys, normalised, rest)
    except TooDiverseError:
        return {}


def read_kind_keys(part: PartIndex) -> pa.Array | None:
    """Read from a part's index which kind of message each row has, as a dictionary array of the kinds' keys.

    Return None if the index has no stored kinds that this release can use.
    """
    groups = stored_format.read_groups(part)
    if groups is None:
        return None
    key_of_group = pa.array(groups.values[RECORD_KEY], pa.string()).dictionary_encode()
    return key_of_group.take(stored_format.read_codes(part, groups, part.rows))


def _sections(part: Batch, known_keys: pa.Array, normalised: pa.Array, rest: Callable[[], None]) -> dict[str, bytes]:
    """Group the rows of a part, sum them up in cells, and encode the result as sections of its index, by name.

    A *group* has the rows that agree in kind, service, level and a few fields. A *cell* has the count, times and
    durations of one group in one interval of time. `groups` is a dictionary array whose indices are each row's group.
    It starts as one group, and is divided by one column after another.

    Args:
        part: the messages.
        known_keys: the key of each row's kind if it is known from an earlier file, and otherwise null.
        normalised: each row's text with "0" for each number and id.
        rest: is called between the steps, so that the caller can pause.

    Raises:
        TooDiverseError: the groups would be too many or too large.
    """
    most_groups = min(MOST_GROUPS, max(FEW, len(part) // ROWS_PER_GROUP))
    everything = columns.constant(len(part), value=True)

    # The groups store the values of the `kept` columns. For the `present` ones, they store only whether there is one.
    kept = {RECORD_KEY: _fill_in_kind_keys(part, known_keys, most_groups)}
    kept |= {name: group_by_dimensions.column(part, name, everything) for name in ("@service", LEVEL)}
    groups = _split_groups(everything.dictionary_encode(), *kept.values())
    if len(groups.dictionary) > most_groups:
        raise TooDiverseError
    rest()

    # Divide the groups by which durations their rows have, and by the texts that are not readable as durations, such as
    # "-". One extracted duration counts only in rows with a user agent, so note which rows have that too.
    present = {AFTER_AGENT.needs: group_by_dimensions.column(part, AFTER_AGENT.needs, everything).is_valid()}
    durations = {}
    for field, texts in _duration_texts(part, normalised):
        if duration := _read_duration(texts):
            durations[field] = duration
            kept[field] = duration.unreadable
            present[field] = duration.numbers.is_valid()
        rest()
    groups = _split_groups(groups, *present.values(), *(duration.unreadable for duration in durations.values()))
    if len(groups.dictionary) > most_groups:
        raise TooDiverseError

    # Keep further columns only if they add few groups.
    for name in OPTIONAL_DIMENSIONS:
        column = group_by_dimensions.column(part, name, everything)
        if finer := _split_groups_within_limit(groups, most_groups, column):
            groups = finer
            kept[name] = column
    rest()

    groups = _add_status_and_deployment(part, groups, most_groups, kept, present)
    rest()

    # Read each group's values from its last row. For the groups [0, 1, 0], the inverse permutation gives [2, 1].
    last_rows = pc.inverse_permutation(groups.indices, max_index=len(groups.dictionary) - 1)
    group_values = {name: columns.plain(column.take(last_rows)) for name, column in kept.items()}
    if any(texts.nbytes > FEW_VALUE_BYTES + VALUE_BYTES_PER_ROW * len(part) for texts in group_values.values()):
        raise TooDiverseError

    # Merge `present` into the values: True means that the group has a value which is not kept.
    values: dict[str, list[GroupValue]] = {name: texts.to_pylist() for name, texts in group_values.items()}
    for name, mask in present.items():
        others = values.get(name, [None] * len(last_rows))
        values[name] = [flag or other for flag, other in zip(mask.take(last_rows).to_pylist(), others, strict=True)]

    # Sum up the rows in cells, and encode everything.
    cells, cell_of_row, intervals = _cells(groups.indices, part.times())
    states = {
        field: _states(duration.numbers, cell_of_row, len(cells))
        for field, duration in durations.items()
        if present[field].true_count
    }
    read_by = {field: duration.function for field, duration in durations.items()}

    # Ids take much space, so the newest id of each group is stored only if the groups are large on average.
    last_ids = part.ids().take(last_rows).to_pylist() if len(last_rows) * ROWS_PER_ID <= len(part) else []
    stored = KindGroups(values, last_ids, read_by, intervals)
    return stored_format.sections_of(stored, groups.indices, cells, states)


def _fill_in_kind_keys(part: Batch, known_keys: pa.Array, limit: int) -> pa.Array:
    """Return the key of each row's kind: that in `known_keys`, or a newly derived one where that is null.

    Raises TooDiverseError if the rows to derive have more than `limit` different forms or errors.
    """
    if not known_keys.null_count:
        return known_keys
    is_unknown = known_keys.is_null()
    return coalesced([known_keys, spread(keys_of(part, is_unknown, limit), is_unknown)])


def _add_status_and_deployment(
    part: Batch, groups: pa.Array, most_groups: int, kept_values: dict[str, pa.Array], has_value: dict[str, pa.Array]
) -> pa.Array:
    """Split a part's groups of rows by the fields that give their status, environment and release, and return them.

    `groups` is a dictionary array whose indices are each row's group. Each field that is used is added to
    `kept_values`, which the index stores for each group.

    A field may add too many groups, as the environment does when two of them run the same programs. Then only its
    values in errors go into `kept_values`, and `has_value` gets a mask of the other rows that have a value. If even
    that adds too many groups, the field is left out.
    """
    all_rows = columns.constant(len(part), value=True)
    for name in _status_and_deployment_fields(part):
        column = group_by_dimensions.column(part, name, all_rows)
        if name in kept_values or name in has_value or not _has_short_values(column):
            continue

        # First try to keep all values of the field.
        finer_groups = _split_groups_within_limit(groups, most_groups, column)
        if finer_groups:
            groups = finer_groups
            kept_values[name] = column
            continue

        # That adds too many groups, so try to keep only its values in errors.
        is_error = _is_error(part, kept_values[LEVEL])
        values_in_errors = columns.only(column, is_error)
        has_unkept_value = pc.and_not(column.is_valid(), is_error)
        finer_groups = _split_groups_within_limit(groups, most_groups, values_in_errors, has_unkept_value)
        if finer_groups:
            groups = finer_groups
            kept_values[name] = values_in_errors
            has_value[name] = has_unkept_value
    return groups


def _status_and_deployment_fields(part: Batch) -> list[str]:
    """Return up to MOST_RECORD_FIELDS fields from which a part's status, environment and release are derived.

    The fields that tell Sentry's events from their copies follow, because Errors counts by these too. So does the
    number of a long entry's part, which tells whether a row counts.
    """
    names = part.names()
    sources = [source for spelling in (STATUS, ENVIRONMENT, RELEASE) for source in sources_among(spelling, names)]
    fields = list(filter(group_by_dimensions.is_stored_name, derived_value_fields.fields_of(sources)))
    return [*fields[:MOST_RECORD_FIELDS], *(name for name in (*SENDER_FIELDS, PART) if name in names)]


def _has_short_values(column: pa.Array) -> bool:
    """True if the values of a field are so short that they cannot make the groups too large to be stored."""
    distinct = column.dictionary_encode().dictionary
    return (pc.max(pc.binary_length(distinct)).as_py() or 0) <= RECORD_VALUE_BYTES


def _is_error(part: Batch, levels: pa.Array) -> pa.Array:
    """Return whether each row has the level error or fatal, or a status of 5xx."""
    has_level = pc.is_in(columns.plain(levels), pa.array(["error", "fatal"]))
    has_status = pc.starts_with(columns.plain(derived_record_values.column(part, STATUS)), "5")
    return pc.or_(has_level, has_status.fill_null(fill_value=False))


def _split_groups_within_limit(groups: pa.Array, most_groups: int, *others: pa.Array) -> pa.Array | None:
    """Split groups of rows further by the values of the columns `others`, or return None if that gives too many.

    `groups` and the result are dictionary arrays whose indices are each row's group. For example, 100 groups may grow
    to 157 (by the factor OPTIONAL_GROWTH, plus OPTIONAL_GROUPS), but never beyond `most_groups`.
    """
    finer = _split_groups(groups, *others)
    limit = min(most_groups, OPTIONAL_GROWTH * len(groups.dictionary) + OPTIONAL_GROUPS)
    return finer if len(finer.dictionary) <= limit else None


def _split_groups(groups: pa.Array, *others: pa.Array) -> pa.Array:
    """Split groups further by the values of some columns. Groups are given as the indices of a dictionary array."""
    for column in others:
        if column.null_count == len(column):
            continue
        encoded = column.dictionary_encode()
        size = len(encoded.dictionary)

        # A column that is the same in all rows divides nothing. Otherwise pack each row's group and value into one
        # integer, with the code `size` for null, and renumber: the groups [0, 0, 1] with [a, b, a] become [0, 1, 2].
        if size > 1 or encoded.null_count:
            shifted = pc.multiply(groups.indices, pa.scalar(size + 1, pa.int64()))
            groups = pc.add(shifted, encoded.indices.cast(pa.int32()).fill_null(size)).dictionary_encode()
    return groups


def _duration_texts(part: Batch, normalised: pa.Array) -> Iterator[tuple[str, pa.Array]]:
    """Yield (field, texts) for each field that may hold durations, whether stored or extracted from the text."""
    names = part.names()
    fields = [name for name in names if is_duration_name(name) and group_by_dimensions.is_stored_name(name)]
    for field in fields[:MOST_DURATION_FIELDS]:
        yield field, part.field(field)

    # Durations may also stand at a few known places in the text. Each place has a stage that extracts it into a field.
    for stage, place in stored_format.EXTRACTIONS.items():
        if place.field in names:  # The stage would mix its values with the stored ones.
            continue

        # Run the extraction only on the rows whose normalised text (with "0" for each number) may fit it, or has
        # escapes that could hide a duration.
        may_fit = pc.match_substring_regex(normalised.dictionary, f"(?i){place.normalised_text}|{_ESCAPES}").take(
            normalised.indices
        )
        if may_fit.true_count:
            rows = BatchRows(part, may_fit, ScanLimits(math.inf).budget)
            stage.apply(rows)
            yield place.field, spread(rows.read(place.field), may_fit)
        else:
            yield place.field, pa.nulls(len(part), pa.string())


def _read_duration(column: pa.Array) -> _DurationColumn | None:
    """Parse a column as plain numbers or as durations with units, whichever fits more of its values.

    Return None if too many distinct values cannot be parsed, or if a number is too large to be exact.
    """
    if column.null_count == len(column):
        return _DurationColumn("", pa.nulls(len(column), pa.float64()), column)
    encoded = column.dictionary_encode()

    # `function` records the parser that wins: "" for plain numbers such as 250, or "seconds" for texts such as 250ms.
    function = ""
    numbers = columns.finite(functions.scalars()["number"].of_columns(encoded.dictionary))
    if numbers.null_count:
        seconds = columns.finite(functions.scalars()["seconds"].of_columns(encoded.dictionary))
        if seconds.null_count < numbers.null_count:
            function = "seconds"
            numbers = seconds
    if numbers.null_count > MOST_UNREADABLE or columns.has_huge(numbers):
        return None
    unreadable = columns.only(encoded.dictionary, numbers.is_null())
    return _DurationColumn(function, numbers.take(encoded.indices), unreadable.take(encoded.indices))


def _cells(codes: pa.Array, times: pa.Array) -> tuple[pa.RecordBatch, pa.Array, list[CellInterval]]:
    """Sum up the rows in *cells*, each with the count and times of one group in one interval of time.

    `codes` has each row's group. Intervals of a minute are tried first, and then ever longer ones, until there are few
    enough cells. Return the cells, the number of each row's cell, and the intervals.
    """
    for minutes, rows_per_cell in GRAINS:
        grain_ms = minutes * MINUTE_MS
        interval_of_row = pc.divide(times, grain_ms)
        cells, cell_of_row = stored_format.cells_of(codes, times, interval_of_row)
        if len(cells) <= FEW or len(cells) * rows_per_cell <= len(codes):
            break

    # For each interval, find where its rows and its cells end, and its first and last time.
    row_stops = pc.run_end_encode(interval_of_row).run_ends.to_pylist()
    cell_stops = pc.run_end_encode(pc.divide(cells["first_ms"], grain_ms)).run_ends.to_pylist()
    firsts_ms = times.take([0, *row_stops[:-1]]).to_pylist()
    lasts_ms = times.take([stop - 1 for stop in row_stops]).to_pylist()
    return cells, cell_of_row, list(map(CellInterval, firsts_ms, lasts_ms, row_stops, cell_stops))


def _states(numbers: pa.Array, cell_of_row: pa.Array, cell_count: int) -> State:
    """Return the running totals of `sum` and `max` of a duration, as columns with an element for each cell.

    A cell stands for the rows of one group in one interval of time. One in which no row has a number gets null.
    """
    cell_of_number = cell_of_row.filter(numbers.is_valid())
    state = stored_format.states_of(numbers.drop_null())
    totals = grouped(pa.table({"cell": cell_of_number, **state}), ["cell"], {**Sum.merges, **Maximum.merges})

    # `totals` has only the cells with a number, in any order. Find each cell's row in it: [2, 0] gives [1, null, 0].
    positions = pc.inverse_permutation(totals["cell"].combine_chunks(), max_index=cell_count - 1)
    return {name: totals[name].combine_chunks().take(positions) for name in state}
