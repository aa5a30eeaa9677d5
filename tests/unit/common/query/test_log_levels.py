"""Tests of common.query.levels.log_levels."""

import pytest

from common.protocol.log_message import Message, canonical
from common.query.levels.log_levels import level_of, texts_that_may_name_level
from nodes.storage.arrow_batch_exports import MessageBatch

VALUES = (
    '192.0.2.1 - - [20/Dec/2026:10:00:04 +0100] "GET /search?level=error HTTP/1.1" 200 9 "-" "ERROR"',
    '192.0.2.1 - ERROR [20/Dec/2026:10:00:04 +0100] "GET / HTTP/1.1" 200 9',
    '192.0.2.1 - a ERROR b [20/Dec/2026:10:00:04 +0100] "GET / HTTP/1.1" 200 9',
    *("GET /search?level=error 200", "GET /a/[error] 200", "GET https://a.example/?a=1&level=fatal", "GET /a-ERROR"),
    *("SET state = 'ERROR'", "SET result = ERROR", 'searched "FATAL: x"', "sshd[7]: Invalid user ERROR from ::1"),
    *('body={"level":"error"}', "sent <error>none</error>", "08:00:00 UTC [8] STATEMENT:  SELECT ERROR", "a=[ERROR]"),
    *('SELECT a FROM t WHERE level="error"', '{"req":{"a":{"b":1},"level":"error"}}', '{"a":[{"level":"error"}]}'),
    "2026-12-20 10:00:01 192.0.2.1 GET /search level=error 200",
)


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
        ({"priority": 0, "facility": 3}, "fatal"),
        *(({name: 1}, "debug") for name in ("priority", "Priority")),
        *(({name: 3}, "error") for name in ("level", "lvl", "log.level", "@l", "severity", "Severity_Text")),
        *(({"level": str(number)}, level) for number, level in ((0, "fatal"), (4, "warn"), (6, "info"), (8, "debug"))),
        ({"level": 42}, "warn"),
        ({"level": 3, "severity": "info"}, "info"),
        ({"level": 3, "severity": "info", "facility": "user"}, "error"),
        *(({name: 3, "PRIORITY": "6", "SYSLOG_IDENTIFIER": "app"}, "error") for name in ("level", "severity")),
        ({"Level": 3, "ProviderName": "disk", "facility": "user"}, "warn"),
        ({"level": 3, "version": "1.1"}, "error"),
        ({"level": 6, "version": "1.1"}, "debug"),
        ({"level": 6, "version": "2.4"}, "info"),
        ({"Level": 0, "LevelDisplayName": "Information"}, "info"),
        ({"Level": 3, "LevelDisplayName": "Warnung"}, "warn"),
        ({"EntryType": "Error"}, "error"),
        ({"entry_type": "E"}, "debug"),
        ({"level": 40, "severity": "ERROR"}, "error"),
        ({"level": 30, "priority": "critical"}, "info"),
        ({"level": 50, "severity": "info", "facility": "user"}, "error"),
        ({"level": "info", "level_extracted": "error"}, "info"),
        ({"level": "info", "level_extracted": "error", "hostname": "a"}, "error"),
        ({"level": "info", "level_extracted": 50, "hostname": "a"}, "info"),
        ({"severity": "info", "severity_extracted": "error", "facility": "user"}, "error"),
        ({"level": "warn", "level_extracted": "error"}, "warn"),
        ({"level": 2, "priority": "notice", "facility": "user"}, "fatal"),
        ({"priority": 1, "PRIORITY": "6", "SYSLOG_FACILITY": "3"}, "debug"),
        ({"PRIORITY": "3", "CONTAINER_ID_FULL": "4bf9"}, "debug"),
        ({"level": 10}, "trace"),
        ({"level": 50}, "error"),
        ({"levelno": 50}, "fatal"),
        ({"SeverityNumber": 13}, "warn"),
        ({"level": "custom", "severity_number": 9}, "info"),
        ({"level": True, "priority": "high", "severity_number": 0}, "debug"),
    ],
)
def test_a_field_takes_precedence_over_the_text(fields, level):
    """Unless its value is no level, its scale is unknown, or it is the default of what has carried the line."""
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
        *((text, "") for text in VALUES),
        ("08:00:00 UTC [8] LOG:  statement: SELECT ERROR", "info"),
        ('msg="saw level=error" level=info', "info"),
        ('{"msg":"ERROR","req":{"level":"error"},"level":"info"}', "info"),
        ('{"log":{"level":"warn"}}', "warn"),
        ("08:00:00 [/app/a.py] can't stop WARN x", "warn"),
        ("ERROR | msg=a b=1", "error"),
        ("level=ERROR+2 msg=a", "error"),
        ("fail: Shop.Orders[0]", "error"),
        ("web-1 | fail: Shop.Orders+Worker`1[0]", "error"),
        ("web-1 | warn: Shop.Orders[0]", "warn"),
        (" fail: no route", "error"),
        ("Shop.exe Warning: 0 : slow", "warn"),
        ("Information\t11/24/2025 8:00:00 AM\tService Control Manager", "info"),
        ("[08:00:00 VRB] x", "debug"),
        ("[2026-11-24] shop.EMERGENCY: down", "fatal"),
        *((text, "") for text in ("fail: 0", "[lvl=2] up", "battery level=50", '{"a":{"level":1}}', '{"priority":1}')),
        *((text, "error") for text in ('{"level":3}', '{"severity":3,"msg":"a"}', "level=3 msg=a", "lvl=3 order=7")),
        ("2026-11-24T08:00:00Z severity=3 disk failed", "error"),
        ('{"Level":0,"ProviderName":"disk"}', "info"),
        ("level=50 order=7", "error"),
        *((f"{lead} level=3 db gone", "error") for lead in ("ts=1", "2026-01-01 00:00:00 app[12]:", "[app]")),
        *((text, "error") for text in ('app: {"level":3,"a":1}', '{"a":"b","level":3} more', '{"level": 3, "a":1')),
        ("<14>Jan  1 00:00:00 web app: level=3 db gone", "info"),
        ('<14>1 - box shop 7 - [log level="error"] x', "error"),
        ("[lvl=2] WARN x", "warn"),
        ('{"level":50}', "error"),
        ('{"message":"a","log":{"level":"warn"}}', "warn"),
        ("thread 'main' panicked at src/main.rs:2:5", "fatal"),
        ("Traceback (most recent call last):", "error"),
        ("no route\n\tat shop.Main.run(Main.java:7)", "error"),
        ("WARN no route\n\tat shop.Main.run(Main.java:7)", "warn"),
        ("<13>Nov 24 08:00:00 web-1 app: ERROR x", "error"),
        ("<13>Nov 24 08:00:00 web-1 app: x", "info"),
        ('ERROR [main] "cart" is gone', "error"),
        ('{"level":"warn","msg":"<11>x"}', "warn"),
        ('app: {"a":{"b":1},"level":50}', "error"),
        ('worker said "level":50', "error"),
        ("two\nlines", ""),
        ("==== ERROR ====", "error"),
        ("[20-Dec-2026 10:00:04 UTC] PHP Parse error:  x", "fatal"),
        ("03-17 16:13:38.811  1702  2395 W Window: x", "warn"),
        ("[2025-07-04 08:00:00,049: ERROR/MainProcess] lost", "error"),
        ("[2025-07-04 08:00:00,049: WARNING/ForkPoolWorker-2] slow", "warn"),
        ("[CRITICAL/MainProcess] gone", "fatal"),
        ("[2025-07-04 08:00:00,049: WARNING/ForkPoolWorker-2] ERROR no answer", "error"),
        ("[2025-07-04 08:00:00,049: ERROR/ForkPoolWorker-2] DEBUG is on", "error"),
        ('[2025-07-04 08:00:00,049: WARNING/MainProcess] lost\n  File "a.py", line 1', "error"),
        ("2025-07-04 08:00:02.2|Warn|Downloads|slow\n   at Shop.Pay()", "error"),
        ("<11>[2025-07-04 08:00:00,049: WARNING/MainProcess] slow", "error"),
        ("2025-07-04 08:00:02.2|Error|Downloads|no answer", "error"),
        ("2025-07-04 08:00:02.2000|0|Warn|Downloads|slow", "warn"),
        ("2025-07-04 08:00:02 +01:00 | Fatal | locked", "fatal"),
        *((f"[2025-07-04 08:00:00,049: {word}/MainProcess] up", "") for word in ("DEBUG", "INFO")),
        *((f"2025-07-04 08:00:02.2|{rest}", "") for rest in ("Debug|a|b", "Info|job 7|Error|0", "Errors|0")),
        *((text, "") for text in ("ratio: ERROR/OK", "name|Error|count", "GET /a/[ERROR/b]")),
        ("word " * 30 + "ERROR", ""),
    ],
)
def test_only_an_unmistakable_word_near_the_start_counts(text, level):
    """The first one wins."""
    assert level == level_of(text, {}) == in_a_scan(text, {})


def test_one_search_finds_each_text_that_may_name_a_level():
    texts = ["ERROR and WARN", "plain", "plain", "two\nlines", "INFO", "é", "E0102 15:04:05"]
    assert texts_that_may_name_level(texts) == [0, 3, 4, 6]
