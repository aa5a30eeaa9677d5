"""Tests of what a token that is limited to topics can learn, and of `?topic=` on reads."""

import json
import threading
from functools import cache, partial
from itertools import product
from urllib.parse import quote

import pytest

from common import ids
from common.protocol.log_message import Message
from common.protocol.read_position import Position
from common.protocol.requests_and_replies import Code, Failure
from common.protocol.search import NO_SEARCH
from common.security.tokens import Scope, Token, Tokens, digest_of
from common.settings import RoleSettings, SsoSettings
from common.telemetry.metrics import Timing
from facade.auth.access import Access
from facade.auth.sso import SingleSignOn
from facade.query.client.live_subscriptions import Subscriptions
from facade.query.read_from_position import Feed
from scripts.command_line.admin import tokens
from tests.support import route_walk
from tests.support.alert_api import DESTINATIONS, ScriptedEvaluator
from tests.support.facade import MemorySystem
from tests.support.memory_node import MemoryNode
from tests.support.route_walk import OTHERS, OWN
from tests.support.waiting import eventually

LIMITS = {"auditor": ("audit",), "second": ("audit",), "keeper": ("undeclared", "default"), "root": None}
DECLARED = ("payroll", "audit")
SSO = SingleSignOn(
    SsoSettings(secret_sha256=digest_of("proxy")),
    [RoleSettings(groups=(name,), scopes=("admin",), topics=topics or ("*",)) for name, topics in LIMITS.items()],
)
NDJSON, EVENTS = "application/x-ndjson", "text/event-stream"


@pytest.fixture
def file(tmp_path):
    """A file of admin tokens with LIMITS; each is its own secret."""
    made = [Token(name, (Scope.ADMIN,), digest_of(name), topics) for name, topics in LIMITS.items()]
    tokens.write(tmp_path / "tokens.toml", made)
    return tmp_path / "tokens.toml"


@pytest.fixture
def facade(file):
    """Makes a function that sends a request to a new log with some messages. Streams end when they have caught up."""
    systems = []

    def make(messages=(*OWN, *OTHERS), declared=DECLARED, node=MemoryNode, sso=SSO):
        systems.append(system := MemorySystem(node))
        system.store(sorted(messages))
        (subscriptions := Subscriptions(system.client)).stop()
        ScriptedEvaluator(system, "own", "foreign")
        http = system.http(
            access=Access(Tokens(file), sso=sso),
            topics=declared,
            subscriptions=subscriptions,
            destinations=DESTINATIONS,
        )

        @cache
        def credentials(token, via):
            if via == "cookie":
                return {
                    "Cookie": http.simulate_post("/v1/session", json={"token": token})
                    .headers["Set-Cookie"]
                    .split(";")[0]
                }
            if via == "proxy":
                return {"X-Proxy-Secret": "proxy", "Remote-User": token, "Remote-Groups": token}
            return {"Authorization": f"Bearer {token}"}

        def send(token, url, headers=(), body="", method="GET", via="token"):
            headers = {**dict(headers), **credentials(token, via)}
            return http.simulate_request(method, url, headers=headers, body=body)

        return send

    yield make
    for system in systems:
        system.scheduler.close()


def store_objects(beside, alone, path, operation):
    """Store what an operation is about: the auditor's in both clusters, and that of other topics only in `beside`."""
    if path.startswith("/v1/alerts"):
        rule = '{"query":"%s","notify":["ops"],"absent":"1h","by":"host"}'
        assert 201 == beside("root", "/v1/alerts/foreign?topic=audit,payroll", (), rule % "covert", "PUT").status_code
        for send in (alone, beside):
            assert 201 == send("auditor", "/v1/alerts/own", (), rule % "login", "PUT").status_code
    elif path.startswith("/v1/searches"):
        assert 201 == beside("root", "/v1/searches/foreign", (), '{"query":"covert"}', "PUT").status_code
        assert 403 == beside("auditor", "/v1/searches/foreign", (), '{"query":"login"}', "PUT").status_code
        for send in (alone, beside):
            assert 201 == send("auditor", "/v1/searches/own", (), '{"query":"login"}', "PUT").status_code
    elif path.startswith("/v1/marks"):
        for send, token in ((beside, "root"), (beside, "auditor"), (alone, "auditor")):
            assert send(token, "/v1/marks", (), '{"kind":"login","service":null,"state":"ignored"}', "POST").json[
                "marks"
            ]
    elif path.startswith("/v1/notes"):
        note = '{"kind":"login","service":null,"text":"%s"}'
        assert beside("root", "/v1/notes?topic=default", (), note % "covert", "POST").json["notes"]
        assert all(send("auditor", "/v1/notes", (), note % "mine", "POST").json["notes"] for send in (alone, beside))
    elif operation.scope is not Scope.READ:
        assert beside("root", "/v1/erasures", body='{"query":"raise","confirm":true}', method="POST").json["erased"]
        for topic in ("payroll", "default"):
            headers = {"Idempotency-Key": "used", "Content-Type": "application/json"}
            assert 201 == beside("root", f"/v1/messages?topic={topic}", headers, '{"msg":"covert"}', "POST").status_code


def topics_of(response):
    """The distinct topics in a page."""
    return {message.get("topic") for message in response.json["messages"]}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "path", "operation"), [pytest.param(*one, id=" ".join(one[:2])) for one in route_walk.operations()]
)
def test_a_limited_token_cannot_tell_that_other_topics_exist(facade, method, path, operation):
    """Every answer equals that of a cluster which has never had another topic, even if the token is an admin's."""
    beside, alone, statuses = facade(), facade(OWN, ["audit"]), set()
    store_objects(beside, alone, path, operation)

    requests = list(route_walk.requests(path, operation))
    if method == "POST" and path.startswith("/loki/") and operation.scope is Scope.READ:
        requests = requests[::5]  # GET has the same handler, and gets them all
    sample = requests[::16]  # the kind of credentials does not depend on the parameters
    for request, via in [*product(requests, ["token"]), *product(sample, ["cookie", "proxy"])]:
        responses = [send("auditor", *request, method, via) for send in (alone, beside)]
        expected, actual = (route_walk.comparable(one.status_code, one.headers, one.text) for one in responses)
        assert expected == actual, (request, via)
        assert "covert" not in actual
        statuses.add(responses[0].status_code)

    if path.startswith("/api/{project}/"):  # Sentry's routes take only the key of a DSN, and no token.
        assert {404 if path.endswith("{rest:path}") else 401} == statuses  # 404 is for what is not supported.
        return
    assert 401 not in statuses
    assert max(statuses) < 500
    if path in ("/v1/ca", "/v1/hosts", "/v1/join", "/v1/join/check"):  # These hosts have no CA.
        assert {404} == statuses
    elif path == "/v1/source-maps/{debug_id}":  # They have no map either.
        assert statuses <= {403, 404}
    elif operation.id:
        assert min(statuses) < 300 or statuses == {403}, "give tests.support.route_walk a valid example"


def test_no_read_shows_a_limited_token_anything_of_other_topics(facade):
    """Each operation gets its plainest request. All messages of the other topics have the word `covert`."""
    send = facade()

    for method, path, operation in route_walk.operations():
        if method == "GET" and operation.scope is Scope.READ:
            url, headers, body = next(route_walk.requests(path, operation))
            response = send("auditor", url, headers, body)
            assert "covert" not in response.text, url
            assert "salary" not in response.text, url


def test_a_limited_admin_can_neither_read_nor_erase_a_message_of_another_topic_by_its_id(facade):
    send = facade()
    own, foreign = f"/v1/messages/{OWN[0].id}", f"/v1/messages/{OTHERS[0].id}"

    assert 200 == send("auditor", own).status_code
    assert 404 == send("auditor", foreign).status_code
    send("auditor", foreign, method="DELETE")
    send("auditor", "/v1/erasures/ids", body=json.dumps({"ids": [OTHERS[0].id]}), method="POST")
    send("auditor", "/v1/erasures", body='{"query":"login","confirm":true}', method="POST")
    assert 200 == send("root", foreign).status_code
    assert 200 != send("root", own).status_code


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "rule"), [("/v1/searches", '{"query":"login"}'), ("/v1/alerts", '{"query":"login","notify":["ops"]}')]
)
def test_a_limited_admin_neither_sees_nor_changes_a_search_or_rule_that_also_covers_another_topic(facade, path, rule):
    send = facade()
    assert 201 == send("root", f"{path}/foreign?topic=audit,payroll", (), rule, "PUT").status_code
    assert 201 == send("root", f"{path}/own?topic=audit", (), rule, "PUT").status_code

    assert 200 == send("auditor", f"{path}/own").status_code
    assert 404 == send("auditor", f"{path}/foreign").status_code
    assert "foreign" not in send("auditor", path).text
    assert 403 == send("auditor", f"{path}/foreign", (), rule, "PUT").status_code
    send("auditor", f"{path}/foreign", method="DELETE")
    assert 200 == send("root", f"{path}/foreign").status_code


@pytest.mark.parametrize("url", ["/v1/cluster", "/v1/history", "/v1/tokens", "/metrics", "/readyz?verbose"])
def test_the_state_of_the_cluster_needs_an_unlimited_token(facade, url):
    """It counts the messages and requests of all topics."""
    send = facade()

    assert 403 == send("auditor", url).status_code
    assert 200 == send("root", url).status_code


@pytest.mark.slow
def test_the_parameter_narrows_a_read_and_its_links(facade):
    """It may be repeated or have commas, and the query of a pattern keeps it, too."""
    send = facade()

    assert {"audit", "payroll", "default", "undeclared"} == topics_of(send("root", "/v1/messages"))
    assert {"audit", "default"} == topics_of(send("root", "/v1/messages?topic=audit,default"))
    for start in ("", "&position="):
        link = send("root", f"/v1/messages?topic=audit&topic=payroll&limit=1{start}").headers["Link"]
        assert "topic=audit&topic=payroll" in link
    assert [message.msg for message in OWN] == send("root", "/facade?topic=audit").json["logs"]
    assert send("root", "/facade?topic=audit").json["message"].startswith("5 messages")
    assert 404 == send("root", f"/v1/messages/{OWN[0].id}?topic=payroll").status_code
    (pattern,) = send("root", "/v1/patterns?topic=audit").json["patterns"]
    assert len(OWN) == len(send("root", f"/v1/messages?q={quote(pattern['query'])}").json["messages"]), pattern


def test_errors_and_the_list_have_only_permitted_topics(facade):
    """A token that names a topic which this host does not declare still reads it."""
    send = facade()

    assert send("root", "/v1/counts?topic=audti").json["detail"].endswith("known: default, payroll, audit")
    assert send("auditor", "/v1/counts?topic=payroll").json["detail"].endswith("known: audit")
    assert {"topics": [{"name": "default"}, {"name": "undeclared"}]} == send("keeper", "/v1/topics").json
    assert {"default", "undeclared"} == topics_of(send("keeper", "/v1/messages"))
    assert {"undeclared"} == topics_of(send("keeper", "/v1/messages?topic=undeclared"))


@pytest.mark.slow
def test_messages_name_the_default_topic_only_if_topics_are_declared(facade):
    """So without `[topics]` no response changes."""
    message = next(other for other in OTHERS if not other.topic)
    declaring, plain = facade([message]), facade([message], ())
    reads = [(f"/v1/messages/{message.id}", "*/*"), ("/v1/messages?with=level", "*/*"), ("/v1/messages", NDJSON)]

    for url, accept in (*reads, ("/v1/messages?position=", EVENTS)):
        assert '"topic":"default"' in declaring("root", url, {"Accept": accept}).text
        assert "topic" not in plain("root", url, {"Accept": accept}).text
    for url in (f"/v1/messages/{message.id}?topic=x", "/facade?topic=x"):
        assert 400 == declaring("root", url).status_code
        assert 400 == plain("root", url).status_code


def test_a_hint_does_not_use_what_another_token_has_seen(facade):
    """A facade remembers the fields that it has found."""
    send = facade()

    assert "hint" not in send("root", "/v1/messages?q=salary=0").json
    assert "No message has a field salary" in send("auditor", "/v1/messages?q=salary=0").json["hint"]


def test_sealed_positions_work_with_every_token_and_show_no_numbers(facade):
    """In pages, links, lines and events. A plain position is accepted, too."""
    send = facade()
    page = send("auditor", "/v1/messages?position=&limit=1")
    line = json.loads(send("auditor", "/v1/messages?position=", {"Accept": NDJSON}).text.splitlines()[0])
    event = send("auditor", "/v1/messages?position=", {"Accept": EVENTS}).text.partition("id: ")[2].split()[0]
    sealed = {page.json["next"], line["position"], event}
    plain = send("root", "/v1/messages?position=&limit=1&topic=audit").json["next"]

    assert page.json["next"] in page.headers["Link"]
    assert [{}, {}, {}] == [Position.parse(position).named for position in sealed]
    assert Position.parse(plain).named
    for position in (*sealed, plain):
        for token in ("auditor", "second", "root"):
            rest = send(token, f"/v1/messages?topic=audit&position={position}").json["messages"]
            assert [message.id for message in OWN[1:]] == [message["id"] for message in rest]
    assert 4 == send("auditor", "/v1/messages", {"Accept": EVENTS, "Last-Event-ID": event}).text.count("data: ")


def test_a_file_without_the_key_works_with_plain_positions(facade, file):
    """A position that was sealed with the lost key is refused, and not taken for another one."""
    sealed = facade()("auditor", "/v1/messages?position=").json["next"]
    file.write_text(file.read_text().partition("\n")[2])
    send = facade(sso=None)

    assert Position.parse(send("auditor", "/v1/messages?position=").json["next"]).named
    assert "position_key" in send("auditor", f"/v1/messages?position={sealed}").json["detail"]


def test_nodes_of_an_earlier_release_refuse_a_limited_read(facade):
    """The limit is never dropped to suit them, and the error says what to do."""

    class OldNode(MemoryNode):
        async def handle(self, request):
            if getattr(request, "topics", None) is not None:
                return Failure(code=Code.INVALID, reason="Object contains unknown field `topics`")
            return await super().handle(request)

    send = facade([Message(ids.new_id(), "old")], node=OldNode)

    assert ["old"] == send("root", "/facade").json["logs"]
    for url, accept in (("/facade", "*/*"), ("/v1/counts", "*/*"), ("/v1/messages", EVENTS)):
        response = send("keeper", url, {"Accept": accept})
        assert 503 == response.status_code
        assert "finish the upgrade" in response.text


@pytest.fixture
def live():
    """A system with short long polls, and a function that makes a feed of some topics; all share one reader."""
    system = MemorySystem(partial(MemoryNode, tail_s=0.05), threaded=True)
    subscriptions = Subscriptions(system.client)

    def feed(topics):
        limited = system.client.within(topics), subscriptions.within(topics)
        return Feed(*limited, "now", NO_SEARCH, must_end=bool, closed=None, timing=Timing())

    return system, feed


@pytest.mark.slow
def test_followers_that_share_a_reader_get_their_own_topics(live):
    """Each gets each of its messages once."""
    system, feed = live
    texts = {("audit",): [], ("", "payroll"): [], None: []}
    followers = {topics: feed(topics).batches(0.005) for topics in texts}

    def have(count):
        for topics, batches in followers.items():
            texts[topics] += [entry.msg for entry in next(batches).entries]
        return [count, 2 * count, 3 * count] == [len(received) for received in texts.values()]

    for count in range(1, 5):
        system.store([Message(ids.new_id(), topic or "default", topic=topic) for topic in ("payroll", "audit", "")])
        eventually(partial(have, count), pause=bool)

    assert ["audit"] * 4 == texts["audit",]
    assert ["payroll", "default"] * 4 == texts["", "payroll"]
    for batches in followers.values():
        batches.close()


@pytest.mark.slow
def test_a_long_poll_is_not_ended_by_another_topic(live):
    """Its duration would tell when the other topic gets messages."""
    system, feed = live
    reader = feed(("audit",))
    reader.page(1)
    writers = [
        threading.Timer(delay_s, system.store, [[Message(ids.new_id(), topic, topic=topic)]])
        for delay_s, topic in ((0.1, "payroll"), (0.4, "audit"))
    ]
    for writer in writers:
        writer.start()

    assert ["audit"] == [entry.msg for entry in reader.awaited_page(1, 60).entries]
    for writer in writers:
        writer.join()


def test_ids_do_not_count_the_records_of_other_topics(facade):
    """The id of a record with its own time ends with a counter."""
    send, url = facade(), "/v1/messages?msg_field=msg&time_field=at"
    record = {"msg": "a", "at": ids.text_of_ms(ids.now_ms())}

    def counter(token, query=""):
        stored = send(token, url + query, {"Content-Type": "application/json"}, json.dumps([record]), "POST")
        return int(stored.json["results"][0]["id"][-12:], 16)

    first = counter("auditor")
    counter("root", "&topic=payroll")

    assert first + 1 == counter("auditor")


def test_an_empty_name_is_not_the_default_topic(facade):
    assert 400 == facade([])("root", "/v1/messages?topic=").status_code


def test_a_body_cannot_name_a_topic_outside_of_those_in_the_url(facade):
    assert (
        400 == facade([])("root", "/v1/searches/a?topic=audit", (), '{"query":"","topic":"payroll"}', "PUT").status_code
    )


def test_the_search_of_a_limited_token_is_saved_with_its_topics(facade):
    assert ["audit"] == facade([])("auditor", "/v1/searches/a", (), '{"query":""}', "PUT").json["topic"]
