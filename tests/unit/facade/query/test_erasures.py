"""Tests of `/v1/erasures`, with nodes in memory."""

import itertools
import json
import re

import pytest
from falcon import testing
from msgspec.structs import replace
from structlog.testing import capture_logs

from common import ids
from common.errors import Cause, UnavailableError
from common.protocol.log_message import Message, canonical
from common.protocol.requests_and_replies import NOT_ERASABLE, Code, Failure, failure
from common.security.tokens import Scope, Token, TokenEntry, Tokens, digest_of
from facade.api import json_body
from facade.api.responses import StreamSemaphore
from facade.auth.access import Access
from facade.client.client import Client
from facade.greenlet_scheduler import CONNECTION_CLOSED
from facade.query.erasure import handlers as erasures
from facade.query.erasure import preview_matched_fields
from scripts.command_line.admin import tokens
from tests.support.facade import MemorySystem
from tests.support.memory_node import MemoryNode

NDJSON = {"Accept": "application/x-ndjson"}
BEGIN_MS = 1_767_225_600_000
LIMITS = {"root": None, "webmaster": ("web",)}


class Node(MemoryNode):
    """Protects the topic `audit`, and fails each batch once `tables.batches` are used up."""

    async def erase(self, request):
        """See MemoryNode."""
        if "audit" in (request.topics or ()):
            return failure(Code.INVALID, f"{NOT_ERASABLE} in the topic audit", Cause.NOT_ERASABLE)
        if request.ids and not next(self.tables.batches, False):
            return Failure(code=Code.STARTING, reason="not now")
        return await super().erase(request)


class Log:
    """A facade with tokens, and the nodes behind it."""

    def __init__(self, system, file):
        self.system = system
        self.http = system.http(access=Access(Tokens(file)), topics=("web", "audit"))
        self.allow_batches(100)

    def allow_batches(self, count):
        """Let nodes erase so many further batches."""
        self.system.tables.batches = iter([True] * count)

    def add(self, user, numbers, topic=""):
        """Store a message of a user for each of some milliseconds."""
        fields = canonical({"user": user})
        self.system.store([Message(ids.first_id(BEGIN_MS + n), f"line {n}", fields, topic=topic) for n in numbers])

    def post(self, token="root", headers=(), url="/v1/erasures", **body):  # noqa: S107
        """The response to a POST."""
        headers = {"Authorization": f"Bearer {token}", **dict(headers)}
        return self.http.simulate_post(url, headers=headers, json={"query": "user=ada"} | body)

    def get(self, url, token="root"):  # noqa: S107
        """The JSON of the response to a GET."""
        return self.http.simulate_get(url, headers={"Authorization": f"Bearer {token}"}).json

    def left(self):
        """The numbers of the messages that a read shows."""
        return [int(message["msg"].split()[1]) for message in self.get("/v1/messages?limit=1000")["messages"]]

    def records(self, token="root"):  # noqa: S107
        """The main properties of each record."""
        names = ("state", "token", "topics", "messages", "erased")
        return [tuple(map(record.get, names)) for record in self.get("/v1/erasures", token)["erasures"]]


@pytest.fixture
def log(tmp_path):
    """A log with ada's messages 1 to 4 in `default` and 5 to 7 in `web`, and bob's message 8."""
    file = tmp_path / "tokens.toml"
    tokens.write(file, [Token(name, (Scope.ADMIN,), digest_of(name), limit) for name, limit in LIMITS.items()])
    made = Log(MemorySystem(Node), file)
    made.add("ada", range(1, 5))
    made.add("ada", range(5, 8), "web")
    made.add("bob", [8])
    yield made
    made.system.scheduler.close()


ADDRESSES = {
    10: ("signup of ada@example.org", {"email": "ada@example.org"}),
    11: ("GET /in?email=ada%40example.org 200", {}),
    12: ("GET /users/Ada%40example.org 404", {}),
    13: ("GET /in?email=nada%40example.org 200", {}),
    14: ("GET /in?email=bob%2Bx%40example.net 200", {}),
    15: ("GET /in?email=bob+x%40example.net 200", {}),
}


@pytest.mark.parametrize(
    ("query", "plain", "encoded"),
    [
        ("ada@example.org", [10], [11, 12, 13]),
        ('"ADA@example.org" -404', [10], [11, 13]),
        ("email=ada@example.org", [10], [11, 12]),
        ('email = ("ada@example.org", eve@example.org)', [10], [11, 12]),
        ("email=*@example.org", [10], [11, 12, 13]),
        (r'msg~"\bada@example\.org"', [10], [11, 12]),
        ('> ada@example.org | extract "GET <path> <code>" | where code=404', [], [12]),
        ("bob+x@example.net", [], [14, 15]),
        ("signup -ada@example.org", [], []),
        ("eve@example.org", [], []),
        ("ada@example.org OR ada%40example.org", [10, 11, 12, 13], []),
    ],
)
def test_a_preview_counts_the_url_form_of_an_address_and_offers_a_query_for_both(log, query, plain, encoded):
    for number, (text, fields) in ADDRESSES.items():
        log.system.store([Message(ids.first_id(BEGIN_MS + number), f"line {number} {text}", canonical(fields))])
    before = set(log.left())

    preview = log.post(query=query).json
    offer = preview.get("url_encoded", {"messages": 0, "query": query})

    assert len(plain) == preview["messages"]
    assert len(encoded) == offer["messages"]
    assert "url_encoded" not in log.post(query=offer["query"]).json
    log.post(query=offer["query"], confirm=True)
    assert {*plain, *encoded} == before - set(log.left())


NUMBERED = {
    10: ("order 1001 paid", {}),
    11: ("order 41001 paid", {}),
    12: ("sent", {"order": "ORD1001"}),
    13: ("sent", {"order": "10010"}),
    14: ("sent", {"order": 1001}),
    15: ("sent", {"order": 41001}),
}


@pytest.mark.parametrize(
    ("query", "whole", "partial"),
    [
        ("1001", [10, 12, 14], [11, 13]),
        ("paid | where 1001", [10], [11]),
        ("100", [], [10, 11, 12, 13]),
        ("1001 NOT 41001", [10, 12, 14], [13]),
        ("paid NOT 1001", [11], []),
        ("*1001*", [10, 11, 12, 13, 14], []),
    ],
)
def test_an_erasure_of_a_number_spares_longer_ones_and_its_preview_counts_them(log, query, whole, partial):
    for number, (text, fields) in NUMBERED.items():
        log.system.store([Message(ids.first_id(BEGIN_MS + number), f"line {number} {text}", canonical(fields))])
    before = set(log.left())

    offer = log.post(query=query).json.get("partial", {"messages": 0, "query": query})
    assert len(partial) == offer["messages"]

    log.post(query=query, confirm=True, whole_numbers=True)
    assert set(whole) == before - set(log.left())
    log.post(query=offer["query"], confirm=True)
    assert {*whole, *partial} == before - set(log.left())


def test_a_preview_of_a_few_messages_does_not_search_for_them_again(log, monkeypatch):
    scans = []
    scan = Client.scan

    def counted_scan(client, request, *arguments, **options):
        scans.append(request)
        return scan(client, request, *arguments, **options)

    monkeypatch.setattr(Client, "scan", counted_scan)
    log.add("eve", [20])
    log.add("eve", [21, 22], "web")

    preview = log.post(query="user=eve").json

    assert [("default", 1), ("web", 2)] == [(topic["name"], topic["messages"]) for topic in preview["topics"]]
    assert 3 == len(scans)  # The others are for long entries and for the hint.


def test_a_preview_erases_nothing_and_its_confirmation_no_later_message(log):
    """The record has the token, the topics and the number, and appears in no read of messages."""
    preview = log.post().json
    assert [("default", 4), ("web", 3)] == [(topic["name"], topic["messages"]) for topic in preview["topics"]]
    assert 7 == preview["messages"]
    assert [f"line {n}" for n in (7, 6, 5, 4, 3)] == [m["msg"] for m in preview["sample"]]
    assert 8 == len(log.left())
    assert [] == log.records()
    log.add("ada", [9])

    done = log.post(confirm=preview["confirmation"]).json

    assert "complete" == done["state"]
    assert 7 == done["erased"]
    assert [8, 9] == log.left()
    assert [("complete", "root", ["default", "web"], 7, 7)] == log.records()


def test_a_confirmation_does_not_cover_another_request_or_a_backfill(log):
    """Neither does that of a preview without matches."""
    confirmation, of_nothing = log.post().json["confirmation"], log.post(query="user=eve").json["confirmation"]
    for other in ({"query": "user=*"}, {"topic": "web"}, {"from": "2020-01-01T00:00:00Z"}):
        assert 409 == log.post(confirm=confirmation, **other).status_code
    log.add("ada", [0])
    log.add("eve", [9])

    assert 409 == log.post(confirm=confirmation).status_code
    assert 0 == log.post(query="user=eve", confirm=of_nothing).json["erased"]
    assert list(range(10)) == log.left()


@pytest.mark.parametrize(
    ("request_", "left"),
    [
        ({"topic": "web"}, [1, 2, 3, 4, 8]),
        ({"topic": ["default"]}, [5, 6, 7, 8]),
        ({"url": "/v1/erasures?topic=web"}, [1, 2, 3, 4, 8]),
        ({"token": "webmaster"}, [1, 2, 3, 4, 8]),
        ({"from": ids.text_of_ms(BEGIN_MS + 2), "to": ids.text_of_ms(BEGIN_MS + 6)}, [1, 6, 7, 8]),
        ({"query": 'user=ada | extract "line <n>" | n>5'}, [1, 2, 3, 4, 5, 8]),
    ],
)
def test_topics_times_and_tokens_narrow_an_erasure(log, request_, left):
    """`true` confirms it without a preview."""
    assert 8 - len(left) == log.post(confirm=True, **request_).json["erased"]
    assert left == log.left()


def test_a_request_that_may_be_a_mistake_erases_nothing(log):
    """It is refused, and leaves no record."""
    mistakes = [
        *({"query": text} for text in ("", "  ", "*", '""', "-user=ada", "NOT secret", "user=ada OR -x", "user=(ada")),
        *({"topic": name} for name in ("", [], "nope", "_erasures", None)),
        *({"confirm": value} for value in ("true", "", 1)),
        {"q": "user=bob"},
        {"topics": "web"},
        {"from": ""},
        {"url": "/v1/erasures?to=1h"},
        {"token": "webmaster", "topic": "default"},
    ]
    for mistake in mistakes:
        assert 400 == log.post(**{"confirm": True} | mistake).status_code, mistake
    assert 8 == len(log.left())
    assert [] == log.records()


def test_a_broad_query_is_confirmed_by_its_preview(log):
    """The preview says that it is broad."""
    preview = log.post(query="-user=bob").json

    assert preview["broad"]
    assert 7 == log.post(query="-user=bob", confirm=preview["confirmation"]).json["erased"]


def test_a_match_in_a_protected_topic_refuses_the_whole_erasure(log):
    """The preview and the refusal name the way on."""
    log.add("ada", [9], "audit")
    preview, refused = log.post().json, log.post(confirm=True)

    assert {"name": "audit", "messages": 1, "erasable": False} in preview["topics"]
    assert "confirmation" not in preview
    assert 403 == refused.status_code
    assert preview["refusal"] == refused.json["detail"]
    assert 9 == len(log.left())
    assert "--topic default,web" in preview["refusal"]
    assert 7 == log.post(confirm=True, topic="default,web").json["erased"]
    assert [8, 9] == log.left()


def test_too_many_matches_are_refused(log, monkeypatch):
    """Nodes keep every erased id."""
    monkeypatch.setattr(erasures, "MOST_MESSAGES", 6)

    assert 400 == log.post(confirm=True).status_code
    assert 8 == len(log.left())


@pytest.mark.slow
def test_an_interrupted_erasure_says_so_is_on_record_and_can_be_repeated(log):
    """A JSON answer is then an error, and a stream ends without a line that says `complete`."""
    log.add("ada", range(10, 2_003))
    confirmation = log.post().json["confirmation"]
    log.allow_batches(1)
    failed = log.post(confirm=confirmation)
    assert 503 == failed.status_code
    assert "interrupted" == failed.json["state"]
    erased = failed.json["erased"]
    assert 0 < erased <= 1_000
    with pytest.raises(ConnectionAbortedError):
        log.post(confirm=confirmation, headers=NDJSON)
    log.allow_batches(100)

    lines = list(map(json.loads, log.post(confirm=confirmation, headers=NDJSON).text.splitlines()))

    rest = 2_000 - erased
    assert [("unfinished", 0), ("complete", rest)] == [
        (line["state"], line["erased"]) for line in (lines[0], lines[-1])
    ]
    assert [8] == log.left()
    expected = [("complete", rest, rest), ("interrupted", rest, 0), ("interrupted", 2_000, erased)]
    assert expected == [(state, *numbers) for state, _, _, *numbers in log.records()]


def test_a_limited_token_lists_only_erasures_within_its_topics(log):
    """An unlimited one gets all, in pages."""
    log.post(query="user=ada line=*", confirm=True)
    log.post(query='"line 4" OR "line 5"', confirm=True)
    log.post(topic="web", confirm=True)

    assert [("complete", "root", ["web"], 2, 2)] == log.records("webmaster")
    first = log.get("/v1/erasures?limit=2")
    second = log.get(f"/v1/erasures?after={first['next']}")
    assert [2, 2, 0] == [one["erased"] for one in first["erasures"] + second["erasures"]]
    assert second["next"] is None


@pytest.mark.slow
def test_no_log_line_or_record_has_the_query(log):
    """That also holds for a query with a syntax error."""
    with capture_logs() as lines:
        assert "position" in log.post(query='user=ada msg~"ada("').json
        log.post(confirm=True)

    assert lines
    assert not re.search(r"\bada\b", f"{lines} {log.get('/v1/erasures')}")  # a random id may have these digits


def test_a_facade_without_topics_does_not_take_the_topic_for_a_field(log):
    """No message has that field, so the query would spare none. Where topics are declared, a sample names each."""
    assert {"default"} == {message["topic"] for message in log.post(query="user=ada @topic!=web").json["sample"]}
    log.http = log.system.http()

    assert 400 == log.post(query="user=ada @topic!=web", confirm=True).status_code
    assert 0 == log.post(query='user=ada "@topic"=web').json["messages"]
    assert [*range(1, 9)] == log.left()


def test_erasures_by_id_are_listed_with_their_tokens(log):
    log.add("eve", [9_001, 9_002], "web")
    erased = {"webmaster": ids.first_id(BEGIN_MS + 9_001), "root": ids.first_id(BEGIN_MS + 9_002)}
    for token, message_id in erased.items():
        log.http.simulate_delete(f"/v1/messages/{message_id}", headers={"Authorization": f"Bearer {token}"})

    first = log.get("/v1/erasures?mode=id&limit=1")
    rest = log.get(f"/v1/erasures?mode=id&after={first['next']}")

    assert erased == {record["token"]: record["message"] for record in first["erasures"] + rest["erasures"]}
    assert rest == log.get("/v1/erasures?mode=id", "webmaster")
    assert [] == log.get("/v1/erasures")["erasures"]


ORDERS = [
    ("served", {"bytes": 4711}),
    ("charged 4711", {"order": 4711}),
    ("ERROR mailed", {"note": "order 4711", "level": "error"}),
    *[("packed", {"order": 4711, "box": 7})] * 6,
]


@pytest.fixture
def shop(log):
    """The oldest match of `4711` is no order, and is not in the sample."""
    messages = [Message(ids.first_id(BEGIN_MS + 10 + n), text, canonical(row)) for n, (text, row) in enumerate(ORDERS)]
    log.system.store(messages)
    return log


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("4711", [("order", 7), ("bytes", 1), ("msg", 1), ("note", 1)]),
        ("order=4711 -box=7", [("order", 1)]),
        ("(order=4711 box=8) OR charged OR (box=7 nothing)", [("msg", 1)]),
        ("-(-bytes>4000 OR box=7)", [("bytes", 1)]),
        ('level=error "level"=error', [('"level"', 1), ("level", 1)]),
        ("@topic=web user=a*", [("@topic", 3), ("user", 3)]),
        ('* | extract "charged <number>" | number=4711', [("msg", 1)]),
        ("-user=ada", []),
        ("nothing", []),
    ],
)
def test_a_preview_says_in_which_fields_the_query_matches(shop, query, expected):
    preview = shop.post(query=query).json

    assert [(field["name"], field["messages"]) for field in preview["fields"]] == expected
    assert preview["examined"] == preview["messages"]


def test_a_preview_says_if_it_has_examined_only_some_matches(shop, monkeypatch):
    monkeypatch.setattr(preview_matched_fields, "MOST_EXAMINED", 6)
    preview = shop.post(query="4711").json

    assert preview["fields"] == [{"name": "order", "messages": 6}]
    assert preview["examined"] == 6
    assert preview["messages"] == 9


def test_nothing_is_erased_if_more_than_at_most_match(log):
    """A preview announces the refusal, and a confirmation does not lift the limit."""
    assert "at most 6" in log.post(at_most=6).json["refusal"]
    for confirm in (True, log.post().json["confirmation"]):
        assert log.post(confirm=confirm, at_most=6).status_code == 409
    for wrong in (-1, "7", None):
        assert log.post(confirm=True, at_most=wrong).status_code == 400
    assert len(log.left()) == 8

    assert log.post(confirm=True, at_most=7).json["erased"] == 7
    assert log.left() == [8]


def erase_ids(log, numbers, token="root", **more):  # noqa: S107
    body = {"ids": [ids.first_id(BEGIN_MS + number) for number in numbers], **more}
    return log.http.simulate_post("/v1/erasures/ids", headers={"Authorization": f"Bearer {token}"}, json=body)


def test_a_list_of_ids_is_erased_and_recorded_within_the_topics_of_the_token(log):
    """An id of another topic is unknown, also once it is erased. A repeated request gets the same answer."""
    assert erase_ids(log, [1, 2, 2, 99]).json == {"erased": 2, "unknown": [ids.first_id(BEGIN_MS + 99)]}
    for _ in range(2):
        response = erase_ids(log, [1, 3, 5], "webmaster")
        assert response.json == {"erased": 1, "unknown": [ids.first_id(BEGIN_MS + n) for n in (1, 3)]}

    assert log.left() == [3, 4, 6, 7, 8]
    records = log.get("/v1/erasures?mode=id")["erasures"]
    recorded = {(record["token"], ids.time_ms(record["message"]) - BEGIN_MS) for record in records}
    assert recorded == {("root", 1), ("root", 2), ("webmaster", 5)}


def test_a_wrong_list_of_ids_erases_nothing(log):
    assert erase_ids(log, []).json == {"erased": 0, "unknown": []}
    assert erase_ids(log, range(1_001)).status_code == 400
    assert erase_ids(log, [1], confirm=False).status_code == 400
    assert erase_ids(log, [], ids=[ids.first_id(BEGIN_MS + 1), "4711"]).status_code == 400
    assert len(log.left()) == 8


@pytest.mark.slow
@pytest.mark.parametrize(("failures", "left"), [(2, [8]), (3, [*range(1, 9)])])
def test_a_page_is_tried_three_times_before_the_erasure_is_interrupted(log, monkeypatch, failures, left):
    attempts = itertools.count(1)
    erase_all = Client.erase_all

    def busy_at_first(client, message_ids, timing, **options):
        if message_ids and next(attempts) <= failures:
            raise UnavailableError("logging-service", "busy")
        return erase_all(client, message_ids, timing, **options)

    monkeypatch.setattr(Client, "erase_all", busy_at_first)
    log.post(confirm=True)
    (record,) = log.get("/v1/erasures")["erasures"]
    assert left == log.left()
    assert ("complete" if left == [8] else "interrupted") == record["state"]


def before_the_first_page(monkeypatch, action):
    """Run an action when an erasure has counted its matches, and is on record."""
    record_begin = erasures.erasure_records.record_begin

    def record_and_act(*arguments):
        record = record_begin(*arguments)
        action()
        return record

    monkeypatch.setattr(erasures.erasure_records, "record_begin", record_and_act)


def test_at_most_also_holds_for_a_message_that_arrives_during_the_erasure(log, monkeypatch):
    before_the_first_page(monkeypatch, lambda: log.add("ada", [0]))
    assert "interrupted" == log.post(confirm=True, at_most=7).json["state"]
    assert 9 == len(log.left())


def test_a_late_message_in_a_topic_that_was_not_checked_is_spared(log, monkeypatch):
    before_the_first_page(monkeypatch, lambda: log.add("ada", [0], "audit"))
    log.post(confirm=True)
    assert [0, 8] == log.left()


@pytest.mark.slow
def test_the_list_of_erasures_has_pages_with_the_newest_first(log):
    older, newer = (log.post(query=f"user={user}", confirm=True).json["id"] for user in ("ada", "bob"))
    first = log.get("/v1/erasures?limit=1")
    last = log.get(f"/v1/erasures?limit=1&after={first['next']}")
    assert [newer, older] == [record["id"] for record in first["erasures"] + last["erasures"]]
    assert last["next"] is None


@pytest.mark.slow
def test_an_erasure_gives_back_its_stream(log):
    for _ in range(5):  # one more than the facade has
        assert 200 == log.post(query="user=eve", confirm=True).status_code


def test_late_matches_stop_an_erasure_of_several_pages_at_the_confirmed_number(log, monkeypatch):
    confirmation = log.post().json["confirmation"]
    pages = erasures._pages_with_retries

    def one_message_a_page(*arguments):
        yield from (replace(page, entries=(entry,)) for page in pages(*arguments) for entry in page.entries)

    before_the_first_page(monkeypatch, lambda: log.add("ada", [0]))
    monkeypatch.setattr(erasures, "_pages_with_retries", one_message_a_page)

    assert log.post(confirm=confirmation).status_code == 409
    assert log.left() == [7, 8]


def state_of_the_erasure(log):
    (record,) = log.get("/v1/erasures")["erasures"]
    return record["state"]


def test_an_erasure_ends_when_its_token_is_revoked(log, tmp_path, monkeypatch):
    known = Tokens(tmp_path / "tokens.toml")
    log.http = log.system.http(access=Access(known), topics=("web", "audit"))
    revocation = TokenEntry(known.find("webmaster"), ids.new_id(), "root", is_revoked=True)
    before_the_first_page(monkeypatch, lambda: known.apply([revocation]))
    assert 503 == log.post("webmaster", confirm=True).status_code
    assert 8 == len(log.left())


def test_an_erasure_ends_when_its_client_has_left(log, monkeypatch):
    closed = log.system.scheduler.event()
    before_the_first_page(monkeypatch, closed.set)
    body = {"query": "user=ada", "confirm": True}
    log.system.http().simulate_post("/v1/erasures", json=body, extras={CONNECTION_CLOSED: closed})
    assert "interrupted" == state_of_the_erasure(log)
    assert 8 == len(log.left())


def unavailable(*_arguments):
    raise UnavailableError("logging-service", "busy")


def streamed_erasure(log):
    body = json.dumps({"query": "user=ada", "confirm": True})
    environ = testing.create_environ("/v1/erasures", method="POST", headers=NDJSON, body=body)
    return log.system.http().app(environ, testing.StartResponseMock())


def test_a_stream_of_progress_that_fails_says_why_and_breaks_off(log, monkeypatch):
    before_the_first_page(monkeypatch, lambda: monkeypatch.setattr(Client, "erase_all", unavailable))
    lines = streamed_erasure(log)
    assert "unfinished" == json.loads(next(lines))["state"]
    last = json.loads(next(lines))
    assert "interrupted" == last["state"]
    assert "repeat it" in last["reason"]
    with pytest.raises(ConnectionAbortedError):
        next(lines)


def test_an_erasure_is_unfinished_until_its_stream_is_closed(log):
    lines = streamed_erasure(log)
    assert "unfinished" == state_of_the_erasure(log)
    lines.close()
    assert "interrupted" == state_of_the_erasure(log)


@pytest.mark.parametrize(("failures", "state"), [(2, "complete"), (3, "interrupted")])
def test_the_search_of_an_erasure_is_tried_three_times(log, monkeypatch, failures, state):
    errors = [UnavailableError("logging-service", "busy")] * failures
    scan = erasures.DividedScan

    def busy_at_first(*arguments):
        if errors:
            raise errors.pop()
        return scan(*arguments)

    before_the_first_page(monkeypatch, lambda: monkeypatch.setattr(erasures, "DividedScan", busy_at_first))
    assert state == log.post(confirm=True).json["state"]


def test_a_high_at_most_does_not_widen_a_confirmation(log, monkeypatch):
    confirmation = log.post().json["confirmation"]
    before_the_first_page(monkeypatch, lambda: log.add("ada", [0]))
    assert 409 == log.post(confirm=confirmation, at_most=100).status_code


def test_a_confirmation_with_too_few_matches_is_refused_before_anything_is_recorded(log):
    confirmation = log.post().json["confirmation"]
    log.add("ada", [0])
    assert 409 == log.post(confirm=confirmation).status_code
    assert [] == log.records()


def test_a_confirmation_does_not_cover_another_end_of_the_range(log):
    assert 409 == log.post(confirm=log.post().json["confirmation"], to=ids.text_of_ms(BEGIN_MS + 3)).status_code


def test_an_erasure_is_refused_while_no_stream_is_free(log):
    log.http = log.system.http(StreamSemaphore(0))
    assert 503 == log.post(confirm=True).status_code
    assert 8 == len(log.left())


def test_q_is_another_name_of_the_query_and_exactly_the_limit_may_match(log, monkeypatch):
    monkeypatch.setattr(erasures, "MOST_MESSAGES", 7)
    response = log.system.http().simulate_post("/v1/erasures", json={"q": "user=ada", "confirm": True})
    assert 7 == response.json["erased"]


def test_a_query_that_matches_a_whole_topic_needs_a_preview(log):
    assert 400 == log.post(query="@topic=web", confirm=True).status_code


def test_an_erasure_without_matches_is_listed_for_the_topics_of_its_request(log):
    log.post(query="user=eve", confirm=True)
    log.post("webmaster", query="user=eve", confirm=True)
    assert ["webmaster"] == [record["token"] for record in log.get("/v1/erasures", "webmaster")["erasures"]]


def test_an_erasure_by_ids_refuses_a_parameter_that_may_be_meant_to_narrow_it(log):
    body = {"ids": [ids.first_id(BEGIN_MS + 1)]}
    assert 400 == log.system.http().simulate_post("/v1/erasures/ids?dry_run=true", json=body).status_code


def test_an_unknown_mode_is_not_answered_with_an_empty_list(log):
    assert 400 == log.get("/v1/erasures?mode=ids")["status"]


def test_a_record_of_an_erasure_by_id_is_complete_and_a_page_ends_at_its_last_record(log):
    erase_ids(log, [1, 2, 3])
    page = log.get("/v1/erasures?mode=id&limit=2")
    newer, older = page["erasures"]
    assert page["next"] == older["id"]
    assert newer["id"] > older["id"]
    assert newer["state"] == "complete"
    assert newer["erased"] == 1
    assert newer["messages"] == 1
    assert newer["time"] == ids.time_text(newer["id"])
    assert log.get("/v1/erasures?mod=id")["status"] == 400


def test_without_tokens_an_erasure_by_id_is_only_logged_and_a_record_names_no_token(log, logged):
    log.http = log.system.http()
    message_id = ids.first_id(BEGIN_MS + 1)
    response = log.http.simulate_delete(f"/v1/messages/{message_id}", remote_addr="192.0.2.1")
    (line,) = [line for line in logged if line["event"] == "erased" and "client" in line]
    assert line["id"] == message_id
    assert line["client"] == "192.0.2.1"
    assert response.headers["x-logging-node"] in log.system.nodes
    assert log.get("/v1/erasures?mode=id")["erasures"] == []

    done = log.post(confirm=True)
    assert "token" not in done.json
    assert done.headers["cache-control"] == "no-store"


def test_an_erasure_by_id_succeeds_although_it_cannot_be_recorded(log, monkeypatch):
    monkeypatch.setattr(erasures.erasure_records, "record_by_ids", unavailable)
    assert erase_ids(log, [1]).json["erased"] == 1


def test_an_interruption_is_reported_although_it_cannot_be_recorded(log, monkeypatch):
    before_the_first_page(monkeypatch, lambda: log.add("ada", [0]))
    monkeypatch.setattr(erasures.erasure_records, "record_interruption", unavailable)
    response = log.post(confirm=True, at_most=7)
    assert response.status_code == 409
    assert "repeat it" not in response.json["detail"]
    (record,) = log.get("/v1/erasures")["erasures"]
    assert record["id"] == response.json["id"]
    assert record["state"] == "unfinished"


def test_a_body_may_reach_its_limit_but_not_exceed_it(http):
    for path, body, limit in (
        ("/v1/erasures", '{"query": "user=ada"}', erasures.BODY_BYTES),
        ("/v1/erasures/ids", '{"ids": []}', json_body.BODY_BYTES),
    ):
        assert http.simulate_post(path, body=body.ljust(limit)).status_code == 200
        assert http.simulate_post(path, body=body.ljust(limit + 1)).status_code == 413


@pytest.mark.slow
def test_a_confirmation_covers_the_same_topics_in_any_order(log):
    preview = log.post(topic="web,default").json
    assert "hint" not in preview
    assert not preview["broad"]
    assert log.post(topic="web", confirm=preview["confirmation"]).status_code == 409
    assert log.post(topic="default,web", confirm=preview["confirmation"]).json["erased"] == 7


def test_a_query_is_broad_only_if_it_covers_a_whole_topic_of_its_request(log):
    assert log.post(query="@topic=web OR user=bob", topic="default", confirm=True).json["erased"] == 1


@pytest.mark.slow
def test_a_preview_without_matches_has_a_hint(log):
    assert "usre" in log.post(query="usre=ada").json["hint"]


def test_a_refusal_suggests_no_topic_if_all_matches_are_protected(log):
    log.add("eve", [9], "audit")
    assert "no match is in another topic" in log.post(query="user=eve").json["refusal"]


def test_a_preview_examines_matches_only_up_to_a_number_of_fields(shop, monkeypatch):
    monkeypatch.setattr(preview_matched_fields, "MOST_FIELDS", 2)
    assert shop.post(query="4711").json["examined"] == 7


def test_a_preview_ends_when_its_client_has_left(log):
    closed = log.system.scheduler.event()
    closed.set()
    body = {"query": "user=eve"}
    response = log.system.http().simulate_post("/v1/erasures", json=body, extras={CONNECTION_CLOSED: closed})
    assert response.status_code == 503


def test_a_stream_of_progress_passes_proxies_at_once_and_gives_back_its_place(log):
    streams = StreamSemaphore(1)
    log.http = log.system.http(streams)
    response = log.post(confirm=True, headers=NDJSON)
    assert response.headers["content-type"] == "application/x-ndjson"
    assert response.headers["x-accel-buffering"] == "no"
    lines = [json.loads(line) for line in response.text.splitlines()]
    assert [line["erased"] for line in lines] == [0, 7, 7]
    assert [line["state"] for line in lines] == ["unfinished", "unfinished", "complete"]
    assert streams.open == 0


def test_an_erasure_selects_by_the_fields_of_a_format_and_the_stage_alone_is_no_condition(log):
    line = "2025-11-04 08:00:00.000 UTC [147] {}@shop ERROR:  division by zero"
    log.system.store(
        [Message(ids.first_id(BEGIN_MS + n), line.format(user), "") for n, user in ((9, "eve"), (10, "al"))]
    )

    assert 400 == log.post(query="> | format postgresql", confirm=True).status_code
    assert log.post(query="> | format postgresql | where user=eve", confirm=True).status_code < 300
    assert [line.format("al")] == [message["msg"] for message in log.get("/v1/messages?q=division")["messages"]]


def erase_in_each_way(http):
    return (
        http.simulate_delete(f"/v1/messages/{ids.first_id(BEGIN_MS + 1)}"),
        http.simulate_post("/v1/erasures/ids", json={"ids": [ids.first_id(BEGIN_MS + 2)]}),
        http.simulate_post("/v1/erasures", json={"query": "user=bob", "confirm": True}),
    )


def test_a_single_host_in_doubt_erases_with_a_warning(log):
    by_id, by_ids, by_query = erase_in_each_way(log.system.http(doubt="it may be a copy"))

    assert "it may be a copy" in by_id.headers["X-Warning"]
    assert "it may be a copy" in by_ids.json["warning"]
    assert "it may be a copy" in by_query.json["warning"]
    assert [3, 4, 5, 6, 7] == sorted(log.left())


def test_a_host_in_doubt_erases_nothing_at_its_peers(log):
    http = log.system.http(doubt="it may be a copy", has_peers=lambda: True)

    assert [403] * 3 == [response.status_code for response in erase_in_each_way(http)]
    assert "--take-over" in http.simulate_post("/v1/erasures", json={"query": "user=bob"}).json["refusal"]
    assert 8 == len(log.left())
