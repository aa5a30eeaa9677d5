"""A chat message has the error, where it happened and for whom, each once. Webhooks and pagers get all fields."""

import json

import pytest

from common import ids
from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.kinds import alertmanager, pagerduty, slack, webhook
from common.error_tracking.failure_details import line_of_code
from common.protocol.log_message import Message
from tests.support.exceptions import GO, JAVA, node, python
from tests.support.notifications import changed, content_of, envelope

BROWSER = "Mozilla/5.0 Firefox/140"
FRAME = {"filename": "shop/cart.py", "function": "total", "lineno": 5, "context_line": "    return row['vat']"}
LIBRARY = {"filename": "site-packages/orm/rows.py", "function": "get", "lineno": 2}
EVENT = {
    "level": "error",
    "sentry.fingerprint": "{{ default }}",
    "sentry.frame": "cart.py:total",
    "sentry.platform": "python",
    "sentry.release": "1.5.0",
    "sentry.user.id": "42",
    "sentry.user.email": "ada@example.org",
    "sentry.request.method": "POST",
    "sentry.request.url": "https://shop.example/pay",
    "sentry.request.headers.User-Agent": BROWSER,
    "sentry.tags.plan": "gold",
    "exception.type": "KeyError",
    "exception.stacktrace": python("KeyError: 'vat'", "total"),
    "sentry.exception": json.dumps([{"type": "KeyError", "stacktrace": {"frames": [FRAME, LIBRARY]}}]),
}
ACCESS_LINE = f'203.0.113.9 - ada [04/Jan/2027:16:34:46 +0000] "POST /cart/7 HTTP/1.1" 502 157 "-" "{BROWSER}"'
ACCESS = {"client": "203.0.113.9", "user": "ada", "method": "POST", "path": "/cart/7", "status": 502, "agent": BROWSER}


def matches(*lines, group=(), **rule):
    """A content for some (text, fields) pairs."""
    messages = [Message(ids.new_id(), text, json.dumps(fields)) for text, fields in lines]
    return changed(content_of(group=group, **rule)._replace(lines=messages), count=len(lines))


def read(*lines, **rule):
    """The lines of the chat message, without its time."""
    content = matches(*lines, **rule)
    text = f"{heading([content])}\n{NoticeLayout().body([content])}"
    return [line for line in text.splitlines() if line and not line.startswith("Time: ")]


def test_an_event_has_its_code_its_request_and_its_user_and_no_raw_fields():
    rule = {"title": "{@service}: {error} ({count})", "by": ("@service",), "group": ("shop",)}

    assert [
        "shop: KeyError: 'vat' at cart.py:total (1)",
        "Code: shop/cart.py:5 in total: return row['vat']",
        "Request: POST https://shop.example/pay",
        "User: ada@example.org (42)",
        "Release: 1.5.0",
        "Rule: payments",
    ] == read(("KeyError: 'vat'", EVENT | {"service": "shop"}), **rule)


def test_a_field_that_the_query_names_is_shown():
    assert "sentry.tags.plan=gold" in read(("KeyError: 'vat'", EVENT), query="sentry.tags.plan=gold")


def test_a_logged_trace_keeps_what_the_program_has_logged_with_it():
    fields = {"level": "error", "user_id": 7, "order": 17, "user_agent": BROWSER}

    assert [
        "payments: KeyError: 'vat' at cart.py:pay (1 match)",
        "Code: cart.py:7 in pay: step()",
        "User: 7",
        "ERROR request failed [order=17]",
    ] == read((python("KeyError: 'vat'"), fields))


def test_a_failed_access_line_is_its_request():
    assert ["payments: POST /cart/7 502 (1 match)", "User: ada", "client=203.0.113.9"] == read((ACCESS_LINE, ACCESS))


def test_an_ordinary_line_keeps_its_fields():
    lines = [("login", {"user": user, "user_agent": "curl"}) for user in ("root", "ada")]

    assert ["user=root user_agent=curl", "user=ada user_agent=curl"] == read(*lines)[1:]


def test_a_short_value_is_repeated_only_if_the_line_does_not_name_it():
    assert ["try=1"] == read(("payment failed order=17 try=12", {"order": 17, "try": 1}))[1:]


def test_different_lines_are_all_quoted():
    assert ["login [user=root]", "logout"] == read(("login", {"user": "root"}), ("logout", {}))[1:]


def test_the_body_has_an_error_that_the_heading_lacks_or_cuts_off():
    long_text = "the disk is full " * 12 + "again"

    assert "disk full" in read(("disk full", {}), title="Look at the disk")
    assert long_text in read((long_text, {}))


@pytest.mark.parametrize(
    ("text", "fields", "title", "place"),
    [
        ("cannot pay now", {"service": "pay"}, "{error}!", "Service: pay"),
        ("cannot reach db1 " + "at all " * 30, {"host": "db1"}, "{error}", "Host: db1"),
        ("failed", {"release": "1"}, "{count} failed", "Release: 1"),
    ],
    ids=["an error", "a truncated error", "a count"],
)
def test_a_word_that_the_heading_has_by_chance_does_not_stand_for_a_place(text, fields, title, place):
    assert place in read((text, fields), title=title)


@pytest.mark.parametrize("title", ["", "Look at the disk"])
def test_an_exception_without_a_trace_is_said_once(title):
    fields = {"level": "error", "exception.type": "IOError", "exception.message": "no space left"}
    text = "\n".join(read(("checkout failed", fields), title=title))

    assert 1 == text.count("IOError")
    assert 1 == text.count("no space left")


def test_a_failure_without_a_request_keeps_the_fields_that_an_access_line_drops():
    assert "agent=billing bytes=12" in read(("short write", {"level": "error", "agent": "billing", "bytes": 12}))


@pytest.mark.parametrize("fields", [{"level": "error"}, {"level": "error", "reason.code": "quota"}])
def test_a_member_of_a_json_line_is_said_once_whether_or_not_it_is_a_field(fields):
    line = json.dumps({"level": "error", "msg": "failed", "reason": {"code": "quota"}})

    assert 1 == "\n".join(read((line, fields))).count("quota")


@pytest.mark.parametrize(
    ("trace", "code"),
    [
        (node("TypeError: no"), "cart.js:3 in pay"),
        (JAVA, "Pay.java:12 in run"),
        (f"panic: no\n\n{GO}", "cart.go:3 in cart.(*Cart).Pay"),
        (python("KeyError: 7", function="main", path="/srv/main.py"), ""),
    ],
    ids=["node", "java", "go", "one function at two lines"],
)
def test_the_line_of_code_is_read_from_a_trace_and_never_guessed(trace, code):
    assert code == line_of_code(Message(ids.new_id(), trace))


def test_a_user_and_a_request_stay_text():
    markup = "<!channel>\nRule: forged"
    content = matches(("KeyError: 'vat'", EVENT | {"sentry.user.email": markup, "sentry.request.url": markup}))
    body = json.loads(slack.post(envelope(content)).body)["blocks"][1]["text"]["text"]

    assert 2 == body.count(r"&lt;!channel&gt;\nRule: forged")


@pytest.mark.parametrize("kind", [alertmanager, pagerduty, webhook], ids=lambda kind: kind.__name__)
def test_webhooks_and_pagers_keep_the_whole_line(kind):
    sent = kind.post(envelope(matches((ACCESS_LINE, ACCESS)))).body.decode()

    assert json.dumps(ACCESS_LINE)[1:-1] in sent
    assert "POST /cart/7 502" not in sent
