"""The levels of a column are those of its single lines."""

import itertools

import pyarrow as pa
import pytest

from common.query.levels.log_levels import level_of
from nodes.storage.segments.arrow.log_levels import derived

TIMES = ("2026-01-02T03:04:05Z ", "2026-01-02 03:04:05,678  ", "2026-01-02T03:04:05.123456789-01:00 ", "user ")
WORDS = ("INFO ", "[DEBUG] ", "WARN ", "WARNING  ", "ERROR ", "ERROR_CODE ", "INFO=", "TRACE ")
RESTS = (
    "",
    "/ FATAL",
    "= x\n\tat a.b(C.java:1)",
    'app[1]: {"level":"fatal","msg":"x"}',
    "app: level=fatal msg=x",
    'nginx: 10.0.0.7 - - [02/Jan/2026:03:04:05 +0000] "GET / HTTP/1.1" 200 5',
)


@pytest.mark.parametrize("few_lines", [0, 1_000])
def test_lines_that_start_with_a_time_and_a_word_keep_their_levels(monkeypatch, few_lines):
    monkeypatch.setattr("nodes.storage.segments.arrow.log_levels.FEW_LINES", few_lines)
    lines = list(map("".join, itertools.product(TIMES, WORDS, RESTS)))
    assert derived(len(lines), {}, lambda: pa.array(lines)).to_pylist() == [level_of(x, {}) or None for x in lines]


def test_a_word_overrules_the_level_of_syslog_and_a_bare_number_does_not():
    lines, severities = ["level=3 db gone", "level=error db gone", "level=3 db gone"], ["info", "info", None]
    fields = [{"syslog.severity": severity} if severity else {} for severity in severities]
    of_columns = derived(3, {"syslog.severity": pa.array(severities)}, lambda: pa.array(lines)).to_pylist()

    assert ["info", "error", "error"] == of_columns == list(map(level_of, lines, fields))
