"""The stage `format` on every route that reads, and the suggestion that adds it."""

import math
from types import SimpleNamespace

import pytest

from common.formats.lines.catalog import FormatCatalog
from common.formats.lines.format_schema import FormatDescription
from facade.query.advisor import field_and_value_lookups, format_stage_suggestions

SLOW = "2025-11-04 08:00:00.000 UTC [147] LOG:  duration: {} ms  statement: SELECT 1"
DB = {"service": "db", "log.file.path": "/var/log/postgresql/postgresql-15-main.log"}
RECORDS = [
    {"_msg": SLOW.format("2500.250"), **DB},
    {"_msg": SLOW.format("7.5"), **DB},
    {"_msg": "no line of it", **DB},
    {"_msg": "E|ann|card declined", "service": "shop"},
    {"_msg": "I|bob|paid", "service": "shop"},
    {"_msg": "E|eve|newer", "service": "shop", "threefold.format": "shop", "code": "E", "who": "eve", "level": "error"},
    {"_msg": "ERROR timeout", "service": "api", "took": 5},
]
SHOP = FormatDescription(
    services=("shop",), pattern=("<code>|<who>|<msg>",), level_field="code", levels={"E": "error", "I": "info"}
)


@pytest.fixture
def http(system, store, monkeypatch):
    monkeypatch.setattr(field_and_value_lookups, "CHECK_S", math.inf)
    monkeypatch.setattr(field_and_value_lookups, "PROBE_S", math.inf)
    store(RECORDS)
    return system.http(formats=FormatCatalog({"shop": SHOP}), destinations={"ops": "webhook"})


def ask(http, route, q, **parameters):
    return http.simulate_get(f"/v1/{route}", params={"q": q, **parameters}).json


@pytest.mark.slow
def test_later_stages_and_routes_see_the_fields_and_the_level(http):
    slowest = ask(http, "table", "@service=db | format postgresql | sort duration_ms desc | limit 1")
    row = dict(zip(slowest["columns"], slowest["rows"][0], strict=True))
    assert ("2500.25", "147", "info") == (row["duration_ms"], row["pid"], row["@level"])
    assert 1 == slowest["unmatched"]

    for stages in ("format shop", "math 1 as one | format shop", "format postgresql | format shop"):
        by_level = ask(http, "table", f"@service=shop | {stages} | stats count() by level")
        assert [["error", 2], ["info", 1]] == by_level["rows"]
        errors = ask(http, "table", f"@service=shop | {stages} | sort who | where level>=error | fields who")
        assert [["ann"], ["eve"]] == errors["rows"]

    search = "@service=shop | format shop | where level>=error who=ann"
    (message,) = ask(http, "messages", search, **{"with": "level"})["messages"]
    assert ("error", "ann") == (message["level"], message["fields"]["who"])
    assert "who" in [field["name"] for field in ask(http, "fields", search)["fields"]]
    assert "ann" in str(ask(http, "counts", search, by="who"))
    assert "error" in str(ask(http, "counts", search, by="@level"))
    assert [] == ask(http, "messages", "who=ann")["messages"]


def test_access_lines_and_logfmt_that_were_sent_as_texts_get_their_fields(system):
    http = system.http()
    request = '192.0.2.7 - ann [04/Nov/2025:09:00:00 +0100] "GET /pay HTTP/1.1" 503 12'
    for text in (request, 'level=warn msg="card declined" order=7', "started"):
        http.simulate_post("/v1/messages", json={"msg": text})

    requests = ask(http, "table", "| format access | where status>=500 | stats sum(bytes) by path")
    assert [["/pay", 12]] == requests["rows"]
    assert 2 == requests["unmatched"]
    [message] = ask(http, "messages", "> | format logfmt | where order=7 level>=warn")["messages"]
    assert 7 == message["fields"]["order"]


@pytest.mark.slow
def test_completion_and_errors_know_the_configured_formats(http):
    assert "did you mean 'shop'" in ask(http, "table", "| format shopp")["detail"]
    assert ["shop "] == [word["text"] for word in ask(http, "completions", "| format sho")["suggestions"]]
    assert ["code", "who"] == ask(http, "outline", "| format shop")["fields"]
    rule = {"query": "> | format shopp | where level>=error", "notify": ["ops"]}
    assert 400 == http.simulate_put("/v1/alerts/a", json=rule).status_code


@pytest.mark.parametrize(
    ("route", "typed", "meant", "is_run"),
    [
        (
            "table",
            "@service=db | sort duration_ms desc | limit 5",
            "@service=db | format postgresql | sort duration_ms desc | limit 5",
            False,
        ),
        (
            "messages",
            'duration_ms > 100 @service=db NOT "a b"',
            '@service=db NOT "a b" | format postgresql | where duration_ms > 100',
            True,
        ),
        ("messages", "@service=shop level>=error", "@service=shop | format shop | where level>=error", False),
        (
            "counts",
            "@service=shop (who=ann OR paid)",
            "@service=shop | format shop | where (who=ann OR paid)",
            False,
        ),
        ("suggestion", "@service=shop who=ann", "@service=shop | format shop | where who=ann", False),
    ],
)
def test_the_suggestion_adds_the_stage(http, route, typed, meant, is_run):
    answer = ask(http, route, typed)

    assert meant == answer["suggestion"]
    assert is_run == answer.get("run_suggestion", False)
    assert not ask(http, route, meant).keys() & {"suggestion", "detail"}


@pytest.mark.shortcuts
def test_a_query_that_no_format_concerns_costs_no_request(http, system):
    def requests_for(q):
        system.transport.called.clear()
        assert "suggestion" not in ask(http, "messages", q)
        return len(system.transport.called)

    assert requests_for("timeout") == requests_for("@service=api took=5") == requests_for("@service=shop paid")


def test_errors_by_service_name_the_services_whose_older_errors_are_missing(http):
    answer = ask(http, "table", "level>=error | stats count() by @service")

    assert [["api", 1], ["shop", 1]] == answer["rows"]
    assert "shop" in answer["hint"]
    assert not answer.get("run_suggestion")
    assert [["shop", 2]] == ask(http, "table", answer["suggestion"])["rows"]
    for unaffected in ("level>=fatal", "level>=error timeout", "level>=error -@service=shop"):
        assert "suggestion" not in ask(http, "messages", unaffected)


def test_a_format_is_only_offered_for_a_query_that_names_no_service(system, store, monkeypatch):
    """The format might also fit the lines of other programs."""
    monkeypatch.setattr(field_and_value_lookups, "CHECK_S", math.inf)
    monkeypatch.setattr(field_and_value_lookups, "PROBE_S", math.inf)
    store([{"_msg": "I|bob|paid", "service": "shop"}])
    answer = ask(system.http(formats=FormatCatalog({"shop": SHOP})), "messages", "who=bob")

    assert "| format shop | where who=bob" == answer["suggestion"]
    assert not answer.get("run_suggestion")


def test_a_check_without_a_result_is_repeated_only_after_a_minute_or_for_another_range(http, store, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(format_stage_suggestions, "time", clock)
    q = "@service=shop newer who=eve"
    assert "suggestion" not in ask(http, "messages", q)
    store([{"_msg": "I|eve|newer", "service": "shop"}])
    assert "suggestion" not in ask(http, "messages", q)
    assert "suggestion" in ask(http, "messages", q, to="2026-01-02T00:00:00Z")

    clock.monotonic = lambda: 60.0
    assert "suggestion" in ask(http, "messages", q)


@pytest.mark.parametrize(
    ("name", "is_given"), [("total", True), (r"t\u006ftal", True), ("to\x1b[0mtal", True), ("sum", False)]
)
@pytest.mark.usefixtures("http")
def test_a_format_is_tried_only_if_a_line_may_name_the_field(system, store, monkeypatch, name, is_given):
    store([{"_msg": f'paid|{{"{name}":7}}', "service": "till"}])
    till = FormatDescription(services=("till",), pattern=("<action>|<json>",))
    searches = []
    finds = field_and_value_lookups.StoredLog.finds
    monkeypatch.setattr(
        field_and_value_lookups.StoredLog, "finds", lambda log, search: searches.append(search) or finds(log, search)
    )

    answer = ask(system.http(formats=FormatCatalog({"till": till})), "messages", "@service=till total=7")

    assert is_given == ("format till" in answer.get("suggestion", ""))
    assert is_given == any("format till" in search for search in searches)
