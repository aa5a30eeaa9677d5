"""Spells the collected JSON lines of a batch (`common.query.loki.json_lines`), one layout of fields at a time."""

import re
from collections.abc import Iterator, Mapping

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns, strings
from common.query.cost import TimeBudget
from common.query.loki import json_lines
from common.query.loki.json_lines import JsonLayout, ValueSlot
from common.query.message import DecodedMessage
from common.query.text import SPELLINGS
from nodes.storage.batch import Batch, escape

FEWEST_ROWS = 16  # Fewer records of one layout are spelled faster one by one.
STEP_ROWS = 4_096  # So many lines are in memory at once.

Spelled = tuple[pa.Array, pa.Array]  # the indices of some messages, and a line for each


def spellings(batch: Batch, wanted: pa.Array, pattern: str, budget: TimeBudget) -> Iterator[Spelled]:
    """`json_lines.spellings` for the messages that a mask selects. A message occurs once for each of its lines."""
    sees_blanks = json_lines.sees_blanks(pattern)
    sees_digits = re.search(r"\d|\\d", pattern)
    single_rows: list[int] = []
    for all_rows, is_text in batch.layouts(wanted):
        budget.check()
        if is_text is None or (SPELLINGS in is_text and sees_digits):
            single_rows += all_rows.to_pylist()
            continue
        layout = json_lines.layout_of(tuple(is_text))
        if not layout.signs_of_whole and not sees_blanks:
            continue
        if len(all_rows) < FEWEST_ROWS:
            single_rows += all_rows.to_pylist()
            continue
        for start in range(0, len(all_rows), STEP_ROWS):
            rows = all_rows[start : start + STEP_ROWS]
            spelled = list(_of_layout(batch, rows, layout, is_text, pattern))
            yield from spelled
            if sees_blanks:
                texts = batch.texts().take(rows)
                is_object = pc.starts_with(texts, "{")
                spelled.append((rows.filter(is_object), texts.filter(is_object)))
                yield from ((some, _with_blanks(lines)) for some, lines in spelled)
    single_rows.sort()
    for start in range(0, len(single_rows), STEP_ROWS):
        budget.check()
        yield _one_by_one(batch, single_rows[start : start + STEP_ROWS], pattern)


def _of_layout(
    batch: Batch, rows: pa.Array, layout: JsonLayout, is_text: Mapping[str, bool], pattern: str
) -> Iterator[Spelled]:
    texts = batch.texts().take(rows)
    plain = strings.without_colours(texts)
    is_whole = columns.constant(len(rows), value=True)
    for sign in layout.signs_of_whole:
        if is_whole.true_count:
            is_whole = pc.and_(is_whole, pc.match_substring_regex(plain, sign))
    if not is_whole.false_count:
        return
    rows = rows.filter(pc.invert(is_whole))
    tokens = {ValueSlot(None): _quoted(batch.texts().take(rows))}
    for name in layout.members:
        if (stored := batch.field(name)) is not None:
            values = stored.take(rows)
            tokens[ValueSlot(name)] = _quoted(values) if is_text[name] else columns.plain(values)
    for template in json_lines.templates(layout.members, pattern):
        parts = (pa.scalar(part, pa.string()) if isinstance(part, str) else tokens[part] for part in template)
        yield rows, pc.binary_join_element_wise(*parts, "")


def _one_by_one(batch: Batch, rows: list[int], pattern: str) -> Spelled:
    indices = []
    lines = []
    for row, message in zip(rows, batch.contents(rows), strict=True):
        for line in DecodedMessage(message.msg, message.fields).json_lines(pattern):
            indices.append(row)
            lines.append(line)
    return pa.array(indices, pa.int64()), pa.array(lines, pa.string())


def _quoted(values: pa.Array) -> pa.Array:
    """Some strings as JSON values."""
    if isinstance(values, pa.DictionaryArray) and len(values.dictionary) < len(values):
        return _quoted(values.dictionary).take(values.indices)
    values = columns.plain(values)
    quoted = pc.binary_join_element_wise('"', escape(values), '"', "")
    if not pc.starts_with(values, "[").true_count:
        return quoted
    return pc.if_else(pc.match_substring_regex(values, json_lines.ARRAY), values, quoted)


def _with_blanks(lines: pa.Array) -> pa.Array:
    for compacted, spaced in json_lines.BLANKS:
        lines = pc.replace_substring(lines, compacted, spaced)
    return lines
