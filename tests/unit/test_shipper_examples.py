"""The examples for shippers keep a line's own time, its stack trace and its length, and outwait a busy server.

The shippers are imitated: each function applies the settings of an example as that shipper's source does.
"""

import json
import math
import re
import time
from datetime import UTC, datetime, timedelta
from itertools import takewhile

import pytest
import yaml

from common.runtime import memory_budget
from facade.ingest.memory_limits import SHIPPER_WAIT_S
from facade.memory_limits import ServerMemory
from scripts.launcher.background_processes import ROOT
from tests.support import manual
from tests.support.facade import MemorySystem

SHIPPING, OTHERS = "docs/use/shipping.md", "docs/reference/shippers.md"
WRITTEN = f"{datetime.now(UTC) - timedelta(days=3):%Y-%m-%dT%H:%M:%S}.000Z"
ERROR = [
    f"{WRITTEN} ERROR the invoice was not sent",
    "Traceback (most recent call last):",
    '  File "billing.py", line 12, in send',
    "    mailer.post(invoice)",
    "TimeoutError: the mail server is silent",
]
ORDINARY = f"{WRITTEN} INFO the invoice is queued"


def example(name):
    return yaml.safe_load((ROOT / "docs/examples" / name).read_text())


def block(page, heading, language):
    return manual.blocks(page, heading, language)[0]


def path_of(url):
    return url.partition(":5000")[2]


def ndjson(rows):
    return "".join(json.dumps(row, separators=(",", ":"), sort_keys=True) + "\n" for row in rows)


def now():
    return datetime.now(UTC).isoformat()


def joined(lines, continues):
    entries = []
    for line in lines:
        entries.append(f"{entries.pop()}\n{line}" if entries and continues(line) else line)
    return entries


def vector_events(config, lines, file="/var/log/app/a.log"):
    longest = config["sources"]["app"].get("max_line_bytes", 102_400)
    omitted = config["sinks"]["threefold"]["encoding"].get("except_fields", ())
    shared = {"file": file, "host": "web-1", "source_type": "file", "timestamp": now()}
    shared = {name: value for name, value in shared.items() if name not in omitted}
    return [shared | {"message": line} for line in lines if len(line) <= longest]


def vector(lines, config=None):
    config = config or example("vector.yaml")
    sink = config["sinks"]["threefold"]
    encode = ndjson if "framing" in sink else json.dumps
    return path_of(sink["uri"]), encode(vector_events(config, lines))


def short_vector(lines):
    return vector(lines, yaml.safe_load(block(SHIPPING, "## Vector", "yaml")))


def fluent_bit(lines):
    [output] = example("fluent-bit.yaml")["pipeline"]["outputs"]
    date = {"date": time.time()} if output.get("json_date_key", True) else {}
    return output["uri"], json.dumps([date | {"file": "/var/log/app/a.log", "log": line} for line in lines])


def otel_collector(lines):
    config = example("otel-collector.yaml")
    processors = (config["processors"][name] for name in config["service"]["pipelines"]["logs"].get("processors", ()))
    is_cleared = any("set(log.observed_time_unix_nano, 0)" in processor["log_statements"] for processor in processors)
    shared = {"attributes": [{"key": "log.file.name", "value": {"stringValue": "a.log"}}]}
    shared |= {} if is_cleared else {"observedTimeUnixNano": str(time.time_ns())}
    records = [shared | {"body": {"stringValue": line}} for line in lines]
    return "/v1/logs", json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]})


def alloy(lines):
    """A line without a time gets that of the line before it, and one more nanosecond."""
    config = block(SHIPPING, "## Grafana Alloy", "alloy")
    expression = re.search(r"expression = `(.*)`", config)[1]
    time_ns, values = time.time_ns(), []
    for line in lines:
        match = re.search(expression, line)
        time_ns = int(datetime.fromisoformat(match["time"]).timestamp()) * 10**9 if match else time_ns + 1
        values.append([str(time_ns), line])
    streams = [{"stream": {"filename": "/var/log/app/a.log"}, "values": values}]
    return path_of(re.search(r'url += "(.*)"', config)[1]), json.dumps({"streams": streams})


def bulk(documents):
    return "/elastic/_bulk", ndjson(row for document in documents for row in ({"create": {"_index": "app"}}, document))


def filebeat(lines):
    config = yaml.safe_load(block(OTHERS, "## Untested shippers", "yaml"))
    pattern = config["filebeat.inputs"][0]["parsers"][0]["multiline"]["pattern"]
    dated = config["processors"][0]["dissect"]["when.regexp.message"]
    return bulk(
        {"@timestamp": entry.split()[0] if re.search(dated, entry) else now(), "message": entry}
        for entry in joined(lines, lambda line: re.search(pattern, line))
    )


def fluentd(lines):
    """By default, it discards continuation lines while no entry is open, as at the start or after a pause."""
    config = block(OTHERS, "## Untested shippers", "text")
    first_line = re.search(r"format_firstline /(.*)/", config)[1]
    shared = {"@timestamp": now()} if "include_timestamp true" in config else {}

    def continues(line):
        return not re.search(first_line, line + "\n")

    unmatched = list(takewhile(continues, lines))
    entries = joined(lines[len(unmatched) :], continues)
    if "emit_unmatched_lines true" in config:
        entries = unmatched + entries
    return bulk(shared | {"message": entry} for entry in entries)


def syslog_ng(lines):
    """Return its first request. It cuts each line, and sends a batch once that has reached one of its limits."""
    config = block(OTHERS, "## syslog-ng", "text")
    limits = {name: int(value) for name, value in re.findall(r"([\w-]+)\((\d+)\)", config)}
    body = ""
    for line in lines[: limits["batch-lines"]]:
        body += ndjson([{"MESSAGE": line[: limits["log-msg-size"]]}])
        if len(body) >= limits.get("batch-bytes", math.inf):
            break
    return "/v1/ingest", body


def stored_after(path, body):
    """Post a body to the smallest host, and return its messages."""
    system = MemorySystem()
    system.client.memory = ServerMemory.of(memory_budget.MemoryShares.of(memory_budget.MIN_WORKING_BYTES).server)
    http = system.http()
    content_type = "application/x-ndjson" if body.endswith("\n") else "application/json"
    assert http.simulate_post(path, body=body, headers={"Content-Type": content_type}).status_code in (200, 204)
    return http.simulate_get("/v1/messages").json["messages"]


@pytest.mark.parametrize("shipper", [vector, short_vector, fluent_bit, otel_collector, alloy, filebeat, fluentd])
def test_an_old_error_is_one_record_with_its_own_time(shipper):
    stored = stored_after(*shipper([*ERROR, ORDINARY]))

    assert {message["msg"] for message in stored} == {"\n".join(ERROR), ORDINARY}
    assert [message["time"] for message in stored] == [WRITTEN, WRITTEN]


@pytest.mark.parametrize("shipper", [vector, fluent_bit, otel_collector, alloy, filebeat, fluentd])
def test_a_crash_without_a_line_before_it_is_not_lost(shipper):
    traceback = ERROR[1:]

    stored = stored_after(*shipper([*traceback, ORDINARY]))

    assert {line for message in stored for line in message["msg"].splitlines()} == {*traceback, ORDINARY}


def test_a_batch_of_syslog_ngs_longest_lines_is_stored():
    """Otherwise it would retry that batch forever. Each quote takes two bytes in JSON."""
    stored = stored_after(*syslog_ng([ORDINARY, *["the dump is " + '"a" ' * 300_000] * 30]))

    assert any("the dump is" in message["msg"] for message in stored)


@pytest.mark.parametrize("encode", [ndjson, json.dumps])
def test_vectors_lines_are_joined_only_within_their_file(encode):
    config = example("vector.yaml")
    errors, others = vector_events(config, ERROR), vector_events(config, [ORDINARY] * 40, "/var/log/app/b.log")

    stored = stored_after("/v1/ingest", encode([*others[:38], *errors[:2], *others[38:], *errors[2:]]))

    assert sorted(message["msg"] for message in stored) == ["\n".join(ERROR), *[ORDINARY] * 40]


@pytest.mark.parametrize("encode", [ndjson, json.dumps])
def test_vectors_events_with_a_timestamp_stay_separate(encode):
    timestamp = {"timestamp": now()}
    events = [event | timestamp for event in vector_events(example("vector.yaml"), ERROR)]

    assert len(stored_after("/v1/ingest", encode(events))) == len(ERROR)


@pytest.mark.parametrize("shipper", [vector, short_vector])
@pytest.mark.parametrize("length", [200_000, pytest.param(7_900_000, marks=pytest.mark.slow)])
def test_vector_ships_a_long_line(shipper, length):
    stored = stored_after(*shipper([ORDINARY, f"{WRITTEN} WARN the dump is {'x' * length}", ORDINARY]))

    assert any("the dump is" in message["msg"] for message in stored)


@pytest.mark.parametrize(
    ("page", "setting"),
    [
        (SHIPPING, r'remote_timeout += "(\d+)s"'),
        (SHIPPING, r"`timeout: (\d+)s`"),
        (OTHERS, r"loki-timeout=(\d+)s"),
        (OTHERS, r"request_timeout (\d+)s"),
    ],
)
def test_a_shipper_waits_longer_than_its_batch_may_wait_for_its_turn(page, setting):
    assert int(re.search(setting, (ROOT / page).read_text())[1]) >= 2 * SHIPPER_WAIT_S
