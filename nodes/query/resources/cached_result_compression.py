"""Serialises and compresses a reducer's result for a cache, so that it has a known size and cannot be changed later.

A result may consist of the annotated types that msgspec knows, of Counters, and of Arrow's tables, batches and arrays.
"""

import functools
from collections import Counter
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa

from nodes.query.resources import spill

_CODEC = pa.Codec("lz4_raw")


class PackedResult(NamedTuple):
    """The type of a result, its compressed bytes, and their size before the compression."""

    annotation: Any
    content: bytes
    full_bytes: int

    def unpacked(self) -> Any:
        return _decoder_of(self.annotation).decode(_CODEC.decompress(self.content, self.full_bytes))


def packed(result: object, annotation: Any, most_bytes: int) -> PackedResult | None:
    """Pack a result of some type; None if it has over `most_bytes` before the compression."""
    encoded = msgspec.msgpack.encode(result, enc_hook=_encode_arrow)
    if len(encoded) > most_bytes:
        return None
    return PackedResult(annotation, _CODEC.compress(encoded, asbytes=True), len(encoded))


@functools.cache
def _decoder_of(annotation: Any) -> msgspec.msgpack.Decoder[Any]:
    return msgspec.msgpack.Decoder(annotation, dec_hook=_decode_other)


def _encode_arrow(value: pa.Table | pa.RecordBatch | pa.Array) -> memoryview:
    if isinstance(value, pa.Array):
        value = pa.record_batch({"cells": value})
    return memoryview(spill.encoded(value))


def _decode_other(annotation: Any, content: Any) -> Any:
    """Decode the types that msgspec does not know: a Counter from a dict, or Arrow data from its stream format."""
    if isinstance(content, dict):
        return Counter(content)
    reader = pa.ipc.open_stream(content)
    if annotation is pa.Table:
        return reader.read_all()
    batch = reader.read_next_batch()
    return batch if annotation is pa.RecordBatch else batch["cells"]
