"""Spells the collected JSON lines of a batch (`common.query.loki.json_lines`), one layout of fields at a time."""

import re
from collections.abc import Callable, Iterator, Mapping

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns, strings
from common.query.cost import TimeBudget
from common.query.loki import json_lines
from common.query.loki.json_lines import JsonLayout, JsonTemplate, ValueSlot
from common.query.loki.line import JSON_ERROR
from common.query.message import DecodedMessage
from common.query.sources import COLLECTOR_HOST
from common.query.text import SPELLINGS
from nodes.storage.batch import Batch, escape

FEWEST_ROWS = 16  # Fewer records of one layout are spelled faster one by one.
STEP_ROWS = 4_096  # So many lines are in memory at once.

Spelled = tuple[pa.Array, pa.Array]  # the indices of some messages, and a line for each


def spellings(batch: Batch, wanted: pa.Array, pattern: str, budget: TimeBudget) -> Iterator[Spelled]:
    """`json_lines.spellings` for the messages that a mask selects. A message occurs once for each of its lines."""
    sees_digits = bool(re.search(r"\d|\\d", pattern))
    for rows, is_text in _groups(batch, wanted, budget, sees_digits=sees_digits):
        if is_text is None:
            yield _one_by_one(batch, rows, lambda message: message.json_lines(pattern))
            continue
        spelled = list(_of_layout(batch, rows, is_text, lambda members: json_lines.templates(members, pattern)))
        yield from spelled
        if json_lines.sees_blanks(pattern):
            texts = batch.texts().take(rows)
            is_object = pc.starts_with(texts, "{")
            spelled.append((rows.filter(is_object), texts.filter(is_object)))
            yield from ((some, _with_blanks(lines)) for some, lines in spelled)


def rebuilt(batch: Batch, wanted: pa.Array, budget: TimeBudget) -> pa.Array:
    """`DecodedMessage.rebuilt_line` for each message. Where `wanted` is false, it is arbitrary."""
    spelled: list[Spelled] = []
    for rows, is_text in _groups(batch, _collected(batch, wanted), budget, sees_digits=True):
        if is_text is None:
            spelled.append(_one_by_one(batch, rows, lambda message: [message.rebuilt_line]))
        else:
            spelled += _of_layout(batch, rows, is_text, lambda members: [json_lines.usual_template(members)])
    if not spelled:
        return batch.texts()
    rows, lines = map(pa.concat_arrays, zip(*spelled, strict=True))
    return pc.coalesce(pc.scatter(lines, rows, max_index=len(batch) - 1), batch.texts())


def errors(batch: Batch, wanted: pa.Array, budget: TimeBudget) -> pa.Array:
    """The same for `DecodedMessage.json_error`, with null for none."""
    failing = _collected(batch, wanted)
    if failing.true_count:
        failing = pc.and_not(failing, pc.starts_with(batch.texts(), "{"))
    json_rows = [pa.array([], pa.int64())]
    for rows, is_text in _groups(batch, failing, budget, sees_digits=False):
        if is_text is None:
            _, found = _one_by_one(batch, rows, lambda message: [message.json_error])
            json_rows.append(rows.filter(pc.equal(found, "")))
        else:
            json_rows.append(_not_whole(batch, rows, json_lines.layout_of(tuple(is_text))))
    is_json = pc.inverse_permutation(pa.concat_arrays(json_rows), max_index=len(batch) - 1).is_valid()
    return pc.if_else(pc.and_not(failing, is_json), JSON_ERROR, None)


def _collected(batch: Batch, wanted: pa.Array) -> pa.Array:
    hosts = batch.field(COLLECTOR_HOST)
    return columns.constant(len(batch), value=False) if hosts is None else pc.and_(wanted, hosts.is_valid())


def _groups(
    batch: Batch, wanted: pa.Array, budget: TimeBudget, *, sees_digits: bool
) -> Iterator[tuple[pa.Array, Mapping[str, bool] | None]]:
    """`Batch.layouts` in steps of limited size. The messages that must be spelled one by one have None."""
    if not wanted.true_count:
        return
    single_rows: list[int] = []
    for rows, is_text in batch.layouts(wanted):
        budget.check()
        if is_text is None or len(rows) < FEWEST_ROWS or (SPELLINGS in is_text and sees_digits):
            single_rows += rows.to_pylist()
        else:
            yield from ((rows[start : start + STEP_ROWS], is_text) for start in range(0, len(rows), STEP_ROWS))
    single_rows.sort()
    for start in range(0, len(single_rows), STEP_ROWS):
        budget.check()
        yield pa.array(single_rows[start : start + STEP_ROWS], pa.int64()), None


def _not_whole(batch: Batch, rows: pa.Array, layout: JsonLayout) -> pa.Array:
    """Those of some rows whose text is only the message of a JSON line."""
    if not layout.signs_of_whole:
        return rows[:0]
    plain = strings.without_colours(batch.texts().take(rows))
    is_whole = columns.constant(len(rows), value=True)
    for sign in layout.signs_of_whole:
        if is_whole.true_count:
            is_whole = pc.and_(is_whole, pc.match_substring_regex(plain, sign))
    return rows.filter(pc.invert(is_whole))


def _of_layout(
    batch: Batch,
    rows: pa.Array,
    is_text: Mapping[str, bool],
    templates_of: Callable[[tuple[str, ...]], list[JsonTemplate]],
) -> Iterator[Spelled]:
    layout = json_lines.layout_of(tuple(is_text))
    rows = _not_whole(batch, rows, layout)
    if not len(rows):
        return
    tokens = {ValueSlot(None): _quoted(batch.texts().take(rows))}
    for name in layout.members:
        if (stored := batch.field(name)) is not None:
            values = stored.take(rows)
            tokens[ValueSlot(name)] = _quoted(values) if is_text[name] else columns.plain(values)
    for template in templates_of(layout.members):
        parts = (pa.scalar(part, pa.string()) if isinstance(part, str) else tokens[part] for part in template)
        yield rows, pc.binary_join_element_wise(*parts, "")


def _one_by_one(batch: Batch, rows: pa.Array, lines_of: Callable[[DecodedMessage], list[str]]) -> Spelled:
    listed = rows.to_pylist()
    indices = []
    lines = []
    for row, message in zip(listed, batch.contents(listed), strict=True):
        for line in lines_of(DecodedMessage(message.msg, message.fields)):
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
