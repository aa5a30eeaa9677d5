"""Line formats at the public doors: the examples of the built-in ones, and those of the manual."""

import base64
import json
import time
from collections import Counter
from datetime import UTC
from functools import cache, partial
from types import SimpleNamespace

import pytest

from common import config
from common.errors import ConfigError
from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.format_schema import FORMAT_FIELD, FormatExample
from common.formats.timestamps import Timestamps
from common.query.loki import rebuild_json_lines
from common.query.values.text_normalisation import GUESS_END
from scripts.collector.source_settings import plan_of
from scripts.command_line.commands.send_parse import ParsingSender, format_choice
from tests.support.commands import threefold
from tests.support.facades.format_doors import (
    BATCH,
    NO_GUESSES,
    ROUTES,
    SENT,
    Doors,
    catalog_of,
    file_of,
)
from tests.support.filtering import collect_body
from tests.support.manual import blocks

WRITTEN = "2025-11-04T08:00:00Z"  # the time in the examples
SECTIONS = (
    ("docs/use/formats.md", "## Describe a format"),
    ("docs/use/formats.md", "## Correct only the time or the level"),
    ("docs/reference/line-formats.md", "## Records of several lines"),
    ("docs/use/formats.md", "## Built-in formats"),
)
MANUAL = "".join(blocks(page, heading, "toml")[0] for page, heading in SECTIONS)
SHOP = "04/11/2025 08:00:00 | E | ann | card declined"
TIMESTAMPS = Timestamps()
TRACE = 'Traceback (most recent call last):\n  File "a.py", line 1, in pay\n    x()\nKeyError: 7'


BATCH_ROUTES = ("file", "loki")  # for batches of every example; the first one of a format takes all routes


def one_and_others(route):
    """Two sets of routes: one route for `make test`, and all others for the long suite."""
    others = tuple(other for other in ROUTES if other != route)
    return [pytest.param((route,), id="one"), pytest.param(others, id="others", marks=pytest.mark.slow)]


def share_of(routes, name, example):
    """All routes for the first example of a format and for one of several lines. Each other one gets a third."""
    number = builtins()[name].examples.index(example)
    if number == 0 or "\n" in example.text or len(routes) == 1:
        return routes
    return routes[number % 3 :: 3]


def builtin_examples():
    for name, description in builtins().items():
        for number, example in enumerate(description.examples):
            yield pytest.param(name, example, id=f"{name}-{number}")


@pytest.mark.parametrize("routes", one_and_others("loki"))
@pytest.mark.parametrize(("name", "example"), list(builtin_examples()))
def test_each_format_is_right_on_every_route_alone_and_in_batches(log, name, example, routes):
    doors = Doors(log.system)
    batch_routes = ROUTES if example == builtins()[name].examples[0] else BATCH_ROUTES
    if builtins()[name].mark or builtins()[name].members:
        doors.check(example, None, share_of(routes, name, example), BATCH_ROUTES)
    doors.check(example, name, routes[:1], batch_routes)  # the test of names has the others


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
@pytest.mark.parametrize(
    "batch_routes", [BATCH_ROUTES, pytest.param(ROUTES, marks=pytest.mark.slow)], ids=["two", "all"]
)
def test_a_description_applies_to_its_service_on_every_route(log, keys, text, level, fields, batch_routes):
    doors = Doors(log.system, f'[formats.shop]\nservices = ["sh*"]\n{keys}')
    doors.check(FormatExample(text, fields | {"threefold.format": "shop"}, WRITTEN, level), batch_routes=batch_routes)


def test_a_line_that_does_not_fit_is_stored_as_usual_and_counted(system):
    doors = Doors(system, MANUAL)
    lines = [f"shop[7]: {SHOP}", f"cart[8]: {SHOP}", "shop[7]: paid user=eve", f"shop[7]: {SHOP.replace('11', '13')}"]
    answer = doors.post("/v1/ingest", "".join(f"Nov  4 08:00:01 web-1 {line}\n" for line in lines))

    assert 4 == answer["stored"]
    assert 2 == answer["unmatched"]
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


@pytest.mark.slow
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


@pytest.mark.slow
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
    assert SHOP == rebuild_json_lines.rebuilt(SHOP, json.dumps(doors.news()[0]["fields"]))


@pytest.mark.parametrize("query", ["level=debug", "user=ann"])
def test_a_drop_does_not_take_a_trace_for_the_fields_of_the_line_above(system, query):
    doors = Doors(system, '[formats.shop]\npattern = "<level>;<user>;<msg>"\nlevels = { 9 = "debug" }', drop=(query,))
    (message,) = doors.store("file", ["9;ann;noise", "9;ann;paying", TRACE], "shop")
    assert TRACE in message["msg"]


@pytest.mark.parametrize("routes", one_and_others("loki"))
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


@pytest.mark.slow
@pytest.mark.parametrize("name", ["password", "password!"])
def test_a_masked_field_of_a_pattern_is_hidden_in_the_text(system, name):
    doors = Doors(system, '[formats.shop]\npattern = "<user> <password> <msg>"', mask_keys=(name,))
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


def usual_names(name):
    return [glob.strip("*").replace("*", "-") for glob in builtins()[name].names]


def named_examples():
    return [example for example in builtin_examples() if usual_names(example.values[0])]


@pytest.mark.sampled
@pytest.mark.parametrize("routes", one_and_others("file"))
@pytest.mark.parametrize(("name", "example"), named_examples())
def test_each_example_is_right_under_the_name_of_its_program(log, name, example, routes):
    doors = Doors(log.system, "", usual_names(name)[0])
    doors.check(example, None, share_of(routes, name, example), BATCH_ROUTES)
    assert not doors.catalog.unmatched


@pytest.mark.slow
@pytest.mark.parametrize("name", ["postgresql", "gin", "auditd"])
def test_a_detected_format_reads_batches_on_every_route(log, name):
    Doors(log.system, "", name).check(builtins()[name].examples[0])


def read_as(service, text, catalog):
    """The records that `send --parse` makes of a service's file, without the note for drops."""
    formats = partial(format_choice, catalog, None, {"service": service})
    client = SimpleNamespace(store=lambda lines, **_: (json.loads(line) | {"id": ""} for line in lines))
    records = ParsingSender(client, {}, UTC, may_repeat=False, formats=formats).send([text.encode()], lambda: False)
    return [record | {GUESS_END: ""} for record in records]


@pytest.mark.sampled
@pytest.mark.parametrize(("name", "example"), list(builtin_examples()))
def test_no_example_is_misread_under_the_names_of_other_formats(name, example):
    """It is read as under a name that tells nothing, or else by its own format."""
    catalog = FormatCatalog()
    usual = read_as("shop", example.text, catalog)
    parts = {example.text, *example.text.split("\n")}
    for formats, service in services_of_all_formats().items():
        if any(other.fit(part, TIMESTAMPS) or other.starts_record(part) for other in formats for part in parts):
            records = read_as(service, example.text, catalog)
            assert usual == records or [name] == [record.get(FORMAT_FIELD) for record in records], service


@cache
def services_of_all_formats():
    """One name for each set of formats that share some."""
    catalog = FormatCatalog()
    return {catalog.detected([service]): service for name in builtins() for service in usual_names(name)}


POSTGRES = builtins()["postgresql"].examples[0]  # an error with its statement
GITEA = builtins()["gitea"].examples[1].text  # an error
COREDNS = builtins()["coredns"].examples[0].text


@pytest.mark.parametrize(
    ("field", "value", "is_detected"),
    [
        ("log.file.path", "/var/log/postgresql-15-main.log.2.gz", True),
        ("log.file.path", "/var/log/postgresql/main.log", True),
        ("log.file.path", "/var/lib/pgsql/log/Mon.log", True),
        ("log.file.path", "C:\\PostgreSQL\\log\\a.log", True),
        ("log.file.path", "/home/postgres/shop/app.log", False),
        ("container_image", "registry.example:5000/library/postgres:16@sha256:0a", True),
        ("container_image", "postgres.example/postgres/shop:postgres", False),
    ],
)
def test_a_file_or_an_image_names_the_format(system, field, value, is_detected):
    doors = Doors(system)
    doors.post("/v1/collect", file_of(POSTGRES.text.split("\n"), **{field: value}))
    expected = ["postgresql"] if is_detected else [None, None]
    assert expected == [message["fields"].get(FORMAT_FIELD) for message in doors.news()]


def test_send_detects_a_format_by_the_name_of_the_file(tmp_path, monkeypatch):
    monkeypatch.setenv(config.CONFIG_FILE, str(tmp_path / "config.toml"))
    (tmp_path / "config.toml").write_text("# no settings")
    for name in ("gitea.log.1", "shop.log"):
        (tmp_path / name).write_text(GITEA)
    files = [str(tmp_path / name) for name in ("gitea.log.1", "shop.log")]
    result = threefold("send", "--dry-run", "--parse", *files)
    assert "gitea 1, auto 1" in result.stderr


def test_send_learns_the_setting_from_the_server(system):
    assert Doors(system).http.simulate_get("/v1/formats").json["detect_formats"]
    assert not Doors(system, NO_GUESSES).http.simulate_get("/v1/formats").json["detect_formats"]


@pytest.mark.sampled
@pytest.mark.parametrize("route", ROUTES)
def test_without_detection_no_format_is_guessed(system, route):
    for name in ("haproxy", "nginx-error", "gin", "gitea", "nextcloud"):
        texts = [builtins()[name].examples[0].text] * BATCH
        assert any(FORMAT_FIELD in message["fields"] for message in Doors(system, "", name).store(route, texts)), name
        messages = Doors(system, NO_GUESSES, name).store(route, texts)
        assert [None] * BATCH == [message["fields"].get(FORMAT_FIELD) for message in messages], name


@pytest.mark.parametrize("settings", [("", NO_GUESSES), (NO_GUESSES, "")], ids=["first guessed", "later guessed"])
@pytest.mark.parametrize("name", ["gin", "gitea", "systemd"])
def test_a_retry_at_a_host_that_guesses_differently_is_stored_once(system, name, settings):
    texts = [example.text for example in builtins()[name].examples]
    first, second = (Doors(system, toml, name) for toml in settings)
    body = file_of(texts, name)
    answers = [doors.post("/v1/collect", body) for doors in (first, second)]
    assert answers[0]["chunks"] == answers[1]["chunks"]
    assert "differing" not in answers[1]
    stored = first.http.simulate_get("/v1/messages").json["messages"]
    assert sorted(texts) == sorted(message["msg"] for message in stored)


@pytest.mark.parametrize("count", [1, BATCH, 150])
def test_the_json_around_a_pushed_line_names_its_source(system, count):
    doors = Doors(system)
    images = ["gitea/gitea:1", "shop:1"] * count
    lines = [json.dumps({"log": GITEA[20:], "kubernetes": {"container_image": image}}) for image in images]
    lines += [json.dumps({"log": GITEA, "kubernetes": {"container_image": image}}) for image in images]
    lines += [json.dumps({"msg": COREDNS, "app": app}, separators=",:") for app in ["coredns", "shop"] * count]
    found = Counter(message["fields"].get(FORMAT_FIELD) for message in doors.store("loki", lines))
    assert {"gitea": count, "coredns": count, None: 4 * count} == found


@pytest.mark.parametrize("route", ["upload", "docker", "journal"])
def test_lines_that_fit_no_detected_format_are_read_as_usual(system, route):
    others = ["2025-11-04 08:00:01,000 INFO: no action", '{"msg":"backed up"}', "done", TRACE]
    usual = Doors(system, NO_GUESSES, "postgres").store(route, others)
    doors = Doors(system, "", "postgres")
    messages = doors.store(route, [POSTGRES.text, *others])
    messages.remove(next(message for message in messages if message["msg"] == POSTGRES.text))
    assert sorted((one["msg"], one["fields"]) for one in usual) == sorted(
        (one["msg"], one["fields"]) for one in messages
    )
    assert not doors.catalog.unmatched


@pytest.mark.slow
def test_a_detected_start_does_not_depend_on_where_the_chunks_end(system):
    doors = Doors(system)
    texts = [POSTGRES.text + f"\n{POSTGRES.text.splitlines()[1]}" * 12] * 3
    data = "\n".join(texts).encode()
    fields = {"collector.service": "postgres"}
    start = 0
    for stop in range(200, len(data), 200):
        start += doors.post("/v1/collect", collect_body(data[start:stop], end="open", fields=fields))["chunks"][0][
            "taken"
        ]
    doors.post("/v1/collect", collect_body(data[start:], fields=fields))
    assert texts == [message["msg"] for message in doors.news()]


@pytest.mark.parametrize(
    ("service", "level", "text"),
    [
        ("rails", "fatal", f"F, [{WRITTEN} #7] FATAL -- : [{'a' * 32}] \n[{'a' * 32}] KeyError (no such order):"),
        ("sonarr", "error", "2025-11-04 08:00:00.0|Error|Sync|failed\n\n[v4] System.Exception: x\n   at A.B()"),
        ("samba", "warn", "[2025/11/04 08:00:00,  1] smbd/service.c:42(connect)\n  the share is missing"),
        ("django", "error", f"Internal Server Error: /pay\n{TRACE}"),
    ],
)
def test_a_detected_format_keeps_the_lines_of_an_entry_together(system, service, level, text):
    messages = Doors(system, "", service).store("file", [text, text])
    assert [(text, level)] * 2 == [(message["msg"], message["level"]) for message in messages]


def test_a_detected_format_does_not_overrule_the_sender(system):
    doors = Doors(system)
    record = {"message": GITEA, "service": "gitea", "severity": "info", "caller": "me", "timestamp": SENT}
    doors.post("/v1/ingest", record)
    (message,) = doors.news()
    assert "gitea" == message["fields"][FORMAT_FIELD]
    assert "info" == message["level"]
    assert "me" == message["fields"]["caller"]
    assert message["time"].startswith("2025-11-06")


@pytest.mark.parametrize("keys", ['pattern = "<day> <msg>"', 'tz = "UTC"'])
def test_a_format_that_the_user_names_beats_a_detected_one(system, keys):
    (message,) = Doors(system, f'[formats.mine]\nservices = ["gitea"]\n{keys}', "gitea").store("file", [GITEA])
    assert "mine" == message["fields"][FORMAT_FIELD]
    assert "caller" not in message["fields"]


@pytest.mark.parametrize("routes", one_and_others("file"))
@pytest.mark.parametrize("table", ["", "[formats.postgresql]\n[formats.gitea]\n[formats.gin]"])
@pytest.mark.parametrize(
    ("service", "text", "query"),
    [
        ("gitea", GITEA.replace("[E]", "[D]"), "level=debug"),
        ("postgres", POSTGRES.text, "user=ann"),
        ("shop", builtins()["gin"].examples[0].text, "status=503"),
        ("dovecot", builtins()["dovecot"].examples[0].text, '-session="<c2hvcA>"'),
        ("postgres", POSTGRES.text, '"SELECT 1/0"'),
        ("postgres", POSTGRES.text, "level=error"),
        ("mysql-slow", f"{builtins()['mysql-slow'].examples[0].text}\nINFO ready", "orders"),
        ("mysql-slow", "mysqld, Version: 8. started with:\nINFO ready", "Version"),
    ],
)
def test_a_drop_takes_no_further_line_because_of_a_detected_format(system, service, text, query, table, routes):
    def kept_lines(doors, route):
        return {line for message in doors.store(route, [text]) for line in message["msg"].split("\n")}

    plain, detecting = (Doors(system, toml, service, drop=(query,)) for toml in (NO_GUESSES + table, table))
    for route in routes:
        assert kept_lines(plain, route) <= kept_lines(detecting, route), route


def test_a_drop_still_takes_the_lines_of_a_detected_format_that_it_finds_anyway(system):
    assert [] == Doors(system, "", "postgres", drop=("@service=postgres UTC",)).store("file", [POSTGRES.text])


def test_a_mask_hides_the_field_of_a_detected_format(system):
    doors = Doors(system, "", "postgres", mask_keys=("user",))
    (message,) = doors.store("file", [POSTGRES.text.replace("ann", "annabelle")])
    assert "annabelle" not in str(message)
