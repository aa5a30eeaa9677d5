"""What a program logs before an exception without a stack trace tells its errors apart."""

import itertools
import string

import pytest

from common.query.error_tracking import sentry_fields as names
from facade.query import message_patterns
from tests.support.facades.logged_copies import HOUR_S, Shop, counts

POOL = (
    "HTTPSConnectionPool(host='{host}', port=443): Max retries exceeded with url: /v1 (Caused by NewConnectionError('"
    "<urllib3.connection.HTTPSConnection object at 0x7f3a1c00>: Failed to establish a new connection: refused'))"
)
REFUSED = "java.net.ConnectException: Connection was refused"
KIND = "java.net.ConnectException - connection was refused"
WIDGET, CARD = "cannot load the widget", "cannot charge the card"
NAMES = ["".join(letters) + "son" for letters in itertools.product(string.ascii_lowercase[10:20], repeat=3)]


@pytest.fixture
def shop(system, http):
    return Shop(system, http)


def part(words):
    return f"{KIND}; Logged as: {words}"


@pytest.mark.parametrize("reason", [POOL, REFUSED, "TypeError: fetch failed", "KeyError: 'total'"])
@pytest.mark.parametrize("in_field", [False, True])
def test_ignoring_the_widget_does_not_hide_the_payments(shop, reason, in_field):
    def fail(words, host):
        error = reason.format(host=host)
        shop.log(
            -5, *[words] if in_field else [f"08:00:01 ERROR {words}: {error}"], **{"error": error} if in_field else {}
        )

    fail(WIDGET, "weather.example")
    [widget] = shop.rows()
    shop.mark("ignored", widget["kind"])
    fail(WIDGET, "weather.example")
    fail(CARD, "bank.example")

    [payment] = shop.rows()
    assert payment["title"].startswith(CARD)
    assert payment["kind"].endswith("; Host: bank.example") == (reason is POOL)
    assert shop.found('@record(remote_host) = "bank.example"') == (reason is POOL)
    assert shop.counts("hidden") == {widget["kind"]: 2}


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("cannot sync {0}: KeyError: 'total'", "KeyError: total; Logged as: cannot sync <*>"),
        ("{0}: KeyError: 'total'", "KeyError: total; Logged as: <*>"),
        ("cannot sync {0}: SyncError: no such group {0}", "SyncError - no such group <*>; Logged as: cannot sync <*>"),
    ],
)
def test_a_thousand_names_are_one_row_with_one_mark(shop, http, text, kind):
    for name in NAMES:
        shop.log(-5, text.format(name))
    assert counts(http) == {kind: 1_000}

    shop.mark("ignored", kind)
    shop.log(-4, text.format("zoe"))
    assert shop.counts() == {}


def test_a_long_message_does_not_merge_different_places(shop):
    places = [WIDGET, CARD, "cannot send the mail", "cannot count the stock"]
    for words in places:
        shop.log(-5, f"{words}: {REFUSED} by the other side of the line")

    assert len(shop.rows()) == len(places)


@pytest.mark.parametrize("words", ["", " ".join(["cannot reconcile outstanding customer payments"] * 6) + ": "])
def test_a_very_long_kind_is_listed(shop, words):
    name = "com.example.billing.gateway." * 4 + "AuthorizationException"
    message = "connection refused to https://payments.bank.example/pay" + " because the other side was busy" * 12
    shop.log(-5, f"{words}{name}: {message}")

    [row] = shop.rows()
    assert row["kind"].endswith(words.removesuffix(": ") or "; Host: payments.bank.example")


@pytest.mark.parametrize("ignored", [KIND, part(WIDGET)])
def test_marks_apply_if_the_kinds_are_counted_without_their_words(shop, monkeypatch, ignored):
    """That is how a node of 0.11.0 counts them, and how a facade of that release reads the reply of a later node."""
    for words in (WIDGET, CARD):
        shop.log(-5, f"{words}: {REFUSED}")
    shop.mark("ignored", ignored)
    monkeypatch.setattr(message_patterns, "_forms_with_words", lambda reply: reply.forms)

    assert [*shop.counts()] == ([] if ignored == KIND else [KIND])


def test_an_exception_without_words_is_a_row_of_its_own(shop, http):
    for text in (f"2026-11-24 08:00:00,123 [ERROR] {REFUSED}", REFUSED, f"{CARD}: {REFUSED}"):
        shop.log(-5, text)
    assert counts(http) == {KIND: 2, part(CARD): 1}
    assert shop.found(f'@record(kind) = "{KIND}"') == 3

    shop.mark("ignored", KIND)
    shop.log(-4, f"{WIDGET}: {REFUSED}")
    assert counts(http) == {part(CARD): 1, part(WIDGET): 1}


def test_a_mark_and_a_note_on_the_exception_reach_its_words(shop, http):
    shop.log(-5, f"{CARD}: {REFUSED}")
    http.simulate_post("/v1/notes", json={"kind": KIND, "service": "shop", "text": "mine"})
    shop.mark("ignored", KIND)

    [row] = shop.rows("hidden")
    assert [note["text"] for note in row["error_notes"]] == ["mine"]


@pytest.mark.parametrize("reason", [REFUSED, POOL.format(host="bank.example"), "KeyError: 'total'"])
def test_a_copy_joins_the_event_with_its_words_and_no_other(shop, reason):
    shop.send(-5, text=f"{CARD}: {reason}", **{names.PLATFORM: "python"})
    shop.log(-4.5, f"08:00:01 ERROR shop.billing {CARD}: {reason}")
    shop.log(-4, f"08:00:01 ERROR shop.weather {WIDGET}: {reason}")

    assert {CARD in kind: count for kind, count in shop.counts().items()} == {True: 2, False: 1}


@pytest.mark.parametrize("reason", [REFUSED, "KeyError: 'total'"])
def test_a_copy_with_words_joins_an_event_without_any(shop, reason):
    shop.send(-5, text=reason, **{names.STACKTRACE: reason})
    shop.log(-4.5, f"{CARD}: {reason}")

    assert [*shop.counts().values()] == [2]


def test_an_event_without_words_does_not_join_the_lines_of_different_places(shop):
    shop.send(-5, text=REFUSED, **{names.STACKTRACE: REFUSED})
    for words in (WIDGET, CARD):
        shop.log(-4.5, f"{words}: {REFUSED}")
    assert shop.counts() == {KIND: 1, part(WIDGET): 1, part(CARD): 1}


def test_copies_that_differ_only_in_a_name_join_their_events_without_words(shop):
    for name in NAMES[:12]:
        shop.send(-5, text=REFUSED, **{names.STACKTRACE: REFUSED})
        shop.log(-4.5, f"cannot sync {name}: {REFUSED}")
    assert shop.counts() == {KIND: 24}


def test_a_copy_has_the_environment_of_an_event_that_the_search_does_not_match(shop):
    shop.send(-5, environment="staging", text=f"{CARD}: {REFUSED}", **{names.PLATFORM: "java"})
    shop.log(-4.5, f"shop.billing {CARD}: {REFUSED}")
    shop.mark("ignored", KIND, environment="staging")

    assert shop.counts("hidden", q="billing") == {part(CARD): 1}


def test_changes_do_not_show_a_copy_as_the_trigger_of_its_error(shop, http):
    for hour in range(-30, 0):
        shop.log(hour * HOUR_S, "all is well", level="info")
    for at_s in range(-600, -594):
        shop.log(at_s, f"shop.billing: {CARD}: {REFUSED}")
        shop.send(at_s + 0.1, text=f"{CARD}: {REFUSED}", **{names.PLATFORM: "java"})
    for at_s in range(-590, -570):
        shop.crash(at_s)

    changes = http.simulate_get("/v1/changes").json["changes"]
    titles = [part["title"] for change in changes for part in (change, *change["also"], *change["preceded_by"])]
    assert [title for title in titles if CARD in title] == [f"{CARD}: {REFUSED}"]
