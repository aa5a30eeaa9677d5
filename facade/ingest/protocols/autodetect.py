"""Decodes a body of unknown format for `/v1/ingest`: a form, JSON arrays, JSON objects, or a plain log file.

The format is detected from the content, because few senders label it correctly.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import reduce
from itertools import chain, compress, islice
from operator import getitem, not_

import msgspec

from common.errors import MediaTypeError, RequestError, TooLargeError
from common.formats import journalctl_output
from common.formats.bytes_to_lines import text_lines
from common.text.bytes_to_text import as_utf8, guessed_characters
from facade.compression_and_charsets import JSON, type_and_charset
from facade.ingest import json_decoding
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.json_decoding import CHUNK_BYTES, LENIENT, Raw
from facade.ingest.parsing.container_log_joining import joined
from facade.ingest.parsing.indented_json import is_json_document
from facade.ingest.parsing.json_text_and_time_inference import (
    BATCH_NAMES,
    ENVELOPE_NAMES,
    ENVELOPES,
    Inference,
    pop_path,
)
from facade.ingest.parsing.logfile import LineCounts, LogFile
from facade.ingest.parsing.misdecoded_lines import with_encoding_notes
from facade.ingest.protocols import urlencoded
from facade.ingest.record_types import DecodedBatch, Item, LogRecord

LINES = 1_000_000  # limit for a log file; its stack traces make it longer than its number of records
DATE_SAMPLE_BYTES = 1_024  # So much of a body is searched for the reason why its lines have no time.

_AMBIGUOUS_DATE = re.compile(rb"\b(?:0?[1-9]|1[0-2])([-/.])(?:0?[1-9]|1[0-2])\1\d{4},? \d\d?:\d\d")
_ARRAY = re.compile(rb'\s*+\[\s*+\{\s*+["}]')
_TIME_NAME = re.compile(r"(?im)time(?!out)|(?<!up)date|created|^(?:@?t|ts|dt)$")
_OTHER_LINE = re.compile(rb"\n[ \t]*+(?!\[\s*+[{\]])\S")
_OBJECT = re.compile(rb'\s*+\{(\s*+)["}]')


def parse(
    content_type: str | None, inference: Inference, body: bytes, counts: LineCounts | None = None, *, joins: bool = True
) -> Iterator[Item]:
    """Detect the format of a body, and yield its records. Lines without a usable time are counted in `counts`.

    `json_text_and_time_inference` finds the text and the time of each record. The lines of containers are joined into
    entries, unless `joins` is false or the user has named the member with the text.
    """
    joins = joins and not inference.msg_field
    counts = counts or LineCounts()

    media_type, charset = type_and_charset(content_type)
    if media_type.startswith("multipart/"):
        raise MediaTypeError("send the file itself as the body, such as with `curl --data-binary @app.log`")
    if media_type.endswith(("msgpack", "protobuf")):
        raise MediaTypeError("send text or JSON, such as with `format json` in Fluent Bit; OTLP goes to /v1/logs")
    guessed: set[str] = set()
    if not journalctl_output.is_export(body):  # An export has binary fields, so no charset applies to it.
        body = as_utf8(body, charset)
        guessed = guessed_characters(body)
    counts.is_not_utf8 = bool(guessed)
    counts.has_ambiguous_date = bool(_AMBIGUOUS_DATE.search(body, 0, DATE_SAMPLE_BYTES))
    yield from with_encoding_notes(_of_text(media_type, inference, body, counts, joins=joins), guessed)


def _of_text(media_type: str, inference: Inference, body: bytes, counts: LineCounts, *, joins: bool) -> Iterator[Item]:
    """Yield the records of a body that has been converted to UTF-8."""
    # Try the formats in order: a form, JSON arrays, JSON objects, and finally the lines of a log file.
    if media_type == urlencoded.MEDIA_TYPE and (form := urlencoded.parse(body)):
        yield from _counted([inference.of_object(urlencoded.record_in(form))], counts)
    elif _is_arrays(body):
        lists = LENIENT.array_in_lists(body)
        for values in joined(lists, inference.formats) if joins else lists:
            yield from _counted(inference.of_array(values), counts)
    elif _is_objects(body, media_type):
        yield from _counted(_of_objects(body, inference), counts)
    else:
        if "json" not in media_type:  # a shipper would say that it sends JSON, so these lines are an application's
            inference = replace(inference, may_be_shipped=False)
        steps = _lines(body)
        first_lines = next(steps, [])
        is_json = is_json_document(first_lines, has_json_name=False)  # such as an array below a comment
        file = LogFile(inference, counts, joins_containers=joins, is_json=is_json)
        for lines in chain([first_lines], steps):
            yield from file.add(lines)
        yield from file.end()


def parse_none(
    content_type: str | None, inference: Inference, body: bytes, counts: LineCounts | None = None
) -> Iterator[Item]:
    """Yield each non-blank line of a body as a verbatim record, for `parse=none`.

    A body that is labelled as JSON comes from a shipper, so it is decoded as usual, but its lines are not joined.
    """
    media_type, charset = type_and_charset(content_type)
    if "json" in media_type or media_type.startswith("multipart/") or media_type.endswith(("msgpack", "protobuf")):
        yield from parse(content_type, inference, body, counts, joins=False)
    else:
        for line in chain.from_iterable(_lines(as_utf8(body, charset), verbatim=True)):
            checkpoint()
            if line.strip():
                yield LogRecord(line, {})


def _counted(items: Iterable[Item], counts: LineCounts) -> Iterator[Item]:
    """Pass the items through, and count those that have a field named like a time, but end up without a time.

    An item is examined after it was yielded, because the consumer may find a time when it parses the text.
    """
    for item in items:
        yield item
        if type(item) is LogRecord and not item.time and _TIME_NAME.search("\n".join(item.fields)):
            counts.undated += 1
        elif type(item) is DecodedBatch and not all(item.times):
            undated = compress(item.fields, map(not_, item.times))
            counts.undated += sum(1 for fields in undated if _TIME_NAME.search("\n".join(fields)))


def _is_arrays(body: bytes) -> bool:
    """Check whether a body consists of JSON arrays, rather than being a log file whose first line is an array."""
    if not _ARRAY.match(body, 0, CHUNK_BYTES):  # an array of anything but objects must be valid as a whole
        return json_decoding.kind(body[:CHUNK_BYTES]) == b"[" and _is_one_value(body)

    # The body starts like an array of objects. That settles it, unless a later line begins with something else.
    first_line_end = body.find(b"\n", 0, CHUNK_BYTES)
    if first_line_end <= 0 or not _OTHER_LINE.search(body, first_line_end):
        return True
    # If the first line is a whole array, the other lines are those of a log. If not, they are the rest of the array.
    return not json_decoding.json_in(body[:first_line_end].decode("latin-1"))


def _is_objects(body: bytes, media_type: str) -> bool:
    """Check whether a body consists of JSON objects, rather than being a log file that starts with a JSON line."""
    if not (start := _OBJECT.match(body, 0, CHUNK_BYTES)):
        return False

    # A line break after the first brace shows indented JSON, which no log file has.
    if b"\n" in start[1] or _is_one_value(body):
        return True

    # Otherwise the body is several objects or invalid. With several lines it is read as a log file. One line counts as
    # objects if it is labelled as JSON, is long, or has `}{"`, which is left when `curl -d` strips line breaks.
    is_one_line = body.find(b"\n", start.end(), -1) < 0
    return is_one_line and (media_type == JSON or b'}{"' in body or len(body) > CHUNK_BYTES)


def _is_one_value(body: bytes) -> bool:
    try:
        msgspec.json.decode(body, type=msgspec.Raw)
    except (msgspec.DecodeError, ValueError, RecursionError):
        return False
    return True


def _of_objects(body: bytes, inference: Inference) -> Iterator[Item]:
    """Yield the records of a body that consists of consecutive JSON objects.

    A large body may be one envelope around a batch, as in {"logs":[...]}. Its array is decoded one record at a time,
    and the other members of the envelope become shared fields.
    """
    path, array = _large_array(body) if len(body) > CHUNK_BYTES else ((), b"")
    if path:
        values = LENIENT.array(array)
        first_item = list(islice(values, 1))  # empty if the array is
        # The first item decides whether this is a batch, so the envelope is decoded with only that in its array. An
        # item that cannot be decoded counts as a record without a text.
        envelope = LENIENT.decode(body.replace(array, b"[]", 1))
        emptied_array = reduce(getitem, path, envelope)
        emptied_array.extend({} if isinstance(item, RequestError) else item for item in first_item)
        if inference.batch_path(envelope) == path:
            # It is a batch. Remove the array from the envelope, which leaves the shared fields.
            pop_path(envelope, path)
            yield from inference.of_batch(chain(first_item, values), shared=envelope)
            return

    # Otherwise decode the objects whole.
    for objects in LENIENT.values(body):
        yield from inference.of_values(objects)


def _large_array(body: bytes) -> tuple[tuple[str, ...], Raw]:
    """Find a batch array that makes up most of the body. Returns its path and its bytes; an empty path if none.

    In `{"logs": [...]}`, the path is ("logs",). The array may also be nested in a few objects with known names.
    """
    path: tuple[str, ...] = ()
    value: Raw = body
    with suppress(RequestError):  # there are several objects
        while len(path) < ENVELOPES:
            members = json_decoding.members(value, *BATCH_NAMES, *ENVELOPE_NAMES)
            if not members:
                break
            # Descend into the largest member.
            name = max(members, key=lambda name: len(members[name]))
            value = members[name]
            path += (name,)
            is_most_of_body = len(value) > len(body) // 2
            if is_most_of_body and json_decoding.kind(value) == b"[" and name in BATCH_NAMES:
                return path, value
    return (), b""


def _lines(body: bytes, *, verbatim: bool = False) -> Iterator[list[str]]:
    """The lines of a body, in lists that are each parsed in one step; raises TooLargeError for over LINES lines."""
    if len(body) > LINES and len(body) - len(body.replace(b"\n", b"")) > LINES:  # several times as fast as `count`
        raise TooLargeError(f"the body is over the limit of {LINES} lines; use `threefold send --parse`")
    pieces = (body[start : start + CHUNK_BYTES] for start in range(0, len(body), CHUNK_BYTES))
    chunks = text_lines(pieces, verbatim=verbatim)

    # Take two lists at first, because a last line without a line break comes in a list of its own, and a small body
    # should be parsed in one step. Later steps take one or two, depending on whether other requests are waiting.
    lines = [*chain.from_iterable(islice(chunks, 2))]
    while lines:
        yield lines
        lines = [*chain.from_iterable(islice(chunks, json_decoding.chunk_bytes(body) // CHUNK_BYTES))]
