"""A masked value is in nothing that a facade sends to a node, by whichever route it comes."""

import json
import random
import time
from types import SimpleNamespace
from urllib.parse import quote_plus

import pytest

from common import config
from common.cluster.settings_comparison import MASKS
from common.errors import ConfigError
from common.protocol.cluster_identity import Profile
from facade.status.config_agreement import agreement_warnings, filter_warnings
from tests.support.commands import threefold
from tests.support.filtering import JSON, ROUTES, collect_body, encoded, writes
from tests.support.ingest import http_of, http_with, strict

NAMES = ("password", "authorization", "user.email", "*token*", "client")
PATTERNS = (r"\b\d{4}( ?\d{4}){3}\b", r"[\w.+-]+@corp\.example", r"pin=\S+", r"^sk_\w+$", r"/reset/(?P<value>\w+)")
CRI = "2025-12-30T04:00:00Z stdout"
HIDING_PLACES = (  # of s3cr3t and 4111…
    'time=2025-12-30T04:00:00Z msg="wrong Zs3cr3t" token=Zs3cr3t PassWord="a \\"s3cr3t\\" b" n=1',
    json.dumps({"log": json.dumps({"msg": "hi", "user": {"email": "s3cr3t"}, "cards": [4111111111111111]}) + "\n"}),
    '{"msg":"hi","password":{"old":["s3cr3t"]},"password":"\\u0073\\u0033cr3t","s3cr3t@corp.example":4111111111111111.50}',
    '2025-12-30T04:00:00Z stdout F {"msg":"paid","body":"{\\"access_token\\": \\"s3cr3t\\"}"}',
    's3cr3t - - [30/Dec/2025:04:00:00 +0000] "GET /reset/Xs3cr3t?to=Ys3cr3t%40corp.example HTTP/1.1" 200 2',
    "\x1b[36mpassword\x1b[0m=\x1b[1ms3c\x1b[0mr3t card 4111 \x1b[1m1111 1111 1111",
    "login failed pin=s3cr3t",
    '{"msg":"wrong s3cr3t=Zs3cr3t","password":"s3cr3t=Zs3cr3t"}',
    "got " + repr(json.dumps({"user": {"email": 'a"s3cr3t'}})),
    '{"msg":"set","header":{"value":"s3cr3t","name":"Password"}}',
    '{"time":"s3cr3t@corp.example","key":"sk_s3cr3t","password":"x"}',
)


@pytest.fixture
def http(system):
    return http_with(system, mask_keys=strict(NAMES), mask_patterns=PATTERNS)


def assert_nothing_is_revealed(system, *answers):
    assert [answer.status_code // 100 for answer in answers] == [2] * len(answers), answers[0].text
    # The repr of a packed batch does not show its messages.
    sent = repr([(call, [*getattr(call, "messages", ())]) for _, call in system.transport.called])
    assert "masked" in sent
    for part in ("cr3t", "1111 1111", "11111111"):
        assert part not in sent
        assert all(part not in answer.text for answer in answers)


def stored(http):
    return http.simulate_get("/v1/messages").json["messages"]


@pytest.mark.slow
def test_a_value_is_masked_in_any_syntax_within_any_wrappers(system, http):
    syntaxes = (
        *("password=$", 'token="$"', "password: $", "--password $", "<password>$</password>", "/reset/$"),
        *('{"user":{"email":"$"}}', "{'user': {'email': '$'}}", "user[email]=$", "(b'authorization', b'$')"),
        *('{"name":"token","value":"$"}', '["--token","$"]', '["a","authorization","Bearer $"]', "$@corp.example"),
    )
    wrappers = (
        lambda text: f"INFO a {text} b",
        lambda text: json.dumps({"log": text}),
        lambda text: f"level=info msg={json.dumps(text)} n=1",
        lambda text: f"GET /a?next={quote_plus(text)}",
        lambda text: f"got {text!r}",
        lambda text: f"\x1b[1m{text}\x1b[0m",
        lambda text: '1,"' + text.replace('"', '""') + '",2',
    )
    chance = random.Random(73)
    batch = []
    for _ in range(250):
        text = chance.choice(syntaxes).replace("$", "s3cr3t")
        for wrap in chance.sample(wrappers, chance.randint(0, 3)):
            text = wrap(text)
        batch.append({"msg": text})

    assert_nothing_is_revealed(system, http.simulate_post("/v1/messages", json=batch))


@pytest.mark.parametrize("route", ROUTES)
def test_no_route_stores_a_value_wherever_a_line_has_it(system, http, route):
    requests = [writes(line)[route] for line in HIDING_PLACES]
    answers = [http.simulate_post(path, body=encoded(body), headers=JSON) for path, body in requests]
    assert_nothing_is_revealed(system, *answers)
    assert len(stored(http)) == len(HIDING_PLACES)


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v1/ingest", "\n".join(HIDING_PLACES)),
        ("/v1/ingest", f"{HIDING_PLACES[4]}\n" * 30),
        ("/v1/ingest", 'time,level,password\n2025-12-30 04:00:00,info,"a""s3cr3t"\n'),
        ("/v1/ingest", f"{CRI} P {'word ' * 10_000}password=s3\n{CRI} F cr3t{' word' * 3_000}\n"),
        ("/v1/ingest?field.password=s3cr3t", "wrong s3cr3t"),
        ("/v1/ingest", {"token": "s3cr3t", "logs": [{"msg": "wrong s3cr3t"}]}),
        ("/v1/ingest", {"msg": "a" * 70_000, **dict.fromkeys(map(str, range(200)), 1), "password": "s3cr3t"}),
        ("/v1/messages", [{"msg": "a", "key": "of-s3cr3t", "fields": {"Password": "s3cr3t"}}] * 30),
        ("/v1/messages?msg_field=m&time_field=t&key_field=token", {"m": "a", "t": 4111111111111111, "token": "s3cr3t"}),
        ("/v1/collect", collect_body(b"a\n", fields={"log.file.path": "/home/s3cr3t@corp.example/a.log"})),
        ("/v1/collect", collect_body(b"word " * 13_105 + b"4111 1111 1111 1111 and more\n")),
        ("/loki/api/v1/push", {"streams": [{"stream": {"token": "s3cr3t"}, "values": [["", "a"], ["", "s3cr3t"]]}]}),
        ("/loki/api/v1/push", {"streams": [{"stream": {}, "values": [["", "", {"user_email": "s3cr3t"}]]}]}),
    ],
    ids=lambda value: value[:20] if isinstance(value, str) else "json",  # a collector's key is random
)
def test_no_other_part_of_a_request_keeps_a_value(system, http, path, body):
    answer = http.simulate_post(path, body=encoded(body), headers={} if isinstance(body, str) else JSON)
    assert_nothing_is_revealed(system, answer)


def test_the_rest_of_a_record_stays_and_loki_gets_the_masked_line(http):
    line = '{"level":"warn","msg":"paid pin=12","card":4111111111111111,"took":1.50,"user":{"email":"ab","id":7}}'
    path, body = writes(line)["loki"]
    http.simulate_post(path, json=body)
    (message,) = stored(http)
    assert message["msg"] == "paid [masked]"
    assert message["fields"] == {"level": "warn", "took": 1.5, "user.id": 7, "app": "a"} | dict.fromkeys(
        ("card", "user.email", "pin"), "[masked]"
    )
    params = {"query": '{app="a"}', "end": time.time_ns() + 10**9}
    (stream,) = http.simulate_get("/loki/api/v1/query_range", params=params).json["data"]["result"]
    assert stream["values"][0][1] == (
        '{"level":"warn","msg":"paid [masked]","card":"[masked]","took":1.50,"user":{"email":"[masked]","id":7}}'
    )


def test_a_retry_of_a_masked_message_is_a_replay(http):
    message = {"msg": "a", "key": "ab@corp.example", "fields": {"token": 1}}
    first, second = (http.simulate_post("/v1/messages", json=message).json for _ in range(2))
    assert first == second


@pytest.mark.slow
@pytest.mark.parametrize("secret", [b"4111 1111 1111 1111", b'password="a s3cr3t b s3cr3t"', b'"token": [1, "s3cr3t"]'])
def test_the_collector_cuts_no_value_in_two(system, http, secret):
    data = b"word " * 6 + secret + b" word" * 30 + b"\n"
    answers = []
    for size in range(60, 120, 6):  # such a short chunk is cut in its middle
        first = http.simulate_post("/v1/collect", json=collect_body(data[:size], end="limit"))
        (result,) = first.json["chunks"]
        rest = collect_body(data[result["taken"] :], is_first=False, cut=result["cut"])
        answers += first, http.simulate_post("/v1/collect", json=rest)
    assert_nothing_is_revealed(system, *answers)
    assert sum(message["msg"].split().count("word") for message in stored(http)) == 36 * 10


@pytest.mark.parametrize(
    ("key", "value"),
    [("mask_keys", name) for name in ("", "*", "a,b", "@host", "msg", "password:", "*.pin", "/pin/i", "!", "msg!")]
    + [
        ("mask_patterns", pattern) for pattern in ("", "a|", "(?<=a)b", "\bab", r"\b", ".+", r"\w+", r"\\d{9}", "/ab/g")
    ],
)
def test_a_wrong_mask_is_refused(key, value):
    with pytest.raises(ConfigError, match=rf"\[storage\] {key} has"):
        config.check({"storage": {key: [value]}})


def test_a_host_without_the_masks_differs():
    masked = config.check({"topics": {"web": {"mask_keys": ["password"]}}}).shared()
    plain = config.check({"topics": {"web": {}}, "storage": {"mask_secrets": False}}).shared()
    hosts = {"a:1": masked, "b:1": plain, "c:1": plain}
    nodes = {address: SimpleNamespace(profile=Profile(name="x", settings=hosts[address])) for address in hosts}
    (warning,) = agreement_warnings(nodes, [], {})
    assert "not set at b:1 and c:1: some hosts store values that others mask" in warning
    (warning,) = filter_warnings({"a:1": nodes["a:1"]}, plain)
    assert "not set at this server" in warning


@pytest.mark.parametrize("route", ROUTES)
def test_the_built_in_masks_apply_to_every_route_and_every_topic(system, route):
    http = http_of(system, config.check({"topics": {"web": {}}}))
    path, body = writes("cannot reach redis://:s3cr3t@cache, password=Zs3cr3t")[route]
    paths = [path] if route == "facade" else [path, f"{path}{'&' if '?' in path else '?'}topic=web"]

    assert_nothing_is_revealed(system, *(http.simulate_post(path, body=encoded(body), headers=JSON) for path in paths))


def test_hosts_differ_if_only_one_has_the_built_in_masks_or_an_exemption():
    tables = [{}, {"mask_secrets": False}, {"mask_secrets_except": ["pin"]}]

    assert 3 == len({config.check({"storage": table}).shared()[MASKS] for table in tables})


def test_a_wrong_exemption_is_refused():
    with pytest.raises(ConfigError, match=r"\[storage\] mask_secrets_except has"):
        config.check({"storage": {"mask_secrets": True, "mask_secrets_except": ["a,b"]}})


def test_a_dry_run_shows_the_effect_of_a_file_of_settings_without_a_server(tmp_path):
    (settings := tmp_path / "new.toml").write_text('[topics.web]\ndrop = ["level=debug"]\nmask_keys = ["password"]')
    lines = "level=debug msg=noise\nlevel=info msg=login password=hunter2\nlevel=info msg=probe\nlevel=info msg=bye\n"
    arguments = ("send", "--dry-run", "--parse", "--topic", "web", "--drop", "probe")
    ended = threefold(*arguments, stdin=lines, THREEFOLD_CONFIG=str(settings))
    assert [line.split()[0] for line in ended.stdout.splitlines()] == ["dropped", "masked", "dropped", "stored"]
    assert "hunter2" not in ended.stdout
    assert "2 stored (1 of them masked), 2 dropped" in ended.stderr


def test_the_rest_of_a_value_that_fills_a_chunk_of_the_collector_is_not_stored(system, http):
    data = b'password="' + b"s3cr3t " * 20 + b'"\nnext\n'

    first = http.simulate_post("/v1/collect", json=collect_body(data[:80], end="limit"))
    (result,) = first.json["chunks"]
    rest = collect_body(data[result["taken"] :], is_first=False, cut=result["cut"])

    assert_nothing_is_revealed(system, first, http.simulate_post("/v1/collect", json=rest))
    assert "next" == stored(http)[-1]["msg"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    "secret",
    [
        '{"id": 7, "password": "a s3cr3t, Zs3cr3t"}',
        '{"password": {"old": "Xs3cr3t", "new": "Zs3cr3t"}}',
        '{"user": {"id": 1, "email": "Zs3cr3t"}}',
        "cookies={'a': 'b', 'sid': 'Zs3cr3t9Zs3cr3t9'}",
        json.dumps({"body": '{"password": "a s3cr3t, Zs3cr3t"}'}),
    ],
)
def test_the_collector_does_not_cut_a_nested_secret_from_its_name(system, secret):
    http = http_with(system, mask_secrets=True, mask_keys=("user.email",))
    data = f"{'word ' * 8}{secret}{' word' * 40}\n".encode()
    answers = []
    for size in range(80, 80 + 2 * len(secret), 8):  # such a short chunk is cut in its middle
        first = http.simulate_post("/v1/collect", json=collect_body(data[:size], end="limit"))
        (result,) = first.json["chunks"]
        rest = collect_body(data[result["taken"] :], is_first=False, cut=result["cut"])
        answers += first, http.simulate_post("/v1/collect", json=rest)

    assert_nothing_is_revealed(system, *answers)
    assert 48 * len(answers) // 2 == sum(message["msg"].split().count("word") for message in stored(http))


def test_only_a_strict_name_masks_in_doubt(system):
    http = http_with(system, mask_keys=("token", "pin!"))
    message = {"msg": "sent abc and xyz to /oauth/token: 502\n/card/pin: 404", "fields": {"token": "abc", "pin": "xyz"}}

    http.simulate_post("/v1/messages", json=message)

    assert "sent abc and [masked] to /oauth/token: 502\n/card/pin: [masked]" == stored(http)[0]["msg"]


@pytest.mark.parametrize("route", ["facade", "message", "batch", "collect", "document"])
@pytest.mark.parametrize("topic", ["default", "web"])
def test_a_retry_is_stored_once_although_masks_were_turned_on_since(system, route, topic):
    before = http_of(system, config.check({"storage": {"mask_secrets": False}, "topics": {"web": {}}}))
    after = http_of(system, config.check({"storage": {"mask_keys": ["user"]}, "topics": {"web": {}}}))
    line = 'level=error msg="cannot reach redis://:s3cr3t@cache" user=ada password=Zs3cr3t'
    path, body = writes(line)[route]
    headers = JSON | ({"Idempotency-Key": "k-1"} if route in ("facade", "message") else {})
    if route == "batch":
        body[0]["key"] = "k-1"
    if route == "document":
        path += "/k-1"

    for http in (before, after):
        answer = http.simulate_post(f"{path}?topic={topic}", body=encoded(body), headers=headers)
        assert answer.status_code < 300, answer.text

    assert 1 == len(stored(after))


@pytest.mark.parametrize("path", ["/facade", "/v1/messages"])
def test_another_text_with_a_used_key_is_still_a_conflict(system, path):
    before = http_of(system, config.check({"storage": {"mask_secrets": False}}))
    after = http_of(system, config.Config())
    headers = {"Idempotency-Key": "k-1"}

    before.simulate_post(path, json={"msg": "password=Zs3cr3t user=ada"}, headers=headers)

    assert 422 == after.simulate_post(path, json={"msg": "password=Zs3cr3t"}, headers=headers).status_code


def test_a_secret_that_only_the_pushed_line_has_is_masked_in_the_fields_too(system):
    """The text of the record is only the value of `msg`, and no single field matches the pattern."""
    http = http_with(system, mask_patterns=(r"step\W+otp\W+code\W+(?P<value>\w+)",))
    line = '{"msg":"hi","step":"otp","code":"Zs3cr3tZ"}'
    values = [["", line]]

    answer = http.simulate_post("/loki/api/v1/push", json={"streams": [{"stream": {"app": "a"}, "values": values}]})

    assert_nothing_is_revealed(system, answer)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"mask_keys": ("password",)}, {"msg": "POST /api/v1/password = s3cr3t"}),
        ({"mask_keys": ("password",)}, {"msg": "password=password=[x s3cr3t]"}),
        ({"mask_keys": ("password",)}, {"msg": 'password=password="x s3cr3t"'}),
        (
            {"mask_keys": ("token",), "mask_patterns": (r'"pin":"\w+"',)},
            {"msg": "saw s3cr3t here", "fields": {"pin": "s3cr3t"}},
        ),
    ],
    ids=["after a path", "a list in a value", "quotes in a value", "a short copy of a member"],
)
def test_a_value_is_masked_in_an_unusual_place(system, settings, message):
    assert_nothing_is_revealed(system, http_with(system, **settings).simulate_post("/v1/messages", json=message))
