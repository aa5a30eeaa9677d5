"""Which format applies to a line, and what it reads."""

from http import HTTPStatus

import pytest

from common.errors import ConfigError
from common.formats.lines.builtin.access import access_line
from common.formats.lines.builtin.iis import HeaderFormat
from common.formats.lines.builtin.logfmt import logfmt_line
from common.formats.lines.catalog import FormatCatalog, builtins, has_member_marker
from common.formats.lines.compile_and_parse import CompiledFormat, LineFit
from common.formats.lines.format_schema import FormatDescription
from common.formats.lines.program_name_candidates import names_of
from common.formats.timestamps import Timestamps
from common.text import times

TIME = "2025-11-04 08:00:00"
TIME_NS = 1_762_243_200 * 10**9
HOUR_NS = 3_600 * 10**9
ACCESS = '[::1] - "" [04/Nov/2025:09:00:07 +0100] "GET /a?b HTTP/1.1" 200'


def compiled(**keys):
    return CompiledFormat("shop", FormatDescription(**keys))


def catalog(name, **keys):
    return FormatCatalog({name: FormatDescription(**keys)})


@pytest.mark.parametrize(
    ("columns", "line", "values"),
    [
        ("cs(User-Agent) cs(Referer) X-Id", f"{TIME} curl /a 7", {"agent": "curl", "referer": "/a", "X-Id": "7"}),
        ("time-taken c-ip\n#Remark: a", f"{TIME} 31 -\nmore", {"duration_ms": "31"}),
        ("x-edge-location time-taken c-ip", f"{TIME} - 0.5 ::1", {"duration_s": "0.5", "client": "::1"}),
        ("c-ip", f"{TIME} ::1 more", None),
        ("c-ip", TIME, None),
        ("c-ip", "2025-11-04 - ::1", None),
        ("c-ip s-ip", f"#Date: {TIME}", {}),
    ],
)
def test_a_w3c_header_names_the_columns(columns, line, values):
    fit = HeaderFormat(FormatCatalog().named("iis"), f"#Fields: date time {columns}").fit(line, Timestamps())
    assert (fit and fit.values) == values
    assert not fit or fit.time_ns == TIME_NS


@pytest.mark.parametrize(
    ("rest", "further"),
    [
        ('- "" ""', {"bytes": 0}),
        ('1,234,567 "-" "-"', {"bytes": 1_234_567}),
        ("1 status=200 rt=- log.Level=error l_v_l=error a=2", {"bytes": 1, "a": 2}),
        ("1 status=502", {"bytes": 1, "status_2": 502}),
    ],
)
def test_further_columns_of_an_access_line_replace_nothing(rest, further):
    fields, time_ns = access_line(f"{ACCESS} {rest}")
    stored = {name: value for name, value in fields.items() if value is not None}
    assert stored == {"client": "::1", "method": "GET", "path": "/a", "status": 200} | further
    assert time_ns == TIME_NS + 7 * 10**9


@pytest.mark.parametrize("date", ["31/Nov/2025", "04/Nov/1970"])
def test_an_access_line_with_a_wrong_date_has_no_time(date):
    assert access_line(f"{ACCESS} 1".replace("04/Nov/2025", date))[1] == ""


def test_envoy_may_omit_values_and_append_pairs():
    fields, _ = access_line('[2025-11-04T08:00:00Z] "- - -" 0 - 1 2 - - "" "-" "-" "-" "-" a=3')
    stored = {name: value for name, value in fields.items() if value is not None}
    assert stored == {"status": 0, "bytes_received": 1, "bytes": 2, "a": 3}


def test_logfmt_needs_two_pairs_and_has_flags_only_beside_a_quoted_message():
    assert logfmt_line("a=1 b=2") == {"a": 1, "b": 2}
    assert logfmt_line('msg="x" retry') == {"msg": "x", "retry": True}
    assert not any(map(logfmt_line, ["a=1", "a=1, b=2", "a=1 msg=x retry", 'msg="x" retry (2)']))


def test_the_names_of_a_source_begin_with_the_most_telling():
    names = {
        "/var/log/nginx/error.log.2.gz": ["error.log.2.gz", "error.log", "error", "nginx"],
        r"C:\Shop\Logs\a-2025-11-04.txt": ["a-2025-11-04.txt", "a.txt", "a", "shop"],
        "/shop/log/a:b": ["a:b", "shop"],
        "docker.io/library/redis:7": ["redis"],
        "redis@sha256:ab": ["redis"],
        "ssh.service": ["ssh.service", "ssh"],
    }
    assert {source: names_of(source) for source in names} == names


@pytest.mark.parametrize(
    ("layout", "written", "expected", "knows_zone"),
    [
        ("%D %l:%M %p", "12/04/25  8:5 PM", "2025-12-04T20:05:00Z", False),
        ("%-d/%m/%Y %T", "4/1/2025 08:00:07,25", "2025-01-04T08:00:07.25Z", False),
        ("%d%%%B%%%Y", "04%November%2025", "2025-11-04T00:00:00Z", False),
        ("%F %R %z", "2025-11-04 09:00 +01:00", "2025-11-04T08:00:00Z", True),
        ("%F %T:%f %Z", "2025-11-04 09:00:00:5 CET", "2025-11-04T08:00:00.5Z", True),
        ("%s", "1762243200,5", "2025-11-04T08:00:00.5Z", True),
        ("%d/%m/%Y", "2025-11-04T08:00:00Z", "2025-11-04T08:00:00Z", False),
        ("%d/%m/%Y", "04/13/2025", None, False),
        ("%d/%m/%Y", "04/00/2025", None, False),
    ],
)
def test_a_layout_reads_a_value_and_the_start_of_a_line(layout, written, expected, knows_zone):
    line_format = compiled(time=layout)
    reader = line_format.timestamps(Timestamps())
    expected_ns = expected and times.ns_of_text(expected)
    assert reader.of_value(written) == expected_ns
    assert reader.leading(f"\x1b[31m[{written}] up") == expected_ns
    assert line_format.knows_zone == knows_zone


def test_the_zone_of_a_format_precedes_that_of_each_upload():
    east = Timestamps(times.zone_of("+01:00"))
    without_zone = compiled(time="%F %T")
    assert without_zone.timestamps(Timestamps()).of_value(TIME) == TIME_NS
    assert without_zone.timestamps(east).of_value(TIME) == TIME_NS - HOUR_NS
    assert compiled(tz="+02:00").timestamps(east).of_value(TIME) == TIME_NS - 2 * HOUR_NS


@pytest.mark.parametrize(
    ("keys", "line", "values"),
    [
        ({"pattern": ("took <n>",)}, "TOOK  7\r\nmore", {"n": "7"}),
        ({"pattern": ("<date>|<time>|<n>",), "time": "%F %T"}, "2025-11-04|08:00:00|7", {"n": "7"}),
        ({"pattern": ("<date> <n>",), "time_field": "date"}, f"{TIME} 7", {"n": "7"}),
        ({"pattern": ("took <n>",)}, "up\ntook 7", None),
        ({"pattern": ("<n> <msg>",)}, "7", {"n": "7"}),
        ({"pattern": ("<n> <msg>", "<event>")}, "7", {"event": "7"}),
        ({"pattern": ("<n> <msg>", "<event>")}, "7 ", {"n": "7"}),
        ({"pattern": ("<n> <msg>", "<event>")}, "7 up", {"n": "7", "msg": "up"}),
        ({"pattern": ("<n> <msg>", "<event> <msg>")}, "7", {"n": "7"}),
        ({"pattern": ("<n> <msg>", "<a>|<b>")}, "Nov  4 08:00:00 web shop[1]: 7", {"n": "7"}),
        ({"pattern": ("<n> <msg> <json>", "<n> <event>")}, "7 up", {"n": "7", "event": "up"}),
        ({"pattern": ("<n> <msg> <json>", "<n> <event>")}, "7 up {}", {"n": "7", "msg": "up", "json": "{}"}),
        ({"pattern": ("<time> <n> <message>",), "regexp": ("^(?P<a>7)",)}, "2025-11-04T08:00:00Z 7", {"a": "7"}),
        ({"pattern": ("<n> <user>",)}, "7", None),
        ({"pattern": ("took <n> <_>",)}, "took 7", {"n": "7"}),
        ({"pattern": ("<time> <n>",), "time": "%d %b %Y"}, "04 Nov 2025 7", {"n": "7"}),
        ({"pattern": ("<pairs>|<msg>|<pairs>",)}, "a=1|up {}|b=2", {"pairs": "a=1 b=2", "msg": "up {}"}),
        ({"regexp": ("(a|b)(?P<n>7)$",)}, "b7\r\n", {"n": "7"}),
        ({"pattern": ("<date>|<n>",)}, "soon|7", {"date": "soon", "n": "7"}),
        ({"pattern": ("<time>|<n>",)}, "soon|7", None),
        ({"pattern": ("<msg> <json>",)}, 'a {} b {"c": {}}', {"msg": "a {} b", "json": '{"c": {}}'}),
        ({"pattern": ("<msg> <json>",)}, 'a {"b"}', {"msg": 'a {"b"}'}),
        ({"pattern": ("<msg> <json>",)}, "{}", {"json": "{}"}),
        ({"pattern": ("<msg> <json> <n>",)}, 'a b {"c": 1} 7', {"msg": "a b", "json": '{"c": 1}', "n": "7"}),
        ({"pattern": ("<a>|<b>",), "regexp": ("(?P<c>.)",)}, "é | ", {"a": "é"}),
        ({"regexp": (r"a\n(?P<n>.)",)}, "a\n7", {"n": "7"}),
        ({"regexp": ("(?s)(?P<n>.+)",)}, "a\n7", {"n": "a\n7"}),
        ({"regexp": ("(?P<a>1)",), "extras": ("(?P<a>2)(?P<b>3)", "(?P<b>4)")}, "1234", {"a": "1", "b": "3"}),
        ({"regexp": ("^up(?P<n>7)?",)}, "2025-11-04T08:00:00Z web shop[1]: up", {}),
    ],
)
def test_a_format_finds_the_values_of_a_line(keys, line, values):
    line_format = compiled(**keys)
    fit = line_format.fit(line, Timestamps())
    assert (fit and fit.values) == values


def test_an_unreadable_time_leaves_a_line_to_the_next_pattern():
    fit = compiled(pattern=("<time>|<n>", "<a>|<n>")).fit("\x1b[31msoon|7", Timestamps())
    assert fit.values == {"a": "soon", "n": "7"}
    assert not fit.has_prefix


def test_an_exact_value_gives_the_level_before_its_lower_case_and_its_class():
    line_format = compiled(levels={"e": "debug", "E": "error", "Bad": "warn", "5xx": "error", "503": "warn"})
    levels = {"e": "debug", "E": "error", " BAD ": "warn", 500: "error", 503: "warn", 5000: "", 50: "", "5ab": ""}
    assert {value: line_format.level_for(value) for value in levels} == levels


def test_a_start_of_two_lines_begins_one_record():
    line_format = compiled(start=r"Time(\nUser)?|User")
    assert line_format.starts_record("\x1b[31mUser")
    assert line_format.starts_record("User", "User")
    assert not line_format.starts_record("User", "Time")
    assert not line_format.starts_record("a User")
    assert compiled(start=r"User\s*").starts_record("User", "User")


@pytest.mark.parametrize(
    ("name", "duration_ms", "later_s"),
    [("haproxy", "2999", 2), ("haproxy", "-1", 0), ("haproxy", "9" * 11, 0), ("iis", "2999", 0)],
)
def test_a_line_with_the_start_of_a_connection_was_written_at_its_end(name, duration_ms, later_s):
    fit = LineFit(FormatCatalog().named(name), {"duration_ms": duration_ms}, TIME_NS, TIME, False)
    assert fit.written_ns == TIME_NS + later_s * 10**9


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"time": "%d %T"}, "needs a day"),
        ({"time": "%F %H:%m"}, "month twice"),
        ({"time": "%F %Q"}, "%Q is unknown"),
        ({"pattern": ("%{WORD} <a>",)}, "takes a template"),
        ({"pattern": ("<threefold.a> <b>",)}, "must begin"),
        ({"start": "\ba"}, "backspace"),
        ({"pattern": ("<a><b>",)}, "text between"),
        ({"pattern": ("up <_>",)}, "no <name>"),
        ({"regexp": ("(up)",)}, "no group"),
        ({"base": "none"}, "no such"),
    ],
)
def test_a_wrong_table_is_refused(keys, reason):
    with pytest.raises(ConfigError, match=reason):
        catalog("shop", **keys)


def test_an_exact_service_precedes_a_star_in_any_case():
    formats = FormatCatalog({"a": FormatDescription(services=("*Shop*",)), "b": FormatDescription(services=("Shop",))})
    assert formats.of_service("SHOP").name == "b"
    assert formats.of_service("shop-1").name == "a"
    assert formats.of_service("mail") is None
    assert formats.may_name_service("a SHOP b")
    assert not formats.may_name_service("mail")


def test_the_keys_of_a_table_precede_those_of_its_base():
    base = builtins()["redis"]
    mine = ("(?P<a>.)",)
    keys = catalog("shop", base="redis", regexp=mine, levels={"#": "fatal"}).named("shop").description
    assert keys.regexp == mine + base.regexp
    extras = catalog("postfix", extras=mine).named("postfix").description.extras
    assert extras == mine + builtins()["postfix"].extras
    assert keys.levels == base.levels | {"#": "fatal"}
    assert catalog("redis", regexp=mine).named("redis").description.regexp == mine


@pytest.mark.parametrize(
    ("name", "keys", "zones"),
    [
        ("redis", {}, ["+02:00"]),
        ("redis", {"base": "redis", "pattern": ("<a> <b>",)}, ["+02:00"]),
        ("redis", {"services": ("cache",)}, [""]),
        ("redis", {"pattern": ("<a> <b>",)}, []),
        ("redis", {"regexp": ("(?P<a>.)",)}, []),
        ("redis", {"base": "iis"}, []),
        ("odoo", {}, ["+02:00"]),
        ("odoo", {"base": "odoo"}, ["+02:00"]),
    ],
)
def test_a_table_changes_a_detected_format_only_if_it_builds_on_it_for_all_services(name, keys, zones):
    detected = catalog(name, tz="+02:00", **keys).detected([name, f"/{'a' * 600}/{name}.log"])
    assert [found.description.tz for found in detected if found.name == name] == zones
    assert not FormatCatalog(detects=False).detected([name])


def test_a_format_of_json_needs_all_its_members():
    members = builtins()["nextcloud"].members
    assert FormatCatalog().of_members(set(members)).name == "nextcloud"
    assert has_member_marker(set(members))
    assert FormatCatalog().of_members(set(members[:-1])) is None
    assert not has_member_marker(set(members[:-1]))


@pytest.mark.parametrize("name", ["redis", "gin", "odoo"])
@pytest.mark.parametrize(
    ("keys", "with_detection", "without"),
    [
        (None, True, False),
        ({}, True, True),
        ({"services": ("shop",)}, True, False),
        ({"pattern": ("<a> <b>",)}, False, False),
    ],
)
def test_a_mark_applies_unless_detection_is_off_or_another_format_has_its_name(name, keys, with_detection, without):
    """A table without `services` confirms the format, which is then no guess."""
    tables = {} if keys is None else {name: FormatDescription(**keys)}
    text = builtins()[name].examples[0].text
    assert (name in FormatCatalog(tables).marked(text)) == with_detection
    assert (name in FormatCatalog(tables, detects=False).marked(text)) == without


@pytest.mark.sampled
@pytest.mark.parametrize("name", builtins())
def test_a_table_without_a_pattern_changes_the_built_in_format_of_its_name(name):
    changed = catalog(name, time="%d/%m/%Y %H:%M", time_field="at", level_field="grade").named(name).description
    assert (builtins()[name].pattern, builtins()[name].regexp) == (changed.pattern, changed.regexp)
    assert "grade" == changed.level_field


def test_a_continuation_may_have_a_prefix_and_colours():
    nlog = FormatCatalog().named("nlog")
    assert nlog.continues_record("2025-11-04T08:00:00Z web shop[1]: \x1b[31m[v4.0] failed")
    assert not nlog.continues_record("up [v4.0]")


def test_colours_hide_no_mark():
    text = builtins()["redis"].examples[0].text.replace(" ", "\x1b[0m ")
    assert FormatCatalog().automatic_fit(text, Timestamps()).format.name == "redis"


def test_django_gives_every_failed_request_its_level_and_its_path():
    django, python = map(FormatCatalog().named, ("django", "python"))
    for status in (status for status in HTTPStatus if status >= 400):
        line = f"{status.phrase}: /pay"
        values = django.fit(line, Timestamps()).values
        assert django.level_for(values["level"]) == ("error" if status >= 500 else "warn")
        assert values["path"] == "/pay"
        assert django.fit(f"ERROR {TIME},000 log {line}", Timestamps()).values["path"] == "/pay"
        assert python.fit(f"ERROR:django.request:{line}", Timestamps()).values["path"] == "/pay"
        is_marked = "django" in FormatCatalog().marked(line)
        assert is_marked == (status.phrase not in ("Conflict", "Gone", "Locked"))


@pytest.mark.parametrize("task", ["send-mail", "shop:mail/größe"])
@pytest.mark.parametrize(
    "message",
    [
        "Task {}[4f-1c] received",
        "Task {}[order:7] ignored",
        "Task accepted: {}[4f-1c] pid:7",
        "Discarding revoked task: {}[4f-1c]",
        "Hard time limit (30s) exceeded for {}[4f-1c]",
        "Scheduler: Sending due task every day ({})",
        "{}[4f-1c]: no address",
    ],
)
def test_a_task_of_celery_may_have_any_name(message, task):
    line = f"[{TIME},000: INFO/MainProcess] {message.format(task)}"
    assert FormatCatalog().automatic_fit(line, Timestamps()).values["task"] == task
