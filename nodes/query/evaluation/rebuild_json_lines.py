"""Rebuilds the original JSON lines of collected messages from their stored text and fields, for a whole batch.

LogQL filters match the line as the application wrote it, but the collector has split a JSON line into a text and
fields. `common.query.loki.rebuild_json_lines` defines how one line is rebuilt, perhaps in several *spellings*. This
module does it by column, for all messages with the same *layout*, which is the names, order and types of their fields.
"""

import re
from collections.abc import Callable, Iterator, Mapping

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns, strings
from common.query.conditions.message_matching import DecodedMessage
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.loki import rebuild_json_lines
from common.query.loki.rebuild_json_lines import JsonLayout, JsonTemplate, ValuePlaceholder
from common.query.loki.run_pipeline_on_line import JSON_ERROR
from common.query.records.service_and_host import COLLECTOR_HOST
from common.query.values.text_normalisation import SPELLINGS
from nodes.storage.arrow_batch_exports import Batch, escape

FEWEST_ROWS = 16  # Fewer records of one layout are spelled faster one by one.
STEP_ROWS = 4_096  # So many lines are in memory at once.

Spelled = tuple[pa.Array, pa.Array]  # the indices of some messages, and a line for each


def spellings(batch: Batch, wanted: pa.Array, pattern: str, budget: TimeBudget) -> Iterator[Spelled]:
    """Yield (row indices, lines) with every spelling of the wanted messages that the regex `pattern` could match.

    The stored text and fields do not tell exactly how the original JSON line was written. A *spelling* is one
    possibility, such as `{"a":1,"b":2}` or `{"a": 1, "b": 2}`. A message occurs once for each of its spellings.
    """
    # Only a pattern with digits can tell apart two ways to write a number, such as 1.50 and 1.5.
    sees_digits = bool(re.search(r"\d|\\d", pattern))
    for rows, is_text in _rows_by_layout(batch, wanted, budget, sees_digits=sees_digits):
        # None marks rows that cannot be rebuilt by column. Otherwise `is_text` has the fields that these rows share.
        if is_text is None:
            yield _rebuild_one_by_one(batch, rows, lambda message: message.json_lines(pattern))
            continue
        spelled = list(
            _rebuild_layout(batch, rows, is_text, lambda members: rebuild_json_lines.templates(members, pattern))
        )
        yield from spelled

        # If the pattern may expect a space after ":" or ",", offer each line with such spaces too. That includes the
        # texts which are a JSON object themselves.
        if rebuild_json_lines.sees_blanks(pattern):
            texts = batch.texts().take(rows)
            is_object = pc.starts_with(texts, "{")
            spelled.append((rows.filter(is_object), texts.filter(is_object)))
            yield from ((line_rows, _with_blanks(lines)) for line_rows, lines in spelled)


def rebuilt(batch: Batch, wanted: pa.Array, budget: TimeBudget) -> pa.Array:
    """Return the most likely original line of each message, as `DecodedMessage.rebuilt_line` does.

    A message that was not collected from JSON keeps its text. Where `wanted` is false, the result is arbitrary.
    """
    spelled: list[Spelled] = []
    for rows, is_text in _rows_by_layout(batch, _collected(batch, wanted), budget, sees_digits=True):
        # None marks rows that cannot be rebuilt by column. Otherwise `is_text` has the fields that these rows share.
        if is_text is None:
            spelled.append(_rebuild_one_by_one(batch, rows, lambda message: [message.rebuilt_line]))
        else:
            spelled += _rebuild_layout(
                batch, rows, is_text, lambda members: [rebuild_json_lines.usual_template(members)]
            )
    if not spelled:
        return batch.texts()

    # Put each rebuilt line at its row of the batch. The other rows stay null, and get their stored text.
    rows, lines = map(pa.concat_arrays, zip(*spelled, strict=True))
    return pc.coalesce(pc.scatter(lines, rows, max_index=len(batch) - 1), batch.texts())


def errors(batch: Batch, wanted: pa.Array, budget: TimeBudget) -> pa.Array:
    """Return JSON_ERROR for each wanted message that the collector read from a line that was not JSON, else null.

    This is the `__error__` label that LogQL's `| json` gives, as `DecodedMessage.json_error` does for one message. A
    line was JSON if its text begins with "{", or if it can be rebuilt as JSON from the message's fields.
    """
    # The candidates are the collected messages whose text does not itself begin like a JSON object.
    failing = _collected(batch, wanted)
    if failing.true_count:
        failing = pc.and_not(failing, pc.starts_with(batch.texts(), "{"))

    # Find the candidates that were JSON lines. The empty first array lets `concat_arrays` work if there are none.
    json_rows = [pa.array([], pa.int64())]
    for rows, is_text in _rows_by_layout(batch, failing, budget, sees_digits=False):
        if is_text is None:
            _, row_errors = _rebuild_one_by_one(batch, rows, lambda message: [message.json_error])
            json_rows.append(rows.filter(pc.equal(row_errors, "")))
        else:
            json_rows.append(_rows_to_rebuild(batch, rows, rebuild_json_lines.layout_of(tuple(is_text))))

    # Turn the row numbers into a mask: the inverse permutation is null at each row that is not among them.
    is_json = pc.inverse_permutation(pa.concat_arrays(json_rows), max_index=len(batch) - 1).is_valid()
    return pc.if_else(pc.and_not(failing, is_json), JSON_ERROR, None)


def _collected(batch: Batch, wanted: pa.Array) -> pa.Array:
    hosts = batch.field(COLLECTOR_HOST)
    return columns.constant(len(batch), value=False) if hosts is None else pc.and_(wanted, hosts.is_valid())


def _rows_by_layout(
    batch: Batch, wanted: pa.Array, budget: TimeBudget, *, sees_digits: bool
) -> Iterator[tuple[pa.Array, Mapping[str, bool] | None]]:
    """Group the wanted rows by layout (the names, order and types of their fields), and yield (rows, layout).

    A layout maps each field to whether it is a string, as in `{"user": True, "status": False}`. Rows that must be
    rebuilt one by one come last, with None in its place. At most STEP_ROWS rows are yielded at once.

    `sees_digits` says that it matters how a number was written, such as 1.50 for 1.5. A message keeps such notations in
    its field SPELLINGS, and must then be rebuilt one by one.
    """
    if not wanted.true_count:
        return
    one_by_one_rows: list[int] = []
    for rows, is_string_by_field in batch.layouts(wanted):
        budget.check()

        # Rebuilding by column needs a known layout, enough rows to pay off, and no special spellings of numbers.
        needs_spellings = sees_digits and is_string_by_field is not None and SPELLINGS in is_string_by_field
        if is_string_by_field is None or len(rows) < FEWEST_ROWS or needs_spellings:
            one_by_one_rows += rows.to_pylist()
            continue
        for start in range(0, len(rows), STEP_ROWS):
            yield rows[start : start + STEP_ROWS], is_string_by_field

    one_by_one_rows.sort()
    for start in range(0, len(one_by_one_rows), STEP_ROWS):
        budget.check()
        yield pa.array(one_by_one_rows[start : start + STEP_ROWS], pa.int64()), None


def _rows_to_rebuild(batch: Batch, rows: pa.Array, layout: JsonLayout) -> pa.Array:
    """Return those rows whose text is only the message of a JSON line, rather than the whole original line.

    The field `user` may come from `{"msg":"hi","user":"ann"}`, of which only "hi" is stored as the text. It may also
    come from the line `hi user=ann`, which is stored whole and needs no rebuilding. `layout.signs_of_whole` has regular
    expressions such as `user=`, and a text that matches them all is a whole line.
    """
    # There are no signs if none of the fields can have come from a JSON line.
    if not layout.signs_of_whole:
        return rows[:0]
    texts = strings.without_colours(batch.texts().take(rows))
    is_whole_line = columns.constant(len(rows), value=True)
    for sign in layout.signs_of_whole:
        if is_whole_line.true_count:
            is_whole_line = pc.and_(is_whole_line, pc.match_substring_regex(texts, sign))
    return rows.filter(pc.invert(is_whole_line))


def _rebuild_layout(
    batch: Batch,
    rows: pa.Array,
    is_string_by_field: Mapping[str, bool],
    templates_of: Callable[[tuple[str, ...]], list[JsonTemplate]],
) -> Iterator[Spelled]:
    """Rebuild the JSON lines of `rows`, which all have the same fields, and yield (rows, lines) for each template.

    `templates_of` returns the ways in which a line with these fields may have been written, such as
    `{"msg":<text>,"user":<user>}`. A template consists of literal pieces and placeholders. Rows whose stored text is
    already the whole line are left out.
    """
    layout = rebuild_json_lines.layout_of(tuple(is_string_by_field))
    rows = _rows_to_rebuild(batch, rows, layout)
    if not len(rows):
        return

    # Build the column of JSON text that fills each placeholder. The placeholder without a name is the message's text.
    json_values = {ValuePlaceholder(None): _quoted(batch.texts().take(rows))}
    for name in layout.members:
        stored = batch.field(name)
        if stored is not None:
            values = stored.take(rows)
            json_values[ValuePlaceholder(name)] = _quoted(values) if is_string_by_field[name] else columns.plain(values)

    # Concatenate each template's parts row by row. The last argument of the join is the separator.
    for template in templates_of(layout.members):
        parts = (pa.scalar(part, pa.string()) if isinstance(part, str) else json_values[part] for part in template)
        yield rows, pc.binary_join_element_wise(*parts, "")


def _rebuild_one_by_one(batch: Batch, rows: pa.Array, lines_of: Callable[[DecodedMessage], list[str]]) -> Spelled:
    """Call `lines_of` on each of these rows in Python, and return all lines with the row that each came from."""
    row_numbers = rows.to_pylist()
    row_of_line = []
    lines = []
    for row, message in zip(row_numbers, batch.contents(row_numbers), strict=True):
        for line in lines_of(DecodedMessage(message.msg, message.fields)):
            row_of_line.append(row)
            lines.append(line)
    return pa.array(row_of_line, pa.int64()), pa.array(lines, pa.string())


def _quoted(values: pa.Array) -> pa.Array:
    """Encode strings as JSON values. A string that is a JSON array stays as it is."""
    if isinstance(values, pa.DictionaryArray) and len(values.dictionary) < len(values):
        return _quoted(values.dictionary).take(values.indices)
    values = columns.plain(values)
    quoted = pc.binary_join_element_wise('"', escape(values), '"', "")
    if not pc.starts_with(values, "[").true_count:
        return quoted
    return pc.if_else(pc.match_substring_regex(values, rebuild_json_lines.ARRAY), values, quoted)


def _with_blanks(lines: pa.Array) -> pa.Array:
    for compacted, spaced in rebuild_json_lines.BLANKS:
        lines = pc.replace_substring(lines, compacted, spaced)
    return lines
