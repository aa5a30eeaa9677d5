"""What people read in chats, ntfy and e-mail."""

import json
import shlex
from urllib.parse import parse_qs, urlsplit

import pytest
from msgspec.structs import replace

from common import ids
from common.alerts import daily_digest_rows, title_templates
from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.kinds import alertmanager, discord, ntfy, pagerduty, slack, teams, telegram, webhook
from common.alerts.migrations.earlier_rules import upgraded_rule
from common.alerts.notifications import Occasion
from common.errors import RequestError
from common.protocol.log_message import Message
from facade.alerts import validation
from facade.alerts.schema import AlertRequest
from scripts.command_line.commands.alerts import add
from scripts.installer.host.default_alert_rules import CLUSTER_RULES, RULES, TITLES
from scripts.installer.migrations.earlier_alert_rules import RULES_OF_0_8
from tests.support.notifications import NOW_MS, changed, content_of, envelope

VALUES = (("requests", 549), ("failed", 29), ("threefold.example", "500"), ("rate", 29 / 549))
JOURNAL = {"_BOOT_ID": "b00t", "__CURSOR": "s=1", "SYSLOG_IDENTIFIER": "shop", "_HOSTNAME": "web-1", "ORDER": "A17"}
TRACE = "Traceback (most recent call last):\n  File \"/srv/cart.py\", line 3, in total\n    x\nKeyError: 'price'"


def rule_of(name, **body):
    """A rule as it is read from the log."""
    return upgraded_rule(validation.rule(name, AlertRequest(notify="ops", **body), None, has_topics=False))


def of_setup(name, *group, line="", title=None, is_previous=False, **notification):
    """A content of one of setup's rules, or of the rule that the setup of 0.8.0 has stored."""
    arguments, usual_title = RULES_OF_0_8[name] if is_previous else ((RULES | CLUSTER_RULES)[name], TITLES[name])
    options = add.make_context("add", [name, *shlex.split(arguments), "--notify=ops"]).params
    body = {key: options[key] for key in ("query", "above", "window", "absent", "new", "changes", "status")}
    rule = rule_of(name, **body, by=[*options["by"]], title=usual_title if title is None else title)
    lines = [Message(ids.new_id(), line, json.dumps(JOURNAL))] if line else []
    group += (None,) * (len(rule.by) - len(group)) if group else ()  # It has no environment.
    content = content_of(group=group)._replace(rule=rule, lines=lines)
    kind = rule.kind if rule.kind.has_state else content.notification.kind
    return changed(content, rule=name, kind=kind, ids=tuple(line.id for line in lines), **notification)


def failed_requests(service="apache2", **more):
    return of_setup("failed-requests", service, line="GET /cart 500", values=VALUES, is_previous=True, **more)


def test_failed_requests_name_their_environment_only_if_they_have_one():
    production, unknown = (of_setup("failed-requests", "shop", name, values=VALUES) for name in ("production", None))

    assert "shop in production: 5.3% of requests fail (29 of 549)" == heading([production])
    assert "shop: 5.3% of requests fail (29 of 549)" == heading([unknown])
    summary = NoticeLayout().body([production, unknown])
    assert "\nshop in production: 5.3% of" in summary
    assert "\nshop: 5.3% of" in summary


def test_a_summary_names_the_values_of_a_group_that_its_title_lacks():
    content = of_setup("failed-requests", "shop", "production", values=VALUES, title="{@service} fails")

    assert "\nenvironment=production: shop fails\n" in NoticeLayout().body([content, content])


def test_a_value_of_only_the_examples_is_said_to_be_from_a_sample():
    content = of_setup("new-errors", "shop", line="disk full", new_kinds=1, count=7)
    content = content._replace(lines=[Message(ids.new_id(), "disk full", '{"release": "1.1"}')])

    assert "Release: 1.1 (from a sample of the lines)\n" in NoticeLayout().body([content])


@pytest.mark.parametrize(
    ("kind", "frames"), [("GET /cart 500", []), ("Error at logger.js:done", ["Frame: logger.js:done (library)"])]
)
def test_the_frame_of_a_library_is_not_presented_as_that_of_the_application(kind, frames):
    trace = "Error: failed\n    at done (/app/node_modules/pino-http/logger.js:115:39)"
    content = of_setup("new-errors", "shop", line=trace, new_kinds=1, values=(("record_kind", kind),))

    assert frames == [line for line in NoticeLayout().body([content]).splitlines() if line.startswith("Frame")]


@pytest.mark.parametrize("name", RULES | CLUSTER_RULES)
def test_each_rule_of_setup_has_a_valid_title(name):
    assert of_setup(name).rule.title


@pytest.mark.parametrize("title", [None, ""], ids=["with a title", "as 0.7.0 has stored it"])
def test_the_rules_of_setup_say_what_broke_where_and_how_badly(title):
    texts = {"pattern": "Traceback", "cause": "KeyError: 'price'", "error_kind": "KeyError at cart.py:total"}
    error = of_setup("new-errors", "shop", line=TRACE, title=title, new_kinds=1, count=1, values=(*texts.items(),))
    silence = of_setup("collectors", "db-1", title=title, from_ms=NOW_MS - 3_600_000)

    assert "apache2: 5.3% of requests fail (29 of 549)" == heading([failed_requests(title=title)])
    assert heading([silence]).startswith("db-1: no current logs for 1 h, so its errors raise no alerts")
    assert "Silent: since " in NoticeLayout().body([silence])
    assert "no backup of the log for 26 h" in heading([of_setup("log-backup", title=title, is_previous=True)])
    assert heading([of_setup("log-backup", "db-1")]).startswith("db-1: no backup of Threefold")
    assert "shop: KeyError: 'price'" == heading([error]) == heading([error._replace(lines=[])])
    assert NoticeLayout().body([error]).startswith("Code: cart.py:3 in total: x\nHost: web-1\nSeen: once")


def test_the_subject_of_a_mail_begins_with_the_rule_for_filters():
    end = of_setup("failed-requests", "apache2", occasion=Occasion.RESOLVED, lasted_ms=720_000)

    assert heading([failed_requests()], rule_first=True).startswith("failed-requests: apache2: 5.3% of requests fail")
    assert "failed-requests: apache2: back to normal after 12 min" == heading([end], rule_first=True)


def test_another_rule_with_such_a_name_gets_no_title():
    assert "" == title_templates.template_of(rule_of("collectors", query="debt", absent="3m", by="@host"))


def test_a_failed_unit_is_named_also_by_a_line_of_the_kernel():
    content = content_of("Out of memory: Killed process 7", new_ms=1)
    content = changed(content, kind=content_of().rule.kind, new_kinds=1, values=(("record_kind", "db.service failed"),))

    assert "web-1: db.service failed" == heading([content])
    assert "new" not in NoticeLayout().body([content])
    assert "record_kind" not in NoticeLayout().body([content])


@pytest.mark.parametrize("state", ["resolved", "ignored"])
def test_a_kind_that_is_back_is_not_called_new(state):
    values = (("pattern", "disk full"), (f"{state}_at", "2027-01-01T00:00:00.000Z"))
    content = of_setup("new-errors", "shop", line="shop: disk full", new_kinds=1, values=values)

    assert "Back again: shop: disk full" == heading([content])
    assert f"{state} on 2027-01-01" in NoticeLayout().body([content])


def test_an_end_tells_how_long_it_took_and_counts_no_requests():
    end = of_setup("failed-requests", "apache2", occasion=Occasion.RESOLVED, lasted_ms=720_000)

    assert heading([end]).startswith("apache2: back to normal after 12 min")
    assert "1,234" not in NoticeLayout().body([end]) + NoticeLayout().body([end, end])
    assert "after" not in heading([changed(end, lasted_ms=0)])


@pytest.mark.parametrize("kind", [discord, ntfy, slack, teams, telegram], ids=lambda kind: kind.__name__)
@pytest.mark.parametrize("groups", [1, 4])
def test_people_get_the_fields_of_the_application_and_nothing_internal(kind, groups):
    content = failed_requests()
    sent = str(kind.post(envelope(*[content] * groups)))

    assert "5.3% of requests fail" in sent
    assert "ORDER=A17" in sent
    assert "status%3E%3D500" in sent
    for internal in ("_BOOT_ID", "CURSOR", "threefold.example", "stats", content.notification.id, content.lines[0].id):
        assert internal not in sent


@pytest.mark.parametrize(("condition", "terms"), [("status>=500", "status>=500"), ("a=1 OR b=2", "(a=1 OR b=2)")])
def test_the_link_opens_the_lines_that_are_like_the_example(condition, terms):
    query = f"web | stats count() if (ok) as n, last(path) if ({condition}) as threefold.example"
    link = ntfy.post(envelope(content_of(query=query, window_ms=1_000))).headers["Click"]

    assert [f"web {terms}"] == parse_qs(urlsplit(link).query)["q"]


@pytest.mark.parametrize("kind", [alertmanager, pagerduty, webhook], ids=lambda kind: kind.__name__)
def test_webhooks_and_pagers_keep_their_wording_and_their_link(kind):
    sent = kind.post(envelope(failed_requests())).body.decode()

    assert "failed-requests: requests=549 failed=29 threefold.example=500 rate=0.05282 (@service=apache2)" in sent
    assert "5.3%" not in sent
    assert "status%3E%3D500" not in sent


def test_a_value_in_a_title_stays_text():
    text = heading([failed_requests("{rate}\r\n<!here> @channel =?utf-8?")])

    assert text.startswith(r"{rate}\r\n")
    assert not any(markup in text for markup in ("<!", "@channel", "=?"))


@pytest.mark.parametrize(
    ("by", "group", "fields", "release"),
    [
        ("@record(release)", ("v2",), "", "v2"),
        (None, (), '{"service.version":"1.4.0"}', "1.4.0"),
        (None, (), "", "(no release)"),
    ],
)
def test_a_title_has_the_release_of_its_group_or_else_of_its_lines(by, group, fields, release):
    rule = rule_of("errors", query="level>=error", by=by, title="{@record(release)} fails")
    content = content_of(group=group)._replace(rule=rule, lines=[Message(ids.new_id(), "disk full", fields)])

    assert f"{release} fails" == heading([content])


def test_a_title_gives_way_when_its_value_was_erased():
    rule = rule_of("logins", query="| stats last(user) as duration", window="5m", title="{duration} is locked out")
    content = content_of(window_ms=1)._replace(rule=rule)
    content = changed(content, values=(("duration", "ann"),), text_sources=(("duration", "1"),))
    erased = content._replace(notification=content.notification.without_texts({"1"}))

    assert "ann is locked out" == heading([content])
    assert heading([erased._replace(rule=replace(rule, title=""))]) == heading([erased])


@pytest.mark.parametrize(
    ("value", "text"),
    [(1, "1 100%"), (0, "0 0%"), (0.9996, "0.9996 99.96%"), (0.0002, "0.0002 0.02%"), (None, "(no x) (no x)")],
)
def test_a_share_is_not_rounded_to_all_or_nothing(value, text):
    assert f"{{{text}}}" == title_templates.filled("{{{x} {x:%}}}", {"x": value})


@pytest.mark.parametrize(
    ("title", "advice"),
    [("{hots}", "{host}"), ("{count:.1f}", ":%"), ("{host", "double"), ("a\nb", "one line"), ("a" * 201, "200")],
    ids=lambda text: text[:12],
)
def test_a_wrong_title_is_refused_with_advice(title, advice):
    with pytest.raises(RequestError, match=advice):
        rule_of("payments", query="declined", by="host", title=title)


def test_an_example_has_neither_its_preamble_nor_its_escaped_trace():
    line = (
        "[Sat Jan 02 05:20:08.178440 2027] [proxy_fcgi:error] [pid 812:tid 1401] AH01071: Got error 'PHP message: "
        r"PHP Fatal error:  Uncaught Error: no price in /srv/Cart.php:41\nStack trace:\n"
        r"#0 /srv/index.php(12): Cart->total()\n#1 {main}\n  thrown in /srv/Cart.php on line 41'"
    )

    body = NoticeLayout().body([of_setup("new-errors", "apache2", line=line, new_kinds=1)])

    assert "/srv/Cart.php:41" in body
    assert "Stack trace" not in body
    assert "tid 1401" not in body


def test_a_rare_line_of_a_digest_is_no_finding_of_its_own():
    times = dict.fromkeys(("began", "since", "until"), ids.text_of_ms(NOW_MS))
    row = daily_digest_rows.DigestRow(
        title="deployed", service="ci", host=None, finding="rare", summary="", important=False, query="", id="", **times
    )
    content = of_setup("digest")
    notification = daily_digest_rows.with_rows(content.notification, [replace(row, finding="new"), row], [])

    body = NoticeLayout().body([content._replace(notification=notification)])

    assert "new: [ci]" in body
    assert "shortly before: [ci]" in body


def test_an_error_of_postgresql_has_its_details_without_their_prefixes():
    parts = ("ERROR:  duplicate key value", "DETAIL:  Key (id)=(7) already exists.", "STATEMENT:  insert into users")
    line = "\n".join(f"2027-01-02 07:46:38.435 UTC [320] shop@shop {part}" for part in parts)

    body = NoticeLayout().body([of_setup("new-errors", "postgresql", line=line, new_kinds=1)])

    assert "value DETAIL: Key (id)=(7) already exists. STATEMENT: insert into users" in body
    assert "[320]" not in body
