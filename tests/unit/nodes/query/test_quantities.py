"""Numbers, durations and sizes are read alike from one value and from a column."""

import random

import pyarrow as pa
import pytest

from common.query.arrow import number_and_unit_parsing as columns
from common.query.values import number_and_unit_parsing


@pytest.mark.parametrize(
    ("read", "expected"),
    [
        (number_and_unit_parsing.number, {" 12\t": 12, "-1e3": -1000, "1 2": None, "": None, "nan": None, "1s": None}),
        (
            number_and_unit_parsing.seconds,
            {"250ms": 0.25, "2m3s": 123, "-1h 30 min": -5400, "1100MS": 1.1, "1.1s": 1.1, "0": 0},
        ),
        (
            number_and_unit_parsing.seconds,
            {"5\u00b5s": 5e-6, "1e-05s": 1e-5, "250": None, "5M": None, "2m3": None, "s": None},
        ),
        (number_and_unit_parsing.seconds, {"1,250 s": None}),
        (
            number_and_unit_parsing.size,
            {"1.5 GiB": 3 << 29, "1.1gb": 11e8, "512Mi": 1 << 29, " 7 ": 7, "5m": 5e6, "1,5MB": None},
        ),
        (number_and_unit_parsing.size, {"1,202.0 MiB": 1_202 << 20, "1,024": 1_024, "0,125GB": None, "1,0245 B": None}),
    ],
)
def test_values_are_read_as_people_log_them(read, expected):
    assert {text: read(text) for text in expected} == expected


@pytest.mark.parametrize(
    ("read", "read_column"),
    [
        (number_and_unit_parsing.number, columns.numbers),
        (number_and_unit_parsing.seconds, columns.seconds),
        (number_and_unit_parsing.size, columns.sizes),
    ],
)
def test_a_column_is_read_like_its_values(read, read_column):
    chance = random.Random(59)
    pieces = [
        *"0179. -+\nmMsk\u212a",
        "1.1",
        "e3",
        "e999",
        "2h",
        "0.07m",
        "3 Sec",
        "\u00b5s",
        "GiB",
        "MB",
        "ns",
        ",500",
    ]
    texts = [None, *("".join(chance.choices(pieces, k=chance.randrange(6))) for _ in range(5_000))]
    expected = [None if text is None else read(text) for text in texts]
    for column in (pa.array(texts), pa.array(texts).dictionary_encode()):
        for part in (slice(None), slice(0), slice(1), slice(7, 90)):
            assert read_column(column[part]).to_pylist() == expected[part]
