"""Applies the built-in masks for passwords, tokens and keys to the records of an upload.

These masks are on by default, and few records contain a secret. So a whole batch is first searched for *clues*: cheap
patterns that match wherever a secret is possible. Only the records with a clue are then masked one by one.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from common.text.lazy_regex import lazy_regex
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import encode_spelled_lines, json_of
from facade.ingest.filters.masking import Masker
from facade.ingest.filters.secret_detection.patterns import KEY_START
from facade.ingest.filters.secret_detection.run_all_searches import BuiltInMasks, clue_end
from facade.ingest.record_types import DecodedBatch, LogRecord, ParsedBatch

KEY_GAP = 20  # A private key has ended if this many other records follow one of its lines.

_KEY_END = "-----END "
# A key is open if its BEGIN, or any lines of Base64 after that, end the record.
_OPEN_KEY = lazy_regex(rf"{KEY_START.pattern}(?>(?:\s++[A-Za-z\d+/]{{40,}}+)*)\s*+\Z")
_LINE_OF_KEY = lazy_regex(
    r"(?<![^\s:])(?![a-f\d]++\s*+\Z)(?:[A-Za-z\d+/]{40,76}+={0,2}|[A-Za-z\d+/]{2,76}+={1,2})\s*+\Z"
)
_LAST_WORD = lazy_regex(r"(?<![^\s:])[A-Za-z\d+/]{4,76}+\s*+\Z")


class BuiltInMasker(Masker):
    """A Masker that also hides a private key whose lines are separate records."""

    def __init__(self, masks: BuiltInMasks, defaults: Mapping[str, Any]) -> None:
        super().__init__(masks, defaults, are_read=True)
        self.is_exempt = masks.is_exempt
        self._open_key_records_left = 0  # 0 if no private key is open
        self._key_column = -1  # where the previous line of that key began in its text; -1 before the first line

    def may_change(self, parts: str) -> bool:
        """While a private key is open, any record may be one of its lines."""
        return bool(self._open_key_records_left) or super().may_change(parts)

    def masked_records(self, batch: DecodedBatch, *, has_random_keys: bool = False) -> list[LogRecord] | None:
        """Return all records of the batch with their secrets masked, or None if none of them changes.

        To save time, only two sorts of records are examined: those with a *clue*, which is a match of a cheap pattern
        that every secret matches, and those that may continue a private key. With `has_random_keys`, the idempotency
        keys cannot contain a secret, and are not searched.
        """
        # Any record may repeat a secret of the shared or default fields without a clue, so all are then examined.
        # `masked_shared` returns the same object if it masks nothing, and also updates `_secrets_in_shared`.
        shared_fields_changed = self.masked_shared(batch.shared) is not batch.shared
        if shared_fields_changed or self._secrets_in_shared.values:
            return super().masked_records(batch, has_random_keys=has_random_keys)

        rows_with_clue = set[int]()
        for column in _columns(batch, has_random_keys=has_random_keys):
            rows_with_clue.update(_rows_with_clue(column))
        if not rows_with_clue and not self._open_key_records_left:
            return None

        records = list(batch.records())
        is_changed = False
        for row, record in enumerate(records):
            # `masked` updates this counter, which is above 0 while the next record may be a line of a private key.
            if row in rows_with_clue or self._open_key_records_left:
                checkpoint()
                records[row] = self.masked(record, has_random_key=has_random_keys)
                is_changed = is_changed or records[row] != record
        return records if is_changed else None

    def _track_private_key(self, text: str) -> Sequence[str]:
        """Return the part of `text` that is a line of a private key, as a tuple of one item, or () if there is none.

        A program may log a key with one line per record, so call this with each record's text, in order. A key is
        *open* from its `-----BEGIN` line until its `-----END` line, or until KEY_GAP records in a row have had no line
        of it. A line of Base64 is taken for a part of a key only while one is open.
        """
        opens_key = "-----BEGIN " in text and bool(_OPEN_KEY.search(text))
        if opens_key or _KEY_END in text:
            self._open_key_records_left = KEY_GAP if opens_key else 0
            self._key_column = -1
            return ()
        if not self._open_key_records_left:
            return ()

        key_line = _find_key_line(text, self._key_column)
        if not key_line:
            self._open_key_records_left -= 1
            return ()
        self._key_column = key_line.start()
        self._open_key_records_left = KEY_GAP
        return (key_line[0].strip(),)


def _find_key_line(text: str, previous_column: int) -> re.Match[str] | None:
    """Find a line of a private key's Base64 at the end of a text, after any prefix such as a timestamp.

    The last line of a key may be too short to be recognised by itself. It is accepted if it begins at
    `previous_column`, the position at which the line before it began.
    """
    tail_start = max(len(text) - 100, 0)  # A key's line is shorter than this.
    full_line = _LINE_OF_KEY.search(text, tail_start)
    if full_line:
        return full_line
    last_word = _LAST_WORD.search(text, tail_start)
    return last_word if last_word and last_word.start() == previous_column else None


def _columns(batch: DecodedBatch, *, has_random_keys: bool) -> Iterator[Sequence[str]]:
    """Yield the columns of a batch that must be searched for secrets. Each has one string per record.

    They are the texts, the fields as JSON, the idempotency keys (unless those are random), the times that were sent
    as text, and the originals that a protocol may keep.
    """
    yield batch.texts
    if isinstance(batch, ParsedBatch) and batch.encoded:  # The fields are JSON already.
        yield batch.encoded
    elif any(batch.fields):
        yield _as_json(batch.fields)
    if not has_random_keys:
        yield batch.keys
    yield [time if isinstance(time, str) else "" for time in batch.times]
    yield from batch.originals()


def _as_json(objects: list[Mapping[str, Any]]) -> list[str]:
    """Encode each object as a JSON text.

    The fast encoder handles all objects in one call, and writes a line for each. If it fails on any value, they are
    encoded one by one.
    """
    try:
        return encode_spelled_lines(list(map(dict, objects))).decode().split("\n")[:-1]
    except (TypeError, ValueError, RecursionError):
        return [json_of(dict(members)) for members in objects]


def _rows_with_clue(texts: Sequence[str]) -> Iterator[int]:
    """Yield the index of each text that has a *clue*: a match of a cheap pattern that every secret matches.

    All texts are joined and searched in one pass, which is much faster than a search in each.
    """
    # Each text becomes one line, so that line numbers are indexes. Line breaks within a text are replaced by tabs,
    # which the clues treat like any other white space.
    joined = "\n".join(texts)
    has_multiline_text = joined.count("\n") >= len(texts)
    if has_multiline_text:
        joined = "\n".join(text.replace("\n", "\t") for text in texts)
    encoded = joined.encode(errors="replace")

    row = 0
    row_start = 0  # the offset of that row in `encoded`
    while (end := clue_end(encoded, row_start)) >= 0:
        last_byte_of_clue = end - 1
        row += encoded.count(b"\n", row_start, last_byte_of_clue)
        yield row

        # One clue in a row is enough, so continue at the next row.
        line_break = encoded.find(b"\n", last_byte_of_clue)
        if line_break < 0:
            return
        row += 1
        row_start = line_break + 1
