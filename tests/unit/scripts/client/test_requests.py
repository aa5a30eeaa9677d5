"""What each method of the client asks of a server, and what it makes of the response."""

import io
import json
import os
import ssl
from datetime import UTC, date, datetime, timedelta

import pytest
import urllib3

from scripts.client import Client, HintWarning, RefusedError, UnavailableError, messages
from scripts.client.alerts import SLOW_S
from scripts.client.client import URL
from scripts.client.comparisons import COMPARISON_TIMEOUT_S
from scripts.client.errors import BrokenStreamError
from scripts.command_line.commands.alerts import MEMBERS
from tests.unit.scripts.fakes import message_of, page_of, scripted_client

ID = message_of(1)["id"]
PATTERNS = {"patterns": [], "trend": {"from": "2026-01-01T00:00:00Z", "step_s": 1}, "more_patterns": False}
COMPARISON = {"findings": [], "against": "both", "range": None, "before": None, "more_findings": False, "notes": []}
SUMMARY = {"messages": 0, "approximate": False, "fields": [], "counts": [], "step": "all", "next": None}
ANYTHING = message_of(1) | PATTERNS | COMPARISON | SUMMARY | {"columns": [], "rows": [], "unknown": []}
ANYTHING |= {"alerts": [], "searches": [], "marks": [], "deliveries": [], "results": [], "erasures": []}
USES = {
    "send": lambda client: client.send("a"),
    "send_many": lambda client: client.send_many(["a"]),
    "store": lambda client: list(client.store([b"{}\n"], are_records=True)),
    "get": lambda client: client.get(ID),
    "erase": lambda client: client.erase(ID),
    "erase_ids": lambda client: client.erase_ids([ID]),
    "erasures": lambda client: list(client.erasures()),
    "count": Client.count,
    "table": lambda client: client.table("a"),
    "fields": Client.fields,
    "compare": Client.compare,
    "patterns": Client.patterns,
    "position": Client.position,
    "put_alert": lambda client: client.put_alert("a", "b", notify="c"),
    "preview_alert": lambda client: client.preview_alert("a", "b"),
    "alerts": Client.alerts,
    "alert": lambda client: client.alert("a"),
    "remove_alert": lambda client: client.remove_alert("a"),
    "mute_alert": lambda client: client.mute_alert("a", 1),
    "retire_alert": lambda client: client.retire_alert("a", {}),
    "test_alert": lambda client: client.test_alert("a"),
    "saved_searches": Client.saved_searches,
    "marks": Client.marks,
    "ignore_kind": lambda client: client.ignore_kind("no mta", service="cron"),
    "resolve_kind": lambda client: client.resolve_kind("no mta", service=None),
    "remove_mark": lambda client: client.remove_mark("0" * 16),
    "saved_search": lambda client: client.saved_search("a"),
    "remove_search": lambda client: client.remove_search("a"),
}


def test_every_request_of_a_client_names_its_topic():
    for name, use in USES.items():
        client, requests = scripted_client(ANYTHING)
        use(client.in_topic("audit"))
        assert "audit" == requests[0].query.get("topic"), name


def test_a_client_for_a_topic_leaves_its_original_as_it_was():
    client, requests = scripted_client(ANYTHING, topic="web")
    client.in_topic("audit")
    client.send("a")
    assert "web" == requests[0].query["topic"]


@pytest.mark.parametrize("topic", ["", [], ["audit", ""]])
def test_an_empty_topic_does_not_select_another_one(topic):
    with pytest.raises(ValueError, match="needs a name"):
        scripted_client()[0].in_topic(topic)


@pytest.mark.parametrize(
    ("method", "options", "expected"),
    [
        ("fields", {"name": "host", "top": 3}, {"name": "host", "top": "3"}),
        (
            "compare",
            {"against": "others", "top": 3},
            {"against": "others", "top": "3", "by": "kind", "bookkeeping": "false"},
        ),
        ("patterns", {"new_since": "5m", "top": 3}, {"new_since": "5m", "top": "3", "by": "kind"}),
        ("count", {"group": "a,b", "top": 3, "step": "1h"}, {"group": "a,b", "top": "3", "step": "1h"}),
        (
            "count",
            {"of": "n", "bins": 4, "percentiles": [50, 99.9], "sort": "max", "tz": "UTC"},
            {"of": "n", "bins": "4", "percentiles": "50,99.9", "sort": "max", "tz": "UTC", "step": "all"},
        ),
    ],
)
def test_a_summary_has_the_query_the_range_and_its_options(method, options, expected):
    client, requests = scripted_client(ANYTHING)
    getattr(client, method)("a", since="2h", until="1h", **options)
    assert {"q": "a", "from": "2h", "to": "1h"} | expected == requests[0].query


def test_a_message_keeps_the_key_of_its_caller_and_an_argument_overrides_a_field():
    client, requests = scripted_client(ANYTHING)
    client.send("a", key="order-7", fields={"host": "a", "n": 1}, n=2)
    assert {"msg": "a", "key": "order-7", "fields": {"host": "a", "n": 2}} == json.loads(requests[0].body)


def test_a_number_that_json_lacks_is_sent_as_text():
    assert {"ratio": "nan"} == json.loads(messages.message_line("key", "a", {"ratio": float("nan")}))["fields"]


def test_a_batch_ends_when_it_has_a_mebibyte():
    half = b"x" * (messages.BATCH_BYTES // 2)
    assert [2, 2, 1] == [len(body) // len(half) for body in messages.batches([half] * 5)]


def test_read_may_begin_with_the_newest_and_takes_dates_and_ages():
    client, requests = scripted_client(page_of())
    list(client.read(newest_first=True, since=date(2026, 1, 2), until=timedelta(days=1)))
    query = requests[0].query
    assert "desc" == query["order"]
    assert query["from"].startswith("2026-01-02T00:00:00")
    assert 1 == (datetime.now(UTC) - datetime.fromisoformat(query["to"])).days


def test_reading_by_position_tells_of_a_gap_once_and_keeps_to_its_limit():
    told, lines = [], [message_of(1), *[message_of(number) | {"truncated": True} for number in (2, 3, 4)]]
    client, requests = scripted_client(lines, on_truncated=lambda: told.append("gap"))
    results = client.read("a", position="p1.0", limit=3)
    assert ["1", "2", "3"] == [message.text for message in results]
    assert {"q": "a", "position": "p1.0"} == requests[0].query
    assert ["gap"] == told
    assert results.has_more()


def test_the_history_of_a_follower_leaves_out_all_that_its_stream_will_bring():
    """The first and the last message arrived while the history was read, and are on different pages."""
    arrived = page_of(1, following="p1.1", more=True), page_of(3, following="p1.2")
    client, _ = scripted_client(page_of(following="p1.0"), page_of(3), page_of(1, 2, 3), *arrived, KeyboardInterrupt())
    followed = client.follow(after=message_of(0)["id"])
    assert "2" == next(followed).text
    with pytest.raises(KeyboardInterrupt):  # stands for the wait for the stream
        next(followed)


def test_the_history_of_a_follower_remembers_an_arrival_that_belongs_to_a_later_page(monkeypatch):
    monkeypatch.setattr("scripts.client.client.PAGE_MESSAGES", 1)
    arrived, nothing_new = page_of(2, following="p1.1"), page_of(following="p1.1")
    pages = page_of(following="p1.0"), page_of(3), page_of(1, 2, 3), arrived, nothing_new, nothing_new
    client, _ = scripted_client(*pages)

    followed = client.follow(after=message_of(0)["id"])

    assert ["1", "3"] == [next(followed).text for _ in range(2)]


def test_the_sum_of_two_parts_with_exactly_the_top_values_has_no_more():
    parts = [{"step": "all", "counts": [{"time": "", "messages": 1, "by": {value: 1}}]} for value in "ab"]
    client, _ = scripted_client(parts[0] | {"next": ID}, parts[1] | {"next": None})
    [step] = client.count(by="host", top=2).steps
    assert not step.more_values
    assert step.rest is None


def test_an_erasure_whose_response_breaks_is_incomplete():
    client, _ = scripted_client(BrokenStreamError("reset"))
    with pytest.raises(UnavailableError, match="incomplete"):
        client.erase_matching("a", confirm=True)


def test_a_token_without_topics_is_not_limited_to_none():
    client, requests = scripted_client({})
    client.add_token("ci", ["read"])
    assert json.loads(requests[0].body)["topics"] is None


class Parts(io.RawIOBase):
    """The body of a response that arrives in parts. A part that is an error is raised."""

    def __init__(self, *parts):
        self._parts = list(parts)

    def read1(self, _size=-1):
        part = self._parts.pop(0) if self._parts else b""
        if isinstance(part, Exception):
            raise part
        return part

    read = read1


@pytest.fixture
def network(monkeypatch):
    """Takes the place of urllib3. Each request gets the next of `outcomes`, and leaves its options in `requests`."""

    class Network:
        def __init__(self):
            self.outcomes, self.requests = [], []

        def request(self, _method, url, **options):
            self.requests.append(options | {"url": url})
            outcome = self.outcomes.pop(0)
            if isinstance(outcome, Exception):
                raise outcome
            return outcome

        def answer(self, *documents):
            self.outcomes += [urllib3.HTTPResponse(json.dumps(document).encode(), {}, 200) for document in documents]

        def stream(self, *parts, kind="application/x-ndjson"):
            self.outcomes.append(
                urllib3.HTTPResponse(Parts(*parts), {"Content-Type": kind}, 200, preload_content=False)
            )

    made = Network()
    monkeypatch.setattr("urllib.request.getproxies", dict)
    monkeypatch.setattr(urllib3, "PoolManager", lambda **_: made)
    return made


LINE = json.dumps(message_of(1)).encode() + b"\n"


def test_a_line_that_arrives_in_parts_is_one_message_and_a_broken_response_is_an_error(network):
    network.stream(LINE[:9], LINE[9:] + LINE[:9], ConnectionResetError())
    results = Client("server").read(position="")
    assert "1" == next(results).text
    with pytest.raises(UnavailableError, match="incomplete"):
        next(results)


def test_a_response_that_is_no_stream_is_not_taken_for_an_empty_one(network):
    network.stream(b"{}", kind="text/html")
    with pytest.raises(UnavailableError, match="not a stream"):
        list(Client("server", retry_s=0).read(position=""))


def test_a_follower_resumes_at_its_last_position_when_its_connection_breaks(network):
    network.stream(b"id: p1.1\r\ndata: " + LINE + b"\r\n", ConnectionResetError(), kind="text/event-stream")
    network.stream(b"id: p1.2\ndata: " + LINE + b"\n", kind="text/event-stream")
    pauses_s = []
    followed = Client("server", sleep=pauses_s.append).follow(position="p1.0")
    assert ["p1.1", "p1.2"] == [next(followed).position for _ in range(2)]
    assert ["p1.0", "p1.1"] == [request["url"].partition("position=")[2] for request in network.requests]
    assert [0.2] == pauses_s


@pytest.mark.parametrize(
    ("error", "may_be_stored"),
    [
        (urllib3.exceptions.ConnectTimeoutError("timeout"), False),
        (urllib3.exceptions.ReadTimeoutError(None, "/", "timeout"), True),
        (urllib3.exceptions.ProtocolError("reset"), True),
    ],
    ids=["no connection", "no answer", "reset"],
)
def test_a_message_is_certainly_not_stored_only_if_there_was_no_connection(network, error, may_be_stored):
    network.outcomes.append(error)
    with pytest.raises(UnavailableError) as raised:
        Client("server", retry_s=0).send("a")
    assert may_be_stored == raised.value.may_be_stored


@pytest.mark.parametrize(
    ("url", "token", "header"),
    [("server", None, "Bearer of-the-machine"), ("server", "", None), ("a:b@server", "given", "Bearer given")],
)
def test_a_given_token_takes_precedence_even_if_it_is_empty(network, monkeypatch, url, token, header):
    monkeypatch.setenv("FACADE_TOKEN", "of-the-machine")
    network.answer({})
    Client(url, token).cluster()
    assert header == network.requests[0]["headers"].get("Authorization")


@pytest.mark.parametrize(
    ("url", "is_allowed", "has_proxy"), [("localhost:1", True, True), ("localhost:1", False, False), ("", True, False)]
)
def test_a_local_proxy_applies_to_loopback_only_if_it_may_and_never_to_the_default(
    monkeypatch, url, is_allowed, has_proxy
):
    monkeypatch.delenv("FACADE_URL", raising=False)
    monkeypatch.setattr("urllib.request.getproxies", lambda: {"http": "127.0.0.1:3128"})
    monkeypatch.setattr("urllib.request.proxy_bypass", lambda _host: False)
    assert has_proxy == ("proxy" in repr(Client(url, proxy_loopback=is_allowed)))


def test_a_redirect_is_not_followed_and_a_fork_does_not_share_connections(network, monkeypatch):
    pools = []
    monkeypatch.setattr(urllib3, "PoolManager", lambda **_: pools.append("new") or network)
    network.answer({}, {}, {})
    client = Client("server")
    client.cluster()
    client.cluster()
    with monkeypatch.context() as forked:
        forked.setattr(os, "getpid", lambda: 0)
        client.cluster()
    assert 2 == len(pools)
    assert network.requests[0]["redirect"] is False


def test_a_later_attempt_that_stores_nothing_does_not_undo_the_doubt_of_an_earlier_one(network):
    network.outcomes = [urllib3.HTTPResponse(b"{}", {}, status) for status in (502, 503, 401)]
    with pytest.raises(RefusedError) as raised:
        Client(["a", "b", "c"]).send("text")
    assert raised.value.may_be_stored


def test_one_request_may_do_without_retries_and_still_has_the_results_of_a_failed_batch(network):
    network.outcomes = [urllib3.HTTPResponse(b'{"results": [{"id": "stored"}]}', {}, 503)]
    results = Client("server", sleep=pytest.fail).store([b"{}\n"], retry_s=0)
    assert {"id": "stored"} == next(results)
    with pytest.raises(UnavailableError):
        next(results)


def test_the_certificates_of_the_environment_apply_only_to_https(monkeypatch, tmp_path):
    monkeypatch.setattr("urllib.request.getproxies", dict)
    monkeypatch.setenv("FACADE_CA_FILE", str(tmp_path / "absent.pem"))
    Client("http://server")
    with pytest.raises(ValueError, match=r"absent\.pem"):
        Client("https://server")


def test_each_member_of_a_rule_and_of_a_table_query_is_sent_under_its_name():
    rule = {name: name for name in MEMBERS if name not in ("query", "for")}
    client, requests = scripted_client({}, ANYTHING)
    client.put_alert("a", "query", for_="for", **rule)
    client.table("q", since="from", until="to", step="step", tz="tz")
    assert rule | {"query": "query", "for": "for"} == json.loads(requests[0].body)
    assert {name: name for name in ("q", "from", "to", "step", "tz")} == json.loads(requests[1].body)


def test_the_history_of_a_follower_has_its_query_and_ends_at_the_newest_message_of_its_start():
    client, requests = scripted_client(
        page_of(following="p1.0"), page_of(1), page_of(1, 2), page_of(following="p1.0"), KeyboardInterrupt()
    )
    followed = client.follow("error", after=message_of(0)["id"])
    assert "1" == next(followed).text
    with pytest.raises(KeyboardInterrupt):  # stands for the wait for the stream
        next(followed)
    assert ["error"] * 3 == [request.query["q"] for request in requests[2:]]


def test_a_follower_may_start_at_the_beginning_and_a_heartbeat_repeats_no_message(network):
    second = json.dumps(message_of(2)).encode()
    network.stream(b"id: p1.1\ndata: " + LINE + b"\n: alive\n\ndata: " + second + b"\n\n", kind="text/event-stream")
    followed = Client("server").follow(position="")
    assert ["1", "2"] == [next(followed).text for _ in range(2)]
    assert network.requests[0]["url"].endswith("position=")


def test_the_limit_covers_all_pages_and_fields_may_be_zero_or_false():
    client, requests = scripted_client(page_of(1, following=ID), page_of(2, 3))
    list(client.read(limit=3, n=0, ok=False, absent=None))
    assert {"limit": "2", "after": ID, "field.n": "0", "field.ok": "false"} == requests[1].query


def test_context_has_the_order_of_its_search():
    client, _ = scripted_client(page_of(2), page_of(3), page_of(1))
    assert ["3", "2", "1"] == [message.text for message in client.read(newest_first=True, context_lines=1)]


@pytest.mark.parametrize(("step", "hint"), [({"stats": {"sum": 1}}, "odd"), ({}, "")])
def test_the_hint_of_a_later_part_counts_only_if_that_has_numbers(step, hint):
    plain = {"time": "", "messages": 1}
    parts = {"counts": [plain], "next": ID}, {"counts": [plain | step], "next": None, "hint": "odd", "step": "all"}
    assert hint == scripted_client(*parts)[0].count(of="took").hint


def test_a_sum_is_approximate_if_one_of_its_parts_is():
    step = {"time": "", "messages": 1, "by": {"a": 1}}
    parts = {"counts": [step], "next": ID}, {"counts": [step | {"approximate": True}], "next": None, "step": "all"}
    assert scripted_client(*parts)[0].count(by="host").steps[0].approximate


@pytest.mark.parametrize(
    ("use", "timeout_s"),
    [
        (Client.fields, 15),
        (Client.count, 60),
        (Client.patterns, 60),
        (Client.compare, COMPARISON_TIMEOUT_S),
        (USES["table"], 3_600),
        (USES["erase_ids"], 600),
        (USES["preview_alert"], SLOW_S),
        (lambda client: client.preview_erasure("a"), 600),
    ],
)
def test_a_slow_request_waits_longer_for_its_response_but_not_for_its_connection(network, use, timeout_s):
    network.answer(ANYTHING)
    use(Client("server"))
    assert timeout_s == network.requests[0]["timeout"].read_timeout
    assert 15 == network.requests[0]["timeout"].connect_timeout


def test_an_erasure_waits_for_its_count_and_reports_each_state(network):
    network.stream(b'{"erased": 1, "messages": 3}\n{"state": "complete", "erased": 3, "messages": 3}\n')
    states = []
    Client("server").erase_matching("a", confirm=True, on_progress=lambda done, total: states.append(f"{done}/{total}"))
    assert ["1/3", "3/3"] == states
    assert 600 == network.requests[0]["timeout"].read_timeout


def test_a_refusal_is_no_stream_whatever_its_content_type(network):
    body, headers = io.BytesIO(b'{"message": "no"}'), {"Content-Type": "application/x-ndjson"}
    network.outcomes.append(urllib3.HTTPResponse(body, headers, 403, preload_content=False))
    with pytest.raises(RefusedError, match="403: no"):
        Client("server").erase_matching("a", confirm=True)


def test_a_success_without_json_is_no_refusal_and_its_error_names_the_server(network):
    network.outcomes.append(urllib3.HTTPResponse(b"<html>", {}, 200))
    with pytest.raises(UnavailableError, match=r"^http://server: 200") as raised:
        Client("server", retry_s=0).send("a")
    assert raised.value.may_be_stored


def test_the_next_batch_of_a_list_is_encoded_while_the_server_stores_one(network):
    class Value:
        def __str__(self):
            encoded.append(len(network.requests))
            return "value"

    def request(_method, _url, *, body, headers, **_options):
        network.requests.append(b"".join(body))
        assert str(len(network.requests[-1])) == headers["Content-Length"]
        answered.append(len(encoded))
        return urllib3.HTTPResponse(json.dumps({"results": [{"id": len(answered)}]}).encode(), {}, 200)

    encoded, answered, network.request = [], [], request
    sent = Client("server").send_many(["a"] * 1_001 + [("b", {"value": Value()})])
    assert [1, 2] == [result.id for result in sent]
    assert answered[0] > 0


@pytest.mark.parametrize(
    ("reason", "advice"), [("WRONG_VERSION_NUMBER", True), ("DECRYPTION_FAILED_OR_BAD_RECORD_MAC", False)]
)
def test_only_a_port_without_tls_gets_the_advice_to_use_http_and_has_stored_nothing(network, reason, advice):
    cause = ssl.SSLError()
    cause.reason = reason
    network.outcomes.append(urllib3.exceptions.SSLError(cause))
    with pytest.raises(UnavailableError) as raised:
        Client("server", retry_s=0).send("a")
    assert advice == ("use http://" in str(raised.value))
    assert advice != raised.value.may_be_stored


@pytest.mark.parametrize("is_proxy", [False, True])
def test_a_proxy_that_refuses_the_connection_is_not_taken_for_a_stopped_server(network, is_proxy):
    error = urllib3.exceptions.NewConnectionError(None, "failed")
    error.__cause__ = ConnectionRefusedError("refused")
    network.outcomes.append(urllib3.exceptions.ProxyError("proxy", error) if is_proxy else error)
    with pytest.raises(UnavailableError, match="refused") as raised:
        Client("server", retry_s=0).cluster()
    assert is_proxy != ("still starting" in str(raised.value))


@pytest.mark.parametrize(
    ("options", "variable", "url"),
    [
        ({"url": "a"}, "b", "http://a"),
        ({}, "b", "http://b"),
        ({}, "", URL),
        ({"urls": "a,b http://c@d"}, "", "http://a"),
    ],
)
def test_the_url_is_the_given_one_or_that_of_the_environment_or_the_default(
    network, monkeypatch, options, variable, url
):
    monkeypatch.setenv("FACADE_URL", variable)
    network.answer({"topics": [{"name": "default"}, {"name": "audit"}]})
    assert ["default", "audit"] == Client(**options).topics()
    assert f"{url}/v1/topics" == network.requests[0]["url"]


@pytest.mark.parametrize(
    ("options", "reason"),
    [({"urls": "http://a#b"}, "expected a URL"), ({"urls": ","}, "give the URL"), ({"token": "é"}, "ASCII")],
)
def test_a_client_is_not_made_with_an_unusable_url_or_token(options, reason):
    with pytest.raises(ValueError, match=reason):
        Client(**{"urls": "server"} | options)


def test_the_proxy_for_all_schemes_applies_unless_there_is_one_for_the_scheme(monkeypatch):
    monkeypatch.setattr("urllib.request.getproxies", lambda: {"all": "general:3128", "https": "special:3128"})
    monkeypatch.setattr("urllib.request.proxy_bypass", lambda _host: False)
    assert "general" in repr(Client("http://server"))
    assert "special" in repr(Client("https://server"))


def test_a_page_tells_of_a_gap_only_if_it_has_one():
    gaps = []
    client, _ = scripted_client(page_of(), page_of(truncated=True), on_truncated=lambda: gaps.append("gap"))
    client.page_since("p1.0", {})
    assert [] == gaps
    client.page_since("p1.0", {})
    assert ["gap"] == gaps


@pytest.mark.parametrize(
    ("page", "options", "warned"),
    [
        (page_of(), {"q": "a"}, 1),
        (page_of(), {"host": "a"}, 0),
        (page_of(1), {"q": "a"}, 0),
        (page_of(), {"q": "a", "limit": 0}, 0),
    ],
)
def test_a_field_named_q_gets_a_warning_only_if_nothing_was_found(recwarn, page, options, warned):
    list(scripted_client(page)[0].read(**options))
    assert warned == len([warning for warning in recwarn if warning.category is HintWarning])


def test_the_hint_of_the_server_is_the_only_warning_and_points_at_the_caller():
    with pytest.warns(HintWarning) as warned:
        list(scripted_client(page_of(hint="odd"))[0].read("a", q="b"))
    assert ["odd"] == [str(warning.message) for warning in warned]
    assert __file__ == warned[0].filename


def test_a_last_page_with_a_message_beyond_the_limit_is_more():
    results = scripted_client(page_of(1, following=ID), page_of(2))[0].read(limit=1)
    list(results)
    assert results.has_more()


def test_a_preview_sends_the_argument_for_under_its_name_in_the_rule():
    client, requests = scripted_client({})
    client.preview_alert("a", "x", for_="5m")
    assert {"query": "x", "for": "5m"} == json.loads(requests[0].body)


def test_a_search_without_a_name_is_refused():
    with pytest.raises(ValueError, match="needs a name"):
        scripted_client()[0].remove_search("")
