"""The spellings of durations, and the checks that each door must pass.

A door is a function that reads a text as milliseconds, with the shortest and the longest duration that it allows.
"""

import click
import pytest

from common.errors import RequestError

DAY_MS, YEAR_MS = 86_400_000, 31_536_000_000
REFUSALS = (RequestError, click.BadParameter)
SPELLINGS_MS = {
    **dict.fromkeys(("1h30m", "90min", "1.5h", "1h 30m", "90 Minutes", "1H30m", "5400s", "30m1hr"), 5_400_000),
    **dict.fromkeys(("1.5s", "1500ms", "1s500ms", ".025m", "1500000\u00b5s", "15e8ns", " 1.5 sec "), 1_500),
    "2 hours": 7_200_000,
    "1.1h": 3_960_000,
    "500ms": 500,
    "1w": 604_800_000,
    "1y": 31_536_000_000,
}
MISTAKES = ["hour", "months", "1 month", "h", "5x", "1h30", "1,5h", "1h-5m", "1..5h", "\u0665m", "nan", "9" * 500 + "s"]


def assert_reads_every_spelling(door):
    read_ms, shortest_ms, longest_ms = door
    for text, expected_ms in SPELLINGS_MS.items():
        if shortest_ms <= expected_ms <= longest_ms:
            assert expected_ms == read_ms(text), text
        else:
            with pytest.raises(REFUSALS):
                read_ms(text)


def assert_answers_mistakes_with_an_example(door):
    read_ms, _, _ = door
    for text in MISTAKES:
        with pytest.raises(REFUSALS, match="such as"):
            read_ms(text)
