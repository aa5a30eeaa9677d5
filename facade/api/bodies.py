"""Splits the bodies of POST requests into messages: one as JSON or plain text, or many as JSON or NDJSON. Pure."""

import codecs
import functools
import itertools
import json
import re
from collections.abc import Iterator, Sequence
from typing import Any, NoReturn

import msgspec

from common.config import Limits
from common.errors import MediaTypeError, RequestError, TooLargeError
from common.files import MARKS, why_no_text
from common.protocol.content import Message
from facade.api.coding import codec_of, text_of, type_and_charset
from facade.api.messages import MessageMaker, each_message
from facade.api.records import RecordShape, message_of_record

DEFAULT = Limits()
COMMAS = 3_000_000  # so many in the records of a shipper take 200 MB for a moment
RECORDS = 200_000  # limit on the records of a shipper in one request: 20 MiB of short ones

JSON, NDJSON, TEXT = "application/json", "application/x-ndjson", "text/plain"
_TYPES = {
    **{kind: kind for kind in (JSON, NDJSON, TEXT)},
    "text/json": JSON,
    **dict.fromkeys(("application/ndjson", "application/jsonl", "application/x-jsonl"), NDJSON),
    **dict.fromkeys(("application/jsonlines", "application/x-jsonlines", "application/json-seq"), NDJSON),
}

Item = Message | RequestError | None  # of a batch: a message, why it is not valid, or None for an empty line of a log

_EXAMPLE = """{"msg":"disk full"}"""
_CURL_FLAGS = {JSON: """--json '{"msg":"..."}'""", TEXT: f"-H 'Content-Type: {TEXT}'"}
_LINE = re.compile(rb"[^\s\x1e][^\n]*")  # a line that is not blank, from its first character
# The escaped bytes of one character; or an escaped backslash, which begins no other escape.
_HEXADECIMAL = re.compile(r"\\x[0-9A-Fa-f]{2}(?:\\x[89ABab][0-9A-Fa-f]){0,3}|\\\\")
_BLANK = re.compile(r"[\s\x1e]*")


def message(content_type: str | None, body: bytes, maker: MessageMaker) -> Message:
    """The message in the body of `POST /facade`; `msg` is its text, and all other members become fields.

    Raises:
        MediaTypeError: the Content-Type is not JSON.
        TooLargeError: the body or the text exceeds its limit.
        RequestError: the body is not a JSON object with a non-empty string in `msg`.
    """
    charset = _allowed_type(content_type, (JSON,))[1]
    return maker.of_object(_STRICT.value(_json_text(_within(body, maker.limits.body_bytes), charset)), is_legacy=True)


def messages(
    content_type: str | None, body: bytes, maker: MessageMaker, shape: RecordShape | None = None
) -> Message | Iterator[Item]:
    """One message, or each item of a batch, which is made when it is taken.

    One message is a JSON object or plain text, whose final newline is removed. A batch is a JSON array of objects, or
    objects one after the other, such as NDJSON. Text is UTF-8, or in the charset of the Content-Type; a byte order mark
    before it is removed. With a `shape`, each object is a record of a shipper.

    Raises:
        MediaTypeError: the Content-Type is none of these, or its charset is unknown.
        TooLargeError: the body exceeds its limit, or the text of a single message does.
        RequestError: a single message is not valid, a batch cannot be split into messages, or it has none or too many.
    """
    limits, decoder = maker.limits, _LENIENT if shape else _STRICT
    media_type, charset = _allowed_type(content_type, (JSON, NDJSON, TEXT))
    if media_type == TEXT:
        text = _text(_within(body, limits.body_bytes), charset)
        return maker.of_record(text, {}) if shape and text else maker.of_text(text)
    body = _json_text(_within(body, limits.batch_bytes), charset)
    # Who ships records cannot send them in smaller batches: then the bytes alone are limited.
    most = RECORDS if shape else limits.batch_messages

    def read(value: object) -> Message | None:
        return message_of_record(value, shape, maker) if shape else maker.of_object(value)

    if body.lstrip()[:1] == b"[":
        try:
            parts, values = _of_array(body, decoder, most)
        except RequestError:
            if media_type != NDJSON or b"\n" not in body.strip():
                raise
            parts, values = _of_lines(body, decoder, most)  # a first line such as `[INFO] started` costs itself alone
    elif media_type == NDJSON:
        parts, values = _of_lines(body, decoder, most)
    else:
        found = list(itertools.islice(decoder.values(body), most + 1))
        if len(found) == 1:
            _within(body, limits.batch_bytes if shape else limits.body_bytes)
            if isinstance(found[0], RequestError):
                raise found[0]
            return read(found[0]) or iter([None])
        parts, values = found, iter(found)
    if not 1 <= len(parts) <= most:
        raise RequestError(f"a batch has 1 to {most} messages, not {'more' if parts else 0}")
    return each_message(_limited(values, most), read)


def _of_lines(body: bytes, decoder: "_Decoder", most: int) -> tuple[Sequence[Any], Iterator[Any]]:
    """The lines that are not blank, and the values in them."""
    body = body.replace(b"\n" + codecs.BOM_UTF8, b"\n")  # files that were joined have a mark at the begin of each
    lines = list(itertools.islice(_LINE.finditer(body), most + 1))
    return lines, itertools.chain.from_iterable(decoder.values(line[0]) for line in lines)


def _of_array(body: bytes, decoder: "_Decoder", most: int) -> tuple[Sequence[Any], Iterator[Any]]:
    """The items of a JSON array, and the value of each; also of several arrays, one after the other."""
    try:
        parts = _items(body, most + 1)
    except RequestError:
        # What only `decoder` reads, such as half a surrogate pair, shall cost no other item.
        arrays = list(decoder.values(body))
        if not all(isinstance(one, list) for one in arrays):
            raise
        parts = list(itertools.chain.from_iterable(arrays))
        return parts, iter(parts)
    return parts, itertools.chain.from_iterable(decoder.values(bytes(item)) for item in parts)


def _text(body: bytes, charset: str) -> str:
    """The text of a body, without its last line end. UTF-16 and UTF-32 show themselves by their marks."""
    charset = charset or next((encoding for mark, encoding in MARKS.items() if body.startswith(mark)), "")
    if not charset and (reason := why_no_text(body)):
        raise RequestError(f"the body {reason}: name its charset, such as `Content-Type: text/plain; charset=utf-16le`")
    return text_of(body, charset).removesuffix("\n").removesuffix("\r")


def _limited(values: Iterator[Any], most: int) -> Iterator[Any]:
    """The same values; raises RequestError after `most` of them."""
    for place, value in enumerate(values):
        if place == most:
            raise RequestError(f"a batch has 1 to {most} messages, not more")
        yield value


def _allowed_type(content_type: str | None, allowed: tuple[str, ...]) -> tuple[str, str]:
    """The media type of a Content-Type header, and its charset; raises MediaTypeError if the type is not allowed."""
    given, charset = type_and_charset(content_type)
    if (media_type := _TYPES.get(given, "")) not in allowed:
        flags = " or ".join(_CURL_FLAGS[kind] for kind in allowed if kind in _CURL_FLAGS)
        raise MediaTypeError(
            f"Content-Type must be {' or '.join(allowed)}, not {(content_type or 'missing')[:100]}; with curl: {flags}"
        )
    return media_type, charset


def _within(body: bytes, limit_bytes: int) -> bytes:
    """The same body; raises TooLargeError if it exceeds the limit."""
    if len(body) > limit_bytes:
        raise TooLargeError(f"the body has {len(body)} bytes, over the limit of {limit_bytes}")
    return body


def _json_text(body: bytes, charset: str) -> bytes:
    """JSON in UTF-8, without a byte order mark. The charset counts only for what is not valid UTF-8.

    Raises: as `text_of`.
    """
    if (codec := codec_of(charset)) == "utf-8" or b"\0" in body[:4]:
        codec = json.detect_encoding(body[:4])  # JSON has no null characters: they are halves of UTF-16 or UTF-32
    else:
        try:
            body.decode()
            codec = "utf-8"
        except UnicodeDecodeError:
            pass
    if codec.startswith("utf-8"):
        return body.removeprefix(codecs.BOM_UTF8)
    return text_of(body, codec).encode("utf-8", "surrogatepass")


class _Decoder:
    """Reads JSON values that follow each other.

    Args:
        decoder: reads one value.
        errors: what to do with bytes that are not UTF-8, as `bytes.decode` has it.
    """

    def __init__(self, decoder: json.JSONDecoder, errors: str = "strict") -> None:
        self._decoder = decoder
        self._errors = errors

    def value(self, part: bytes) -> Any:
        """The only value in `part`; raises RequestError if there is another number of them, or it is not valid."""
        try:
            return self._decoder.decode(self._decoded(part))
        except UnicodeDecodeError as error:
            cure = "name another charset, such as `Content-Type: application/json; charset=windows-1252`"
            raise RequestError(f"the body is not valid UTF-8: {error.reason} at {error.start}; {cure}") from error
        except (ValueError, RecursionError) as error:  # ValueError: also numbers of over 4,300 digits
            reason = str(error).partition(";")[0][:200]
            raise RequestError(f"the body is not valid JSON: {reason}; it is such as {_EXAMPLE}") from error

    def values(self, part: bytes) -> Iterator[Any]:
        """Each value in `part`; what cannot be read is a RequestError, and the last one."""
        try:
            yield self.value(part)
        except RequestError as error:
            if "Extra data" not in str(error):
                yield error
                return
        else:
            return
        text = self._decoded(part)
        place = _BLANK.match(text).end()  # type: ignore[union-attr]  # it matches everywhere
        while place < len(text):
            try:
                value, place = self._decoder.raw_decode(text, place)
            except (ValueError, RecursionError) as error:
                value, place = RequestError(f"the body is not valid JSON: {str(error)[:200]}"), len(text)
            yield value
            place = _BLANK.match(text, place).end()  # type: ignore[union-attr]

    def _decoded(self, part: bytes) -> str:
        text = part.decode("utf-8", self._errors)
        return _HEXADECIMAL.sub(_as_json, text) if self._errors != "strict" and r"\x" in text else text


def _as_json(escapes: re.Match[str]) -> str:
    r"""Escapes of JSON for those of bytes: nginx writes é as \xC3\xA9 (UTF-8), and Python as \xe9 (Latin-1)."""
    if escapes[0] == r"\\":
        return escapes[0]
    encoded = bytes.fromhex(escapes[0].replace(r"\x", ""))
    try:
        return json.dumps(encoded.decode())[1:-1]
    except UnicodeDecodeError:
        return json.dumps(encoded.decode("latin-1"))[1:-1]


def _items(body: bytes, most: int) -> Sequence[msgspec.Raw]:
    """The first `most` items of a JSON array, undecoded, because each item is validated separately."""
    try:
        if body.count(b",") < max(most, COMMAS if most > RECORDS else 0):
            return msgspec.json.decode(body, type=list[msgspec.Raw])
        if most > RECORDS:
            raise RequestError(f"a request has at most {RECORDS} records")
        items = msgspec.structs.astuple(msgspec.json.decode(body, type=_first(most)))
        return [item for item in items if item is not None]
    except (msgspec.MsgspecError, RecursionError) as error:
        raise RequestError(f"the body is not valid JSON: {str(error)[:200]}") from error


@functools.cache
def _first(most: int) -> type[msgspec.Struct]:
    """A type that decodes the first items of an array; msgspec skips the rest without making objects."""
    return msgspec.defstruct("First", [(f"item_{place}", msgspec.Raw, None) for place in range(most)], array_like=True)


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise ValueError("a key is given twice")
    return fields


def _not_json(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


def _number(text: str) -> int | str:
    return int(text) if len(text) < 300 else text  # noqa: PLR2004 (as many digits as the largest float)


_STRICT = _Decoder(json.JSONDecoder(parse_constant=_not_json, object_pairs_hook=_unique))
# For records, which nobody can mend: NaN and the like are texts, line breaks may stand in texts, the last key counts.
_LENIENT = _Decoder(json.JSONDecoder(parse_constant=str, parse_int=_number, strict=False), "replace")
