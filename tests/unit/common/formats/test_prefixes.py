"""Tests of common.formats.line_prefixes, as ingestion and scans use it."""

import pyarrow as pa
import pytest
import re2

from common.formats.line_prefixes import (
    KNOWN_HOSTS,
    MAY_NAME_HOST,
    MAY_NAME_SERVICE,
    Hosts,
    certain_host,
    is_unmistakable,
    split_prefix,
)
from common.formats.unwrap_inner_message import MAY_WRAP, unwrapped
from common.query.records.service_and_host import SUBJECTS, source_of
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.record_types import LogRecord
from nodes.storage.segments.index.normalised_texts import normalise

BSD, ISO, RSYSLOG = "Nov  4 08:00:01", "2025-11-04T08:00:01Z", "2025-11-04T08:00:01.000123+01:00"
SHOP, ERROR = {"host": "box", "program": "shop"}, {"syslog.severity": "3", "syslog.facility": "user"}
PREFIXES = {
    f"{BSD} box shop[7]: ": SHOP,
    f"{BSD} box shop:  ": SHOP,
    f"{RSYSLOG} box shop: ": SHOP,
    f"{RSYSLOG} box shop[7] ": SHOP,
    f"{ISO} box shop[7]: ": SHOP,
    "2025-11-04T08:00:01+0100 box shop: ": SHOP,
    f"{RSYSLOG} staging named: ": {"host": "staging", "program": "named"},
    f"{BSD} Tower root: ": {"host": "Tower", "program": "root"},
    f"{BSD} box Google Chrome[7]: ": {"host": "box", "program": "Google Chrome"},
    f"{BSD} Tower kernel: ": {"host": "Tower", "program": "kernel"},
    f"{BSD} 2001:db8::1 su(pam_unix)[7]: ": {"host": "2001:db8::1", "program": "su(pam_unix)"},
    f"<11>{BSD} box shop: ": SHOP | ERROR,
    f"<11>{BSD} app[7]: ": {"program": "app"} | ERROR,
    f"<187>{BSD} error: ": ERROR | {"program": "error", "syslog.facility": "local7"},
    "<11>shop[7]: ": {"program": "shop"} | ERROR,
    "<3>": {"syslog.severity": "3"},
    "<11>1 - - - - - - \ufeff": ERROR,
    rf'<11>1 {ISO} box shop 7 PAY [a@1 b="\"[x\] y"][c][d e="1" e="2"] ': (
        SHOP | ERROR | {"syslog.msgid": "PAY", "a@1.b": '"[x] y', "d.e": "1", "d.e_2": "2"}
    ),
    f"{ISO} app[web.1]: ": {"process": "web.1"},
    "web-1 | ": {"container": "web-1"},
    "redis  | ": {"container": "redis"},
    " ": {},
}


def fields_of(line):
    """The fields that a shipped line gets."""
    fields = LineReader().read(LogRecord(line, {})).fields
    return {name: value for name, value in fields.items() if value is not None}


@pytest.mark.parametrize("prefix", PREFIXES)
def test_a_prefix_gives_its_fields_whatever_follows(prefix):
    """What follows gives the same fields as without it, and scans find the message inside."""
    wrappers = ('{"msg":"paid","n":1}', "n=1 msg=paid")
    access = '::1 - - [04/Nov/2025:08:00:01 +0000] "GET / HTTP/1.1" 502 5'
    for rest in ("", "failed: no disk", '{"cut', "a\n  b", access, *wrappers):
        assert PREFIXES[prefix] | fields_of(rest) == fields_of(prefix + rest)
    for rest in wrappers:
        assert re2.search(MAY_WRAP, prefix + rest)
        assert "paid" == unwrapped(prefix + rest)[0]


@pytest.mark.parametrize("prefix", PREFIXES)
def test_a_line_has_the_same_service_and_host_without_its_fields(prefix):
    """Earlier releases stored it so. Scans do not rule out its text or its normalised text."""
    line = f"{prefix}up"
    for subject, pattern in zip(SUBJECTS.values(), (MAY_NAME_SERVICE, MAY_NAME_HOST), strict=True):
        names = [*source_of(subject, "", fields_of(line)).values()]
        assert names == [*source_of(subject, line, {}).values()]
        for text in (line, normalise(pa.array([line.lower()]))[0].as_py()) if names else ():
            assert re2.search(pattern, text)


@pytest.mark.parametrize("rest", ["msg=down host=db", '{"msg":"down","host":"db"}'])
def test_a_line_keeps_its_own_names(rest):
    """The prefix can still be searched, and tells the machine."""
    fields = fields_of(f"{BSD} box shop: {rest}")

    assert SHOP | {"host": "db", "prefix.host": "box"} == fields
    assert {"prefix.host": "box"} == source_of(SUBJECTS["@host"], "", fields)


@pytest.mark.parametrize(
    "line",
    [
        *(f"{ISO} disk usage: 80", f"{ISO} reading item[3]: ok", f"{ISO} item[3]: ok", f"{RSYSLOG} backup failed: x"),
        *(f"{BSD} disk usage: 80", f"{BSD} INF shop[7]: up", f"{BSD} ERROR shop: x", f"{BSD} 2025 shop: up"),
        *(f"{BSD} note: x", "2025-11-04T08:00:01+01:00 disk usage: 80", f"{BSD} CET shop: up", "<404> not found"),
        *("name | size", "id   | name | size", "2025-11-04 | up", "INFO     | up", "Total   | 7"),
    ],
)
def test_ordinary_text_is_no_prefix(line):
    """A false host or container would show up in every count by service."""
    assert {} == fields_of(line) == source_of(SUBJECTS["@service"], line, {})


@pytest.mark.parametrize(
    ("start", "host"),
    [
        *((f"{RSYSLOG} {host}", host) for host in ("web-1", "db01")),
        (f"{BSD} web1", "web1"),
        (f"<13>{BSD} box", "box"),
        (f"<13>{ISO} 192.0.2.1", "192.0.2.1"),
    ],
)
def test_rsyslog_may_leave_out_the_colon(start, host):
    """It does so for a message of RFC 5424 without a process id."""
    assert {"host": host, "program": "billing"}.items() <= fields_of(f"{start} billing invoice sent").items()
    assert 1 == fields_of(line := f'{start} billing {{"msg":"paid","n":1}}')["n"]
    assert "paid" == unwrapped(line)[0]


def test_any_name_is_a_host_after_another_line_has_shown_that():
    """Alone, the line may as well be a sentence."""
    reader, line = LineReader(), f"{RSYSLOG} box shop invoice sent"
    fields = [reader.read(LogRecord(text, {})).fields for text in (line, f"{RSYSLOG} box cron[7]: ran", line)]

    assert {} == fields[0]
    assert SHOP == fields[2]


def test_a_doubtful_host_does_not_spread():
    reader = LineReader()
    reader.read(LogRecord(f"{RSYSLOG} Payment gateway: connected", {}))

    assert {} == reader.read(LogRecord(f"{RSYSLOG} Payment refund issued", {})).fields


@pytest.mark.parametrize(
    "text",
    [
        *("payment gateway timeout", "INFO server up", "worker-1 picks job", "web1 is up", "db01 restarted twice"),
        *("shop.orders payment accepted", "app.py config read", "10.0.0.7 alice logs in", "S3 bucket missing"),
        *(
            "sha256 mismatch for upload",
            "oauth2 token refreshed",
            "localhost connection refused",
            "example.com lookup x",
        ),
    ],
)
def test_two_words_after_a_time_are_no_host_and_program(text):
    """Python's `isoformat` writes the time just as rsyslog does."""
    assert {} == fields_of(f"{RSYSLOG} {text}") == fields_of(f"{BSD} {text}") == fields_of(f"{ISO} web1 shop up")


@pytest.mark.parametrize("text", ["power supply failed", "link is down", "Interface eth0 down", "fan tray removed"])
def test_a_device_may_send_neither_host_nor_program(text):
    """Then the collector knows the host better."""
    assert ERROR["syslog.severity"] == (fields := fields_of(f"<11>{BSD} {text}"))["syslog.severity"]
    assert fields.keys().isdisjoint(SHOP)


@pytest.mark.parametrize("prefix", [f"{BSD} box shop: @cee:", f"{BSD} box shop[7]: @cee: ", f"{ISO} box shop @cee: "])
def test_json_may_follow_the_cookie_of_rsyslog(prefix):
    """It gives its fields and its text."""
    assert SHOP | {"n": 1} == fields_of(line := prefix + '{"msg":"paid","n":1}')
    assert "paid" == unwrapped(line)[0]


@pytest.mark.parametrize(
    ("host", "is_syslog", "is_host"),
    [
        ("debian", True, True),
        ("debian", None, False),
        ("web-1", None, True),
        ("web-1", False, False),
        ("worker-1", True, False),
    ],
)
def test_the_source_of_a_line_decides_about_a_doubtful_host(host, is_syslog, is_host):
    _text, fields = split_prefix(f"{BSD} {host} billing invoice 7", Hosts(is_syslog=is_syslog))
    assert is_host == ("host" in fields)


@pytest.mark.parametrize(
    ("line", "host"),
    [
        (f"<11>1 {ISO} Tower shop - - - up", "Tower"),
        (f"{BSD} box kernel: up", "box"),
        (f"<11>{BSD} box shop: up", "box"),
        (f"<11>{BSD} Tower shop: up", None),
        (f"{BSD} box shop: up", None),
        (f"{BSD} reading item[3]: ok", None),
    ],
)
def test_a_host_is_certain_only_where_no_sentence_could_have_it(line, host):
    assert host == certain_host(line)


def test_the_hosts_that_are_learnt_have_a_limit():
    hosts = Hosts({f"web-{number}" for number in range(KNOWN_HOSTS - 1)})

    for host in ("pluto", "venus"):
        hosts.learn(host, f"Nov 24 08:00:00 {host} cron[7]: ran")

    assert "pluto" in hosts.names
    assert "venus" not in hosts.names


def test_a_program_may_have_several_words():
    text, fields = split_prefix("Nov 24 08:00:00 web-1 Google Chrome[7]: started")

    assert "started" == text
    assert "Google Chrome" == fields["program"]


@pytest.mark.parametrize(
    ("line", "facility"),
    [
        ("<3>failed", None),
        ("<3>Nov 24 08:00:00 web-1 kernel: failed", "kern"),
        ("<191>Nov 24 08:00:00 web-1 shop failed", "local7"),
        ("<192>Nov 24 08:00:00 web-1 shop up again", None),
    ],
)
def test_a_priority_has_a_facility_unless_it_is_only_a_severity_or_impossible(line, facility):
    assert facility == split_prefix(line)[1].get("syslog.facility")


def test_the_rest_of_a_time_is_no_host():
    assert "host" not in split_prefix("<13>Nov 24 08:00:00 UTC billing invoice sent")[1]


def test_the_facility_of_the_kernel_counts_with_a_program_in_any_format():
    for line in (f"<3>1 {ISO} box shop - - - up", f"<3>{BSD} box shop invoice sent"):
        assert "kern" == split_prefix(line)[1]["syslog.facility"]


@pytest.mark.parametrize(
    ("line", "fields"),
    [
        (f"{BSD} shop[7]: up", {"program": "shop"}),
        (f"{BSD} box error[7]: up", {"host": "box", "program": "error"}),
        (f"{BSD} note: up", {}),
        (f"{BSD} box error: up", {}),
    ],
)
def test_a_process_id_shows_that_a_lone_word_or_a_level_is_a_program(line, fields):
    assert fields == split_prefix(line)[1]


@pytest.mark.parametrize(
    ("line", "is_certain"),
    [
        (f"shop | {ISO} up", True),
        (f"Shop | {ISO} up", False),
        ("shop | up", False),
        ("shop  | up\n a | b", True),
        (f"{ISO} box Google Chrome[7]: up", True),
        (f"{ISO} box sudo: up", True),
        (f"{ISO} box shop: up", False),
    ],
)
def test_a_prefix_needs_enough_signs_to_be_told_from_a_sentence_or_a_table(line, is_certain):
    assert is_certain == is_unmistakable(line)


@pytest.mark.parametrize(
    ("line", "host"),
    [
        (f"<13>{BSD} Tower billing invoice sent", None),
        (f"<13>{BSD} loading.example.com billing invoice sent", "loading.example.com"),
        (f'{ISO} box status @cee: {{"n":1}}', "box"),
        (f'{ISO} stdout shop @cee: {{"n":1}}', None),
    ],
)
def test_without_a_colon_a_capitalised_word_or_a_stream_is_no_host(line, host):
    assert host == split_prefix(line)[1].get("host")


def test_a_program_of_several_words_shows_a_host_too():
    assert "box" == certain_host(f"{BSD} box Google Chrome[7]: up")
