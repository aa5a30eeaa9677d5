"""A seeded property test: fields come back exactly, whichever of them have columns, and however they are joined."""

import itertools
import random

import pyarrow as pa
import pytest

from common.protocol.log_message import canonical
from nodes.storage.segments.arrow import json_field_conversion
from nodes.storage.segments.parquet import field_columns
from tests.support.storage.json_values import NUMBERS, PIECES

NAMES = ["a", "A", "", "field.a", "layout", 'q"', "\\", "n\0", "é😀", ',"', '":']
NOT_CANONICAL = ["{}", '{"a": 1}', '{"a":"\\u0041"}', '{"a":["b"]}', '{"a":1,"a":2}', '{"x":1,"x":"2"}']


def random_texts(rng):
    """The fields of some messages as JSON, in one layout, a few, or many."""

    def value(is_text):
        return "".join(rng.choices(PIECES, k=rng.randrange(4))) if is_text else rng.choice(NUMBERS)

    def layout():
        return {name: rng.random() < 0.7 for name in rng.sample(NAMES, rng.randrange(5))}

    layouts = [layout() for _ in range(rng.choice([1, 3, 20]))]
    objects = [{name: value(is_text) for name, is_text in chosen.items()} for chosen in rng.choices(layouts, k=30)]
    texts = [canonical(members) if members else "" for members in objects]
    if rng.random() < 0.3:
        texts[rng.randrange(len(texts))] = rng.choice(NOT_CANONICAL)
    return texts


def random_names(rng):
    """The fields that get a column; mostly all, because only rows without overflow are joined by layout."""
    return rng.sample(NAMES, rng.choice([len(NAMES), len(NAMES), rng.randrange(len(NAMES))]))


def as_read(rng, columns):
    """Rows as a reader has them: some columns have a dictionary."""
    plain = {name: columns.pop(name) for name in ("overflow", "verbatim")}
    encoded = {name: column.dictionary_encode() if rng.random() < 0.5 else column for name, column in columns.items()}
    return pa.record_batch(encoded | plain)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(12))
def test_fields_come_back_exactly_after_any_change_of_columns(seed, monkeypatch):
    """Also from a slice or a selection of the rows, whose dictionaries have unused values."""
    rng = random.Random(seed)
    texts, names = random_texts(rng), random_names(rng)
    array = pa.array(texts)
    rows = as_read(rng, field_columns.encode(array, *json_field_conversion.split(array), names))

    for _ in range(3):
        for few_layouts in (0, len(texts)):  # the long form, and the join by layout
            monkeypatch.setattr(field_columns, "FEW_LAYOUTS", few_layouts)
            assert texts == field_columns.as_json(rows, names).to_pylist()
        if rng.random() < 0.5:
            start = rng.randrange(len(texts))
            texts, rows = texts[start:], rows[start:]
        else:
            kept = sorted(rng.sample(range(len(texts)), len(texts) // 2 + 1))
            texts, rows = [texts[row] for row in kept], rows.take(kept)
        if rng.random() < 0.5:
            rows = field_columns.without_empty(rows)
        names = random_names(rng)
        rows = as_read(rng, field_columns.rearranged(rows, names) | {"verbatim": rows["verbatim"]})
        assert names == field_columns.names_of(rows)


@pytest.mark.parametrize("names", [[], ["b"], ["unused", "b", 'q"', "a"]])
def test_fields_of_many_layouts_come_back_exactly_without_the_empty_columns(names):
    """Strings, numbers and messages without fields follow each other in every order, in columns and in the overflow."""
    objects = [
        dict(zip(chosen, values, strict=True))
        for length in (2, 1)
        for chosen in itertools.permutations(["a", "b", 'q"'], length)
        for values in itertools.product([1, "", 'é"\n'], repeat=length)
    ]
    texts = ["", *map(canonical, objects), "", "", '{"a":1}', ""]
    array = pa.array(texts)
    rows = as_read(random.Random(1), field_columns.encode(array, *json_field_conversion.split(array), names))

    rows = field_columns.without_empty(rows)

    assert [name for name in names if name != "unused"] == field_columns.names_of(rows)
    assert texts == field_columns.as_json(rows, field_columns.names_of(rows)).to_pylist()
