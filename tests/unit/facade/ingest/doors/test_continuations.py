"""One error of CodeIgniter, Odoo, Rails 5 or Xdebug is one record, from a source of any name."""

import json

import pytest

from tests.support.facades.continuations import (
    APACHE,
    CODEIGNITER,
    ERRORS,
    ODOO,
    PHP,
    RAILS,
    TAG,
    TIME,
    WARNING,
    XDEBUG,
)
from tests.support.facades.format_doors import BATCH, SENT_NS, Doors, entries_of, texts_of
from tests.support.filtering import collect_body

UNDATED_ERRORS = {
    "stderr": ["PHP Fatal error:  two", "lines in /srv/pay.php on line 3", *XDEBUG],
    "PHP-FPM": [f"NOTICE: PHP message: {line}" for line in (WARNING, *XDEBUG)],
    "display_errors": [
        "Fatal error: Uncaught Error: no cart in /srv/pay.php on line 2",
        *("", "Error: no cart in /srv/pay.php on line 2", "", "Call Stack:"),
        "    0.0001     397992   1. {main}() /srv/pay.php:0",
    ],
}


@pytest.mark.parametrize("name", ERRORS)
def test_an_error_is_one_record_with_its_time_and_level(system, name):
    level, lines = ERRORS[name]
    text = "\n".join(lines)

    messages = Doors(system).store("file", [text, text])

    assert [text, text] == texts_of(messages)
    assert {level} == {message["level"] for message in messages}
    assert {TIME} == {message["time"][:19] for message in messages}


@pytest.mark.parametrize("name", UNDATED_ERRORS)
def test_xdebugs_trace_is_joined_without_timestamps_too(system, name):
    text = "\n".join(UNDATED_ERRORS[name])
    assert [text, text] == texts_of(Doors(system).store("docker", [text, text]))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("service", "route"),
    [
        *(
            ("shop", route)
            for route in ("upload", "file", "docker", "kubelet", "journal", "loki-joined", "otlp", "send")
        ),
        *((service, "file") for service in ("rails", "php", "odoo")),
    ],
)
def test_many_errors_are_joined_on_each_route(system, service, route):
    doors = Doors(system, "", service)
    for name, (_, lines) in ERRORS.items():
        text = "\n".join(filter(None, lines))  # The journal has no blank lines.
        texts = [text] * (BATCH + 5)
        assert texts == texts_of(doors.store(route, texts)), name


@pytest.mark.slow
@pytest.mark.parametrize("service", ["shop", "rails", "php"])
def test_the_records_do_not_depend_on_where_the_chunks_end(system, service):
    doors = Doors(system)
    fields = {"collector.service": service}
    for name, (_, lines) in ERRORS.items():
        text = "\n".join(lines)
        for copies, step in ((2, 97), (12, 4 * len(text) + 100), (12, 6 * len(text) + 155)):
            texts = [text] * copies
            data = "\n".join(texts).encode()
            start = 0
            for stop in range(step, len(data), step):
                body = collect_body(data[start:stop], end="open", fields=fields)
                start += doors.post("/v1/collect", body)["chunks"][0]["taken"]
            doors.post("/v1/collect", collect_body(data[start:], fields=fields))
            assert texts == texts_of(doors.news()), (name, step)


UNCAUGHT = [
    *("PHP Fatal error:  Uncaught Error: no", "cart in /srv/pay.php:2", "Stack trace:", "#0 {main}", ""),
    *("Next Gone: no order in /srv/pay.php:3", "Stack trace:", "#0 /srv/pay.php(4): pay()", "#1 {main}"),
    "  thrown in /srv/pay.php on line 3",
]
MESSAGES = {
    **{name: lines for name, (_, lines) in ERRORS.items() if "syslog" not in name},
    **UNDATED_ERRORS,
    "PHP": UNCAUGHT,
    "PHP's display": [UNCAUGHT[0].removeprefix("PHP "), *UNCAUGHT[1:]],
}


def in_syslog(lines, tag="shop[812]", clock="08:00:00"):
    return [f"Nov  4 {clock} sy {tag}: {line}" for line in lines]


@pytest.mark.parametrize("name", MESSAGES)
def test_an_error_is_one_record_behind_a_prefix_of_syslog(system, name):
    text = "\n".join(in_syslog(MESSAGES[name]))

    assert [text, text] == texts_of(Doors(system).store("file", [text, text]))


@pytest.mark.parametrize(("name", "level"), [("PHP", "fatal"), ("Odoo's traceback", "error")])
def test_many_errors_in_a_syslog_file_keep_their_level(system, name, level):
    text = "\n".join(in_syslog(MESSAGES[name], "odoo[812]"))

    messages = Doors(system).store("file", [text] * BATCH)

    assert [(text, level)] * BATCH == [(message["msg"], message["level"]) for message in messages]


@pytest.mark.parametrize("name", ["PHP", "Odoo's traceback"])
def test_a_chunk_does_not_end_inside_an_error_in_a_syslog_file(system, name):
    lines = MESSAGES[name]
    text = "\n".join(in_syslog([*lines[:3], *[lines[3]] * 20, *lines[3:]]))
    data = f"{text}\n{text}\n".encode()

    result = Doors(system).post("/v1/collect", collect_body(data[:-10], end="open"))

    assert len(text) + 1 == result["chunks"][0]["taken"]


def through_syslog(doors, lines):
    usual = {"__REALTIME_TIMESTAMP": str(SENT_NS // 1_000), "_TRANSPORT": "syslog", "_PID": "7"}
    doors.post("/v1/collect", entries_of(json.dumps({"MESSAGE": line, **usual}) for line in lines))
    return texts_of(doors.news())


@pytest.mark.parametrize("name", ["PHP", "stderr", "Odoo's traceback", "CodeIgniter 4.3", "Rails 5"])
def test_an_error_is_one_record_if_its_lines_reach_the_journal_through_syslog(system, name):
    lines = list(filter(None, MESSAGES[name]))
    assert ["\n".join(lines)] * 2 == through_syslog(Doors(system), lines * 2)


def test_other_messages_of_syslog_stay_apart_in_the_journal(system):
    lines = [WARNING, "paid", "  by card"]
    assert lines == through_syslog(Doors(system), lines)


ODOO_ERROR = f"{ODOO}odoo.http: failed"
SEPARATE = {
    "another process in syslog": in_syslog([ODOO_ERROR]) + in_syslog(["paid"], "shop[813]"),
    "another program in syslog": in_syslog([ODOO_ERROR], "shop") + in_syslog(["eth0 is up"], "kernel"),
    "a later line in syslog": in_syslog([ODOO_ERROR]) + in_syslog(["paid"], clock="08:00:02"),
    "a line below PHP's whole message in syslog": in_syslog([WARNING, "paid"]),
    "two lines of CodeIgniter": [f"{CODEIGNITER}no cart", "INFO - 2025-11-04 08:00:00 --> paid"],
    "a crash below CodeIgniter": [f"{CODEIGNITER}no cart", "PHP Fatal error:  no memory in /srv/a.php on line 3"],
    "an access line below CodeIgniter": [
        f"{CODEIGNITER}a",
        '::1 - - [04/Nov/2025:08:00:00 +0000] "GET / HTTP/1.1" 500 1',
    ],
    "two lines of Odoo": [f"{ODOO}odoo.sql_db: bad query: SELECT", f"{ODOO}odoo.http: failed"],
    "an error below Odoo's info": [f"{ODOO.replace('ERROR', 'INFO')}odoo.http: ready", "ERROR: no such file"],
    "two warnings of PHP": [PHP + WARNING, PHP + WARNING],
    "the trace of another process": [APACHE.format("warn", 7) + WARNING, APACHE.format("notice", 8) + XDEBUG[0]],
    "another request of Rails": [f"{RAILS}{TAG}  ", f"{RAILS}[{'a' * 32}] KeyError (no cart):"],
    "another process of Rails": [f"{RAILS}  ", f"{RAILS.replace('#7', '#8')}KeyError (no cart):"],
    "two fatal messages of Rails": [f"{RAILS}{TAG}no database", f"{RAILS}{TAG}Shutdown (now)"],
}


@pytest.mark.parametrize("name", SEPARATE)
def test_unrelated_lines_stay_apart(system, name):
    assert SEPARATE[name] == texts_of(Doors(system).store("file", SEPARATE[name]))


def test_nothing_is_joined_against_the_users_start(system):
    settings = "[formats.mine]\nservices = ['shop']\nstart = '\\['"
    _, lines = ERRORS["Xdebug"]
    assert lines == texts_of(Doors(system, settings).store("file", lines))
