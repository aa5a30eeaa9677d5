"""Tests of scripts.client, on a small HTTP server in the place of a facade."""

import itertools
import json
import os
import pickle
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import PurePath
from urllib.parse import parse_qsl

import pytest

from scripts.client import Client, HintWarning, RefusedError, Sent, TruncatedWarning, UnavailableError
from scripts.client.connection import checked_url
from scripts.launcher.free_ports import free_addresses
from tests.support.collector import collecting
from tests.support.servers import respond
from tests.support.waiting import ManualClock
from tests.unit.scripts.fakes import page_of, scripted_client

NOBODY = "http://127.0.0.1:9"
NOWHERE = "00000000-0000-0000-0000-000000000000"
STORED = {"id": "01a20c21-40b9-743e-8cff-65c316df4a96", "time": "2026-11-24T08:00:00.000Z"}


class Facade:
    """A WSGI application that answers each request with the next reply.

    Args:
        replies: the status line, the body and further headers of each reply; the last one is repeated.

    Attributes:
        seen: the environment of each request.
        bodies: what each request sent.
    """

    def __init__(self, *replies):
        self._replies = replies
        self.seen = []
        self.bodies = []

    def __call__(self, environ, start_response):
        """Answer a request."""
        status, text, *headers = self._replies[min(len(self.seen), len(self._replies) - 1)]
        self.seen.append(environ)
        self.bodies.append(environ["wsgi.input"].read().decode())
        kind = "text/event-stream" if text.startswith("id:") else "application/json"
        return respond(start_response, status, text.encode(), ("Content-Type", kind), *headers)


def storing(*failures):
    """A facade that stores one message of each request, after these failures."""
    later = '{"message": "later"}'
    return Facade(*((status, later) for status in failures), ("200 OK", json.dumps({"results": [STORED]})))


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("a:5000", "http://a:5000"),
        ("https://a/", "https://a"),
        ("http://[::1]:5000/facade", "http://[::1]:5000"),
        ("https://logs.example/threefold/", "https://logs.example/threefold"),
    ],
)
def test_a_url_names_a_facade(url, expected):
    """The scheme has a default, a proxy may have it under a path, and the path of the first version is ignored."""
    assert expected == checked_url(url)


@pytest.mark.parametrize("url", ["ftp://a", "http://", "http://a:99999", "http://a:0", "http://[::1", "https://:1"])
def test_another_url_is_refused(url):
    """The error shows one that is right."""
    with pytest.raises(ValueError, match="such as http://localhost:5000, not"):
        Client(url)


def test_the_environment_names_facades_and_a_token(serve, monkeypatch):
    """With commas between several facades."""
    facade = storing()
    monkeypatch.setenv("FACADE_URL", f"{NOBODY}, http://{serve(facade)}")
    monkeypatch.setenv("FACADE_TOKEN", "secret")
    with Client() as client:
        client.send_many(["text"])

    assert "Bearer secret" == facade.seen[0]["HTTP_AUTHORIZATION"]


@pytest.mark.parametrize("body", ["<html>502</html>", "[]", ""])
@pytest.mark.parametrize(
    "use",
    [
        lambda client: list(client.read()),
        lambda client: next(client.follow(after="x")),
        lambda client: client.cluster(),
    ],
    ids=["read", "follow", "cluster"],
)
def test_an_answer_of_a_proxy_is_an_error_of_one_sentence(serve, use, body):
    """The facade answers with JSON objects, but a proxy in front of it may answer with anything."""
    address = serve(Facade(("502 Bad Gateway", body)))
    with Client(address, retry_s=0.0) as client, pytest.raises(UnavailableError, match=r"502: .* no JSON object"):
        use(client)


def test_a_message_is_sent_again_with_the_same_key(serve):
    """The outcome of a failed attempt is unknown, so only a key keeps the message from being stored twice."""
    facade = Facade(("503 Busy", "{}"), ("502 Bad Gateway", ""), ("201 Created", json.dumps(STORED)))
    with Client([serve(facade), NOBODY], retry_s=60.0, pause_s=0) as client:
        assert STORED["id"] == client.send("é", n=1)

    (sent,) = {*facade.bodies}
    assert {"msg": "é", "key": json.loads(sent)["key"], "fields": {"n": 1}} == json.loads(sent)
    assert 3 == len(facade.seen)


def test_fields_may_have_any_value(serve):
    """None is left out, and what a field cannot have becomes text; a token may end with a newline."""
    facade = Facade(("201 Created", json.dumps(STORED)))
    with Client(serve(facade), "secret\n") as client:
        client.send("a", none=None, tags=["b", 1], ratio=float("nan"), raw=b"caf\xe9", path=PurePath("/srv"))

    fields = {"tags": '["b", 1]', "ratio": "nan", "raw": "caf\N{REPLACEMENT CHARACTER}", "path": "/srv"}
    assert fields == json.loads(facade.bodies[0])["fields"]
    assert "Bearer secret" == facade.seen[0]["HTTP_AUTHORIZATION"]
    with pytest.raises(ValueError, match="printable ASCII"):
        Client(NOBODY, "sec\nret")


def test_a_list_is_sent_in_order_and_a_batch_with_a_defect_only_fails_in_its_turn(serve):
    """The next batch is encoded while one is under way. That changes no retry, and nothing before an error."""
    facade, texts = storing("503 Service Unavailable"), [str(number) for number in range(2_000)]
    with Client(serve(facade), pause_s=0) as client:
        assert len(client.send_many(texts)) == 2  # this facade has one result for each batch
        with pytest.raises(TypeError):
            client.send_many([*texts[:1_000], ()])
    sent = [[json.loads(line)["msg"] for line in body.splitlines()] for body in facade.bodies]
    assert [texts[:1_000], texts[:1_000], texts[1_000:], texts[:1_000]] == sent


def test_an_iterator_keeps_the_messages_after_a_batch_that_fails(serve):
    """A program can send the rest later."""
    texts = map(str, range(2_000))
    with Client(serve(Facade(("401 Unauthorized", "{}")))) as client, pytest.raises(RefusedError):
        client.send_many(texts)
    assert next(texts) == "1000"


def test_a_refused_request_is_not_sent_again(serve):
    """A 4xx is final; the results of a batch in which some messages are wrong are no error."""
    facade = Facade(("413 Content Too Large", '{"message": "too long"}'))
    with Client(serve(facade)) as client, pytest.raises(RefusedError, match="413: too long") as caught:
        client.send("one")
    assert 1 == len(facade.seen)
    assert 413 == caught.value.status
    assert caught.value.may_be_stored is False
    partly = {"message": "wrong", "results": [STORED, {"index": 1, "message": "empty"}]}
    with Client(serve(Facade(("400 Bad Request", json.dumps(partly))))) as client:
        assert [Sent(STORED["id"]), Sent("", "empty")] == client.send_many(["one", ""])


@pytest.mark.parametrize(
    ("status", "body", "may_be_stored"),
    [
        ("503 Busy", "{}", False),
        ("503 Busy", '{"uuid": "x"}', True),
        ("500 Defect", "{}", True),
        ("429 Slow", "{}", False),
    ],
)
def test_an_error_says_whether_the_message_may_be_stored(serve, status, body, may_be_stored):
    """After the given time without a good answer; a facade names the message that it did not see confirmed."""
    with Client(serve(Facade((status, body))), retry_s=0.0) as client, pytest.raises(UnavailableError) as caught:
        client.send("text")
    assert may_be_stored == caught.value.may_be_stored


def test_what_may_not_be_repeated_is_sent_once(serve):
    """Only a facade that was not reached is passed over."""
    facade = Facade(("500 Defect", "{}"))
    with Client([NOBODY, serve(facade), NOBODY], retry_s=60.0) as client, pytest.raises(UnavailableError):
        list(client.store([b"{}"], may_repeat=False))
    assert 1 == len(facade.seen)


@pytest.mark.slow
def test_two_threads_fail_over_to_the_same_facade(serve):
    """Each tries every facade, whatever the other one has found out meanwhile."""
    for _ in range(5):
        with Client([NOBODY, serve(storing())], retry_s=0.0) as client, ThreadPoolExecutor(8) as threads:
            assert [[Sent(STORED["id"])]] * 8 == list(threads.map(lambda _: client.send_many(["text"]), range(8)))


def test_the_next_pages_of_a_query_have_the_times_of_the_first_one(serve):
    """`since="1h"` is an hour before the first request."""
    page = {"messages": [{**STORED, "msg": "a"}], "next": STORED["id"]}
    asked = []

    def facade(environ, start_response):
        asked.append(dict(parse_qsl(environ["QUERY_STRING"])))
        found = page if len(asked) == 1 else {"messages": [], "next": None}
        link = f'</v1/messages?from=2026-11-24T07%3A00%3A00Z&after={STORED["id"]}>; rel="next"'
        return respond(start_response, "200 OK", json.dumps(found).encode(), ("Link", link))

    with Client(serve(facade)) as client:
        assert ["a"] == [one.text for one in client.read(since="1h")]
    assert ["1h", "2026-11-24T07:00:00Z"] == [one["from"] for one in asked]


def page(*numbers, following=None):
    """The reply with a page of messages, whose ids and texts are these."""
    messages = [{**STORED, "id": number, "msg": number} for number in numbers]
    return "200 OK", json.dumps({"messages": messages, "next": following, "more": False})


def event(number, **more):
    """The event of such a message."""
    return f"id: p1.{number}\ndata: {json.dumps({**STORED, 'id': number, 'msg': number, **more})}\n\n"


def test_a_follower_resumes_after_its_last_complete_event(serve):
    """Its first position is that of the call. A gap is a warning, and marks the next message."""
    second = "id: p1.1\n\nevent: truncated\n\n" + event("2", truncated=True)
    facade = Facade(page(following="p1.0"), ("200 OK", event("1") + event("2")[:-5]), ("200 OK", second))
    with Client(serve(facade), pause_s=0.0) as client:
        followed = client.follow()
        assert 1 == len(facade.seen)
        with pytest.warns(TruncatedWarning, match="retention"):
            messages = [next(followed), next(followed)]

    assert [("p1.1", False), ("p1.2", True)] == [(message.position, message.truncated) for message in messages]
    assert ["position=now", "position=p1.0", "position=p1.1"] == [seen["QUERY_STRING"] for seen in facade.seen]


def test_a_gap_is_told_although_no_line_follows_it(serve):
    """`on_truncated` replaces the warning."""
    told, headers = [], (("Content-Type", "application/x-ndjson"), ("X-Truncated", "true"))
    address = serve(lambda _environ, start_response: respond(start_response, "200 OK", b"\n", *headers))
    with Client(address, on_truncated=lambda: told.append("gap")) as client:
        assert [] == list(client.read(position="p1.old"))
        assert ["gap"] == told


def test_after_only_chooses_the_start(serve):
    """A message that arrives while the history is read comes once, and later ones may have lower ids."""
    history = page("7"), page("5", "6", "7", "8"), page("6", "8", following="p1.8")
    facade = Facade(page(following="p1.0"), *history, ("200 OK", event("6") + event("8") + event("1")))
    with Client(serve(facade)) as client:
        assert "57681" == "".join(message.text for message in itertools.islice(client.follow(after="4"), 5))
        with pytest.raises(ValueError, match="either position"):
            client.follow(after="4", position="now")


def test_read_takes_fields_as_send_does(serve):
    """So any name can be searched for."""
    facade = Facade(page())
    with Client(serve(facade)) as client:
        list(client.read(fields={"limit": 5, "a.b": True, "path": PurePath("/srv"), "position": "left"}))
        with pytest.raises(ValueError, match="leave out since"):
            client.read(position="", since="1h")

    fields = {"field.limit": "5", "field.a.b": "true", "field.path": "/srv", "field.position": "left"}
    assert fields | {"limit": "1000"} == dict(parse_qsl(facade.seen[0]["QUERY_STRING"]))


@pytest.mark.parametrize("user", ["me:sec,ret", "http://me:sec ret", "http://me:sec,r/et", "me:123,sec"])
def test_a_password_with_a_separator_is_not_shown(user):
    """Nor is its first part taken for a URL."""
    with pytest.raises(ValueError, match=r"not (http://)?\*\*\*@localhost$"):
        Client(f"{user}@localhost")


def test_errors_and_clients_pass_between_processes(serve):
    """A pool hangs if it cannot unpickle the error of a worker."""
    for error in (RefusedError(400, "no"), UnavailableError("later", may_be_stored=True, results=[STORED])):
        copy = pickle.loads(pickle.dumps(error))  # noqa: S301
        assert type(error) is type(copy)
        assert str(error) == str(copy)
        assert vars(error) == vars(copy)
    with Client(serve(storing())) as client:
        sent = client.send_many(["a"])
        with pickle.loads(pickle.dumps(client)) as copy:  # noqa: S301
            assert sent == copy.send_many(["a"])


@pytest.mark.parametrize(
    ("retry_after", "last_s", "ends_s"),
    [("soon", 10, 10), ("0", 10, 10), ("4", 8, 10), ("60", 0, 0), ("Fri, 01 Jan 2100 00:00:00 GMT", 0, 0)],
)
def test_retries_use_all_their_time_and_obey_the_server(serve, retry_after, last_s, ends_s):
    """A server that asks for a longer pause than `retry_s` is not waited for."""
    clock, attempts_s = ManualClock(), []

    def facade(_environ, start_response):
        attempts_s.append(clock.now_s)
        return respond(start_response, "429 Slow", b"{}", ("Retry-After", retry_after))

    def sleep(seconds):
        clock.now_s += seconds

    with Client(serve(facade), retry_s=10, sleep=sleep, clock=clock) as client, pytest.raises(UnavailableError):
        client.send("a")
    assert pytest.approx((last_s, ends_s)) == (attempts_s[-1], clock.now_s)


def test_a_password_in_the_url_is_sent_and_never_shown(serve):
    """Not in the error about an invalid URL either."""
    facade = Facade(("503 Busy", "{}"))
    with (
        Client(f"http://me:sesame,%40@{serve(facade)}", retry_s=0) as client,
        pytest.raises(UnavailableError) as caught,
    ):
        client.send("a")
    assert "Basic bWU6c2VzYW1lLEA=" == facade.seen[0]["HTTP_AUTHORIZATION"]
    assert "sesame" not in f"{caught.value!r} {client!r}"
    for url in ("ftp://me:sesame@a", "http://me:sesame/#@a", "me:sesame@a:0", "http://a?token=sesame"):
        with pytest.raises(ValueError, match=r"^(?!.*sesame)"):
            Client(url)


def test_a_redirect_names_its_target(serve):
    """It is not followed, because the token would go along."""
    facade = Facade(("308 Moved", "", ("Location", "/new/v1/messages")))
    with Client(serve(facade)) as client, pytest.raises(RefusedError, match="redirects to /new/"):
        client.send("a")


@pytest.fixture
def setenv(monkeypatch):
    """Sets variables in an environment without proxies."""
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    return monkeypatch.setenv


def test_requests_go_through_the_proxy_of_the_environment(serve, setenv):
    """With its credentials."""
    proxy, (target,) = storing(), free_addresses(1)
    setenv("HTTP_PROXY", f"http://me:sesame@{serve(proxy)}")
    with Client(target, retry_s=0) as client:
        client.send_many(["a"])

    assert target == proxy.seen[0]["HTTP_HOST"]
    assert "Basic bWU6c2VzYW1l" == proxy.seen[0]["HTTP_PROXY_AUTHORIZATION"]


@pytest.mark.parametrize("url", ["winner.invalid", "inner.invalid.invalid", "192.0.2.128", "localhost.invalid"])
def test_a_host_that_only_resembles_an_exception_has_the_proxy(setenv, url):
    setenv("HTTP_PROXY", "proxy.invalid:3128")
    setenv("NO_PROXY", "inner.invalid, 192.0.2.0/25")

    assert "proxy" in repr(Client(url))


def test_some_hosts_have_no_proxy(setenv):
    """Those in NO_PROXY, and loopback, which a remote proxy cannot reach."""
    setenv("HTTP_PROXY", "proxy.invalid:3128")
    setenv("HTTPS_PROXY", "socks5://proxy.invalid")
    setenv("NO_PROXY", ".inner.invalid, 192.0.2.0/24")
    urls = ["logs.invalid", "a.inner.invalid", "192.0.2.7:5000", "localhost:5000", "https://[::1]"]

    assert ["logs.invalid"] == [url for url in urls if "proxy" in repr(Client(url))]
    with pytest.raises(ValueError, match="NO_PROXY"):
        Client("https://logs.invalid")


@pytest.mark.slow
@pytest.mark.needs("openssl")
def test_https_checks_the_certificate(tmp_path):
    """One that `ca_file` vouches for is accepted. Another fails without a retry, and nothing was sent."""
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    subject = ("-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1")
    files = ("-keyout", str(key), "-out", str(certificate))
    command = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-days", "2", *subject, *files]
    subprocess.run(command, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with collecting(context) as facade:
        with Client(facade.url, ca_file=certificate) as client:
            list(client.store([b'{"msg": "trusted"}']))
        with Client(facade.url, sleep=pytest.fail) as client, pytest.raises(UnavailableError, match="verify") as caught:
            client.send("untrusted")

    assert [{"msg": "trusted"}] == facade.records
    assert caught.value.may_be_stored is False
    with pytest.raises(ValueError, match="has no certificates"):
        Client(facade.url, ca_file=tmp_path / "missing.pem")


def test_a_search_is_saved_in_the_topics_of_the_client_under_a_name_without_a_slash():
    client, requests = scripted_client({}, topic=["a", "b"])
    with pytest.raises(ValueError, match="slash"):
        client.remove_search("a/b")
    client.save_search("Slow ones?", "took>1", view={"range": "1h"}, pinned=True)
    [request] = requests
    assert "/v1/searches/Slow%20ones%3F" == request.path
    assert {"topic": "a,b"} == request.query
    assert {"query": "took>1", "view": {"range": "1h"}, "pinned": True} == json.loads(request.body)


@pytest.mark.parametrize("option", [{"since": "1h"}, {"until": "1h"}, {"newest_first": True}, {"context_lines": 1}])
def test_a_position_excludes_another_start_or_order(option):
    with pytest.raises(ValueError, match="leave out"):
        scripted_client()[0].read(position="now", **option)


def test_a_hint_is_issued_before_the_first_message_and_a_named_query_gets_one():
    client, _ = scripted_client(page_of(1, 2, hint="odd"), page_of())
    with pytest.warns(HintWarning, match="odd"):
        next(client.read("a"))
    with pytest.warns(HintWarning, match="without a name"):
        list(client.read(query="a"))


@pytest.mark.parametrize(("following", "has_more"), [(None, False), ("a cursor", True)])
def test_an_empty_page_that_is_not_the_last_does_not_rule_out_more(following, has_more):
    client, _ = scripted_client(page_of(1, following="a cursor"), page_of(following=following))
    results = client.read(limit=1)
    assert 1 == len(list(results))
    assert has_more == results.has_more()
