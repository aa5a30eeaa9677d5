"""Tests of facade.ingest.api.http_upload_adapter: the topic into which each kind of write goes."""

import json
import time
from functools import partial
from urllib.parse import urlencode

import pytest

from common import ids
from common.config import TopicSettings
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from scripts.command_line.admin import tokens
from tests.support.facade import MemorySystem
from tests.support.filtering import collect_body
from tests.support.ingest import http_with
from tests.support.memory_node import MemoryNode

TOPICS = ("audit", "debug")
HANDLER = {"name": "app", "msg": "a", "levelname": "INFO", "created": "0"}
LOKI = {"streams": [{"stream": {"topic": "debug"}, "values": [["", "a"]]}]}
OTLP = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "a"}}]}]}]}
STRICT = {  # routes that refuse unknown parameters
    "one": ("/v1/messages", {"msg": "a", "topic": "debug"}),
    "keyed": ("/v1/messages", {"msg": "a", "key": "k"}),
    "list": ("/v1/messages", [{"msg": "a", "key": "k"}, {"msg": "a"}]),
    "packed": ("/v1/messages", [{"msg": "a"}] * 200),
    "packed keys": ("/v1/messages", [{"msg": "a", "key": f"k{number}"} for number in range(200)]),
    "ingest": ("/v1/ingest", "a\n"),
    "parts": ("/v1/ingest", "a\n" * 1_001),
}
LENIENT = {
    "facade": ("/facade", {"msg": "a"}),
    "otlp": ("/v1/logs", OTLP),
    "loki": ("/loki/api/v1/push", LOKI),
    "bulk": ("/elastic/_bulk", '{"index":{"_index":"logs"}}\n{"message":"a"}\n'),
    "document": ("/elastic/logs/_doc/1", {"message": "a"}),
}
WRITES = STRICT | LENIENT


def write(http, kind, query="", headers=None):
    """Send one of the WRITES."""
    path, body = WRITES[kind]
    content = {"body" if isinstance(body, str) else "json": body}
    return http.simulate_post(path, query_string=query, headers=headers, **content)


def bulk(http, indexes, path="/elastic/_bulk", **more):
    """Send a document with its number as text to each index."""
    actions = ({"index": {"_index": index, "_id": str(number)}} for number, index in enumerate(indexes))
    body = "".join(f'{json.dumps(action)}\n{{"message":"{number}"}}\n' for number, action in enumerate(actions))
    return http.simulate_post(path, body=body, **more)


class RecordingNode(MemoryNode):
    """Keeps the messages that it was asked to store."""

    def __init__(self, address, tables):
        super().__init__(address, tables)
        self.messages = []

    async def append(self, request):
        self.messages += request.messages
        return await super().append(request)


@pytest.fixture
def system():
    """A system whose first node gets all writes."""
    system = MemorySystem(RecordingNode)
    system.node = next(iter(system.nodes.values()))
    yield system
    system.scheduler.close()


def topics_of(system):
    """The topics of the messages that were sent since the last call."""
    sent, system.node.messages = system.node.messages, []
    return {message.topic for message in sent}


def limited(system, tmp_path, names, declared=TOPICS):
    """An HTTP client with a token for some topics, and its header."""
    tokens.write(tmp_path / "tokens.toml", [Token("app", (Scope.WRITE,), digest_of("secret"), names)])
    http = system.http(access=Access(Tokens(tmp_path / "tokens.toml")), topics=declared)
    return http, {"Authorization": "Bearer secret"}


def test_every_write_takes_the_parameter_before_the_header(system):
    """An undeclared header is passed over, and an undeclared parameter stores nothing."""
    http = system.http(topics=TOPICS)
    for kind in WRITES:
        for query, header, topic in [("topic=audit", "debug", "audit"), ("", "debug", "debug"), ("", "fake", "")]:
            assert write(http, kind, query, {"X-Scope-OrgID": header}).status_code < 300
            assert {topic} == topics_of(system), kind
        for query in ("topic=other", "topic=", "topic=_erasures", "topic=audit,debug"):
            response = write(http, kind, query)
            assert 400 == response.status_code
            assert "default, audit, debug" in response.text
        assert 400 == write(http, kind, "topic=audit&topic=debug").status_code
        assert not topics_of(system)


def test_without_topics_each_route_treats_the_parameter_as_before(system):
    """It is ignored where unknown parameters were, and refused elsewhere."""
    http = system.http()
    for kind in WRITES:
        response = write(http, kind, "topic=audit", {"X-Scope-OrgID": "audit"})
        assert (kind in STRICT) == (response.status_code == 400)
        assert (set() if kind in STRICT else {""}) == topics_of(system)
    assert 201 == write(http, "one", "topic=default").status_code


def test_a_property_called_topic_stays_a_field(system):
    """That holds also for an attribute that Python's HTTPHandler puts into the query."""
    http, attributes = system.http(topics=TOPICS), urlencode(HANDLER | {"topic": "debug"})
    write(http, "one")
    write(http, "loki", "topic=audit")
    http.simulate_get(f"/v1/ingest?{attributes}")
    http.simulate_get(f"/v1/ingest?topic=audit&{attributes}")
    http.simulate_get(f"/v1/ingest?topic=audit&{urlencode(HANDLER)}")

    assert [("", "debug"), ("audit", "debug"), ("", "debug"), ("audit", "debug"), ("audit", None)] == [
        (message.topic, json.loads(message.fields).get("topic")) for message in system.node.messages
    ]


def test_each_document_goes_into_the_topic_of_its_index(system):
    """The results keep the order of the actions, and the index stays a field."""
    http, indexes = system.http(topics=TOPICS), ["audit", "logs", None, "audit", "default", "audit-2"]
    assert not bulk(http, indexes[:2], "/elastic/debug/_bulk").json["errors"]
    items = bulk(http, indexes, "/elastic/debug/_bulk").json["items"]

    assert [200, 200, 201, 201, 201, 201] == [item["index"]["status"] for item in items]
    stored = {message.msg: (message.topic, json.loads(message.fields)["_index"]) for message in system.node.messages}
    topics = ["audit", "", "debug", "audit", "", ""]
    assert list(zip(topics, [index or "debug" for index in indexes], strict=True)) == [*map(stored.get, "012345")]
    topics_of(system)
    http.simulate_post("/elastic/audit/_doc", json={"message": "a"})
    bulk(http, indexes, headers={"X-Scope-OrgID": "audit"})
    assert {"audit"} == topics_of(system)


def test_the_case_of_a_tenant_or_an_index_is_ignored(system, tmp_path):
    http, token = limited(system, tmp_path, ("debug", "audit", "default"))
    for kind in ("one", "keyed", "list", "ingest", *LENIENT):
        for header, topic in [("Audit", "audit"), ("DEFAULT", ""), ("Audits", "debug")]:
            assert write(http, kind, "", token | {"X-Scope-OrgID": header}).status_code < 300
            assert {topic} == topics_of(system), kind
    bulk(http, ["Audit"], headers=token)
    assert {"audit"} == topics_of(system)


def test_a_limited_token_writes_only_into_its_topics(system, tmp_path):
    """Its first topic is the last resort, and a forbidden topic looks like an undeclared one."""
    http, token = limited(system, tmp_path, ("debug", "other"), (*TOPICS, "other"))
    for kind in ("one", "keyed", "list", "ingest", *LENIENT):
        for header in ("audit", "Audit", "default", ""):
            assert write(http, kind, "", token | {"X-Scope-OrgID": header}).status_code < 300
        assert {"debug"} == topics_of(system)
        forbidden, undeclared = (write(http, kind, f"topic={name}", token) for name in ("audit", "fable"))
        assert 400 == forbidden.status_code
        assert 400 == undeclared.status_code
        assert "there is no topic 'audit'; known: debug, other\"" in forbidden.text
        assert 400 == write(http, kind, "topic=default", token).status_code
    bulk(http, ["audit", "default", "other"], headers=token)
    assert {("0", "debug"), ("1", "debug"), ("2", "other")} == {(sent.msg, sent.topic) for sent in system.node.messages}


def test_a_token_whose_topic_is_not_declared_stores_nothing(system, tmp_path):
    """Shippers keep their batches until the facade has the topic."""
    http, token = limited(system, tmp_path, ("audit",), ())
    for kind in WRITES:
        response = write(http, kind, "", token)
        assert 503 == response.status_code
        assert "[topics.audit]" in response.text
    assert not topics_of(system)


def test_each_topic_has_its_own_keys(system):
    """A key of another topic is neither a repetition nor a conflict; the longest key fits."""
    post = partial(system.http(topics=TOPICS).simulate_post, "/v1/messages", headers={"Idempotency-Key": "k" * 255})
    first, *others = (post(params={"topic": name}, json={"msg": name}) for name in ("audit", "debug", "default"))
    again, changed = (post(params={"topic": "audit"}, json={"msg": text}) for text in ("audit", "debug"))

    assert [(201, None)] * 2 == [(other.status_code, other.headers.get("Idempotent-Replayed")) for other in others]
    assert first.json == again.json
    assert "true" == again.headers["Idempotent-Replayed"]
    assert 422 == changed.status_code
    assert "audit" not in changed.text


def test_a_record_may_be_as_old_as_the_retention_of_its_topic(system):
    """The limit of `default` does not apply to other topics."""
    topics = {"audit": TopicSettings(retention_days=400), "debug": TopicSettings(retention_days=3)}
    http = http_with(system, topics=topics, retention_days=30)
    for days, statuses in [(10, [201, 400, 201]), (100, [201, 400, 400])]:
        document = json.dumps({"message": "a", "@timestamp": time.time() - days * 86_400})
        body = "".join(f'{{"index":{{"_index":"{index}"}}}}\n{document}\n' for index in ("audit", "debug", "logs"))
        items = http.simulate_post("/elastic/_bulk", body=body).json["items"]
        assert statuses == [item["index"]["status"] for item in items]


def dated_write(kind, time_s):
    """The path and the body of a shipper's request with one record of some time."""
    time_ns = str(int(time_s * 1e9))
    document = {"message": "a", "@timestamp": time_s}
    record = {"timeUnixNano": time_ns, "body": {"stringValue": "a"}}
    return {
        "ingest": ("/v1/ingest", [document]),
        "line": ("/v1/ingest", f"{ids.text_of_ms(int(1_000 * time_s))} a\n"),
        "otlp": ("/v1/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}),
        "loki": ("/loki/api/v1/push", {"streams": [{"stream": {"app": "web"}, "values": [[time_ns, "a"]]}]}),
        "bulk": ("/elastic/_bulk", f'{{"index":{{"_index":"logs"}}}}\n{json.dumps(document)}\n'),
        "document": ("/elastic/logs/_doc/1", document),
    }[kind]


@pytest.mark.parametrize("kind", ["ingest", "line", "otlp", "loki", "bulk", "document"])
def test_only_the_limit_in_force_rejects_a_record(system, kind):
    """The server has a typo, 3 days for 30. It asks the cluster only about records that are older than that."""
    topics, in_force, asked = {"debug": TopicSettings(retention_days=3)}, {"debug": 30}, []

    def days_in_force(topic):
        asked.append(topic)
        return in_force[topic]

    http = http_with(system, topics=topics, days_in_force=days_in_force)

    def is_stored(age_days):
        path, body = dated_write(kind, time.time() - age_days * 86_400)
        http.simulate_post(path, query_string="topic=debug", **{"body" if isinstance(body, str) else "json": body})
        return topics_of(system) == {"debug"}

    assert is_stored(2)
    assert [] == asked
    assert is_stored(10)
    assert not is_stored(40)
    in_force["debug"] = 0  # some host has no limit
    assert is_stored(40)


def test_concurrent_writes_keep_their_topics(system):
    """Posts share a group commit and small batches are gathered across topics."""
    http = system.http(topics=TOPICS)
    names = ["audit", "default", "debug"] * 2

    def post(name, is_batch):
        body = [{"msg": name}] * 100 if is_batch else {"msg": name}
        return http.simulate_post("/v1/messages", params={"topic": name}, json=body).status_code < 300

    posts = [partial(post, name, is_batch) for is_batch in (False, True) for name in names]
    assert all(system.scheduler.all(posts))
    assert {("audit", "audit"), ("default", ""), ("debug", "debug")} == {(m.msg, m.topic) for m in system.node.messages}


def test_a_new_token_replays_a_request_of_the_collector_but_has_its_own_keys_elsewhere(system, tmp_path):
    names = ("old", "new")
    tokens.write(tmp_path / "tokens.toml", [Token(name, (Scope.WRITE,), digest_of(name)) for name in names])
    http, chunks = system.http(access=Access(Tokens(tmp_path / "tokens.toml"))), collect_body(b"collected\n")

    for name in names:
        headers = {"Authorization": f"Bearer {name}"}
        http.simulate_post("/v1/collect", json=chunks, headers=headers)
        http.simulate_post("/v1/messages", json={"msg": "posted", "key": "k"}, headers=headers)

    collected, posted, collected_again, posted_again = (message.key for message in system.node.messages)
    assert collected == collected_again
    assert posted != posted_again
