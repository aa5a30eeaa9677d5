"""Tests of common.query.levels."""

import pytest

from common.protocol.content import Message, canonical
from common.query.levels import level_of
from nodes.storage.segments.batch import MessageBatch


def in_a_scan(text, fields):
    """The level by which nodes filter and count."""
    return MessageBatch([Message("", text, canonical(fields))]).levels()[0].as_py() or ""


@pytest.mark.parametrize(
    ("fields", "level"),
    [
        ({"LEVEL": "Warning"}, "warn"),
        ({"level": 40, "levelname": "ERROR"}, "error"),
        ({"LogLevel": "Information"}, "info"),
        ({"log.level": "crit"}, "fatal"),
        ({"severity": "ERROR2"}, "error"),
        ({"PRIORITY": "3"}, "error"),
        ({"priority": 0}, "fatal"),
        ({"level": 10}, "trace"),
        ({"level": 50}, "error"),
        ({"levelno": 50}, "fatal"),
        ({"SeverityNumber": 13}, "warn"),
        ({"level": "custom", "severity_number": 9}, "info"),
        ({"level": True, "priority": "high", "severity_number": 0}, "debug"),
    ],
)
def test_a_field_takes_precedence_over_the_text(fields, level):
    """Unless its value is no level."""
    assert level == level_of("DEBUG text", fields) == in_a_scan("DEBUG text", fields)


@pytest.mark.parametrize(
    ("text", "level"),
    [
        ("2026-11-24 08:00:00,123 INFO [main] retry after ERROR", "info"),
        ("[Sun Dec 04 04:47:44 2005] [core:error] child died", "error"),
        ('ts=1 level=warn msg="slow"', "warn"),
        ('{"level":"debug"}', "debug"),
        ("WARNING:root:low memory", "warn"),
        ("\x1b[31mERROR\x1b[0m disk", "error"),
        ("E0102 15:04:05.000 1 main.go:7] no", "error"),
        ("[2026-11-24] app.CRITICAL: down", "fatal"),
        ("fatal: not a repository", "fatal"),
        ("2026-11-24T08:00:00.123Z error: disk full", "error"),
        ("Nov 24 08:00:00 web-1 sshd[7]: fatal: no matching cipher", "fatal"),
        ("2026-11-24 08:00:00, Info      CBS    loaded", "info"),
        ("08:00:00 [Information] up", "info"),
        ("<28>Nov 24 08:00:00 web-1 app: slow", "warn"),
        ("08:00:00 error rate is low", ""),
        *((text, "") for text in ("no error found", "ERROR_COUNT=0", "GET /ERROR", "TRACE / HTTP/1.1", "DEBUG=1")),
        ("word " * 30 + "ERROR", ""),
    ],
)
def test_only_an_unmistakable_word_near_the_start_counts(text, level):
    """The first one wins."""
    assert level == level_of(text, {}) == in_a_scan(text, {})
