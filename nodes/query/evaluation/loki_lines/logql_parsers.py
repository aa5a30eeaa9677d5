"""Runs LogQL's parsers (`json`, `logfmt`, `regexp` and `pattern`) on a column of pushed lines, one label at a time.

Each function has a fast way for ordinary lines, and passes the others to `common.query.loki.parsers`, which parses one
line in Python. A record's *layout* is its line with a hole for each stored value; see `restore_lines_and_labels.py`.
"""

from collections.abc import Callable, Iterable

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns, strings
from common.query.conditions.search_cost_limits import STEP_WORK, TimeBudget
from common.query.loki import parsers, parsers_to_extract_stages, restoring_pushed_lines
from common.query.loki.logql_syntax_tree import TextParser
from common.query.loki.parsers import JsonMember, JsonType, LinePattern
from common.query.loki.restoring_pushed_lines import MARKER, Hole, HoleSource, LineLayout, Part
from nodes.query.evaluation.batch_after_stages import spread
from nodes.query.evaluation.loki_lines.restore_lines_and_labels import PushedRecords, first_present, mapped

_BLANK, _KEY, _STRING = r"[\x00-\x20]", r'[^\x00-\x20="]+', r'"(?:[^"\\]|\\.)*"'
# A word that is not the start of a quoted value. Any line is a sequence of such words and of pairs with such values.
_WORD = rf'(?:{_KEY}=[^\x00-\x20"]|{_KEY}"|[="])[^\x00-\x20]*|{_KEY}=?'
_WHOLE_TOKENS = rf"(?s)^(?:{_BLANK}|{_KEY}={_STRING}|(?:{_WORD})(?:{_BLANK}|$))*$"
_PLAIN_VALUE = rf'^(?P<value>"[^"\\\x{{fffd}}]+"|[^\x00-\x20="\x{{fffd}}]+{_BLANK})'
# One character of a key that becomes "_" in its label name: any but an ASCII letter or digit, so also "_" itself.
_BECOMES_UNDERSCORE = r'[^A-Za-z0-9\x00-\x20="\x{fffd}]'


_UNKNOWN = HoleSource(Hole.FIELD, "\0unknown")  # in place of a part: only the line itself tells

Finder = Callable[[LineLayout], JsonMember | None]


class JsonLines:
    """The lines of some pushed records, read as JSON.

    For most records, the layout tells in which stored column each JSON member is, so the line need not be parsed.

    Args:
        formatted: the lines, if an earlier stage has changed them. The layouts are then of no use.
    """

    def __init__(self, records: PushedRecords, formatted: pa.Array | None) -> None:
        self._records = records
        self._formatted = formatted

    def value_named(self, name: str) -> pa.Array:
        """Return, for each line, the value of the label `name` that `| json` extracts, or null."""
        return self._values(
            lambda layout: layout.by_label.get(name),
            lambda line: parsers.members_by_label(parsers.parse_json(line).members).get(name),
        )

    def value_at(self, path: tuple[str, ...]) -> pa.Array:
        """Return, for each line, the value that `| json name="path"` extracts, or null."""

        def find(layout: LineLayout) -> JsonMember | None:
            return next((member for member in layout.members or () if member.path == path), None)

        return self._values(find, lambda line: parsers.members_by_path(line).get(path))

    def has_mistake(self) -> pa.Array:
        """Whether `| json` gives each line an error."""
        return self._find_errors(lambda line: bool(parsers.parse_json(line).error), plain_text_is_error=True)

    def has_invalid(self, paths: list[tuple[str, ...]]) -> pa.Array:
        """Return whether each line has an invalid JSON value at one of these paths."""

        def test(line: str) -> bool:
            return any(
                member.kind is JsonType.INVALID
                for member in filter(None, map(parsers.members_by_path(line).get, paths))
            )

        return self._find_errors(test, plain_text_is_error=False)

    def first_characters(self) -> pa.Array:
        """Return the first character of each line, or "" for an empty line.

        A layout is a line's template, with holes for the stored values. If it is that of a JSON object, its first
        literal part has the answer. Only the other lines have to be restored.
        """
        layouts = self._records.layouts.distinct
        known = [str(layout.parts[0])[:1] if self._is_json_object_layout(layout) else None for layout in layouts]
        firsts = self._records.layouts.by_record(known, pa.string())
        lines = self._lines_of_layouts([first is None for first in known])
        return firsts if lines is None else pc.coalesce(firsts, pc.utf8_slice_codeunits(lines, 0, 1))

    def _values(self, find_in_layout: Finder, find_in_line: Callable[[str], JsonMember | None]) -> pa.Array:
        """Return the value of one JSON member in each record, as the value of a label.

        Args:
            find_in_layout: finds the member in a layout, which then tells in which stored column its values are.
            find_in_line: finds it by parsing a line. This is the slow way, for the layouts that cannot tell.
        """

        def value_in_line(line: str) -> str | None:
            member = find_in_line(line)
            return parsers.value_of(member) if member and member.kind is not JsonType.INVALID else None

        # Read the stored columns for the layouts that tell where the member is.
        parts = [self._part(layout, find_in_layout) for layout in self._records.layouts.distinct]
        known_parts = [None if part is _UNKNOWN else part for part in parts]
        from_columns = self._records.gathered(self._records.layouts, known_parts, self._as_labels)

        # For the other layouts, parse the lines that may be JSON objects.
        unknown_lines = self._lines_of_layouts([part is _UNKNOWN for part in parts])
        if unknown_lines is None:
            return from_columns
        objects = columns.only(unknown_lines, _may_be_object(unknown_lines))
        return first_present(from_columns, mapped(objects, value_in_line, pa.string(), self._records.budget))

    def _find_errors(self, has_error: Callable[[str], bool], *, plain_text_is_error: bool) -> pa.Array:
        """Return a boolean for each line that says whether it has a JSON error.

        Parsing in Python is slow, so there are three cases:

          - A line whose layout is known to be a JSON object has no error. Its text is not even rebuilt.
          - Any other line that may be a JSON object is passed to `has_error`.
          - The remaining lines are plain text. For them, the result is `plain_text_is_error`.
        """
        all_false = columns.constant(len(self._records), value=False)
        needs_parsing = [not self._is_json_object_layout(layout) for layout in self._records.layouts.distinct]
        unknown_lines = self._lines_of_layouts(needs_parsing)
        if unknown_lines is None:
            return all_false
        objects = columns.only(unknown_lines, _may_be_object(unknown_lines))
        object_results = mapped(objects, has_error, pa.bool_(), self._records.budget)

        # An untested line is null if its layout is known, and otherwise it is plain text.
        untested_results = unknown_lines.is_valid() if plain_text_is_error else all_false
        return pc.coalesce(object_results, untested_results)

    def _is_json_object_layout(self, layout: LineLayout) -> bool:
        """True if the layout alone shows that its lines are JSON objects.

        A layout describes the lines as they were pushed, so it shows nothing once a stage has changed them
        (`_formatted`).
        """
        return self._formatted is None and layout.members is not None

    def _part(self, layout: LineLayout, find: Finder) -> Part | None:
        """Work out how to get one JSON member's value for all lines of a layout, without parsing them.

        `find` looks the member up in the layout. The result is one of:

          - a text, if the member has that same value in all these lines;
          - the source of a stored value, if the member's value is exactly that stored value;
          - None, if the lines do not have the member;
          - _UNKNOWN, if each line must be parsed to find out.
        """
        if not self._is_json_object_layout(layout):
            return _UNKNOWN
        if (member := find(layout)) is None:
            return None

        # `member.source` is the member's JSON text in the layout, where each hole for a stored value is written as
        # MARKER and a number. A member without a hole is a constant, such as "api" in `{"app":"api"}`.
        if MARKER not in member.source:
            return parsers.value_of(member)

        # One stored column has the value only if the member is exactly one hole, and not an array.
        number = restoring_pushed_lines.hole_number(member)
        return _UNKNOWN if number is None or member.kind is JsonType.ARRAY else layout.sources[number]

    def _as_labels(self, source: HoleSource, stored: pa.Array) -> pa.Array:
        """Convert stored values into label values, as `| json` would give them.

        A value from the *remainder*, the hidden field for values that are stored nowhere else, still has its JSON
        escapes. Any value may have the replacement character U+FFFD, which labels must not contain. Most columns have
        neither, and are returned as they are.
        """
        is_escaped = source.hole is Hole.REMAINDER
        distinct = stored.dictionary if isinstance(stored, pa.DictionaryArray) else stored
        if not pc.match_substring_regex(distinct, r"\\|\x{fffd}" if is_escaped else r"\x{fffd}").true_count:
            return stored
        convert = parsers.label_value if is_escaped else parsers.valid_in_label
        return mapped(stored, convert, pa.string(), self._records.budget)

    def _lines_of_layouts(self, is_wanted: list[bool]) -> pa.Array | None:
        """Restore the lines of the wanted layouts, with null for the other records; None if no layout is wanted.

        `is_wanted` has a flag for each distinct layout. It is ignored if an earlier stage has changed the lines
        (`_formatted`): the layouts no longer describe those, so all of them are returned.
        """
        if self._formatted is not None or all(is_wanted):
            return self._records.lines if self._formatted is None else self._formatted
        if not any(is_wanted):
            return None
        mask = self._records.layouts.by_record(is_wanted, pa.bool_())
        return spread(self._records.subset(mask).lines, mask)


def logfmt_value(lines: pa.Array, name: str, budget: TimeBudget) -> pa.Array:
    """Return the first non-empty value of the key `name` in each logfmt line, or null.

    A `_` in the name also matches the characters that Loki replaces by it. Arrow extracts the simple values, and the
    other lines are parsed in Python.
    """

    def value_in_line(line: str) -> str | None:
        """Return the first non-empty value of the label, such as "2" for `a` in the line `a= a=2 a=3`."""
        return next((value for key, value in parsers.logfmt_pairs(line) if key == name and value), None)

    key = _key_regex(name)
    with budget:
        has_key = pc.match_substring_regex(lines, f'(?:^|[\\x00-\\x20"]){key}=')
        candidates = lines.filter(has_key)
        if not len(candidates):
            return pa.nulls(len(lines), pa.string())

        values = _plain_logfmt_values(candidates, name, key)
    if values.null_count:
        undecided_lines = columns.only(candidates, values.is_null())
        values = pc.coalesce(values, mapped(undecided_lines, value_in_line, pa.string(), budget))
    return spread(values, has_key)


def _key_regex(name: str) -> str:
    """Return a regular expression for the logfmt keys that Loki would give the label name `name`.

    Loki turns each character of a key that is not a letter or a digit into "_". So the label `user_id` may come from
    the key `user.id`, `user-id` or `user_id`.
    """
    # A leading "_" may stand for no character at all, because Loki also adds one before a digit: the label `_2xx` may
    # come from the key `.2xx`, or from plain `2xx`. So the first character is optional.
    if name.startswith("_"):
        return f"{_BECOMES_UNDERSCORE}?{name[1:].replace('_', _BECOMES_UNDERSCORE)}"
    return name.replace("_", _BECOMES_UNDERSCORE)


def _plain_logfmt_values(lines: pa.Array, name: str, key_regex: str) -> pa.Array:
    """Extract the value of the label `name` from logfmt lines with Arrow, such as "2" for `b` in `a=1 b=2 c=3`.

    `key_regex` matches the keys that give this label. A line gets null if its value is not simple, as with escapes, or
    if the key may be inside a quoted value. The caller parses those lines in Python.
    """
    # Split each line at the key's first occurrence. A blank is added in front, so that a key at the start matches, and
    # ` b=` at the end, so that there are always two halves. So `a=1 b=2 c=3` gives ` a=1` and `2 c=3 b=`.
    padded = pc.binary_join_element_wise(" ", lines, f" {name}=", "")
    halves = pc.split_pattern_regex(padded, f"{_BLANK}{key_regex}=", max_splits=1)
    before_key = pc.list_element(halves, 0)
    after_key = pc.list_element(halves, 1)
    values_with_terminator = pc.struct_field(pc.extract_regex(after_key, _PLAIN_VALUE), 0)

    # The occurrence is a real key only if no quote is still open before it, and the key never follows a quote.
    is_outside_quotes = pc.match_substring_regex(before_key, _WHOLE_TOKENS)
    follows_quote = pc.match_substring_regex(lines, f'"{key_regex}=')
    is_real_key = pc.and_not(is_outside_quotes, follows_quote)

    # Strip the character that ends the value, and any opening quote.
    values = pc.utf8_ltrim(pc.utf8_slice_codeunits(values_with_terminator, 0, -1), '"')
    if name.startswith("_"):  # Its key may lack the "_" (see `_key_regex`), so all lines are left to Python.
        return pa.nulls(len(values), pa.string())
    return columns.only(values, is_real_key)


def captures(lines: pa.Array, parser: TextParser, budget: TimeBudget) -> dict[str, pa.Array]:
    """Apply `| regexp` or `| pattern` to the lines, and return a column for each name that it captures."""
    if parser.kind == "pattern":
        with budget:
            return dict(_pattern_captures(lines, LinePattern.of(parser.expression)))
    stage = parsers_to_extract_stages.regexp_of(parser)
    matches = []
    for chunk in strings.slices(lines, STEP_WORK // stage.cost()):
        with budget:
            matches.append(pc.extract_regex(chunk, stage.expression))
    joined = pa.concat_arrays(matches)
    return {name: pc.struct_field(joined, number) for number, name in enumerate(stage.names)}


def _pattern_captures(lines: pa.Array, pattern: LinePattern) -> Iterable[tuple[str, pa.Array]]:
    """Apply LogQL's `| pattern` to a column of lines, and yield the name and the values of each named capture.

    The pattern `<ip> - <user>` turns the line "10.0.0.1 - ann" into ip="10.0.0.1" and user="ann". Its `captures` are
    ("ip", " - ") and ("user", ""): each name with the delimiter that ends it. `prefix` is any text before the first
    capture. `LinePattern.labels` does the same for a single line.
    """
    # `rest` is the part of each line that is not split yet. It is null if the line does not fit, or has ended.
    fits = pc.and_(pc.starts_with(lines, pattern.prefix), pc.not_equal(lines, ""))
    rest = columns.only(lines, fits)
    if pattern.prefix:
        rest = pc.utf8_slice_codeunits(rest, len(pattern.prefix))

    # A capture called "_" is discarded, so there is no need to go beyond the last one with a real name.
    named_indexes = [index for index, (name, _delimiter) in enumerate(pattern.captures) if name != "_"]
    if not named_indexes:
        return
    last_named = named_indexes[-1]
    for index, (name, delimiter) in enumerate(pattern.captures[: last_named + 1]):
        if not delimiter:  # The capture takes the rest of the line.
            if name != "_":
                yield name, rest
            continue
        halves = pc.split_pattern(rest, delimiter, max_splits=1)
        if name != "_":
            yield name, pc.list_element(halves, 0)
        if index < last_named:
            rest = _second_halves(halves)


def _second_halves(halves: pa.Array) -> pa.Array:
    """Return the second item of each list in a column, or null for a list that has only one."""
    has_two = pc.equal(pc.list_value_length(halves), 2).fill_null(fill_value=False)
    # `halves.values` is the flat array of all items, in which a list's second item is one after its offset.
    positions = pc.add(halves.offsets[:-1], 1)
    return halves.values.take(columns.only(positions, has_two))


def _may_be_object(lines: pa.Array) -> pa.Array:
    return pc.match_substring_regex(lines, r"^[ \n\r\t]*\{").fill_null(fill_value=False)
