"""Marks the records whose lines were not UTF-8, so that `GET /v1/sources` can advise naming their encoding.

Such lines are read as Windows-1252, which garbles any other code page. The stored text does not show that, so only
ingestion can tell.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from common.query.values.text_normalisation import NOT_UTF8_NOTE
from facade.ingest.record_types import DecodedBatch, Item, LogRecord


def with_encoding_notes(items: Iterable[Item], guessed: set[str]) -> Iterator[Item]:
    """Add the hidden field NOT_UTF8_NOTE to each record that has one of the `guessed_characters` of its input."""
    return (_marked(item, guessed) for item in items) if guessed else iter(items)


def _marked(item: Item, guessed: set[str]) -> Item:
    def fields_of(text: str, fields: Mapping[str, Any]) -> Mapping[str, Any]:
        return fields if guessed.isdisjoint(f"{text}{fields}") else {**fields, NOT_UTF8_NOTE: "1"}

    if isinstance(item, LogRecord):
        item.fields = fields_of(item.text, item.fields)
    elif isinstance(item, DecodedBatch):
        item.fields = list(map(fields_of, item.texts, item.fields))
    return item
