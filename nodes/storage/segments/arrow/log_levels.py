"""Derives the log level of many messages at once, with the same results as `common.query.levels.log_levels.level_of`.

A level comes from a message's fields, such as `level=warn`, or else from its text, such as "ERROR disk full". A *final*
level is one that nothing else in the message can overrule. Inside this module, a level is its index in LEVELS, and null
means that the message has none.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import re2

from common.formats.unwrap_inner_message import MAY_WRAP
from common.query.levels.log_level_from_fields import LEVELS, stated_by
from common.query.levels.log_levels import MAY_NAME_LEVEL, stated_by_line

FEW_LINES = 200  # Searching so many one by one is faster than Arrow, which compiles the expression in each call.

_LEVELS = pa.array(LEVELS)
_TIME = r"^\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d{1,9})?(?:Z|[+-]\d\d:?\d\d)? {1,2}"
_USUAL_WORDS = ("INFO", "DEBUG", "WARN", "WARNING", "ERROR")


class EarlierLevels(NamedTuple):
    """The levels that were stored under earlier rules, and an RE2 pattern for the texts that may have another now."""

    stored: pa.Array
    changed_texts: str


def derived(
    length: int, fields: Mapping[str, pa.Array], texts: Callable[[], pa.Array], earlier: EarlierLevels | None = None
) -> pa.Array:
    """Return the log levels of some messages, as a dictionary array with null for a message without one.

    The fields are examined first, such as `level=warn`. Unless they give a *final* level, one that nothing can
    overrule, the text is parsed as well, such as "ERROR disk full".

    Args:
        length: the number of messages, at least one.
        fields: the columns of the fields that can state a level.
        texts: reads their texts. It is called only if they are needed.
        earlier: their levels by earlier rules. Texts on which the rules agree are then not parsed again.
    """
    # The fields settle most levels. `needs_text` flags the messages whose text may give another one.
    levels_so_far, needs_text = _levels_in_fields(length, fields)
    if earlier is not None and needs_text.true_count:
        # A message keeps its stored level unless the new rules may judge its text differently.
        may_differ = pc.match_substring_regex(texts(), earlier.changed_texts)
        is_kept = pc.and_not(needs_text, may_differ)
        levels_so_far = pc.if_else(is_kept, pc.index_in(earlier.stored, _LEVELS), levels_so_far)
        needs_text = pc.and_(needs_text, may_differ)
    if needs_text.true_count:
        # Python parses each distinct line once. To have few of those, ordinary lines are cut down to their level word,
        # and lines that cannot name a level become "".
        lines = _shortened(texts().filter(needs_text))
        lines = pc.if_else(_may_name_level(lines), lines, "").dictionary_encode()
        stated = [stated_by_line(line) for line in lines.dictionary.to_pylist()]
        final_in_lines = _level_indices(line.level if line.is_final else "" for line in stated).take(lines.indices)
        any_in_lines = _level_indices(line.level for line in stated).take(lines.indices)
        # Take the first that is not null: a final level in the line, that of the fields, or any other in the line.
        levels = pc.coalesce(final_in_lines, levels_so_far.filter(needs_text), any_in_lines)

        # A line may also set a minimum, to which a lower level is raised.
        if any(line.minimum for line in stated):
            levels = pc.max_element_wise(levels, _level_indices(line.minimum for line in stated).take(lines.indices))
        levels_so_far = pc.replace_with_mask(levels_so_far, needs_text, levels)
    return pa.DictionaryArray.from_arrays(levels_so_far, _LEVELS)


def _may_name_level(lines: pa.Array) -> pa.Array:
    """Return for each line whether it may name a level. This cheap test spares most lines the full parser."""
    if len(lines) > FEW_LINES:
        return pc.match_substring_regex(lines, MAY_NAME_LEVEL)
    regex = re2.compile(MAY_NAME_LEVEL.encode())  # The library caches it.
    return pa.array([bool(regex.search(line.encode())) for line in lines.to_pylist()], pa.bool_())


def _shortened(lines: pa.Array) -> pa.Array:
    """Reduce lines like "2024-05-01 12:00:00 INFO started" to their level word, "INFO". Other lines stay unchanged.

    The caller parses each distinct line once, so this leaves it far fewer lines to parse.
    """
    words = "|".join(_USUAL_WORDS)
    has_word = pc.match_substring_regex(lines, rf"{_TIME}(?:{words}|\[(?:{words})\]) ")
    if not has_word.true_count:
        return lines
    candidates = lines.filter(has_word)

    # Leave a line whole if something after the word may change its level: it looks like a web server's access line, or
    # may wrap another log line or have one after a carriage return.
    may_be_overruled = pc.match_substring_regex(candidates, rf'\] "|\r|{MAY_WRAP}')
    for word in _USUAL_WORDS:
        is_word = pc.match_substring_regex(candidates, rf"{_TIME}\[?{word}[] ]")
        candidates = pc.if_else(pc.and_not(is_word, may_be_overruled), word, candidates)
    return pc.replace_with_mask(lines, has_word, candidates)


def _levels_in_fields(length: int, fields: Mapping[str, pa.Array]) -> tuple[pa.Array, pa.Array]:
    """Return two arrays: the level that each message's fields state, and whether its text must still be examined.

    `fields` has the columns of the fields that can state a level, and `length` is the number of messages.
    """
    if not fields:
        return pa.nulls(length, pa.int32()), pa.repeat(pa.scalar(value=True), length)

    # Many rows have the same combination of field values, so Python judges only one example row of each combination.
    # `inverse_permutation` gives a position at which each number occurs.
    combinations, count = _number_combinations(fields.values())
    example_rows = pc.inverse_permutation(combinations, max_index=count - 1, output_type=pa.int32())
    example_columns = [column.take(example_rows).cast(pa.string()).to_pylist() for column in fields.values()]
    stated = []
    for values in zip(*example_columns, strict=True):
        present_fields = {name: value for name, value in zip(fields, values, strict=True) if value is not None}
        stated.append(stated_by(present_fields))

    # Spread the result for each combination over all rows that have it.
    needs_text = pa.array([not is_final for _, is_final in stated], pa.bool_())
    return _level_indices(level for level, _ in stated).take(combinations), needs_text.take(combinations)


def _number_combinations(columns: Iterable[pa.Array]) -> tuple[pa.Array, int]:
    """Number the distinct combinations of values in one or more columns. Return each row's number, and their count.

    The columns ["a", "b", "a"] and ["x", null, "x"] give the numbers [0, 1, 0] and the count 2.
    """
    combinations = None
    for column in columns:
        # Give each value of this column a code. Null gets the one after the last.
        values = column.dictionary_encode()
        codes = values.indices.fill_null(len(values.dictionary))

        # Append the code to the number so far, like a further digit. Then renumber from 0, to prevent an overflow.
        if combinations is not None:
            base = pa.scalar(len(values.dictionary) + 1, pa.int64())
            codes = pc.add(pc.multiply(combinations, base), codes)
        distinct = codes.dictionary_encode()
        combinations = distinct.indices
    return combinations, len(distinct.dictionary)


def _level_indices(levels: Iterable[str]) -> pa.Array:
    """Return each level's index in LEVELS, or null for no level: ["info", ""] gives [2, null]."""
    return pc.index_in(pa.array(levels, pa.string()), _LEVELS)
