"""Parses the stored lines of a batch with a line format at query time, and computes only the fields that are asked for.

`common.query.records.query_time_line_parsing` defines the result for one message, in Python. This module gets the same
result many times faster for the *usual* lines, by running the format's regular expressions on whole columns. The other
lines are *read singly*, by that module:

- An *unusual* line, such as one with a JSON wrapper or a rare prefix, is always read singly.
- A line is *in doubt* for one field if it may set that field itself (as a `key=value` pair or in JSON), or if it
  contradicts a stored field. It is read singly only if that field is asked for.

A format has *patterns*, of which the first that fits a line counts, and *extras*, which extract further fields.
"""

import functools
import re
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.formats import line_prefixes
from common.formats.key_value_pairs import LINE_CHARACTERS, typed
from common.formats.lines.compile_and_parse import CompiledFormat, FormatExpression
from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.timestamps import Timestamps
from common.formats.unwrap_inner_message import MAY_WRAP
from common.protocol.log_message import fields_of
from common.query.arrow import columns, strings
from common.query.conditions.search_cost_limits import STEP_WORK, TimeBudget
from common.query.levels.log_level_from_fields import is_read, names_read, stated_by
from common.query.levels.log_levels import level_of
from common.query.records.line_format_to_record import CONTAINERS
from common.query.records.query_time_line_parsing import Fields, default_parser, fits_any_line, given_fields
from common.query.values.text_normalisation import as_text
from nodes.storage.arrow_batch_exports import Batch

ROWS_PER_STEP = 1_000  # So many lines are read singly between two checks of the budget.

_NO_TEXT = pa.scalar(None, pa.string())
_NAME_CLASH_AFFIX = re.compile(r"^prefix\.|(?:_extracted|_\d+)$")  # what a name gets if another field has it
_LEVEL_FIELDS = ("level", "levelname", "level_extracted", "levelname_extracted")  # A format's `levels` write these.
_LEVEL_PAIR = r"(?i)(?:level|lvl|severity)\w*="
_NUMBER = r"^(?:0|-?[1-9]\d{0,14})$"
_FRACTION = r"^-?(?:0|[1-9]\d{0,14})\.\d{1,15}$"
_ROUNDED_FRACTION = r"^-?0\.0000|^.{17}"  # A float may spell it with an exponent, or with other digits.
# Times that differ only in this are all readable, or none is.
_WITHIN_HOUR = r":[0-5]\d:[0-5]\d(?:[.,]\d{1,9})?(?:$|[ Z+-])|^1[2-9]\d{8}(?:\.\d{1,9})?$"
_USUAL_TIME = r"^\d{4}[-/]\d\d[-/]\d\d[ T]\d\d:[0-5]\d:[0-5]\d(?:[.,]\d{1,9})?(?: UTC|Z)?$"


class GivenColumn(NamedTuple):
    """A field that the format extracts, for the whole batch.

    `texts` is null where a line lacks the field. `is_number` computes on demand which of the values are numbers.
    """

    texts: pa.Array
    is_number: Callable[[], pa.Array]


class _ArrowExtraction(NamedTuple):
    """A field as Arrow has extracted it from the selected lines, before Python corrects the doubtful ones."""

    texts: pa.Array
    is_number: Callable[[], pa.Array]  # computes on demand which of the texts are numbers
    needs_python: pa.Array  # a mask of the lines whose value only Python can tell


class _ParsedLine(NamedTuple):
    """A stored message that Python has parsed with the format."""

    text: str
    stored: Fields  # the fields with which it was stored
    extracted: Fields | None  # the fields that the format extracts; None if the line does not fit

    @property
    def level(self) -> str | None:
        """The level after the format: "" for none, and None if it stays as it is stored."""
        if not self.extracted or not any(map(is_read, self.extracted)):
            return None
        return level_of(self.text, self.stored | self.extracted)


class FormattedLines:
    """The messages that `mask` selects in a stored batch, parsed by a line format. Methods may raise OverrunError.

    Args:
        cost: the cost of the format's stage, which decides how many bytes are matched between checks of the budget.

    Attributes:
        fits: for each selected message, true if it fits the format, and otherwise null.
    """

    def __init__(
        self, line_format: CompiledFormat, cost: int, batch: Batch, mask: pa.Array, budget: TimeBudget
    ) -> None:
        """Match the lines against the format, and sort them into usual ones, unusual ones and those that do not fit.

        A *usual* line is parsed by Arrow, a column at a time. An *unusual* one, such as a line inside a JSON wrapper,
        is *read singly*, which means by the slower Python parser. Fields are extracted later, on demand.
        """
        self._format = line_format
        self._step_bytes = STEP_WORK // cost
        self._batch = batch
        self._mask = mask
        self._rows = pc.indices_nonzero(mask).cast(pa.int32())
        self._time_budget = budget
        self._patterns, self._extras = line_format.expressions()

        # These caches are filled as lines are matched and fields are asked for.
        self._parsed_by_index: dict[int, _ParsedLine] = {}
        self._captures: dict[FormatExpression, pa.Array] = {}
        self._fits_by_pattern: dict[FormatExpression, pa.Array] = {}  # the lines that it is the first to match
        self._values: dict[str, pa.Array] = {}
        self._nulls = pa.nulls(len(self._rows), pa.string())

        # Sort the lines into usual and unusual ones. An overlong line is always unusual.
        stored_texts = columns.plain(batch.texts_where(mask) if mask.false_count else batch.texts())
        self._texts = self._lines = strings.without_colours(stored_texts)
        is_unusual = pc.greater(pc.binary_length(stored_texts), LINE_CHARACTERS)
        if line_format.has_pattern:
            is_usual, is_unusual = self._match(is_unusual)
        else:
            # Without a pattern, a line is unusual if it is blank, if extras would have to look inside a wrapper, or if
            # a default parser may read it.
            is_unusual = pc.or_(is_unusual, pc.utf8_is_space(stored_texts))
            if self._extras:
                is_unusual = pc.or_(is_unusual, _matches(self._texts, MAY_WRAP))
            if parser := default_parser(line_format):
                is_unusual = pc.or_(is_unusual, _matches(self._texts, parser.clue))
            is_usual = pc.and_not(columns.constant(len(is_unusual), value=fits_any_line(line_format)), is_unusual)
        self._is_parsed_by_arrow = is_usual  # These lines fit, and their captures are right.
        self._is_unusual = is_unusual  # These are always read singly. A line that is neither does not fit.

        # Only Python can tell whether an unusual line fits.
        fits = [line.extracted is not None for line in self._read_singly(is_unusual)]
        self.fits = columns.true_or_null(len(self._rows), _replaced(is_usual, is_unusual, fits))

    def narrow(self, mask: pa.Array) -> None:
        """Compute results only for the messages in `mask` from now on, because later stages have dropped the others."""
        if mask.true_count < len(self._rows):
            # `mask` covers the whole batch, so reduce it to the lines here. A line that is neither usual nor unusual
            # counts as not fitting the format, and is never parsed again.
            wanted = mask.filter(self._mask)
            self._is_parsed_by_arrow = pc.and_(self._is_parsed_by_arrow, wanted)
            self._is_unusual = pc.and_(self._is_unusual, wanted)

    def field(self, name: str) -> GivenColumn | None:
        """Return the column that the format extracts for the field `name`, or None if no line has that field.

        Arrow extracts most values. Python parses the lines for which that may be wrong: the unusual ones, such as those
        in a JSON wrapper, and those in doubt for this field, as when they also have a `name=...` pair. `line.extracted`
        is the dict of fields that Python has found in a line, or None if the line does not fit.
        """
        texts, is_number, needs_python = self._extract_with_arrow(name)

        # Parse the doubtful and the unusual lines in Python, and overwrite their values in the column.
        needs_python = pc.or_(needs_python, self._is_unusual)
        values = [(line.extracted or {}).get(name) for line in self._read_singly(needs_python)]
        texts = _replaced(texts, needs_python, [None if value is None else as_text(value) for value in values])
        if texts.null_count == len(texts):
            return None

        def numbers() -> pa.Array:
            # A value from Python counts as a number if it is neither a string nor missing.
            are_numbers = _replaced(is_number(), needs_python, [not isinstance(value, str | None) for value in values])
            return self._spread(are_numbers).fill_null(fill_value=False)

        return GivenColumn(self._spread(texts), numbers)

    def names(self) -> list[str]:
        """Return the names of all fields that the format extracts from these lines, and possibly further ones."""
        names = dict.fromkeys([FORMAT_FIELD, *self._format.names, *_LEVEL_FIELDS])

        # Lines with `key=value` pairs or JSON, and lines that conflict with a stored field, can have names that the
        # format does not declare. Parse those in Python, which adds them to `_parsed_by_index`, and collect their
        # names.
        needs_python = [self._may_set_field(""), *(self._extract_with_arrow(name).needs_python for name in names)]
        self._read_singly(functools.reduce(pc.or_, needs_python))
        return list(names | {name: None for line in self._parsed_by_index.values() for name in line.extracted or ()})

    @functools.cached_property
    def levels(self) -> pa.Array:
        """The level of each message of the batch after parsing: "" for none, and null if the stored level stays.

        Lines whose level-related fields are equal form a group, and Python parses only one example of each group.
        """
        groups, examples, needs_python = self._level_groups
        # If the stored and the extracted fields of an example do not settle its level, the text decides.
        # The texts differ within a group, so the example cannot stand for the other lines.
        needs_text = [
            line.level is not None and not stated_by(line.stored | (line.extracted or {})).is_final for line in examples
        ]
        needs_texts = pa.array(needs_text, pa.bool_()).take(groups).fill_null(fill_value=False)
        needs_python = pc.or_(pc.or_(needs_python, needs_texts), self._is_unusual)

        # Each line takes the level of its group's example, except those in doubt, which are parsed themselves.
        levels = pa.array([line.level for line in examples], pa.string()).take(groups)
        return self._spread(_replaced(levels, needs_python, [line.level for line in self._read_singly(needs_python)]))

    def _match(self, is_unusual: pa.Array) -> tuple[pa.Array, pa.Array]:
        """Match the format's patterns against the lines, and return two masks: the usual lines and the unusual ones.

        A *usual* line fits a pattern once any common prefix, such as syslog's, is removed. For an *unusual* line, only
        the slower Python parser can tell. A line in neither mask does not fit the format. The argument `is_unusual` has
        the lines that are already known to be unusual.
        """
        has_prefix = self._remove_syslog_prefix()
        is_unusual = pc.or_(is_unusual, self._may_have_other_prefix())

        unmatched, is_ambiguous = self._try_patterns(pc.invert(is_unusual))
        is_unusual = pc.or_(is_unusual, is_ambiguous)
        is_usual = pc.invert(pc.or_(is_unusual, unmatched))
        if unmatched.true_count:
            is_unusual = pc.or_(is_unusual, self._may_fit_as_variant(unmatched, has_prefix))

        # A line that fits, but whose time cannot be parsed, is left to Python too.
        is_unreadable = pc.and_(is_usual, self._has_unreadable_time(is_usual))
        return pc.and_not(is_usual, is_unreadable), pc.or_(is_unusual, is_unreadable)

    def _remove_syslog_prefix(self) -> pa.Array:
        """Set `_lines` to the texts without the common syslog prefix, and return a mask of those that had one."""
        has_prefix = _matches(self._texts, line_prefixes.USUAL_PREFIX)
        if has_prefix.true_count:
            # It is not a prefix if what looks like its host is really a level.
            has_prefix = pc.and_not(has_prefix, _matches(self._texts, line_prefixes.LEVEL_AS_HOST))
            stripped = pc.replace_substring_regex(self._texts, line_prefixes.USUAL_PREFIX, "", max_replacements=1)
            self._lines = pc.if_else(has_prefix, stripped, self._texts)
        return has_prefix

    def _may_have_other_prefix(self) -> pa.Array:
        """Return a mask of the lines that may have a wrapper or a rarer prefix, which only Python can remove.

        One such prefix is that of syslog without a colon. As with the common one, it does not count if the word in the
        place of the host is really a level, such as "INFO".
        """
        may_be_wrapped = _matches(self._lines, line_prefixes.MAY_ENCLOSE)
        may_have_prefix = _matches(self._lines, line_prefixes.MAY_LACK_COLON)
        if not may_have_prefix.true_count:
            return may_be_wrapped
        host_is_level = _matches(self._lines, line_prefixes.LEVEL_AS_HOST)
        return pc.or_(may_be_wrapped, pc.and_not(may_have_prefix, host_is_level))

    def _try_patterns(self, candidates: pa.Array) -> tuple[pa.Array, pa.Array]:
        """Match each line of the mask `candidates` against the format's patterns, in order, until one fits.

        It fills `_fits_by_pattern` and `_captures`.

        Returns:
            Two masks: the candidates that no pattern fits, and those for which a later pattern may be the right one.
        """
        unmatched = candidates
        is_ambiguous = columns.constant(len(candidates), value=False)
        distinct_patterns = dict.fromkeys(self._patterns)
        for pattern in distinct_patterns:
            if not unmatched.true_count:
                break
            # A last group that only takes the rest of the line is slow to capture, so it is left for when it is needed.
            shortened = _without_last_group(pattern)
            captures = self._run_pattern(shortened, unmatched)
            fits = captures.is_valid()
            self._captures[shortened] = captures
            self._fits_by_pattern[pattern] = fits
            unmatched = pc.and_not(unmatched, fits)

            if pattern.has_optional_end and len(self._patterns) > 1:
                # This pattern also fits a line that lacks its last group, or the JSON in that group. For such a line,
                # any other pattern that fits takes precedence.
                last_group = pc.struct_field(captures, len(pattern.names) - 1)
                # With `ends_with_json`, the last group stands for `<msg> <json>`, so it needs a space to hold both.
                lacks_end = _matches(last_group, "^[^ ]*$" if pattern.ends_with_json else "^$")
                is_ambiguous = pc.or_(is_ambiguous, lacks_end)
        return unmatched, is_ambiguous

    def _may_fit_as_variant(self, unmatched: pa.Array, has_prefix: pa.Array) -> pa.Array:
        """Return a mask of the `unmatched` lines that may fit the format after all, in a variant that Python tries too.

        There are two variants: the line without the timestamp at its start, and the line with its syslog prefix put
        back. `has_prefix` marks the lines that had such a prefix: `_texts` still has it, and `_lines` does not.
        """
        has_time = _matches(self._lines, line_prefixes.LEADING_TIME)
        with_time = columns.only(self._lines, pc.and_(unmatched, has_time))
        without_time = pc.replace_substring_regex(with_time, line_prefixes.LEADING_TIME, "", max_replacements=1)
        with_prefix = columns.only(self._texts, pc.and_(unmatched, has_prefix))

        may_fit = columns.constant(len(unmatched), value=False)
        for variant in (without_time, with_prefix):
            if variant.null_count == len(variant):  # No line has this variant.
                continue
            for pattern in self._patterns:
                tested = variant if pattern.spans_lines else _first_lines(variant)
                may_fit = pc.or_(may_fit, self._in_slices(_matches, tested, pattern.expression))
        return may_fit

    def _has_unreadable_time(self, wanted: pa.Array) -> pa.Array:
        """Return a mask of the wanted lines whose captured time cannot be parsed.

        Times that differ only within an hour are all readable or all unreadable, so Python parses one of each hour.
        """
        times = self._captured(self._format.time_name, wanted)
        if "date" in self._format.names:
            times = pc.coalesce(pc.binary_join_element_wise(self._captured("date", wanted), times, " "), times)

        # Group the times by hour. `hours` has each line's group, and `firsts` one line of each group.
        if _matches(times, _USUAL_TIME).true_count == len(times) - times.null_count:  # Slicing is much faster.
            hours, firsts = _grouped(pc.utf8_slice_codeunits(times, 0, len("2025-11-04 08")))
        else:
            hours, firsts = _grouped(pc.replace_substring_regex(times, _WITHIN_HOUR, "\0", max_replacements=1))

        # Parse one time of each group, and give the result to all its lines.
        read = self._format.timestamps(Timestamps()).of_value
        with self._time_budget:
            is_unreadable = pa.array([not read(time) for time in times.take(firsts).to_pylist()], pa.bool_())
        return is_unreadable.take(hours).fill_null(fill_value=False)

    def _extract_with_arrow(self, name: str) -> _ArrowExtraction:
        """Extract one field with Arrow from the lines that a regular expression can parse.

        The result also says which lines the caller must parse in Python. For the field `status`, that is a line which
        also has a `status=...` pair, or whose stored `status` differs from the captured one.
        """
        all_false = columns.constant(len(self._rows), value=False)
        if name == FORMAT_FIELD:  # This field holds the name of the format itself.
            texts = pc.if_else(self._is_parsed_by_arrow, self._format.name, _NO_TEXT)
            return _ArrowExtraction(texts, is_number=lambda: all_false, needs_python=all_false)
        if name in _LEVEL_FIELDS:
            return self._extract_level_field(name)

        # A line may set this field in its own pairs or JSON. Also, a conflict over `status` can produce the name
        # `status_extracted`, so such a name needs Python wherever the original one does.
        needs_python = self._may_set_field(name)
        original_name = _NAME_CLASH_AFFIX.sub("", name, count=1)
        if original_name and original_name != name:
            needs_python = pc.or_(needs_python, self._extract_with_arrow(original_name).needs_python)

        # The format does not capture this name, or the capture only holds other fields, as `json` and `pairs` do.
        if name not in self._format.names or name in CONTAINERS:
            return _ArrowExtraction(self._nulls, is_number=lambda: all_false, needs_python=needs_python)
        return self._extract_captured_field(name, needs_python)

    def _extract_captured_field(self, name: str, needs_python: pa.Array) -> _ArrowExtraction:
        """Turn what the format captures under `name` into the field's values, exactly as the Python parser would.

        `needs_python` has the lines that are already known to need that parser. The result may add further ones.
        """
        # A "-" stands for a missing value.
        texts = self._captured(name, self._is_parsed_by_arrow)
        texts = columns.only(texts, pc.not_equal(texts, "-").fill_null(fill_value=False))
        # A captured date becomes part of the line's time. It is a field only in the lines without a time.
        if name == "date" and self._format.has_pattern:
            texts = columns.only(texts, self._captured(self._format.time_name, self._is_parsed_by_arrow).is_null())

        # Spell fractions as Python would. Those that a float may round are left to Python. The sample "0.5" shows
        # whether a field of this name has its fractions converted to numbers.
        becomes_number = isinstance(typed(name, "0.5"), float)
        is_fraction = _matches(texts, _FRACTION) if becomes_number else columns.constant(len(self._rows), value=False)
        if is_fraction.true_count:
            needs_python = pc.or_(needs_python, pc.and_(is_fraction, _matches(texts, _ROUNDED_FRACTION)))
            texts = pc.if_else(is_fraction, _without_trailing_zeros(texts), texts)

        # A stored value is not overwritten. If the line contradicts it, Python decides.
        stored = self._stored_field(name)
        if stored is not None:
            needs_python = pc.or_(needs_python, pc.not_equal(stored, texts).fill_null(fill_value=False))
            texts = columns.only(texts, stored.is_null())
        return _ArrowExtraction(texts, lambda: pc.or_(is_fraction, _matches(texts, _NUMBER)), needs_python)

    def _extract_level_field(self, name: str) -> _ArrowExtraction:
        """Extract a field that holds the log level, such as `level` or `levelname`, from the lines that Arrow parses.

        The rules for levels exist only in Python. So lines with the same level-related values form a group, Python
        parses one example of each group, and each line gets the value of its group's example.
        """
        group_of_line, examples, needs_python = self._level_groups
        group_values = [(example.extracted or {}).get(name) for example in examples]
        group_texts = pa.array([None if value is None else as_text(value) for value in group_values], pa.string())
        group_is_number = pa.array([not isinstance(value, str | None) for value in group_values], pa.bool_())
        return _ArrowExtraction(
            texts=group_texts.take(group_of_line),
            is_number=lambda: group_is_number.take(group_of_line),
            needs_python=pc.or_(needs_python, self._may_set_field("level")),
        )

    def _may_set_field(self, name: str) -> pa.Array:
        """Return a mask of the lines that may set the field `name` in their own `key=value` pairs or JSON.

        Such pairs and JSON are in the *containers*, which are captures of the format such as `message` or `json`. For
        the name "user", this finds the lines with `user=` or `user"` in a container. The name "" finds any field. Only
        the lines that Arrow parses are searched. A false match only costs time.
        """
        may_set = columns.constant(len(self._rows), value=False)
        if not self._format.has_pattern:  # Such a format adds only its extras and the level, and parses no pairs.
            return may_set

        # These expressions find the name as `name=` and as a JSON key. Of a nested name, only the last part appears in
        # the JSON, and any Unicode escape might hide it.
        as_pair = f"{_regex_escaped(name)}="
        last_part = name.rpartition(".")[2]
        as_json_key = rf'{_regex_escaped(last_part)}"|\\u'
        may_end_with_json = any(pattern.ends_with_json for pattern in self._patterns)

        for container in CONTAINERS:
            if container not in self._format.names:
                continue
            if may_end_with_json:
                name_regex = f"{as_pair}|{as_json_key}"
            else:
                name_regex = as_json_key if container == "json" else as_pair

            # Capturing the container is slow, so first check whether any line has the name anywhere.
            if _matches(self._only_parsed_by_arrow(self._lines), name_regex).true_count:
                contents = self._captured(container, self._is_parsed_by_arrow)
                may_set = pc.or_(may_set, _matches(contents, name_regex))
        return may_set

    @functools.cached_property
    def _level_groups(self) -> tuple[pa.Array, list[_ParsedLine], pa.Array]:
        """Group the usual lines (those that Arrow parses) by all the values on which their level depends.

        The rules for levels exist only in Python, so one example of each group is parsed there. Return the group of
        each line, the example of each group, and a mask of the lines that cannot share a result, and must be parsed
        themselves.
        """
        line_format = self._format

        # Collect the columns that may affect the level: those that the format captures, and the stored ones. `is_read`
        # is true for a name that the rules for levels look at, such as `severity`, and `chosen` has the format's own.
        chosen = [line_format.description.level_field, "status" if line_format.reads_status else ""]
        captured = [name for name in line_format.names if is_read(name) or name in chosen]
        stored_names = [name for name in self._batch.names() if is_read(name)]
        names = {*names_read((*stored_names, *captured, "level")), *_LEVEL_FIELDS, FORMAT_FIELD, *filter(None, chosen)}
        inputs = [self._captured(name, self._is_parsed_by_arrow) for name in captured]
        inputs += [column for column in map(self._stored_field, names) if column is not None]

        needs_python = columns.constant(len(self._rows), value=False)
        # If a line has a pair such as `level=warn`, its stored level may have come from there. That is not among the
        # inputs above, so the line cannot share the result of a group.
        if line_format.has_pattern:
            needs_python = _replaced(
                needs_python, self._is_parsed_by_arrow, _matches(self._only_parsed_by_arrow(self._texts), _LEVEL_PAIR)
            )

        # Join each line's inputs into one key, with the byte 0 between them and the byte 1 for a missing value.
        keys = pc.binary_join_element_wise(self._nulls, *inputs, "\0", null_handling="replace", null_replacement="\1")
        groups, firsts = _grouped(columns.only(keys, pc.and_not(self._is_parsed_by_arrow, needs_python)))
        return groups, self._parse_lines_at(firsts.to_pylist()), needs_python

    def _captured(self, name: str, wanted: pa.Array) -> pa.Array:
        """Return the text that the format's expressions capture under `name` in each wanted line, or null.

        It equals `LineFit.values`. Only the extras that have this name are run, and the result is cached.
        """
        if name not in self._values:
            # Several capture groups may have this name, and the first non-empty candidate counts. The patterns (the
            # keys of `_fits_by_pattern`) come before the extras, and within one expression the last group comes first.
            # Groups called "pairs" each hold `key=value` pairs, so they are joined instead.
            candidates = []
            for expression in (*self._fits_by_pattern, *self._extras):
                texts = self._groups_of(expression, name, wanted)
                if name == "pairs" and len(texts) > 1:
                    texts = [pc.binary_join_element_wise(*texts, " ")]
                candidates += [pc.if_else(pc.equal(text, ""), _NO_TEXT, text) for text in reversed(texts)]
            self._values[name] = pc.coalesce(*candidates) if candidates else self._nulls
        return columns.only(self._values[name], wanted)

    def _groups_of(self, expression: FormatExpression, name: str, wanted: pa.Array) -> list[pa.Array]:
        """Return a column for each capture group called `name` in an expression, with surrounding spaces trimmed."""
        # `_fits_by_pattern` maps each of the format's patterns to the lines that it was the first to match, and it
        # applies only to those. `_match` has cached its captures, but left out a final `.*` group, which is slow to
        # capture. Use that shorter version unless the name belongs to that group.
        if expression in self._fits_by_pattern:
            wanted = pc.and_(wanted, self._fits_by_pattern[expression])
            shortened = _without_last_group(expression)
            omitted_names = expression.names[len(shortened.names) :]
            if name not in omitted_names:
                expression = shortened
        if name not in expression.names or not wanted.true_count:
            return []

        if expression not in self._captures:
            self._captures[expression] = self._run_pattern(expression, wanted)
        groups = [number for number, other in enumerate(expression.names) if other == name]
        return [pc.utf8_trim_whitespace(pc.struct_field(self._captures[expression], group)) for group in groups]

    def _run_pattern(self, expression: FormatExpression, wanted: pa.Array) -> pa.Array:
        """Run an expression on the wanted lines, and return its captures as a struct array with null for the others."""
        lines = self._lines if expression.spans_lines else self._first_lines
        if not wanted.false_count:
            return self._in_slices(pc.extract_regex, lines, expression.expression)
        captures = self._in_slices(pc.extract_regex, lines.filter(wanted), expression.expression)

        # Put the captures back at their rows. For `wanted` [true, false, true], `positions` is [0, null, 1].
        positions = pc.inverse_permutation(pc.indices_nonzero(wanted).cast(pa.int32()), max_index=len(wanted) - 1)
        return captures.take(positions)

    @functools.cached_property
    def _first_lines(self) -> pa.Array:
        return _first_lines(self._lines)

    def _in_slices(self, kernel: Callable[[pa.Array, str], pa.Array], lines: pa.Array, expression: str) -> pa.Array:
        """Apply a regular expression function of Arrow to the lines in slices, and check the time budget for each."""
        parts = []
        for chunk in strings.slices(lines, self._step_bytes):
            with self._time_budget:
                parts.append(kernel(chunk, expression))
        return parts[0] if len(parts) == 1 else pa.concat_arrays(parts)

    def _only_parsed_by_arrow(self, cells: pa.Array) -> pa.Array:
        return cells.filter(self._is_parsed_by_arrow) if self._is_parsed_by_arrow.false_count else cells

    def _stored_field(self, name: str) -> pa.Array | None:
        column = self._batch.field(name)
        if column is None:
            return None
        return columns.plain(column.filter(self._mask) if self._mask.false_count else column)

    def _read_singly(self, wanted: pa.Array) -> list[_ParsedLine]:
        return self._parse_lines_at(pc.indices_nonzero(wanted).to_pylist()) if wanted.true_count else []

    def _parse_lines_at(self, indices: Sequence[int]) -> list[_ParsedLine]:
        """Parse some lines one by one in Python. `indices` count the selected lines, not the rows of the batch.

        Each result has the line's stored fields, and those that the format extracts (None if it does not match). The
        results are cached, so no line is parsed twice. The work is done in chunks, to check the time limit for each.
        """
        unparsed = sorted(set(indices) - self._parsed_by_index.keys())
        for start in range(0, len(unparsed), ROWS_PER_STEP):
            chunk = unparsed[start : start + ROWS_PER_STEP]
            batch_rows = self._rows.take(chunk).to_pylist()
            messages = self._batch.contents(batch_rows)
            with self._time_budget:
                for index, message in zip(chunk, messages, strict=True):
                    stored = fields_of(message.fields)
                    extracted = given_fields(self._format, message.msg, stored)
                    self._parsed_by_index[index] = _ParsedLine(message.msg, stored, extracted)
        return [self._parsed_by_index[index] for index in indices]

    def _spread(self, cells: pa.Array) -> pa.Array:
        return pc.scatter(cells, self._rows, max_index=len(self._mask) - 1) if self._mask.false_count else cells


def _without_trailing_zeros(fractions: pa.Array) -> pa.Array:
    """Spell decimal fractions as Python does: "1.50" becomes "1.5", and "2.00" becomes "2.0"."""
    trimmed = pc.ascii_rtrim(fractions, "0")
    return pc.if_else(pc.ends_with(trimmed, "."), pc.binary_join_element_wise(trimmed, "0", ""), trimmed)


def _matches(texts: pa.Array, expression: str) -> pa.Array:
    return pc.match_substring_regex(texts, expression).fill_null(fill_value=False)


def _replaced(cells: pa.Array, mask: pa.Array, values: Iterable[object]) -> pa.Array:
    if not mask.true_count:
        return cells
    return pc.replace_with_mask(cells, mask, values if isinstance(values, pa.Array) else pa.array(values, cells.type))


def _grouped(keys: pa.Array) -> tuple[pa.Array, pa.Array]:
    """The number of each row's group, null for a null key, and the first row of each group."""
    encoded = keys.dictionary_encode()
    numbers = pa.arange(0, len(encoded.dictionary)).cast(pa.int32())
    return encoded.indices, pc.index_in(numbers, encoded.indices)


@functools.lru_cache(maxsize=256)
def _without_last_group(pattern: FormatExpression) -> FormatExpression:
    """Return a pattern without its last group if that only takes the rest of the line, which is slow to capture.

    For example, `(?P<g0>[0-9]+) (?P<g1>.*)` becomes `(?P<g0>[0-9]+) `. A pattern with only one group is unchanged.
    """
    shortened = pattern.expression.removesuffix(f"(?P<g{len(pattern.names) - 1}>.*)")
    if shortened == pattern.expression or len(pattern.names) == 1:
        return pattern
    return pattern._replace(expression=shortened, names=pattern.names[:-1])


def _first_lines(texts: pa.Array) -> pa.Array:
    content = strings.content(texts).to_pybytes()
    if b"\n" in content:
        texts = pc.list_element(pc.split_pattern(texts, "\n", max_splits=1), 0)
    return pc.ascii_rtrim(texts, "\r") if b"\r" in content else texts


def _regex_escaped(text: str) -> str:
    """Escape a literal for RE2, by writing all ASCII characters except letters, digits and "_" as hex escapes."""
    return re.sub(r"[\x00-/:-@\[-^`{-\x7f]", lambda character: rf"\x{ord(character[0]):02x}", text)
