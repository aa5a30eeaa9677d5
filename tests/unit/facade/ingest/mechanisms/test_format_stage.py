"""The stage `format` gives stored lines what ingestion gives them if their format is named."""

import json
import math

import pytest

from common.errors import QueryError
from common.formats.lines.catalog import FormatCatalog, builtins
from common.protocol.log_message import Message, canonical
from common.query.arrow import columns
from common.query.conditions.message_matching import DecodedMessage
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.pipelines.single_message_stages import MessageRow
from common.query.syntax.parser import parse, parse_table
from common.query.values.text_normalisation import FAILED_UNIT, NOTES, as_text
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.support.facades.format_doors import SENT, Doors, catalog_of
from tests.support.ingest import http_with

SLOW = "2025-11-04 08:00:0{}.000 UTC [14{}] LOG:  duration: {} ms  statement: SELECT 1"
GITEA = "2025/11/04 08:00:00 cmd/web.go:7:listen() [{}] the port is in use port={}"
OWN = """
[formats.shop]
pattern = "<date> <time> | <code> | <user> | <msg>"
extras = ['took (?P<ms>[0-9.]+)']
level_field = "code"
levels = { E = "error", 5xx = "fatal" }
[formats.app]
pattern = "<time> <level> <msg> <json>"
[formats.list]
pattern = ["<level>: <logger> <msg>", "<level>; <msg> <json>", "<level>: <event>", "<level>; <event>"]
[formats.site]
base = "access"
levels = { 5xx = "error" }
[formats.web]
levels = { 5xx = "error" }
extras = ['id=(?P<order>[0-9]+)']
"""
OWN_LINES = {
    "shop": [
        "2025-11-04 08:00:00 | E | ann | took 2.50 user=eve n=1",
        "2025-11-04 08:00:00 | 503 | - | took 0.00001 level=3",
        "2025-11-04 08:00:00 | x | 007 | WARN took 10.0\n  more a=1",
        "2025-13-04 08:00:00 | E | ann | no such month",
    ],
    "app": ['2025-11-04 08:00:00 WARN paid {"order":{"id":7},"tags":["a"],"ok":true}', "2025-11-04 08:00:00 INFO"],
    "list": ["INFO: shutdown", "INFO: db is up", "WARN; restart", 'WARN; paid {"id":7}', "WARN;"],
    "site": [builtins()["access"].examples[0].text],
    "web": [builtins()["access"].examples[0].text],
}
# They keep a time that a format has replaced. A line's own `timestamp` then gives way to that of the shipper.
IGNORED = ("time", "timestamp", "timestamp_extracted", "__REALTIME_TIMESTAMP", *NOTES)
WRAPPERS = (
    "{}",
    "\x1b[31m{}\x1b[0m",
    "{}\r\n\tat next line",
    "Nov  4 08:00:00 web-1 shop[7]: {}",
    "Nov  4 08:00:00 web-1 shop {}",
    f"{SENT} stdout F {{}}",
    f"{SENT} {{}}",
    "api-1  | {}",
    "other {}",
)


def examples_of(catalog):
    of_builtins = {name: [example.text for example in kind.examples] for name, kind in builtins().items()}
    return of_builtins | {name: OWN_LINES[name] for name in catalog.configured}


def after_stage(catalog, name, message):
    stored = DecodedMessage(message["msg"], canonical(message["fields"]))
    return MessageRow(stored).run(parse(f"> | format {name}", formats=catalog).stages)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("routes", "detects"),
    [
        pytest.param(("loki",), True, id="plain"),
        pytest.param(("loki", "journal"), False, id="undetected", marks=pytest.mark.slow),
        pytest.param(("docker", "syslog", "loki-docker"), True, id="wrapped", marks=pytest.mark.slow),
    ],
)
def test_the_stage_equals_ingestion_on_every_example(log, routes, detects):
    doors = Doors(log.system)
    catalog = FormatCatalog(catalog_of(OWN).configured, detects=detects)
    plain, doors.http = doors.http, http_with(log.system, formats=catalog)
    naming = doors.http
    differences = []
    for name, texts in examples_of(catalog).items():
        for route in routes:
            for text in texts if route in ("docker", "journal") else [None]:  # These routes join lines.
                doors.http = plain
                stored = doors.store(route, [text] if text else texts)
                doors.http = naming
                named = doors.store(route, [text] if text else texts, name)
                by_text = {message["msg"]: message for message in stored}
                assert route in ("docker", "journal") or by_text.keys() == {message["msg"] for message in named}
                for expected in (message for message in named if message["msg"] in by_text):
                    before = by_text[expected["msg"]]
                    row = after_stage(catalog, name, before)
                    if name in ("systemd", "kernel") and expected["level"] == "error":
                        # Only ingestion sees the neighbours that tell a crash from a stop, so the stage adds neither.
                        del expected["fields"]["level"]
                        expected["fields"].pop(FAILED_UNIT, None)
                        expected["level"] = before["level"]
                    # The stage takes away none of the fields that were guessed.
                    fields = {key: value for key, value in expected["fields"].items() if key not in IGNORED}
                    compared = {*fields, *row.formatted}.difference(IGNORED)
                    actual = {key: value for key, value in row.fields().items() if key in compared}
                    if (fields, expected["level"] or "") != (actual, row.level):
                        differences.append((name, route, fields.items() ^ actual.items(), expected["level"], row.level))

    assert [] == differences


@pytest.mark.parametrize(
    "wanted",
    [("postgresql", "sshd", "access", "logfmt", "nextcloud", *OWN_LINES), pytest.param((), marks=pytest.mark.slow)],
    ids=["some", "all"],
)
def test_columns_give_the_same_as_single_messages(wanted):
    catalog = FormatCatalog(catalog_of(OWN).configured)
    stored_fields = ("", canonical({"host": "web-1", "user": "ann", "level": "info", "status": 503}))
    for name, texts in examples_of(catalog).items():
        if wanted and name not in wanted:
            continue
        lines = [wrapper.format(text) for text in texts for wrapper in WRAPPERS]
        lines += [json.dumps({"log": texts[0]}), "", " ", "ERROR of another program"]
        messages = [Message("", line, stored_fields[number % 2]) for number, line in enumerate(lines)]
        stages = parse(f"> | where -other | format {name}", formats=catalog).stages
        singles = [MessageRow(DecodedMessage(sent.msg, sent.fields)).run(stages) for sent in messages]
        kept = [row for row in singles if row.is_kept]
        rows = BatchRows(MessageBatch(messages), columns.constant(len(messages), value=True), TimeBudget(math.inf))
        for stage in stages:
            stage.apply(rows)

        assert [row.level or None for row in kept] == rows.read("@level").to_pylist(), name
        assert sum(not row.formatted for row in kept) == rows.caveats.unmatched, name
        names = {field for row in kept for field in row.fields()}
        for field in names:
            values = [row.fields().get(field) for row in kept]
            assert [value if value is None else as_text(value) for value in values] == rows.field(field).to_pylist(), (
                name,
                field,
            )
            is_number = rows.batch.numbers_in(field)().filter(rows.batch.mask).to_pylist()
            assert all(
                isinstance(value, str) != number
                for value, number in zip(values, is_number, strict=True)
                if value is not None
            ), (name, field)
        assert names <= set(rows.batch.names()), name


def test_each_built_in_format_gives_its_fields_to_a_line_that_was_stored_without_any():
    catalog = FormatCatalog()
    differences = []
    for name, description in builtins().items():
        example = description.examples[0]
        row = after_stage(catalog, name, {"msg": example.text, "fields": {}})
        if not example.fields.items() <= row.fields().items():
            differences.append((name, row.fields()))

    assert [] == differences


@pytest.mark.parametrize("wrapper", ["{}", "Nov  4 08:00:00 web-1 shop[7]: {}", f"{SENT} stdout F {{}}"])
@pytest.mark.parametrize(
    ("name", "text", "fields", "level"),
    [
        ("access", OWN_LINES["site"][0], {"status": 200, "status_extracted": 503, "path": "/error"}, ""),
        ("site", OWN_LINES["site"][0], {"client": "192.0.2.7"}, ""),
        ("logfmt", f'time={SENT} level=warn msg="paid n=2" id=7', {"id": 7, "n": 2, "time": None, "msg": None}, "warn"),
        ("nextcloud", '{"level":3,"user":"ann","message":"no space"}', {"user": "ann"}, "error"),
    ],
)
def test_a_format_without_a_pattern_parses_lines_and_keeps_the_senders_fields(wrapper, name, text, fields, level):
    row = after_stage(catalog_of(OWN), name, {"msg": wrapper.format(text), "fields": {"status": 200}})

    assert fields == {key: row.fields().get(key) for key in fields}
    assert level == row.level


@pytest.mark.parametrize(
    ("name", "text"), [("access", "a=1 b=2"), ("access", "started"), ("logfmt", OWN_LINES["site"][0]), ("logfmt", "a")]
)
def test_a_line_of_another_syntax_does_not_fit(name, text):
    assert not after_stage(FormatCatalog(), name, {"msg": text, "fields": {}}).formatted


def test_a_table_shows_the_fields_of_access_lines():
    assert {"client", "path", "status"} <= set(parse_table("| format access").plan.schema().shown)


def test_only_filters_on_what_it_cannot_change_move_before_it():
    search = parse_table("| format gitea | where level>=error x=1 port @service=git | stats count()").search

    assert parse_table("port @service=git | format gitea | where level>=error x=1 | stats count()").search == search
    assert 2 == len(search.stages[-1].condition.operands)


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ("| format postgres", "did you mean 'postgresql'"),
        ("| format", "expected the name of a format"),
        ("| limit 5 | format gitea", "must come before"),
        ("| fields msg | format gitea", "must come before"),
    ],
)
def test_a_mistake_is_explained(query, reason):
    with pytest.raises(QueryError, match=reason):
        parse_table(query, formats=FormatCatalog())


def test_a_search_has_the_stage_unless_it_is_quoted():
    assert [stage.name for stage in parse("x | format gitea").stages] == ["gitea"]
    assert not hasattr(parse('x "| format gitea"'), "stages")
