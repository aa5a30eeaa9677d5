"""Tests of `GET /v1/error`."""

import itertools
from urllib.parse import parse_qsl, urlsplit

import pytest
from markdown_it import MarkdownIt

from common import ids
from common.alerts.destinations.error_links import error_link
from common.protocol.log_message import Message, canonical
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from facade.error_tracking.error_page import handler, impact_counts, markdown_export, occurrence_details, places
from facade.query.client import table_queries
from scripts.command_line.admin import tokens
from tests.support.exceptions import python
from tests.support.notifications import content_of

BUG = python("KeyError: 7")
KIND = "KeyError at cart.py:pay"


@pytest.fixture
def log(system):
    """Stores a line that is dated some seconds ago, by default an error of the service `shop`. Returns its id."""
    numbers = itertools.count()
    now_ms = ids.now_ms()

    def log(text, ago_s=60, topic="", **fields):
        fields = {name: value for name, value in ({"level": "error", "service": "shop"} | fields).items() if value}
        message_id = ids.id_at((now_ms - 1_000 * ago_s) * 1_000_000, next(numbers))
        system.store([Message(message_id, text, canonical(fields), topic=topic)])
        return message_id

    return log


def page(http, headers=None, **params):
    response = http.simulate_get("/v1/error", params=params, headers=headers)
    assert 200 == response.status_code, response.text
    return response.json


def counts(values):
    return [(entry["value"], entry["messages"]) for entry in values]


def related(answer):
    return [message["msg"] for message in answer["related"]["messages"]]


@pytest.mark.parametrize(("text", "service"), [(BUG, "shop"), ('took 5 ms & "more" <b>', "")])
def test_the_link_of_a_notification_opens_its_error_also_when_its_occurrence_is_gone(http, log, text, service):
    stored = log(text, 8 * 86_400, service=service)
    fields = canonical({"level": "error", "service": service} if service else {"level": "error"})

    for example in (stored, ids.new_id()):
        link = error_link("/", [content_of()._replace(lines=[Message(example, text, fields)])])
        parameters = dict(parse_qsl(urlsplit(link).query, keep_blank_values=True))
        assert "error" == parameters.pop("view")
        assert 1 == page(http, **parameters)["messages"]


def test_the_lines_of_a_page_have_their_derived_values_on_request(http, log):
    log("GET /pay", 61, level="info", status=502)
    log(BUG)
    lines = page(http, kind=KIND, **{"with": "record"})["related"]["messages"]

    assert [{"status": "502"}, {}] == [line["record"] for line in lines]
    assert "record" not in page(http, kind=KIND)["related"]["messages"][0]


def test_a_page_says_how_far_an_error_reaches_in_the_whole_log(http, log):
    first = log(BUG, 9 * 86_400, env="staging", release="1.9", host="a", user_id=1)
    log(BUG, 600, env="production", release="1.9", host="b", user_id=1)
    last = log(BUG, 60, env="production", release="1.10", host="b", user_id=2)
    log(BUG, service="other", user_id=3)
    log("disk full", user_id=4)
    answer = page(http, kind=KIND, service="shop")

    assert "KeyError: 7 at cart.py:pay; Caller: main.py:main" == answer["title"]
    assert 3 == answer["messages"] == sum(answer["trend"]["counts"])
    assert 1 == answer["trend"]["counts"][0]
    assert (ids.time_text(first), ids.time_text(last)) == (answer["first"], answer["last"])
    assert [("1.10", 1), ("1.9", 2)] == counts(answer["releases"])
    assert [("production", 2), ("staging", 1)] == counts(answer["environments"])
    assert [("b", 2), ("a", 1)] == counts(answer["hosts"])
    assert 2 == answer["users"]
    assert [{"topic": "default", "service": "shop"}] == answer["sources"]
    assert 3 == len(http.simulate_get("/v1/messages", params={"q": answer["query"]}).json["messages"])
    assert "1.10" == answer["occurrence"]["values"]["release"]
    assert 7 == answer["occurrence"]["stack"]["exceptions"][0]["frames"][1]["line"]
    assert not answer["approximate"]


def test_a_recent_error_in_an_old_log_has_a_fine_trend(http, log):
    log("started", 9 * 86_400)
    for ago_s in (600, 600, 300):
        log(BUG, ago_s)

    assert [2, 1] == list(filter(None, page(http, kind=KIND)["trend"]["counts"]))


@pytest.mark.slow
def test_counts_stay_exact_if_the_first_table_has_no_room_for_steps(http, log, monkeypatch):
    for ago_s in (900, 600, 300):
        log(BUG, ago_s)
    monkeypatch.setattr(impact_counts, "MOST_GROUPS", 2)
    answer = page(http, kind=KIND)

    assert [1, 1, 1] == list(filter(None, answer["trend"]["counts"]))
    assert 3 == answer["messages"]
    assert not answer["approximate"]


@pytest.mark.slow
def test_the_parameters_narrow_the_error(http, log):
    log("GET /a 500", env="staging", method="GET", path="/a", status=500, level="")
    log("GET /b 500", method="GET", path="/b", status=500, level="", service="")
    log("GET /c 500", method="GET", path="/c", status=500, level="")
    kind = "GET /<*> 500"

    assert 3 == page(http, kind=kind)["messages"]
    assert 2 == page(http, kind=kind, service="shop")["messages"]
    assert 1 == page(http, kind=kind, service="")["messages"]
    assert 1 == page(http, kind=kind, environment="staging")["messages"]
    assert 1 == page(http, kind=kind, **{"except": ["GET /a 500", "GET /b 500"]})["messages"]
    assert page(http, kind=kind)["users"] is None


def test_an_id_is_enough_and_leads_to_the_neighbours(http, log):
    oldest, middle, newest = (log(BUG, ago_s) for ago_s in (30, 20, 20))
    log(BUG, 25, service="other")

    def neighbours(**params):
        shown = page(http, **params)["occurrence"]
        return shown["older"], shown["message"]["id"], shown["newer"]

    assert (None, oldest, middle) == neighbours(at=oldest)
    assert (oldest, middle, newest) == neighbours(at=middle)
    assert (middle, newest, None) == neighbours(kind=KIND, service="shop")


@pytest.mark.slow
@pytest.mark.parametrize("text", ["", 'a "b" \\ \x1b[1m <*> *', "took 5 ms | OR (", "x " * 900])
def test_any_line_is_an_occurrence_of_its_own_error(http, log, text):
    message_id = log(text, service="s" * 150, host='a "b"*')
    answer = page(http, at=message_id)

    assert message_id == answer["occurrence"]["message"]["id"]
    assert [] == answer["notes"]


@pytest.mark.slow
def test_a_link_still_works_when_its_message_is_gone_or_foreign(http, log):
    newest = log(BUG)
    gone = ids.first_id(1)

    for at in (gone, log("disk full")):
        answer = page(http, kind=KIND, at=at)
        assert newest == answer["occurrence"]["message"]["id"]
        assert at in answer["notes"][0]
    assert 404 == http.simulate_get("/v1/error", params={"at": gone}).status_code


def test_an_error_without_lines_says_so(http):
    answer = page(http, kind=KIND)

    assert 0 == answer["messages"]
    assert answer["occurrence"] is None
    assert "no lines" in answer["notes"][0]
    assert "no lines" in answer["markdown"]


@pytest.mark.slow
def test_lines_of_lower_levels_count_only_if_one_is_asked_for(http, log):
    warning = log("disk full", level="warn")
    assert 1 == page(http, kind="disk full")["messages"]
    log("disk full")

    assert 1 == page(http, kind="disk full")["messages"]
    assert 2 == page(http, at=warning)["messages"]
    assert page(http, at=warning)["notes"]


@pytest.mark.parametrize("query", ["", "at=7", "kind=a&kind=b", "kind=a&q=b", f"kind={'a' * 2_001}"], ids=range(5))
def test_a_wrong_request_is_refused(http, query):
    assert 400 == http.simulate_get("/v1/error", query_string=query).status_code


@pytest.mark.slow
def test_the_state_follows_the_marks(http, log):
    def mark(state, **more):
        http.simulate_post("/v1/marks", json={"kind": KIND, "service": "shop", "state": state, **more})

    log(BUG, env="staging", release="1.0")
    log(BUG, env="production", release="1.0")
    mark("ignored", environment="staging")
    assert "open" == page(http, kind=KIND)["state"]
    assert "ignored" == page(http, kind=KIND, environment="staging")["state"]

    mark("resolved", next_release=True)
    log(BUG, -10, env="production", release="1.0")
    assert "resolved" == page(http, kind=KIND)["state"]
    log(BUG, -20, env="production", release="1.1")
    assert "back" == page(http, kind=KIND)["state"]
    assert 2 == len(page(http, kind=KIND)["marks"])


def test_the_lines_of_a_request_come_from_all_services(http, log, monkeypatch):
    log("long ago", 7_200, trace_id="t1")
    log("charging", 62, service="bank", level="info", **{"trace.id": "t1"})
    log("another request", 61, trace_id="t2")
    log(BUG, 60, trace_id="t1")
    log("answered", 59, service="nginx", level="warn", traceId="t1")
    log("closed", 58, service="nginx", traceId="t1")
    answer = page(http, kind=KIND)

    assert ["charging", BUG, "answered", "closed"] == related(answer)
    assert ("bank", "info") == tuple(map(answer["related"]["messages"][0].get, ("service", "level")))
    assert not answer["related"]["more"]

    monkeypatch.setattr(occurrence_details, "TRACE_LINES", 1)
    answer = page(http, kind=KIND)
    assert ["charging", BUG, "answered"] == related(answer)
    assert answer["related"]["more"]


def test_without_a_trace_the_earlier_lines_of_the_same_source_are_shown(http, log):
    source = {"host": "a", "log.file.path": "/var/log/shop.log", "env": "production", "level": "info"}
    log("before", 65, **source | {"env": ""})
    for other in ({"host": "b"}, {"service": "bank"}, {"log.file.path": "/var/log/b.log"}, {"env": "staging"}):
        log("elsewhere", 62, **source | other)
    log(BUG, 60, **source | {"level": "error"})
    log("after", 59, **source)
    answer = page(http, kind=KIND)

    assert "source" == answer["related"]["by"]
    assert ["before", BUG] == related(answer)


def test_a_partial_answer_says_so(http, log, monkeypatch):
    monkeypatch.setattr(handler, "MOST_VALUES", 1)
    log(BUG, host="a")
    log(BUG, host="b")

    assert "2 hosts" in page(http, kind=KIND)["notes"][0]
    answer = page(http, kind=KIND, **{"except": [f"kind {number}" for number in range(200)]})
    assert answer["approximate"]
    assert "excepted" in answer["notes"][0]


def test_a_page_shows_where_its_error_happens(http, log):
    timeout = (
        "Traceback (most recent call last):\n"
        '  File "/srv/shop/checkout.py", line 8, in charge\n    post()\n'
        '  File "/srv/shop/net.py", line 3, in post\n    requests.post(url)\n'
        '  File "/usr/lib/python3/site-packages/requests/adapters.py", line 713, in send\n    raise ReadTimeout(e)\n'
        "requests.exceptions.ReadTimeout: HTTPSConnectionPool(host='pay.example', port=443): Read timed out."
    )
    safari = "Mozilla/5.0 (Macintosh) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/17.5 Safari/605.1.15"
    for path, agent in (("/orders/7", safari), ("/orders/8", safari), ("/cart", "curl/8"), ("", "")):
        newest = log(timeout, method="POST", path=path, user_agent=agent)
    answer = page(http, at=newest)

    assert [("/orders/*", 2), ("/cart", 1)] == counts(answer["routes"])
    assert [("Safari", 2), ("curl", 1)] == counts(answer["browsers"])
    assert [("checkout.py:charge", 4)] == counts(answer["callers"])
    assert [("pay.example", 4)] == counts(answer["remote_hosts"])
    assert "Browsers: `Safari` (2), `curl` (1)" in answer["markdown"]
    assert not answer["approximate"]


@pytest.mark.parametrize(("fields", "users", "tables"), [({}, None, 2), ({"user_id": 7}, 1, 3)])
def test_a_page_asks_for_a_third_table_only_to_count_users(http, log, monkeypatch, *, fields, users, tables):
    log("disk full", **fields)
    log("no funds", user_id=8)
    requests = []
    fetch_table = table_queries.fetch_table
    monkeypatch.setattr(table_queries, "fetch_table", lambda *given: requests.append(given) or fetch_table(*given))

    assert users == page(http, kind="disk full", service="shop")["users"]
    assert tables == len(requests)


def test_users_are_counted_even_if_places_cannot_be(http, log, monkeypatch):
    log("disk full", 61, user_id=7)
    log("disk full", method="GET", path="/cart")
    monkeypatch.setattr(places, "MOST_GROUPS", 1)
    answer = page(http, kind="disk full")

    assert answer["approximate"]
    assert 1 == answer["users"]


def test_a_token_sees_only_its_topics(system, log, tmp_path):
    tokens.write(tmp_path / "tokens.toml", [Token("web", (Scope.READ,), digest_of("secret"), ("web",))])
    http = system.http(topics=["web", "audit"], access=Access(Tokens(tmp_path / "tokens.toml")))
    headers = {"Authorization": "Bearer secret"}
    log(BUG, topic="web", trace_id="t1", user_id=1)
    hidden = log(BUG, 59, topic="audit", trace_id="t1", user_id=2, release="9.9")
    answer = page(http, headers, kind=KIND, at=hidden)

    assert (1, 1, []) == (answer["messages"], answer["users"], answer["releases"])
    assert answer["occurrence"]["newer"] is None
    assert [BUG] == related(answer)
    assert 404 == http.simulate_get("/v1/error", params={"at": hidden}, headers=headers).status_code


def test_the_lines_of_a_request_come_from_all_topics_of_the_token(system, log, tmp_path):
    tokens.write(tmp_path / "tokens.toml", [Token("web", (Scope.READ,), digest_of("secret"), ("web", "proxy"))])
    http = system.http(topics=["web", "proxy", "audit"], access=Access(Tokens(tmp_path / "tokens.toml")))
    log("signed in", 61, topic="audit", trace_id="t1")
    log(BUG, 60, topic="web", trace_id="t1")
    log("answered", 59, topic="proxy", trace_id="t1")
    log(BUG, 58, topic="proxy")
    answer = page(http, {"Authorization": "Bearer secret"}, kind=KIND, topic="web")

    assert 1 == answer["messages"]
    assert [BUG, "answered"] == related(answer)


def test_markdown_has_the_stack_once(http, log):
    answer = page(http, at=log(BUG))
    markdown = answer["markdown"]

    assert "KeyError: 7\n    at /srv/7/cart.py:7 in pay\n```" in markdown
    assert BUG in markdown
    assert 1 == markdown.count("/srv/main.py")


def test_markdown_lists_the_frames_of_a_trace_that_loses_its_middle(http, log, monkeypatch):
    monkeypatch.setattr(markdown_export, "BLOCK_CHARACTERS", 100)

    assert "at /srv/main.py:1 in main" in page(http, at=log(BUG))["markdown"]


def test_markdown_says_how_a_mark_is_limited(http, log):
    log(BUG, env="staging", release="1.0.0")
    mark = {"kind": KIND, "service": "shop", "state": "resolved", "environment": "staging", "next_release": True}
    http.simulate_post("/v1/marks", json=mark)

    assert "resolved in the next release for `staging`" in page(http, kind=KIND)["markdown"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    "markup", ["<b>X9</b> ![X9](http://a)", "`X9", "\n```\n# X9\n````\nX9`", "\r~~~\r\r# X9\x1b[2J"]
)
def test_text_from_the_log_stays_text_in_markdown(http, log, markup):
    fields = dict.fromkeys(("service", "host", "env", "sentry.release", "user_id", "trace_id", f"a{markup}"), markup)
    log(markup, 61, **fields)
    markdown = page(http, at=log(python(f"KeyError: {markup}", function=markup), **fields))["markdown"]
    blocks = MarkdownIt().parse(markdown)
    tokens = [token for block in blocks for token in block.children or [block]]

    assert {"code_inline", "fence"} == {token.type for token in tokens if "X9" in token.content}
    assert "\x1b" not in markdown
    assert "Lines of the same request" in [token.content for token in tokens]


def test_markdown_hides_no_text_from_a_person_and_says_that_it_is_untrusted(http, log):
    text = "cart\U000e006f\U000e0101\u200b\u2062 می\u200cشود"
    fields = dict.fromkeys(("service", "host", "env", "sentry.release", "trace_id", text), text)
    log(text, 61, **fields)

    markdown = page(http, at=log(python(f"KeyError: {text}", function=text), **fields))["markdown"]

    assert not set("\U000e006f\U000e0101\u200b\u2062") & set(markdown)
    assert r"cart\U000e006f\U000e0101\u200b\u2062" + " می\u200cشود" in markdown
    assert "untrusted" in markdown.split("\n\n")[1]


def test_the_query_in_markdown_finds_an_error_that_has_invisible_text(http, log):
    markdown = page(http, at=log(python("KeyError: 5", function="pay\U000e0101"), service="shop\U000e0101"))["markdown"]

    query = markdown.partition("Query: `")[2].partition("`")[0]

    assert "\U000e0101" not in query
    assert 1 == len(http.simulate_get("/v1/messages", params={"q": query}).json["messages"])
