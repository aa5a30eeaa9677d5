"""Defines how a random sample of messages is encoded in a `Sampled` reply: as dictionary-encoded columns."""

import struct
from typing import Annotated, NamedTuple

from msgspec import Meta

CHUNK_MESSAGES = 8_192
SAMPLED_NAMES = 512  # limit on the dimensions of a sample
SAMPLED_CHARACTERS = 201  # values other than patterns are truncated to this length


class SampleColumn(NamedTuple):
    """The values of one dimension, with None for no value. `codes` has a 16-bit index into them for each message."""

    values: Annotated[tuple[str | None, ...], Meta(max_length=CHUNK_MESSAGES)]
    codes: Annotated[bytes, Meta(max_length=2 * CHUNK_MESSAGES)]

    def indices(self) -> tuple[int, ...]:
        return struct.unpack(f"<{len(self.codes) // 2}H", self.codes)


class SampleChunk(NamedTuple):
    """A batch of matches or of non-matches. The first column has time buckets; the rest follow `Sample.names`."""

    matches: bool
    columns: Annotated[tuple[SampleColumn, ...], Meta(max_length=1 + SAMPLED_NAMES)]
