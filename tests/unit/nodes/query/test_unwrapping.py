"""Tests that the messages inside wrappers are the same for a column as for each line."""

import random

import pyarrow as pa
import pytest

from common.formats.unwrap_inner_message import unwrapped
from common.query.arrow.unwrap_inner_messages import inner_texts
from tests.support.selection.cases import quick_only

NAMES = ("msg", "msg", "message", "log", "text", "a", "b.c", "xmsg", "fields", "1", 'a\\"msg')
TEXTS = (
    "took 5ms",
    "é x",
    "x é",
    "",
    " ",
    "a\\n",
    "a\\r\\n",
    "a\nb",
    '\\"q\\"',
    "\\u00e9",
    "x msg=",
    "msg=a b=c",
    "a{",
)
VALUES = (
    *(f'"{text}"' for text in TEXTS),
    '"took"',
    "1",
    "01",
    "1.5",
    "null",
    "word",
    "'",
    "[",
    "]",
    "",
    '{"msg":"in"}',
    '"',
)


@pytest.mark.parametrize("rounds", quick_only([800], [800, 4_000]))
def test_a_column_is_unwrapped_like_its_lines(rounds):
    """For seeded JSON and logfmt, valid or not."""
    choose = random.Random(47).choice
    lines = ["plain", f'a=b msg="{"x" * 70_000}"']
    for _ in range(rounds):
        pairs = [(choose(NAMES), choose(VALUES)) for _ in range(choose((1, 2, 2, 3)))]
        blank, end = choose(("", " ")), choose(("", "", "", "\n", " x"))
        lines.append("{" + f",{blank}".join(f'"{name}":{blank}{value}' for name, value in pairs) + "}" + end)
        lines.append(" ".join(f"{name}={value}" for name, value in pairs) + end)

    expected = [None if (text := unwrapped(line)[0]) == line else text for line in lines]

    assert expected[1:] == inner_texts(pa.array(lines).slice(1)).to_pylist()
    assert [None] == inner_texts(pa.array(lines[:1])).to_pylist()
