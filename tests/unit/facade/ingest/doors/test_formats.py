"""Line formats at the public doors: the examples of the built-in ones, and those of the manual."""

import base64
import json
import time
import tomllib
from datetime import UTC
from functools import partial
from types import SimpleNamespace

import pytest

from common import config, ids, times
from common.errors import ConfigError
from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.description import FormatExample
from common.protocol.messages import Append
from common.query.levels import level_of
from common.query.loki import json_lines
from scripts.client.collector.plan import plan_of
from scripts.client.records import KEY, MSG, TIME
from scripts.commands.parsing import ParsingSender, format_choice
from tests.support.commands import threefold
from tests.support.filtering import JSON, collect_body, encoded
from tests.support.ingest import http_with
from tests.support.manual import blocks

WRITTEN = "2025-11-04T08:00:00Z"  # the time in the examples
SENT = "2025-11-06T12:00:00Z"  # that of wrappers and shippers
SENT_NS = times.ns_of_text(SENT)
BATCH = 25  # so many records are read by column
SECTIONS = (
    ("docs/use/formats.md", "## Describe a format"),
    ("docs/use/formats.md", "## Correct only the time or the level"),
    ("docs/reference/line-formats.md", "## Records of several lines"),
    ("docs/use/formats.md", "## Built-in formats"),
)
MANUAL = "".join(blocks(page, heading, "toml")[0] for page, heading in SECTIONS)
SHOP = "04/11/2025 08:00:00 | E | ann | card declined"
TRACE = 'Traceback (most recent call last):\n  File "a.py", line 1, in pay\n    x()\nKeyError: 7'


def catalog_of(toml):
    return FormatCatalog(config.check(tomllib.loads(toml)).formats)


def file_of(lines):
    return collect_body("".join(f"{line}\n" for line in lines).encode(), fields={"collector.service": "shop"})


def entries_of(texts):
    return collect_body(b"", entries=[base64.b64encode(text.encode()).decode() for text in texts], backlog=1_000)


def requests(texts):
    """For each route, the path and the body that store some records of the service `shop`."""
    lines = "\n".join(texts).split("\n")
    docker = [json.dumps({"log": f"{line}\n", "stream": "stdout", "time": SENT}, separators=",:") for line in lines]
    journal = {"__REALTIME_TIMESTAMP": str(SENT_NS // 1_000), "_STREAM_ID": "a", "SYSLOG_IDENTIFIER": "shop"}
    documents = [{"@timestamp": SENT, "service": {"name": "shop"}, "message": text} for text in texts]
    resource = {
        "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]},
        "scopeLogs": [{"logRecords": [{"timeUnixNano": SENT_NS, "body": {"stringValue": line}} for line in lines]}],
    }

    def push(values):
        return {"streams": [{"stream": {"service": "shop"}, "values": [[str(SENT_NS), value] for value in values]}]}

    return {
        "upload": ("/v1/ingest?field.service=shop", "\n".join(lines)),
        "file": ("/v1/collect?", file_of(lines)),
        "docker": ("/v1/collect?", file_of(docker)),
        "kubelet": ("/v1/collect?", file_of(f"{SENT} stdout F {line}" for line in lines)),
        "journal": ("/v1/collect?", entries_of(json.dumps({"MESSAGE": line, **journal}) for line in lines)),
        "syslog": ("/v1/collect?", entries_of(f'<14>1 {SENT} web-1 shop 7 - [a@1 k="v" ] {text}' for text in texts)),
        "records": ("/v1/ingest?", documents),
        "bulk": ("/elastic/_bulk?", "".join(f'{{"create":{{}}}}\n{json.dumps(one)}\n' for one in documents)),
        "loki": ("/loki/api/v1/push?", push(texts)),
        "loki-joined": ("/loki/api/v1/push?multiline=true", push(lines)),
        "loki-docker": ("/loki/api/v1/push?", push(json.dumps({"log": text, "time": SENT}) for text in texts)),
        "otlp": ("/v1/logs?multiline=true", {"resourceLogs": [resource]}),
    }


ROUTES = (*requests([]), "send")


class Doors:
    """A facade with some formats."""

    def __init__(self, system, toml="", **filters):
        self.catalog = catalog_of(toml)
        self.http = http_with(system, formats=self.catalog, **filters)
        self._calls = system.transport.called
        self._calls.clear()

    def store(self, route, texts, name=None):
        """The messages that some records become."""
        if route == "send":
            formats = partial(format_choice, self.catalog, name, {"service": "shop"})
            sender = ParsingSender(SimpleNamespace(store=self._send), {}, UTC, may_repeat=False, formats=formats)
            list(sender.send(["\n".join([*texts, ""]).encode()], lambda: False))
        else:
            path, body = requests(texts)[route]
            self.post(f"{path}&parse={name or 'auto'}", body)
        return self.news()

    def post(self, path, body):
        response = self.http.simulate_post(path, body=encoded(body), headers=JSON)
        assert response.status_code < 300, response.text
        return response.json if response.text else None

    def news(self):
        """The messages that the nodes have got since the last call, in the order of their times."""
        sent = sorted(message for _, call in self._calls if isinstance(call, Append) for message in call.messages)
        self._calls.clear()
        return [*map(as_read, sent)]

    def check(self, example, name=None, routes=ROUTES):
        for route in routes:
            for count in (1, BATCH):
                messages = self.store(route, [example.text] * count, name)
                assert count == len(messages), route
                for message in messages:
                    check_message(example, message, route)

    def _send(self, records, **_):
        path = f"/v1/messages?msg_field={MSG}&time_field={TIME}&key_field={KEY}&results=all"
        if batch := [json.loads(record) for record in records]:
            yield from self.post(path, batch)["results"]


def as_read(message):
    fields = json.loads(message.fields or "{}")
    return {
        "msg": message.msg,
        "time": ids.time_text(message.id),
        "fields": fields,
        "level": level_of(message.msg, fields) or None,
    }


def check_message(example, message, route):
    assert example.fields == {name: message.get("fields", {}).get(name) for name in example.fields}, route
    assert (example.level or ("info" if route == "syslog" else None)) == message.get("level"), route
    assert example.text.startswith('{"') or message["msg"].endswith(example.text), route
    if example.time:
        allowed = [example.time] if route in ("upload", "file", "send") else [example.time, SENT]
        assert times.ns_of_text(message["time"]) // 10**6 in [times.ns_of_text(at) // 10**6 for at in allowed], route


def builtin_examples():
    for name, description in builtins().items():
        for number, example in enumerate(description.examples):
            yield pytest.param(name, example, id=f"{name}-{number}")


@pytest.mark.sampled
@pytest.mark.parametrize("routes", [("loki",), pytest.param(ROUTES, marks=pytest.mark.slow)], ids=["one", "all"])
@pytest.mark.parametrize(("name", "example"), list(builtin_examples()))
def test_each_example_is_right_on_every_route_alone_and_in_batches(log, name, example, routes):
    doors = Doors(log.system)
    if builtins()[name].mark or builtins()[name].members:
        doors.check(example, None, routes)
        routes = routes[:1]  # no pre-filter stands before a named format
    doors.check(example, name, routes)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("keys", "text", "level", "fields"),
    [
        (MANUAL.partition('"shop-*"]')[2], f"{SHOP}\n{TRACE}", "error", {"user": "ann"}),
        ('pattern = "<time> <level> <n> <msg>"', "2025-11-04 08:00:00,000 WARN   7 x a=1", "warn", {"n": 7, "a": 1}),
        (
            (
                'pattern = "<user> | <time> <code> <msg>"\ntime = "%y%m%d %I:%M %p"\ntz = "Europe/Berlin"\n'
                'level_field = "code"\nlevels = { 5xx = "error" }'
            ),
            "ann | 251104 9:00 AM 503 INFO",
            "error",
            {"user": "ann", "code": 503},
        ),
        (
            'time = "%m.%d.%Y %H:%M"\ntime_field = "at"\ntz = "+01:00"\nlevels = { 1 = "warn" }',
            '{"at":"11.04.2025 09:00","level":1,"msg":"paid"}',
            "warn",
            {"level": 1},
        ),
        ('levels = { 5xx = "error" }', builtins()["access"].examples[0].text, "error", {"status": 503}),
        ('base = "haproxy"\nlevels = { 5xx = "error" }', builtins()["haproxy"].examples[0].text, "error", {}),
        (
            "start = 'Job '\npattern = 'Job <time>'\nextras = '\\nrows: (?P<rows>\\d+)'",
            f'Job {WRITTEN}\n{SENT} began\nrows: 7\n{{"a":1}}',
            "",
            {"rows": 7},
        ),
    ],
    ids=["manual", "padded", "status", "json", "access", "base", "start"],
)
def test_a_description_applies_to_its_service_on_every_route(log, keys, text, level, fields):
    doors = Doors(log.system, f'[formats.shop]\nservices = ["sh*"]\n{keys}')
    doors.check(FormatExample(text, fields | {"threefold.format": "shop"}, WRITTEN, level))


def test_a_line_that_does_not_fit_is_stored_as_usual_and_counted(system):
    doors = Doors(system, MANUAL)
    lines = [f"shop[7]: {SHOP}", f"cart[8]: {SHOP}", "shop[7]: paid user=eve", f"shop[7]: {SHOP.replace('11', '13')}"]
    answer = doors.post("/v1/ingest", "".join(f"Nov  4 08:00:01 web-1 {line}\n" for line in lines))

    assert {"stored": 4, "unmatched": 2} == answer
    assert ["ann", None, "eve", None] == [message["fields"].get("user") for message in doors.news()]
    assert 2 == doors.catalog.unmatched["shop"]


@pytest.mark.parametrize("query", ["parse=sales", ""])
def test_a_layout_and_a_zone_correct_a_table(system, query):
    doors = Doors(system, '[formats.sales]\nservices = ["till"]\ntime = "%d/%m/%Y %H:%M"\ntz = "Europe/London"')
    doors.post(f"/v1/ingest?{query}", "time,service,message\n01/07/2025 09:00,till,a\n13/07/2025 09:00,till,b\n")
    assert ["2025-07-01T08", "2025-07-13T08"] == [message["time"][:13] for message in doors.news()]


@pytest.mark.parametrize(("tz", "day", "expected"), [("", 6, "06T12"), ("UTC", 6, "06T08"), ("", 4, "04T08")])
def test_an_unknown_zone_does_not_shift_a_shippers_time(system, tz, day, expected):
    doors = Doors(system, f'[formats.shop]\npattern = "<time> <msg>"\ntz = "{tz}"')
    (message,) = doors.store("loki", [f"2025-11-0{day} 08:00:00 paid"], "shop")
    assert message["time"].startswith(f"2025-11-{expected}")


def test_a_source_of_the_collector_names_its_format(system, tmp_path):
    (tmp_path / "sources.toml").write_text('[[source]]\npatterns = ["a.log"]\nformat = "shop"')
    (source,) = plan_of({"sources": str(tmp_path / "sources.toml")}).sources.values()
    doors = Doors(system, MANUAL)
    doors.post(f"/v1/collect?{source.source_query()}", collect_body(SHOP.encode()))
    assert ["ann"] == [message["fields"]["user"] for message in doors.news()]


@pytest.mark.slow
def test_a_header_names_the_columns_also_in_later_chunks(system):
    doors = Doors(system)
    head = "#Software: IIS\n#Fields: date time sc-status cs-uri-stem\n"
    rows = "2025-11-04 08:00:00 503 /pay\n" * BATCH
    doors.post("/v1/ingest", f"{head}{rows}#Fields: date time cs-uri-stem sc-status\n2025-11-04 08:00:00 /pay 503")
    later = collect_body(rows.encode(), head=base64.b64encode(head.encode()).decode(), is_first=False)
    doors.post("/v1/collect?tz=Asia/Tokyo", later)

    seen = [(row["time"][:13], row["fields"]["status"]) for row in doors.news() if row["msg"][0] != "#"]
    assert [("2025-11-04T08", 503)] * (2 * BATCH + 1) == seen


def test_records_with_a_start_do_not_depend_on_where_the_chunks_end(system):
    doors = Doors(system)
    texts = [example.text for example in builtins()["mysql-slow"].examples] * 2
    data = "\n".join(texts).encode()
    start = 0
    for stop in range(40, len(data), 40):
        answer = doors.post("/v1/collect?parse=mysql-slow", collect_body(data[start:stop], end="open"))
        start += answer["chunks"][0]["taken"]
    doors.post("/v1/collect?parse=mysql-slow", collect_body(data[start:]))
    assert texts == [message["msg"] for message in doors.news()]


def test_the_end_of_a_rails_request_has_the_time_of_its_start(system):
    lines = [f"{SENT} booted", builtins()["rails"].examples[0].text, "Completed 503 Service Unavailable in 31ms"]
    _, completed, _ = Doors(system).store("upload", lines)
    assert completed["time"].startswith("2025-11-04T08")
    assert 503 == completed["fields"]["status"]


def test_a_format_that_applies_by_itself_does_not_overrule_the_sender(system):
    doors = Doors(system)
    text = builtins()["redis"].examples[0].text
    doors.post("/v1/ingest", {"message": text, "severity": "error", "role": "cache", "timestamp": SENT})
    (message,) = doors.news()
    assert "error" == message["level"]
    assert message["time"].startswith("2025-11-06")
    assert {"role": "cache", "role_extracted": "M"}.items() <= message["fields"].items()


@pytest.mark.sampled
@pytest.mark.parametrize("name", [None, "sales"])
def test_logql_restores_pushed_lines(system, name):
    doors = Doors(system, MANUAL)
    texts = [example.text for description in builtins().values() for example in description.examples]
    texts += [SHOP, json.dumps({"log": SHOP}), '{"time":"04/11/2025 08:00:00","msg":"sale"}']
    doors.store("loki", texts, name)
    params = {"query": '{service="shop"}', "start": "2025-11-01T00:00:00Z", "end": "2025-11-07T00:00:00Z", "limit": 999}
    streams = doors.http.simulate_get("/loki/api/v1/query_range", params=params).json["data"]["result"]
    assert sorted(texts) == sorted(line for stream in streams for _, line in stream["values"])


def test_logql_does_not_take_a_collected_line_for_json(system):
    doors = Doors(system, MANUAL)
    doors.post("/v1/collect?field.collector.host=a", file_of([SHOP]))
    assert SHOP == json_lines.rebuilt(SHOP, json.dumps(doors.news()[0]["fields"]))


@pytest.mark.parametrize("query", ["level=debug", "user=ann"])
def test_a_drop_does_not_take_a_trace_for_the_fields_of_the_line_above(system, query):
    doors = Doors(system, '[formats.shop]\npattern = "<level>;<user>;<msg>"\nlevels = { 9 = "debug" }', drop=(query,))
    (message,) = doors.store("file", ["9;ann;noise", "9;ann;paying", TRACE], "shop")
    assert TRACE in message["msg"]


@pytest.mark.sampled
@pytest.mark.parametrize("routes", [("loki",), pytest.param(ROUTES, marks=pytest.mark.slow)], ids=["one", "all"])
@pytest.mark.parametrize(
    ("name", "query"), [("haproxy", "status=503"), ("redis", "level=warn"), ("nextcloud", "level=debug")]
)
def test_a_drop_uses_the_fields_of_a_format_only_if_somebody_has_named_it(system, name, query, routes):
    text = builtins()[name].examples[0].text
    doors = Doors(system, drop=(query, name))
    for route in routes:
        for count in (1, BATCH):
            assert count == len(doors.store(route, [text] * count)), route
        assert [] == doors.store(route, [text], name), route

    for keys in ("", 'services = ["shop"]'):
        doors = Doors(system, f"[formats.{name}]\n{keys}", drop=(query,))
        for route in routes:
            assert [] == doors.store(route, [text]), route


@pytest.mark.parametrize(("query", "kept"), [("@service=shop /pay", 0), ("@service=shop -status=503", 1)])
def test_a_line_of_a_guessed_format_is_dropped_if_the_guess_makes_no_difference(system, query, kept):
    assert kept == len(Doors(system, drop=(query,)).store("loki", [builtins()["haproxy"].examples[0].text]))


def test_the_dry_run_says_which_format_a_drop_needs(tmp_path):
    (tmp_path / "a.log").write_text(builtins()["haproxy"].examples[0].text)
    command = ["send", "--dry-run", "--parse", str(tmp_path / "a.log"), "--drop", "status=503"]

    guessed = threefold(*command).stderr
    assert "0 dropped" in guessed
    assert "[formats.haproxy]" in guessed
    assert "1 dropped" in threefold(*command, "--format", "haproxy").stderr


def test_a_guessed_format_names_no_service_and_no_host(system):
    doors = Doors(system)
    doors.post("/v1/ingest", f'{WRITTEN}\tinfo\tcalled\t{{"service": "db", "host": "db-1"}}')
    for query, count in {"service=db host=db-1": 1, "@service=db OR @host=db-1": 0}.items():
        assert count == len(doors.http.simulate_get("/v1/messages", params={"q": query}).json["messages"])


@pytest.mark.sampled
@pytest.mark.parametrize("setting", ["mask_keys", "mask_fields"])
def test_a_masked_field_of_a_pattern_is_hidden_in_the_text(system, setting):
    doors = Doors(system, '[formats.shop]\npattern = "<user> <password> <msg>"', **{setting: ("password",)})
    for route in ROUTES:
        (message,) = doors.store(route, ["ann zq7x logged in"], "shop")
        assert message["msg"].endswith("ann [masked] logged in"), route


def test_expressions_take_linear_time(system):
    doors = Doors(system, "[formats.shop]\nregexp = '^(?P<a>(a+)+)$'\nstart = '(a*)*b'")
    began = time.process_time()
    assert 1 == doors.post("/v1/ingest?parse=shop", "a" * 50_000 + "!")["unmatched"]
    assert time.process_time() - began < 2


@pytest.mark.parametrize(
    "wrong",
    [
        'pattern = "<time><msg>"',
        'pattern = "{time} {msg}"',
        'pattern = "(?P<a>.*)"',
        "regexp = '(?P<a>x)(?=y)'",
        "extras = ['(?P<threefold.layout>x)']",
        "start = '['",
        'time = "yyyy-MM-dd"',
        'time = "%Y-%m-%d %H:%m"',
        'tz = "Berlin"',
        'levels = { error = "E" }',
        'base = "ngix"',
    ],
)
def test_a_wrong_description_is_refused_with_its_place_and_an_example(wrong):
    key = wrong.split()[0]
    with pytest.raises(ConfigError, match=rf"\[formats.shop\] {key} .*Example: {key} = "):
        catalog_of(f"[formats.shop]\n{wrong}")
