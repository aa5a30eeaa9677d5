"""Decodes large JSON request bodies piece by piece, so that memory stays bounded and other requests can run.

The fast decoder, msgspec, decodes many records in one call. Whatever it refuses, or might read differently, goes to the
slow decoder of the standard library. There are two dialects: STRICT accepts only standard JSON without repeated names,
and LENIENT also accepts what log shippers and loggers commonly get wrong. `checkpoint()` lets other requests run.
"""

import codecs
import contextlib
import functools
import json
import math
import re
from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import accumulate, chain, islice, repeat
from typing import Any, NoReturn

import msgspec

from common.errors import RequestError, TooLargeError
from common.formats.lossless_values import number
from common.text.bytes_to_text import AS_WINDOWS_1252
from facade.ingest.bulk_json_helpers import rows_with
from facade.ingest.cooperative_yielding import SLICE_ITEMS, checkpoint, has_long_turns, short_lists, slices
from facade.ingest.duplicate_json_keys import object_of
from facade.ingest.encoding.fields import encode_spelled_lines
from facade.ingest.record_types import RECORDS, TOO_MANY_RECORDS, TOO_MANY_VALUES, VALUES
from facade.json_nesting import MAX_NESTING, check_nesting, is_too_deep, nesting_error

Raw = bytes | memoryview  # JSON that is not decoded yet

CHUNK_BYTES = 32_768  # decoded in one call, in a fraction of a turn
LONG_CHUNK_BYTES = 65_536  # the same for long turns and large bodies
LARGE_BODY_BYTES = 262_144  # `memory_limits` admits only a few larger bodies at once
COUNTED_BYTES = 1_500_000  # the lines of a larger body are counted before any is decoded
SAFE_BYTES = 2 * VALUES  # a shorter text cannot have too many values
COMMAS = 1_200_000  # an array with fewer is split in one call, which takes up to 70 MB for a moment
FEW_LINES = 32  # Up to so many lines are decoded one by one, if one of them needs the slow decoder.
DIGITS = 300  # a longer integer in a record becomes text; the largest float has about as many

# A line filter uses the indexes of stored values. It allows for the escapes \n, \r and \t, and for no other letters.
RARE_ESCAPE = re.compile(r"\\[ubf]")
_NEWLINE = re.compile(rb"\n")
_BETWEEN_OBJECTS = re.compile(rb'\}[\s\x1e]*+(?=\{\s*+"[^\s,:\]}])')  # cannot occur inside of a valid value
_LINE = re.compile(rb"[^\s\x1e][^\n]*")
_STRING = rb'"[^"\\]*+(?:\\.[^"\\]*+)*+"?'
_TOKEN = re.compile(_STRING + rb"|(?P<open>[\[{])|(?P<close>[\]}])|(?P<comma>,)", re.DOTALL)
_NESTED_TOKEN = re.compile(  # skips to the next bracket
    rb'(?!\Z)(?:[^"\[\]{}]{1,1000}+|%b){0,100}(?:(?P<open>[\[{])|(?P<close>[\]}]))?' % _STRING, re.DOTALL
)
_SKIPPED_BYTES = 16_384  # `_BALANCED` is given this much at a time, which takes about a millisecond.
_SKIPPED_DEPTH = 8


def _balanced_json_regex(depth: int) -> bytes:
    """Build a regular expression that matches JSON text in which every string and every bracket is closed.

    Brackets may nest at most `depth` deep. With depth 1, it matches `1, [2], ` at the start of `1, [2], [[3]]`.
    """
    container = rb"|[\[{]%b[\]}]" % _balanced_json_regex(depth - 1) if depth else b""
    # Repeat any of: characters other than quotes and brackets, a whole string, or a whole container.
    return rb'(?>(?:[^"\[\]{}]++|"(?>[^"\\]*(?:\\.[^"\\]*)*)"%b)*)' % container


_BALANCED = re.compile(_balanced_json_regex(_SKIPPED_DEPTH), re.DOTALL)
_DEPTH_CHANGES = {"open": 1, "close": -1, "comma": 0}  # by the group of a token
_NAME = re.compile(rb"\s*+(%b)\s*+:" % _STRING, re.DOTALL)
_VISIBLE, _VISIBLE_TEXT = re.compile(rb"\S"), re.compile(r"[^\s\x1e]")
# The escaped bytes of one character; or an escaped backslash, which begins no other escape.
_HEXADECIMAL = re.compile(r"\\x[0-9A-Fa-f]{2}(?:\\x[89ABab][0-9A-Fa-f]){0,3}|\\\\")
_ESCAPED_COLON = re.compile(rb"\\u003[aA]")
_NEGATIVE_ZERO = re.compile(rb"-0(?=[\s,\]}])")
_BACKSLASH = ord("\\")
_ZEROS = bytes.maketrans(b"123456789", b"0" * 9)
_ERRORS = (msgspec.MsgspecError, ValueError, RecursionError)
_decode_lines = msgspec.json.Decoder(float_hook=number).decode_lines
_decode_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


class JsonDialect:
    """A JSON decoder with particular rules. Its iterators yield a RequestError in place of an invalid value.

    Args:
        decoder: the slow decoder, which defines the dialect.
        as_text: converts bytes to the text that `decoder` reads.
        agrees: is given the original bytes, and msgspec's result encoded again. It returns True if `decoder` would
            certainly give the same values.
    """

    def __init__(
        self, decoder: json.JSONDecoder, as_text: Callable[[bytes], str], agrees: Callable[[bytes, bytes], bool]
    ) -> None:
        self._decoder = decoder
        self._as_text = as_text
        self._agrees = agrees

    def decode(self, raw: Raw) -> Any:
        """Decode one value. Raises RequestError if it is invalid, or TooLargeError if it has over VALUES values."""
        data = raw if type(raw) is bytes else bytes(raw)
        if len(values := self._decode_fast(data)) == 1:
            return values[0]
        _check_value_count(check_nesting(data))
        try:
            return self._decoder.decode(self._as_text(data))
        except _ERRORS as error:
            raise _invalid(error) from error

    def lines(self, body: bytes, most: int = 2 * RECORDS) -> Iterator[list[Any]]:
        """Decode NDJSON (one value per line), and yield the values in short lists.

        An invalid line gives a RequestError in its place, and does not affect the others.

        Raises:
            TooLargeError: the body is large, and has over `most` lines. Some formats have two lines for a record.
        """
        if _has_too_many_lines(body, most):
            raise TooLargeError(TOO_MANY_RECORDS)

        for chunk in _chunks(body, _NEWLINE, chunk_bytes(body)):
            # Decode the chunk in one call, and accept the result if it has one value for each line.
            line_count = len(chunk) - len(chunk[:-1].replace(b"\n", b""))  # several times as fast as `count`
            values = self._decode_fast(chunk)
            if values and len(values) == line_count:
                yield from short_lists(values)
                continue
            # Some line is invalid or needs the slow decoder, so each is decoded by itself. Concatenated files have a
            # byte order mark at the start of each.
            lines = _LINE.finditer((b"\n" + chunk).replace(b"\n" + codecs.BOM_UTF8, b"\n"))
            yield from slices(value for line in lines for values in self.values(line[0]) for value in values)

    def values(self, body: bytes) -> Iterator[list[Any]]:
        """Decode concatenated JSON values, which may span several lines, and yield them in short lists."""
        for chunk in _chunks(body, _BETWEEN_OBJECTS, chunk_bytes(body)):
            if values := self._decode_fast(chunk):
                yield from short_lists(values)
            else:
                yield from slices(chain.from_iterable(map(self._decode_slowly, _chunks(chunk, _BETWEEN_OBJECTS, 0))))

    def array(self, raw: Raw, most: int = RECORDS) -> Iterator[Any]:
        """The items of an array, or of several that follow each other. Raises as `items`, and for a syntax error."""
        return chain.from_iterable(self.array_in_lists(raw, most))

    def array_in_lists(self, raw: Raw, most: int = RECORDS) -> Iterator[list[Any]]:
        """Decode the items of a JSON array, and yield them in short lists. Raises RequestError for a syntax error."""
        if kind(raw) != b"[":
            raise _invalid("expected an array")
        for group in _chunks_of_items(items(raw, most), chunk_bytes(raw)):
            # Join the group's items into a small array, and decode that in one call. The result is a list with this one
            # array, or an empty list if the slow decoder is needed, which then gets one item at a time.
            arrays = self._decode_fast(b"[%b]" % b",".join(group)) if len(group) > 1 else []
            if arrays and len(arrays[0]) == len(group):
                yield arrays[0]
            else:
                yield from slices(map(self._item, group))

    def _item(self, item: Raw) -> Any:
        """Decode one item of an array.

        If the item is well-formed JSON that the dialect rejects, the error is returned, because it affects only this
        item. A syntax error is raised, because the rest of the array cannot be trusted.
        """
        try:
            return self.decode(item)
        except RequestError as error:
            if not is_well_formed(item):
                raise
            return error

    def _decode_fast(self, data: bytes) -> list[Any]:
        """Return all JSON values in `data`, or [] if the slow decoder is needed."""
        values, _ = self.round_trip(data)  # It encodes the values again, to check that msgspec has lost nothing.
        return values

    def round_trip(self, data: bytes) -> tuple[list[Any], bytes]:
        """Decode with msgspec. Returns the values, and the same encoded again as lines of compact JSON.

        Both are empty if the slow decoder is needed. The second encoding shows whether msgspec has lost anything.
        """
        try:
            values = _decode_lines(data) if len(data) < SAFE_BYTES and not is_too_deep(data) else []
            encoded = encode_spelled_lines(values)
        except _ERRORS:
            return [], b""
        return (values, encoded) if values and self._agrees(data, encoded) else ([], b"")

    def _decode_slowly(self, data: bytes) -> Iterator[Any]:
        """Decode concatenated values with the slow decoder. After an error, yield it as the last item and stop."""
        try:
            _check_value_count(check_nesting(data))
            text = self._as_text(data)
            first_character = _VISIBLE_TEXT.search(text)
            start = first_character.start() if first_character else 0  # Decoding a blank text gives an error.
            while True:
                value, end = self._decoder.raw_decode(text, start)
                yield value
                next_character = _VISIBLE_TEXT.search(text, end)
                if not next_character:
                    return
                start = next_character.start()
        except RequestError as error:
            yield error
        except _ERRORS as error:
            yield _invalid(error)


class DecodedLines:
    """Decodes many JSON log lines in one call. Each must start with `{"`, unless its entry in `are_json` is false.

    Attributes:
        texts: the lines.
        objects: the decoded object of each line; an empty one if the line is not JSON, or is invalid.
        invalid: the indexes of the invalid lines.
    """

    def __init__(self, texts: list[str], are_json: list[bool] | None = None) -> None:
        self.texts = texts
        self.objects: list[dict[str, Any]] = []
        self.invalid: list[int] = []
        # For each run of lines that was decoded together: the lines, their bytes, and their values encoded again.
        self._pieces: list[tuple[list[str], bytes, bytes]] = []

        # A line that is not JSON is decoded as `{}`, so that the objects keep the indexes of their lines.
        if are_json and not all(are_json):
            texts = [text if is_json else "{}" for text, is_json in zip(texts, are_json, strict=True)]
        self._decode(texts)

    def separators(self) -> list[str]:
        """Return for each line the separator between its members, `,` or `, `, if a standard encoder would write it.

        Such a line can be rebuilt exactly from its values. A line gets "" if it has other white space, needless
        escapes, or the escapes of rare control characters.
        """
        separators: list[str] = []

        # For each run of lines, `data` is what was sent, and `encoded` is its values as compact JSON, or b"" if the
        # slow decoder was needed. If the two agree, all of these lines are compact.
        for texts, data, encoded in self._pieces:
            if not encoded:
                separators += [""] * len(texts)
            elif encoded.startswith(data) and data.isascii():
                separators += [","] * len(texts)
            else:
                separators += map(_separator_of, texts, encoded.decode().split("\n"))

        # Line filters search the stored values, and cannot allow for the escapes \u, \b and \f.
        for row in rows_with(self.texts, "\\"):
            if RARE_ESCAPE.search(self.texts[row]):
                separators[row] = ""
        return separators

    def _decode(self, texts: list[str]) -> None:
        """Decode lines in one call. If that fails, try each quarter of them, and at last each line."""
        data = "\n".join(texts).encode("utf-8", "replace")
        values, encoded = LENIENT.round_trip(data)
        # Equal counts do not prove one value per line: a value could span two lines while another line has two. That is
        # ruled out if encoding the values again gives the same bytes, or if every line ends with a brace, because no
        # valid value contains `} {`.
        has_value_per_line = len(values) == len(texts) and (
            encoded.startswith(data) or all(map(str.endswith, texts, repeat("}")))
        )
        if has_value_per_line:
            self.objects += values
            self._pieces.append((texts, data, encoded))
        elif len(texts) > FEW_LINES:  # they are too long, or some need the slow decoder
            step = math.ceil(len(texts) / 4)
            for start in range(0, len(texts), step):
                checkpoint()
                self._decode(texts[start : start + step])
        else:
            # Few lines are left, so decode each by itself. b"" says that they have no encoded form.
            self._pieces.append((texts, data, b""))
            for text in texts:
                checkpoint()
                if (members := json_in(text)) is None:
                    self.invalid.append(len(self.objects))
                self.objects.append(members or {})


def regular_object(line: str) -> dict[str, Any]:
    """Decode a line that starts with `{`. Return {} unless a standard encoder would write exactly this line."""
    decoded = DecodedLines([line])
    return decoded.objects[0] if all(decoded.separators()) else {}


def _separator_of(line: str, compact: str) -> str:
    """The separator with which an encoder writes `line`, given the same value as compact JSON; "" if none does."""
    if line == compact:
        return ","
    return ", " if line == msgspec.json.format(compact, indent=0) else ""


def json_in(line: str) -> Any:
    """Decode a line that is a JSON object or an array of objects. Return None for any other line."""
    if (line := line.strip()).startswith(("{", "[{")):
        try:
            return LENIENT.decode(line.encode("utf-8", "replace"))
        except RequestError:
            pass
    return None


def is_well_formed(raw: Raw) -> bool:
    """Check the syntax of standard JSON, without allocating its values. False also if it is nested too deeply."""
    try:
        msgspec.json.decode(raw, type=msgspec.Raw)
    except _ERRORS:
        return False
    return True


def kind(raw: Raw) -> bytes:
    """The first byte that is not white space, which tells the type of a value."""
    return bytes(first[0]) if (first := _VISIBLE.search(raw)) else b""


def items(raw: Raw, most: int = RECORDS) -> Iterator[Raw]:
    """Split a JSON array into its items without decoding them. Any other value gives no items.

    Raises:
        RequestError: its brackets do not match, or (TooLargeError) it has over `most` items.
    """
    checkpoint()
    if kind(raw) != b"[":
        return iter(())

    # The commas are an upper bound on the items. With few of them, msgspec can split the array in one call.
    if len(raw) < COMMAS or bytes(raw).count(b",") < COMMAS:
        with contextlib.suppress(*_ERRORS):
            all_items = _decode_items(raw)
            if len(all_items) > most:
                del all_items  # the traceback would keep it
                raise TooLargeError(TOO_MANY_RECORDS)
            return map(memoryview, all_items)
    # msgspec has refused the array, or might take too much memory. Only the start and the end of each item are kept.
    bounds = array("Q", chain.from_iterable(islice(_element_spans(raw, b"[]"), most + 1)))
    if len(bounds) > 2 * most:
        raise TooLargeError(TOO_MANY_RECORDS)

    # `bounds` is flat: the first item's start and end, then the second item's, and so on.
    view = memoryview(raw)
    return (view[start:end] for start, end in zip(bounds[::2], bounds[1::2], strict=True))


def members(raw: Raw, *names: str) -> dict[str, Raw]:
    """Return the values of the given names in a JSON object, without decoding them. Any other value gives {}.

    Raises:
        RequestError: its brackets do not match, or it has one of the names twice.
    """
    checkpoint()
    if kind(raw) != b"{":
        return {}
    # msgspec is fast, but silently keeps only the last value of a repeated name, which would lose records.
    with contextlib.suppress(*_ERRORS):
        values = msgspec.structs.astuple(_decoder_of(names).decode(raw))
        last_values: dict[str, Raw] = {
            name: memoryview(value) for name, value in zip(names, values, strict=True) if value
        }
        if not _may_repeat(raw, last_values):
            return last_values

    # msgspec has refused the object, or a name may repeat, so go through the members one by one.
    return _members_one_by_one(raw, names)


def _members_one_by_one(raw: Raw, wanted_names: tuple[str, ...]) -> dict[str, Raw]:
    """Return the undecoded values of the given names in a JSON object. Raises RequestError if one occurs twice."""
    values_by_name: dict[str, Raw] = {}
    for name, value in each_member(raw):
        if name in values_by_name:
            raise RequestError(f"an object has {name} twice; send one {name} with all values")
        if name in wanted_names:
            values_by_name[name] = value
    return values_by_name


def each_member(raw: Raw) -> Iterator[tuple[str, Raw]]:
    """Yield the name and the undecoded value of each member of an object, reading only as far as the caller does.

    Raises RequestError if its brackets do not match, or if a member has no name.
    """
    for start, end in _element_spans(raw, b"{}"):
        checkpoint()
        name_and_colon = _NAME.match(raw, start, end)
        if not name_and_colon:
            raise _invalid("expected the name of a member")
        quoted_name = name_and_colon[1]
        yield LENIENT.decode(quoted_name), memoryview(raw)[name_and_colon.end() : end]


def each_item(raw: Raw) -> Iterator[Raw]:
    """Iterate over the undecoded items of a JSON array. Raises RequestError if its brackets do not match."""
    view = memoryview(raw)
    return (view[start:end] for start, end in _element_spans(raw, b"[]"))


def chunk_bytes(body: Raw) -> int:
    """How much of a body to decode in one step."""
    return LONG_CHUNK_BYTES if len(body) > LARGE_BODY_BYTES and has_long_turns() else CHUNK_BYTES


def _may_repeat(raw: Raw, last_values: dict[str, Raw]) -> bool:
    """Check cheaply whether a JSON object might have one of the names in `last_values` more than once.

    `last_values` has the last value of each name. Occurrences of a name inside those values do not count.
    """
    known_bytes = sum(len(name) + len('"": , ') + len(value) for name, value in last_values.items())
    if len(raw) <= known_bytes + len("\r\n"):  # there is no room for another member
        return False

    # A name may repeat if it occurs more than once outside the known values.
    whole = bytes(raw)
    inner = b"".join(last_values.values())
    quoted_names = (f'"{name}"'.encode() for name in last_values)
    return any(whole.count(quoted) > inner.count(quoted) + 1 for quoted in quoted_names)


@functools.cache
def _decoder_of(names: tuple[str, ...]) -> "msgspec.json.Decoder[Any]":
    """A decoder that skips all other members without allocating anything."""
    renamed = {f"member_{index}": name for index, name in enumerate(names)}
    attributes = [(attribute, msgspec.Raw, None) for attribute in renamed]
    return msgspec.json.Decoder(msgspec.defstruct("Members", attributes, rename=renamed))


def _chunks_of_items(undecoded: Iterator[Raw], least_bytes: int) -> Iterator[list[Raw]]:
    """Group undecoded items into lists of about `least_bytes` bytes and at most SLICE_ITEMS items."""
    while group := list(islice(undecoded, SLICE_ITEMS)):
        # `ends[i]` is the total size of the first i items, so a binary search finds where a list is large enough.
        ends = [0, *accumulate(map(len, group))]
        start = 0
        while start < len(group):
            stop = bisect_left(ends, ends[start] + least_bytes, start + 1)
            yield group[start:stop]
            start = stop
            checkpoint()


def _has_too_many_lines(body: bytes, max_lines: int) -> bool:
    """Check whether a large body has more than `max_lines` non-blank lines, so that it can be refused before decoding.

    A body of at most COUNTED_BYTES is not counted, and gives False. Its records are counted after decoding.
    """
    # The cheap tests come first. Line breaks overestimate the number of lines, because blank lines do not count.
    if len(body) <= COUNTED_BYTES or body.count(b"\n") < max_lines:
        return False
    surplus_lines = islice(_LINE.finditer(body), max_lines, None)
    return any(surplus_lines)


def _chunks(data: bytes, boundary: re.Pattern[bytes], least_bytes: int) -> Iterator[bytes]:
    """Cut data into pieces, each of which ends at the first match of `boundary` after `least_bytes` bytes.

    There is always at least one piece. A short rest stays with the last piece, because each piece has a fixed cost.
    """
    start = 0
    position = least_bytes
    while position + least_bytes // 2 < len(data):
        match = boundary.search(data, position, position + 2 * CHUNK_BYTES)  # bounded, so that checkpoints come often
        if match and match.end() < len(data):
            yield data[start : match.end()]
            start = match.end()
            position = start + least_bytes
        else:
            # There is no boundary nearby, so the piece grows. The searches overlap, so that none is missed between
            # them.
            position += CHUNK_BYTES
        checkpoint()
    yield data[start:]


def _element_spans(raw: Raw, brackets: bytes) -> Iterator[tuple[int, int]]:
    """The start and the end of each member of an object, or of each item of one or more consecutive arrays.

    `brackets` is b"{}" or b"[]". Only the nesting is followed, so the parts themselves may be invalid. Raises
    RequestError if the brackets do not match or nest too deeply, or if anything but white space stands outside them.
    """
    view = memoryview(raw)
    opening = brackets[:1]
    closing = brackets[1:]
    depth = 0
    start = 0  # of the current part; at depth 0, the end of the previous array
    position = 0
    count = 0

    # A token is a string, a bracket or a comma. Inside a nested value commas do not matter, so a faster expression
    # skips to the next bracket.
    while token := (_next_nested_token if depth > 1 else _TOKEN.search)(raw, position):
        role = token.lastgroup  # "open", "close" or "comma"; None for a string or other skipped text
        position = token.end()
        count += 1
        if not count % 2:  # This often, because skipping to one nested token may take a millisecond.
            checkpoint()
        if not role:
            continue
        # Each `break` leaves unread text or an open bracket, which the check after the loop reports.
        if depth == 0:
            # Outside the brackets, only an opening one may follow, after nothing but white space. (`kind` is empty for
            # white space.)
            is_second_object = start and brackets == b"{}"
            if token[0] != opening or kind(view[start : token.start()]) or is_second_object:
                break
            start = position
        elif depth == 1 and role != "open":
            # A comma or the closing bracket at the top level ends a part.
            if role == "close" and token[0] != closing:
                break
            end = position - 1
            is_empty = role == "close" and view[start - 1] == opening[0] and not kind(view[start:end])  # [] or {}
            if not is_empty:
                yield start, end
            start = position
        depth = _depth_after(role, depth)
    if depth or kind(view[start:]):
        raise _invalid(f"it is truncated or malformed after byte {start}")


def _depth_after(role: str, depth: int) -> int:
    """Return the depth after a token. Raises RequestError beyond the limit, because each level takes a slow step."""
    depth += _DEPTH_CHANGES[role]
    if depth > MAX_NESTING:
        raise nesting_error()
    return depth


def _next_nested_token(raw: Raw, position: int) -> re.Match[bytes] | None:
    """Advance from `position` towards the next bracket that changes the nesting depth. Return None at the end.

    The match has the group `open` or `close` if it ends at a bracket, and otherwise covers only skipped text. Complete
    small values such as `{"a": [1]}` are skipped in one step, because a step for each bracket would take seconds for a
    million of them.
    """
    skipped = _BALANCED.match(raw, position, position + _SKIPPED_BYTES)
    return _NESTED_TOKEN.search(raw, skipped.end() if skipped else position)


def _check_value_count(data: bytes) -> None:
    """Raise TooLargeError if JSON has over VALUES values."""
    if len(data) >= SAFE_BYTES:  # Shorter JSON cannot have too many values.
        count = 0
        for token in _TOKEN.finditer(data):
            if token.lastgroup in ("open", "comma"):  # a value follows each of these
                count += 1
            checkpoint()
            if count > VALUES:
                raise TooLargeError(TOO_MANY_VALUES)


def _invalid(error: Exception | str) -> RequestError:
    """Turn a decoder's error, or a reason, into the RequestError that tells the client what to send instead."""
    if isinstance(error, UnicodeDecodeError):
        cure = "name another charset, such as `Content-Type: application/json; charset=windows-1252`"
        return RequestError(f"the body is not valid UTF-8: {error.reason} at {error.start}; {cure}")
    reason = str(error).partition(";")[0][:200]
    return RequestError(f'the body is not valid JSON: {reason}; expected an object like {{"msg":"disk full"}}')


# The dialects


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise ValueError("a key is given twice")
    return fields


def _not_json(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


def _is_complete(data: bytes, encoded: bytes) -> bool:
    """Check that msgspec has lost nothing, given the original JSON (`data`) and its result encoded again.

    msgspec reads -0 as 0, and keeps only the last value of a repeated name. Each member has a colon, so a lost member
    leaves fewer colons in `encoded`. An escaped colon in `data` could hide that, because it is encoded as a plain one.
    """
    if encoded.startswith(data):
        return True

    # This counts the colons, several times as fast as `count` does.
    has_all_names = len(data) - len(data.replace(b":", b"")) == len(encoded) - len(encoded.replace(b":", b""))
    return has_all_names and not (_NEGATIVE_ZERO.search(data) or (_BACKSLASH in data and _ESCAPED_COLON.search(data)))


def _lenient_text(data: bytes) -> str:
    text = data.decode("utf-8", AS_WINDOWS_1252)
    return _HEXADECIMAL.sub(_json_escapes, text) if r"\x" in text else text


def _json_escapes(escapes: re.Match[str]) -> str:
    r"""Convert the matched byte escapes to JSON escapes.

    nginx writes é as \xC3\xA9 (UTF-8), and Python writes it as \xe9 (Latin-1).
    """
    checkpoint()
    if escapes[0] == r"\\":
        return escapes[0]
    encoded = bytes.fromhex(escapes[0].replace(r"\x", ""))
    try:
        return json.dumps(encoded.decode())[1:-1]
    except UnicodeDecodeError:
        return json.dumps(encoded.decode("latin-1"))[1:-1]


def _integer(digits: str) -> float:
    return number(digits) if digits == "-0" else int(digits)


def _integer_or_text(digits: str) -> float | str:
    return _integer(digits) if len(digits) < DIGITS else digits


def _is_complete_and_short(data: bytes, encoded: bytes) -> bool:
    """Also false for an integer of DIGITS digits. All data is searched only if a sample has consecutive digits."""
    may_be_long = len(data) >= DIGITS - 1 and b"0" * (DIGITS // 16) in data[::16].translate(_ZEROS)
    return not (may_be_long and b"0" * (DIGITS - 1) in data.translate(_ZEROS)) and _is_complete(data, encoded)


STRICT = JsonDialect(
    json.JSONDecoder(parse_constant=_not_json, parse_int=_integer, parse_float=number, object_pairs_hook=_unique),
    bytes.decode,
    _is_complete,
)
# For shippers: NaN is a text, strings may contain control characters, and a repeated name becomes NAME_2.
LENIENT = JsonDialect(
    json.JSONDecoder(
        parse_constant=str, parse_int=_integer_or_text, parse_float=number, object_pairs_hook=object_of, strict=False
    ),
    _lenient_text,
    _is_complete_and_short,
)
