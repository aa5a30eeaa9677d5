"""Tests of facade.ingest.filters.masking: a masked value is in nothing that a facade sends to a node."""

import json
import random
import time
from types import SimpleNamespace
from urllib.parse import quote_plus

import pytest

from common import config
from common.cluster.settings import shared_settings
from common.errors import ConfigError, RequestError
from common.protocol.identity import Profile
from common.query.spellings import MARK
from common.query.spellings import stored as with_spellings
from common.topics import FilterSettings
from facade.ingest.filters.copies import Copies
from facade.ingest.filters.masking import Masker
from facade.ingest.filters.secrets import MASK, Masks
from facade.ingest.filters.topic import Filters
from facade.ingest.loki.records import Push, PushedRecord
from facade.ingest.members import leaves_of
from facade.ingest.records import DecodedBatch, ExactRecord, LogRecord
from facade.status.agreement import agreement_warnings, filter_warnings
from tests.support.commands import threefold
from tests.support.filtering import JSON, ROUTES, collect_body, encoded, writes

NAMES = ("password", "authorization", "user.email", "*token*", "client")
PATTERNS = (r"\b\d{4}( ?\d{4}){3}\b", r"[\w.+-]+@corp\.example", r"pin=\S+", r"^sk_\w+$", r"/reset/(?P<value>\w+)")
MASKS_OF_TEST = Masks(NAMES, PATTERNS)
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
    return system.http(filters=Filters({"": FilterSettings(mask_fields=NAMES, mask_patterns=PATTERNS)}))


def assert_nothing_is_revealed(system, *answers):
    assert [answer.status_code // 100 for answer in answers] == [2] * len(answers), answers[0].text
    sent = repr(system.transport.called)
    assert "masked" in sent
    for part in ("cr3t", "1111 1111", "11111111"):
        assert part not in sent
        assert all(part not in answer.text for answer in answers)


def stored(http):
    return http.simulate_get("/v1/messages").json["messages"]


@pytest.mark.parametrize(
    ("text", "masked"),
    [
        ("a Password=x,y n=1 passwords=2", "a Password=# n=1 passwords=2"),
        ("GET /?user[password]=a%20b&n=1 (x-api-token=c)", "GET /?user[password]=#&n=1 (x-api-token=#)"),
        ("next=%2Fin%3Fpassword%3Dab%26n%3D1 4111+1111+1111+1111", "next=%2Fin%3Fpassword%3D#%26n%3D1 #"),
        ("Authorization: Bearer a b\nHost: c", "Authorization: #\nHost: c"),
        ("{'password': 'a b', 'token': 7, 'n': 1}", "{'password': '#', 'token': #, 'n': 1}"),
        ("run --password ab -v <token>c d</token>", "run --password # -v <token>#</token>"),
        ('{"user":{"email":"ab"},"shop":{"email":"cd"}}', '{"user":{"email":"#"},"shop":{"email":"cd"}}'),
        ('{"a":"pin=1","token":[7,true,null],"n":1}', '{"a":"#","token":["#","#",null],"n":1}'),
        (r'{"log":"{\"token\":7,\"k\":\"sk_1\"}\n"}', r'{"log":"{\"token\":\"#\",\"k\":\"#\"}\n"}'),
        ('body="{\\"token\\":\\"a b\\"}" password="open', 'body="{\\"token\\":\\"#\\"}" password="#'),
        ("token=123 took 123 ms at 10.0.0.123 of 1230", "token=# took # ms at 10.0.0.123 of 1230"),
        ("2025-12-30 ERROR token=12 token=2025 token=ERROR n=12", "2025-12-30 ERROR token=# token=# token=# n=12"),
        ("login password: a b user=ada status=401", "login password: # user=ada status=401"),
        ('Authorization: Digest a="b", c=d n=1', "Authorization: # n=1"),
        ("curl -H 'Authorization: Bearer abc' URL; bad abc", "curl -H 'Authorization: #' URL; bad #"),
        ("Dec 30 04:00:00 web token-service[12]: started", "Dec 30 04:00:00 web token-service[12]: started"),
        ("[main] a.TokenService : started, token[10]: a", "[main] a.TokenService : started, token[10]: #"),
        ('msg="bad password=\\"a\\"" token="" n=1', 'msg="bad password=\\"#\\"" token="" n=1'),
        ("SET `password` = 'it''s a b' WHERE id = 1", "SET `password` = '#' WHERE id = 1"),
        ("ALTER USER ada PASSWORD 'a b';", "ALTER USER ada PASSWORD '#';"),
        ("User(name=ada, password=a b, n=1)", "User(name=ada, password=#, n=1)"),
        ("{'user': {'email': 'ab'}, 'email': 'cd'}", "{'user': {'email': '#'}, 'email': 'cd'}"),
        ('["token", "name", "id"] [["token", "a"]]', '["token", "name", "id"] [["token", "#"]]'),
        ('<a:Password Type="t">a b</a:Password>', '<a:Password Type="t">#</a:Password>'),
        ("password: |\n  a\n  b\nn: 1", "password: #\nn: 1"),
        ('1,"{""token"":7,""password"":""a b""}",""', '1,"{""token"":""#"",""password"":""#""}",""'),
        ("é \ud800 GET /reset/ab, not sk_1", "é \ud800 GET /reset/#, not sk_1"),
        ("env['TOKEN'] = 'a b' Map(token -> c, n -> 1)", "env['TOKEN'] = '#' Map(token -> #, n -> 1)"),
        ('token=Some("a b") {"Token":[]string{"c d", "e"}}', 'token=Some("#") {"Token":[]string#}'),
        ("field 'password': rejected value [a b]", "field 'password': rejected value #"),
        ('env["TOKEN"]="a b" ["token"]=> string(1) "c"', 'env["TOKEN"]="#" ["token"]=> string(1) "#"'),
        ("{'password': ['a] b'], 'n': 1}", "{'password': #, 'n': 1}"),
        ("PASSWORD  E'a b'; Key (token)=(c d) exists", "PASSWORD  E'#'; Key (token)=(#) exists"),
        ('name="password"\r\n\r\na b\r\n--c', 'name="password"\r\n\r\n#\r\n--c'),
        ("['Host', 'a', 'Token', 'id=b', 'N', '1']", "['Host', 'a', 'Token', '#', 'N', '1']"),
        ('msg="wrong password:" user=ada err="a"', 'msg="wrong password:" user=ada err="a"'),
        ("a.BadTokenException: expired", "a.BadTokenException: expired"),
        ("GET /?token=a&amp;token= HTTP/1.1", "GET /?token=#&amp;token= HTTP/1.1"),
        ('password="" token= n=1', 'password="" token= n=1'),
    ],
)
def test_only_the_value_is_replaced(text, masked):
    record = Masker(MASKS_OF_TEST, {}, are_read=True).masked(LogRecord(text, {}))
    assert record.text == masked.replace("#", "[masked]")


@pytest.mark.slow
def test_a_value_is_masked_in_any_syntax_within_any_wrappers():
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
    chance, masker = random.Random(73), Masker(MASKS_OF_TEST, {}, are_read=True)
    for _ in range(250):
        text = chance.choice(syntaxes).replace("$", "s3cr3t")
        for wrap in chance.sample(wrappers, chance.randint(0, 3)):
            text = wrap(text)
        assert "cr3t" not in masker.masked(LogRecord(text, {})).text, text


@pytest.mark.parametrize("count", [3, 300])
def test_each_masked_cell_of_a_row_is_replaced_and_no_other(count):
    cells = ["7", "true", *(f"s3cr3t{'x' * (number % 5)}{number}" for number in range(count))]
    fields = {f"token{number}": cell for number, cell in enumerate(cells)} | {"n": 17}
    record = Masker(MASKS_OF_TEST, {}, are_read=True).masked(LogRecord(",".join([*cells, "17"]), fields))
    assert record.text == "[masked]," * len(cells) + "17"
    assert record.fields["n"] == 17


def test_a_long_value_among_many_takes_linear_time():
    long_value = "a" * 60_000 + "b"
    copies = Copies([long_value, *(f"value{number}" for number in range(200))])
    start = time.process_time()
    edits = copies.edits(f"{long_value} {'a' * 120_000}")
    assert time.process_time() - start < 1
    assert edits[0].start == 0
    assert edits[0].end == len(long_value)


@pytest.mark.sampled
@pytest.mark.parametrize("route", ROUTES)
def test_no_route_stores_a_value_wherever_a_line_has_it(system, http, route):
    requests = [writes(line)[route] for line in HIDING_PLACES]
    answers = [http.simulate_post(path, body=encoded(body), headers=JSON) for path, body in requests]
    assert_nothing_is_revealed(system, *answers)
    assert len(stored(http)) == len(HIDING_PLACES)


@pytest.mark.sampled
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
    [("mask_fields", name) for name in ("", "*", "a,b", "@host", "msg", "password:", "*.pin", "/pin/i")]
    + [
        ("mask_patterns", pattern) for pattern in ("", "a|", "(?<=a)b", "\bab", r"\b", ".+", r"\w+", r"\\d{9}", "/ab/g")
    ],
)
def test_a_wrong_mask_is_refused(key, value):
    with pytest.raises(ConfigError, match=rf"\[storage\] {key} has"):
        config.check({"storage": {key: [value]}})


def test_a_host_without_the_masks_differs():
    masked = shared_settings(config.check({"topics": {"web": {"mask_fields": ["password"]}}}))
    plain = shared_settings(config.check({"topics": {"web": {}}}))
    hosts = {"a:1": masked, "b:1": plain, "c:1": plain}
    nodes = {address: SimpleNamespace(profile=Profile(name="x", settings=hosts[address])) for address in hosts}
    (warning,) = agreement_warnings(nodes, [], {})
    assert "not set at b:1 and c:1: some hosts store values that others mask" in warning
    (warning,) = filter_warnings({"a:1": nodes["a:1"]}, plain)
    assert "not set at this server" in warning


def test_a_dry_run_shows_the_effect_of_a_file_of_settings_without_a_server(tmp_path):
    (settings := tmp_path / "new.toml").write_text('[topics.web]\ndrop = ["level=debug"]\nmask_fields = ["password"]')
    lines = "level=debug msg=noise\nlevel=info msg=login password=hunter2\nlevel=info msg=probe\nlevel=info msg=bye\n"
    arguments = ("send", "--dry-run", "--parse", "--topic", "web", "--drop", "probe")
    ended = threefold(*arguments, stdin=lines, THREEFOLD_CONFIG=str(settings))
    assert [line.split()[0] for line in ended.stdout.splitlines()] == ["dropped", "masked", "dropped", "stored"]
    assert "hunter2" not in ended.stdout
    assert "2 stored (1 of them masked), 2 dropped" in ended.stderr


def test_a_key_with_a_masked_value_is_hashed_so_that_it_still_tells_records_apart():
    def key(given, key_field=""):
        masker = Masker(MASKS_OF_TEST, {}, are_read=True, key_field=key_field)
        return masker.masked(LogRecord("a", {"password": "s3cr3t"}, key=given)).key

    assert "order-1" == key("order-1")
    assert "order-1" not in key("order-1", key_field="access_token")
    assert "s3cr3t" not in key("s3cr3t-a")
    assert key("s3cr3t-a") == key("s3cr3t-a")
    assert key("s3cr3t-a") != key("s3cr3t-b")


def test_the_value_of_a_masked_label_or_default_is_masked_in_its_own_records():
    masker = Masker(MASKS_OF_TEST, {"password": "s3cr3t"}, are_read=True)
    labelled = masker.masked(LogRecord("s3cr3t and t0k3n", {}, shared={"token": "t0k3n"}))
    other = masker.masked(LogRecord("s3cr3t and t0k3n", {}, shared={"app": "web"}))
    assert f"{MASK} and {MASK}" == labelled.text
    assert f"{MASK} and t0k3n" == other.text
    assert {"password": MASK} == masker.defaults


def test_a_drop_query_cannot_find_a_masked_value(system):
    filters = Filters({"": FilterSettings(mask_fields=("password",))})
    body = {"message": "a", "password": "s3cr3t"}
    assert {"stored": 1} == system.http(filters=filters).simulate_post(
        "/v1/ingest?drop=password=s3cr3t", json=body
    ).json


@pytest.fixture(scope="module")
def new_masker():
    """Makes a masker without the name `client`, so that it need not parse lines."""
    masks = Masks(("password",), (r'"pin":"\d+"', r"\b19\.90\b", r"pin=\S+", r"code=(?P<value>\d\d)"))
    return lambda **options: Masker(masks, {}, **{"are_read": False} | options)


@pytest.mark.parametrize(
    ("record", "secret"),
    [
        (ExactRecord("a password=s3cr3t"), "s3cr3t"),
        (ExactRecord("a", '{"password":"s3cr3t"}'), "s3cr3t"),
        (ExactRecord("a", key="pin=s3cr3t"), "s3cr3t"),
        (ExactRecord("a", '{"pin":"4711"}'), "4711"),
        (ExactRecord("a", with_spellings(f'{{"price":{MARK}19.90{MARK}}}')), "19.9"),
        (LogRecord("a", {"card": {"pin": "4711"}}), "4711"),
        (LogRecord('a pin="s3\\ncr3t"', {"pin": "s3\ncr3t"}), "cr3t"),
        (LogRecord("a", {}, "pin=s3cr3t"), "s3cr3t"),
        (PushedRecord("a", {}, push=Push("a", {}, {"password": "s3cr3t"})), "s3cr3t"),
        (PushedRecord("a", {}, shared={"password": "s3cr3t"}, push=Push("a", {"password": "s3cr3t"}, {})), "s3cr3t"),
    ],
)
def test_a_value_is_masked_in_whichever_part_of_a_record_it_stands_alone(new_masker, record, secret):
    assert secret not in repr(new_masker().masked_one(record))


def test_items_without_a_masked_value_pass_unchanged(new_masker):
    items = [None, ExactRecord("a", '{"n":1}', "k"), RequestError("invalid"), ExactRecord("wrong password")]

    assert items == [*new_masker().masked_items(items)]


def test_a_key_from_a_masked_member_is_hashed_although_nothing_else_is_masked(new_masker):
    assert "s3cr3t" not in new_masker(key_field="password").masked(LogRecord("a", {}, key="s3cr3t")).key


def test_a_field_loses_the_same_characters_as_the_pair_that_it_was_parsed_from(new_masker):
    record = new_masker().masked(LogRecord("a code=12345 n=7", {"code": "12345", "n": 7, "password": ""}))

    assert {"code": f"{MASK}345", "n": 7, "password": ""} == record.fields


def test_a_copy_that_is_a_number_of_json_becomes_a_string(new_masker):
    record = new_masker().masked(LogRecord('{"password":4711,"old":4711,"note":"was 4711"}', {}))

    assert {"password": MASK, "old": MASK, "note": f"was {MASK}"} == json.loads(record.text)


def test_the_rest_of_a_value_that_fills_a_chunk_of_the_collector_is_not_stored(system, http):
    data = b'password="' + b"s3cr3t " * 20 + b'"\nnext\n'

    first = http.simulate_post("/v1/collect", json=collect_body(data[:80], end="limit"))
    (result,) = first.json["chunks"]
    rest = collect_body(data[result["taken"] :], is_first=False, cut=result["cut"])

    assert_nothing_is_revealed(system, first, http.simulate_post("/v1/collect", json=rest))
    assert "next" == stored(http)[-1]["msg"]


def test_a_masked_field_at_a_position_of_a_line_is_found_although_the_route_parses_no_lines():
    line = '10.0.0.7 - - [30/Dec/2025:04:00:00 +0000] "GET / HTTP/1.1" 200 2'

    record = Masker(MASKS_OF_TEST, {}, are_read=False).masked_one(ExactRecord(line))

    assert line.replace("10.0.0.7", MASK) == record.text
    assert {} == record.fields


def test_a_masked_message_gets_no_field_for_the_spelling_of_its_numbers(new_masker):
    record = ExactRecord("a", with_spellings(f'{{"password":"s3cr3t","took":{MARK}1.50{MARK}}}'), "k")

    masked = new_masker().masked_one(record)

    assert {"password": MASK, "took": 1.5} == masked.fields
    assert "1.50" == masked.fields["took"].text
    assert "k" == masked.key


def test_a_random_key_is_kept_although_it_has_a_masked_value(new_masker):
    def key(**options):
        batch = DecodedBatch.of([LogRecord("a", {"password": "4711"}, key="id-4711")])
        return new_masker().masked_batch(batch, **options).keys[0]

    assert "id-4711" == key(has_random_keys=True)
    assert "id-4711" != key()


def test_a_record_without_a_key_gets_none(new_masker):
    assert "" == new_masker(key_field="password").masked(LogRecord("a", {})).key


def test_a_value_in_the_pushed_line_alone_is_masked_there_and_in_its_copies(new_masker):
    push = Push('{"msg":"was s3cr3t","password":"s3cr3t"}', {}, {"note": "s3cr3t"})

    record = new_masker().masked(PushedRecord("was s3cr3t", {}, push=push))

    assert f"was {MASK}" == record.text
    assert Push(push.line.replace("s3cr3t", MASK), {}, {"note": MASK}) == record.push


@pytest.mark.parametrize(
    ("given", "expected"),
    [("2025-12-30T04:00:00Z", "2025-12-30T04:00:00Z"), (None, None), ("soon", MASK), (4_102_444_800, MASK)],
)
def test_a_time_under_a_masked_name_is_masked_only_if_it_would_become_a_field(new_masker, given, expected):
    record = new_masker().masked(LogRecord("pin=1", {}, given, "password"))

    assert expected == record.time


def test_labels_are_masked_without_a_change_of_the_rest_and_keep_no_copy_of_a_default():
    masker = Masker(MASKS_OF_TEST, {"password": "s3cr3t"}, are_read=True)
    labels = {"app": "of s3cr3t"}

    first, second = (masker.masked(LogRecord("a", {"n": 1}, shared=labels)) for _ in range(2))

    assert LogRecord("a", {"n": 1}, shared={"app": f"of {MASK}"}) == first
    assert first.shared is second.shared


@pytest.mark.parametrize(("cut", "safe"), [(2, 2), (3, 2), (16, 2), (17, 17), (19, 18), (23, 23)])
def test_a_cut_moves_before_the_name_of_a_masked_value_only_from_within(new_masker, cut, safe):
    assert safe == new_masker().safe_cut("a password=s3cr3t pin=1 b", cut)


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ({"Key": "password", "Value": "s3cr3t"}, MASK),
        ({"name": "host", "Value": "s3cr3t"}, "s3cr3t"),
        ({"label": "password", "Value": "s3cr3t"}, "s3cr3t"),
        ({"name": 7, "Value": "s3cr3t"}, "s3cr3t"),
    ],
)
def test_a_value_is_masked_if_the_field_beside_it_gives_it_a_masked_name(new_masker, header, expected):
    record = new_masker().masked(LogRecord("pin=1", {"header": header, "Value": "other"}))

    fields = dict(leaves_of(record.fields))
    assert expected == fields["header.Value"]
    assert "other" == fields["Value"]


def test_the_elements_of_a_masked_list_have_copies_too(new_masker):
    record = new_masker().masked(LogRecord("tried s3cr3t", {"password": ["s3cr3t", "other"]}))

    assert f"tried {MASK}" == record.text
    assert {"password": MASK} == record.fields


def test_a_field_loses_only_what_its_own_place_in_the_line_has_lost(new_masker):
    line = "pin=1 url=/a?code=12&b user=ada pin=2"

    record = new_masker().masked(LogRecord(line, {"path": "/a?code=12&b", "user": "ada"}))

    assert f"{MASK} url=/a?code={MASK}&b user=ada {MASK}" == record.text
    assert f"/a?code={MASK}&b" == record.fields["path"]
    assert "ada" == record.fields["user"]


def test_a_field_that_the_masked_line_still_shows_is_kept(new_masker):
    record = new_masker().masked(LogRecord("pin=ada user=ada", {"user": "ada"}))

    assert {"user": "ada"} == record.fields


def test_the_name_of_a_field_is_masked_only_if_it_is_a_part_of_a_masked_value(new_masker):
    def names(text):
        return [*new_masker().masked(LogRecord(text, {"password": "abcd=efgh", "abcd": 1})).fields]

    assert ["password", MASK] == names("wrong abcd=efgh")
    assert ["password", "abcd"] == names("wrong")


def test_a_field_is_masked_from_its_start_if_a_match_reaches_into_it_and_not_by_matches_elsewhere(new_masker):
    fields = {"pin": "4711", "code": "12345"}

    record = new_masker().masked(LogRecord("code=99 pin=4711 a code=12345 pin=2", fields))

    assert {"pin": MASK, "code": f"{MASK}345"} == record.fields


@pytest.mark.parametrize("text", ["pin=masked", "pin=masked unmasked"])
def test_a_field_is_masked_although_the_mask_or_a_longer_word_contains_its_value(new_masker, text):
    assert {"pin": MASK} == new_masker().masked(LogRecord(text, {"pin": "masked"})).fields
