"""Decodes the request bodies of Elasticsearch's API into records: bulk requests, and single documents."""

import hashlib
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

import msgspec

from common.errors import RequestError, TooLargeError
from common.text.bytes_to_text import as_utf8
from facade.ingest.json_decoding import LENIENT
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.protocols.body_formats import Format
from facade.ingest.record_types import RECORDS, TOO_MANY_RECORDS, Item, LogRecord

INDEX_BYTES, ID_BYTES = 255, 512  # the limits of Elasticsearch
NAMES_BYTES = 20_971_520  # limit on the indexes and ids of all actions, which the response repeats
EXAMPLE = '{"index":{"_index":"logs"}}'

_LINE = re.compile(rb"\S[^\n]*")
_INFERENCE = Inference()


class BulkAction(NamedTuple):
    """What to do with a document: index, create, update or delete."""

    name: str
    target: str  # the index
    id: str


class BulkRequest:
    """Yields the index and an item for each action. A malformed action refuses the whole request.

    Attributes:
        actions: those that have been read so far.
    """

    def __init__(self, body: bytes, default_index: str, inference: Inference = _INFERENCE) -> None:
        self._inference = inference
        self._body = as_utf8(body, "")
        self._index = default_index
        self.actions: list[BulkAction] = []

    def __iter__(self) -> Iterator[tuple[str, Item]]:
        """Read the body: a line with an action, then one with its document, and so on. A `delete` has no document."""
        if self._body.count(b"\n") > 3 * RECORDS:  # an action, a document and perhaps a blank line
            raise TooLargeError(TOO_MANY_RECORDS)
        lines = (line[0] for line in _LINE.finditer(self._body))
        previous_line = b""
        names_bytes = 0
        for line in lines:
            # Shippers repeat the same action for each document, so it is decoded only when it changes.
            action = self.actions[-1] if line == previous_line else _action_in(line, self._index, len(self.actions) + 1)
            self.actions.append(action)
            previous_line = line

            # The actions are kept for the response, so their total size is limited.
            names_bytes += len(msgspec.json.encode(action))
            if names_bytes > NAMES_BYTES:
                raise TooLargeError(f"indexes and ids are over the limit of {NAMES_BYTES} bytes; send smaller batches")

            # The document is the next line of the same iterator.
            document = b"" if action.name == "delete" else next(lines, None)
            if document is None:
                raise RequestError('the last action has no document line after it, such as {"message":"disk full"}')
            if action.name in ("index", "create"):
                yield parse_document(document, action.target, action.id, self._inference)
            else:
                yield action.target, RequestError(f"{action.name} is not supported; use index or create")
        if not self.actions:
            raise RequestError(f"the body is empty; expected a line like {EXAMPLE}, then a line with a document")


def parse_document(
    document: bytes, index: str, document_id: str, inference: Inference = _INFERENCE
) -> tuple[str, Item]:
    """Decode one document, and return its index together with its record, or with the error that rejects it.

    If the document has an id, a hash of the index and the id becomes the record's idempotency key.
    """
    try:
        record = inference.of_object(LENIENT.decode(document))
    except RequestError as error:
        return index, error
    if isinstance(record, LogRecord):
        record.shared = _index_field(index)
        if document_id:
            record.key = hashlib.blake2b(msgspec.json.encode((index, document_id)), digest_size=16).hexdigest()
    return index, record


def action_of(name: str, index: object, document_id: object) -> BulkAction:
    """Raises RequestError if the index or the id is not valid."""
    return BulkAction(
        name, _validated_name(index, "_index", INDEX_BYTES), _validated_name(document_id, "_id", ID_BYTES)
    )


def _action_in(line: bytes, index: str, number: int) -> BulkAction:
    """Parse an action line of a bulk request. `index` is the default, and `number` is for error messages."""
    try:
        value = LENIENT.decode(line)
    except RequestError as error:
        raise type(error)(f"action {number} is not like {EXAMPLE}: {str(error).partition(';')[0]}") from error
    match list(value.items()) if isinstance(value, dict) else None:
        case [("index" | "create" | "update" | "delete" as name, dict(details))]:
            return action_of(name, details.get("_index") or index, details.get("_id"))
    raise RequestError(f"action {number} is not like {EXAMPLE}")


def _validated_name(value: object, member: str, limit_bytes: int) -> str:
    """Return the value of `_index` or `_id` as a string, or "" for null. `member` says which of the two it is.

    Raises RequestError for an object, an array, or a value that is longer than `limit_bytes`.
    """
    if value is None:
        return ""
    # JSON allows a lone surrogate, but UTF-8 does not. Encoding replaces it with an escape such as `\ud800`.
    if isinstance(value, dict | list) or len(encoded := str(value).encode(errors="backslashreplace")) > limit_bytes:
        raise RequestError(f"{member} must be a string within the limit of {limit_bytes} bytes")
    return encoded.decode()


@lru_cache(maxsize=64)
def _index_field(index: str) -> dict[str, str]:
    """The same object for each record of an index, so that it is encoded once."""
    return {"_index": index} if index else {}


# Items with their indexes, for `Upload.store_indexed`.
ELASTIC_BULK = Format(lambda body, options, _: BulkRequest(body, options.index, Inference(formats=options.formats)))
ELASTIC_DOCUMENT = Format(
    lambda body, options, _: [
        parse_document(body, options.index, options.document_id, Inference(formats=options.formats))
    ]
)
