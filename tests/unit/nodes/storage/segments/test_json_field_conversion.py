"""Tests of nodes.storage.segments.arrow.json_field_conversion."""

import random

import pyarrow as pa
import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.values.text_normalisation import as_text
from nodes.storage.arrow_batch_exports import MessageBatch
from nodes.storage.segments.arrow import json_field_conversion as field_arrays
from tests.support.storage.json_values import NUMBERS, PIECES


@pytest.mark.sampled
@pytest.mark.parametrize("count", [1, 2, 2_000])
def test_fields_come_back_exactly(count):
    """Names and values that look like JSON syntax keep their order, type and text."""
    rng = random.Random(count)

    def text():
        return "".join(rng.choices(PIECES, k=rng.randrange(4)))

    objects = [
        {rng.choice(["a", "b", text()]): rng.choice([text(), rng.choice(NUMBERS)]) for _ in range(rng.randrange(4))}
        for _ in range(count)
    ]
    texts = [canonical(fields) if fields else "" for fields in objects]

    parsed, inexact = field_arrays.split(pa.array(texts))

    assert list(zip(*(array.to_pylist() for array in parsed), strict=True)) == [
        (row, name, as_text(value), isinstance(value, str))
        for row, fields in enumerate(objects)
        for name, value in fields.items()
    ]
    escaped = field_arrays.escape(parsed.values.dictionary_decode()).dictionary_encode()
    assert texts == field_arrays.join(parsed._replace(values=escaped), count).to_pylist()
    assert [] == inexact


@pytest.mark.parametrize("text", ["{}", "é", '{"}', '{"a": 1}', '{"a":"\\u0041"}', '{"a":["b"]}', '{"a":"\\ud800"}'])
def test_fields_that_are_not_canonical_are_reported(text):
    """A broken peer may send them; a segment then keeps the original text."""
    assert [1] == field_arrays.split(pa.array(['{"a":1}', text, ""]))[1]


def test_a_batch_has_the_columns_of_its_messages():
    """A field is null where a message lacks it."""
    batch = MessageBatch([Message(ids.first_id(5), "x"), Message(ids.last_id(ids.HIGHEST_MS), "y", '{"a":1.0}')])

    assert [5, ids.HIGHEST_MS] == batch.times().to_pylist()
    assert [None, "1.0"] == batch.field("a").to_pylist()
    assert batch.field("b") is None
    assert ["a"] == batch.names()
