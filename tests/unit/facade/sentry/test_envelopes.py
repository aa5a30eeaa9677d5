"""Tests of `/api/PROJECT/envelope/` and `/store/`: what becomes of the events, logs and check-ins of Sentry's SDKs."""

import base64
import gzip
import json
import random
import time
import tracemalloc
import zlib
from datetime import datetime

import cramjam
import pytest

from common.config import Limits, TopicSettings
from common.errors import OverloadError
from common.topics import BUILT_IN_MASK
from facade.ingest.memory_limits import Reservation
from tests.support.dsn import add_dsn
from tests.support.facade import NODES
from tests.support.ingest import http_with, stored
from tests.support.sentry import check_in, crash, envelope, event, frame, logs, send

PAGE = "https://shop.example"
HIDDEN = "k3Jd8sLq0Zx7Vb2Nm"
MIB = 2**20
COMPRESSORS = {
    "identity": bytes,
    "gzip": lambda body: gzip.compress(body, compresslevel=1),
    "deflate": lambda body: zlib.compress(body, level=1),
    "br": lambda body: bytes(cramjam.brotli.compress(body, level=1)),
    "zstd": lambda body: bytes(cramjam.zstd.compress(body)),
}
NOISE = random.Random(0).randbytes(600_000)  # It cannot be compressed.


@pytest.fixture
def dsn(http):
    return add_dsn(http)


@pytest.fixture
def web(system):
    """A facade, and a key for web pages."""
    http = system.http(topics={"web": TopicSettings(retention_gb=1)})
    return http, add_dsn(http, "page", topic="web", origins=[PAGE])


def only_record(http):
    ((text, _, fields),) = stored(http)
    return text, fields


def texts(http):
    return sorted(text for text, _, _ in stored(http))


def post(http, dsn, body, coding="identity"):
    headers = dsn.headers | {"Content-Encoding": coding}
    return http.simulate_post(dsn.path(), body=COMPRESSORS[coding](body), headers=headers)


def frames_in(fields):
    return json.loads(fields["sentry.exception"])[-1]["stacktrace"]["frames"]


def declined(http):
    return {row["kind"]: row["count"] for row in http.simulate_get("/v1/sources").json["declined"]}


def test_one_call_of_a_logger_is_one_kind_for_its_events_and_logs(http, dsn):
    template = "cannot sync the group %s"
    for group in ("Sales", "Night Shift", "R&D (Oslo)"):
        attributes = {"sentry.message.template": {"value": template, "type": "string"}}
        send(http, dsn, event(None, logentry={"message": template, "params": [group]}))
        send(http, dsn, logs(template % group, level="error", attributes=attributes))

    [row] = http.simulate_get("/v1/patterns", params={"by": "kind"}).json["patterns"]
    assert row["messages"] == 6


def test_an_event_is_one_record_with_its_circumstances(http, dsn):
    cause = {"type": "OSError", "value": "disk full"}
    item = crash(
        frame(context_line="return prices['vat']", vars={"count": 3}),
        release="1.5.0",
        environment="production",
        server_name="web-1",
        user={"id": "42", "ip_address": "{{auto}}"},
        tags=[["plan", "pro"]],
        request={"url": "https://shop.example/cart", "method": "POST"},
        contexts={"trace": {"trace_id": "ab" * 16}},
        breadcrumbs={"values": [{"message": "cart opened"}]},
    )
    item[1]["exception"]["values"].insert(0, cause)

    response = send(http, dsn, item)

    text, fields = only_record(http)
    expected = {
        "service": "shop",
        "level": "error",
        "host.name": "web-1",
        "sentry.event_id": item[1]["event_id"],
        "sentry.frame": "cart.py:total",
        "sentry.release": "1.5.0",
        "sentry.environment": "production",
        "sentry.user.id": "42",
        "sentry.tags.plan": "pro",
        "sentry.request.method": "POST",
        "sentry.trace_id": "ab" * 16,
    }
    assert {"id": item[1]["event_id"]} == response.json
    assert "KeyError: 'vat'" == text
    assert expected == {name: fields.get(name) for name in expected}
    assert ["OSError", "KeyError"] == [raised["type"] for raised in json.loads(fields["sentry.exception"])]
    assert {"count": 3} == frames_in(fields)[0]["vars"]
    assert [{"message": "cart opened"}] == json.loads(fields["sentry.breadcrumbs"])
    assert not {"sentry.shortened", "sentry.user.ip_address"} & fields.keys()


def test_each_path_and_each_compression_is_accepted(http, dsn):
    for coding in COMPRESSORS:
        post(http, dsn, envelope(event(coding)), coding)
    http.simulate_post(dsn.path().rstrip("/"), body=envelope(event("no slash")), params={"sentry_key": dsn.key})
    http.simulate_post(dsn.path(), body=b'{}\n{"type":"event"}\n{"message":"no length"}', headers=dsn.headers)
    http.simulate_post(dsn.path("store"), json={"message": "store"}, headers=dsn.headers)
    raven = base64.b64encode(zlib.compress(b'{"message":"raven"}'))
    http.simulate_post(dsn.path("store").rstrip("/"), body=raven, headers=dsn.headers)

    assert sorted([*COMPRESSORS, "no slash", "no length", "store", "raven"]) == texts(http)


def test_behind_a_tunnel_the_key_is_in_the_envelope(http, dsn):
    address = f"https://{dsn.key}@logs.example/{dsn.project}"
    large = envelope(event("large"), ("attachment", b"x" * MIB), dsn=address)

    http.simulate_post(dsn.path(), body=large)
    http.simulate_post(dsn.path(), body=gzip.compress(envelope(event("gzip"), dsn=address)))
    without_key = http.simulate_post(dsn.path(), body=envelope(event("no key")))

    assert ["gzip", "large"] == texts(http)
    assert 401 == without_key.status_code


@pytest.mark.parametrize("coding", COMPRESSORS)
@pytest.mark.parametrize("attachment", [b"", b"x" * 300_000, NOISE], ids=["small", "expanding", "large"])
def test_a_tunnel_forwards_an_envelope_of_any_size_and_compression(http, dsn, coding, attachment):
    body = envelope(("attachment", attachment), event(), dsn=f"https://{dsn.key}@logs.example/{dsn.project}")

    response = http.simulate_post(dsn.path(), body=COMPRESSORS[coding](body), headers={"Content-Encoding": coding})

    assert 200 == response.status_code
    assert ["disk full"] == texts(http)


@pytest.mark.parametrize("value", ["Sentry sentry_version=7, sentry_key={}", "sentry sentry_key={},sentry_secret=x"])
def test_the_key_may_be_in_the_header_authorization(http, dsn, value):
    headers = {"Authorization": value.format(dsn.key)}

    http.simulate_post(dsn.path(), body=envelope(event("envelope")), headers=headers)
    http.simulate_post(dsn.path("store"), json={"message": "store"}, headers=headers)
    wrong = http.simulate_post(dsn.path(), body=envelope(event()), headers={"Authorization": value.format("0" * 32)})

    assert ["envelope", "store"] == texts(http)
    assert 401 == wrong.status_code


def test_an_event_is_stored_once_for_its_id_whatever_a_retry_changes(system, http, dsn):
    first = event("first")
    event_id = first[1]["event_id"]
    other_host = system.http()

    responses = [
        send(http, dsn, first),
        send(other_host, dsn, first),
        send(other_host, dsn, event("changed"), event_id=event_id.upper()),
        send(http, add_dsn(http, name="new-key"), first),
        send(http, add_dsn(http, "other-service"), event("of another service", event_id=event_id)),
    ]

    assert {200} == {response.status_code for response in responses}
    assert ["first", "of another service"] == texts(http)


def test_an_event_is_not_acknowledged_without_a_node(system, http, dsn):
    send(http, dsn, event())
    for node in NODES:
        system.transport.kill(node)

    refusal = send(http, dsn, event())

    assert 503 == refusal.status_code
    assert "Retry-After" not in refusal.headers  # The JavaScript SDK would discard the events that follow.


def test_an_overloaded_facade_asks_no_sdk_to_pause(http, dsn, monkeypatch):
    def overloaded(*_arguments, **_options):
        raise OverloadError("busy", retry_after_s=20)

    monkeypatch.setattr(Reservation, "grow_to", overloaded)
    refusal = send(http, dsn, event())

    assert 503 == refusal.status_code
    assert "Retry-After" not in refusal.headers


def test_a_sender_cannot_choose_names_outside_the_prefix(web):
    http, dsn = web
    claims = {"service": "bank", "cluster_host": "a", "systemd.failed_unit": "b", "level": "debug"}
    text = "Jan  3 06:00:00 db-1 sshd[7]: service=bank cluster_host=a"

    send(http, dsn, event(text, tags=claims, extra=claims, server_name="db-1", topic="default", service="bank"))

    _, fields = only_record(http)
    assert {"service", "level"} == {name for name in fields if not name.startswith("sentry.")}
    assert "bank" == fields["sentry.tags.service"]
    for query, count in {"@service=page @topic=web": 1, "@host=db-1": 0}.items():
        assert count == len(http.simulate_get("/v1/messages", params={"q": query}).json["messages"]), query


def test_the_time_is_the_senders_unless_its_clock_is_wrong(http, dsn):
    now_s = time.time()
    send(http, dsn, event("queued", timestamp=now_s - 600), sent_at=now_s)
    send(http, dsn, event("slow clock", timestamp=now_s - 86_400), sent_at=now_s - 86_400)
    send(http, dsn, event("future", timestamp=now_s + 86_400))

    ages = {text: round((now_s - datetime.fromisoformat(at).timestamp()) / 600) for text, at, _ in stored(http)}
    assert {"queued": 1, "slow clock": 0, "future": 0} == ages


def test_an_event_older_than_retention_is_refused(system):
    http = http_with(system, retention_days=1)

    response = send(http, add_dsn(http), event(timestamp=time.time() - 200_000))

    assert 400 == response.status_code
    assert "retention" in response.json["detail"]


def test_logs_and_check_ins_are_records(http, dsn):
    attributes = {"sentry.release": {"value": "1.5.0", "type": "string"}, "order": {"value": 7, "type": "integer"}}
    started = check_in("in_progress")
    finished = check_in("ok", check_in_id=started[1]["check_in_id"], duration=2.5)

    send(http, dsn, logs("paid", "sent", level="warn", attributes=attributes))
    for item in (started, finished, finished):
        send(http, dsn, item)

    records = {text: fields for text, _, fields in stored(http)}
    assert ["cron job backup started", "cron job backup succeeded", "paid", "sent"] == texts(http)
    assert {"service": "shop", "level": "warn", "sentry.release": "1.5.0", "sentry.attributes.order": 7} == records[
        "paid"
    ]
    found = http.simulate_get("/v1/messages", params={"q": "sentry.monitor=backup sentry.check_in.status=ok"})
    assert [2.5] == [message["fields"]["sentry.check_in.duration"] for message in found.json["messages"]]


def test_other_items_are_declined_and_counted_without_holding_back_errors(http, dsn):
    others = [(name, b"\xff\n") for name in ("transaction", "session", "attachment", "user_report", "client_report")]
    spans = b'{}\n{"type":"span","item_count":3}\n{"items":[{},{},{}]}\n{"type":"invented"}\n{}'

    mixed = send(http, dsn, *others, event())
    only_spans = http.simulate_post(dsn.path(), body=spans, headers=dsn.headers)
    http.simulate_post(dsn.path("store"), json={"type": "transaction"}, headers=dsn.headers)

    assert ["disk full"] == texts(http)
    assert [200, 200] == [mixed.status_code, only_spans.status_code]
    assert "3600:attachment;session;transaction:key" == mixed.headers["X-Sentry-Rate-Limits"]
    assert "X-Sentry-Rate-Limits" not in send(http, dsn, ("user_report", {})).headers
    expected = {"transaction": 2, "session": 1, "attachment": 1, "user report": 2, "span": 3, "unknown item": 1}
    assert expected == declined(http)


def test_a_web_page_cannot_check_in(web):
    http, dsn = web

    response = send(http, dsn, check_in())

    assert "3600:monitor:key" == response.headers["X-Sentry-Rate-Limits"]
    assert [] == stored(http)
    assert {"check-in": 1} == declined(http)


@pytest.mark.parametrize("method", ["GET", "POST"])
@pytest.mark.parametrize("end", ["/", ""])
def test_a_cron_job_checks_in_at_a_url_and_prints_nothing(http, dsn, method, end):
    path = f"/api/{dsn.project}/cron/nightly/{dsn.key}{end}"

    response = http.simulate_request(method, path, query_string="status=ok&environment=dev&duration=2.5")

    text, fields = only_record(http)
    assert 202 == response.status_code
    assert b"" == response.content
    assert "cron job nightly succeeded" == text
    assert "nightly" == fields["sentry.monitor"]
    assert "dev" == fields["sentry.environment"]
    assert 2.5 == fields["sentry.check_in.duration"]


def test_a_check_in_at_a_url_may_be_json_and_is_stored_once_for_its_id(http, dsn):
    path = dsn.path(f"cron/nightly/{dsn.key}")
    run = {"check_in_id": "83a7c03e-d0a0-4e1b-97e2-e3b18d38f244"}

    http.simulate_post(path, json=run | {"status": "in_progress", "monitor_config": {"checkin_margin": 5}})
    for _ in range(2):
        http.simulate_get(path, params=run | {"status": "error", "duration": "nan"})
    http.simulate_post(dsn.path("cron/other"), params={"status": "ok"}, body="its output", headers=dsn.headers)

    assert ["cron job nightly failed", "cron job nightly started", "cron job other succeeded"] == texts(http)


def test_a_check_in_at_a_url_is_refused_with_the_reason(web):
    http, public = web
    dsn = add_dsn(http, rate=1)

    def ask(sender, query="status=ok"):
        return http.simulate_get(sender.path(f"cron/nightly/{sender.key}"), query_string=query)

    assert "?status=ok" in ask(dsn, "").json["detail"]
    assert 400 == ask(dsn, "status=fine").status_code
    assert 401 == ask(dsn._replace(key=dsn.key[:-1])).status_code
    assert 403 == ask(public).status_code
    assert [] == stored(http)
    assert [202, 429] == [ask(dsn).status_code for _ in range(2)]


@pytest.mark.parametrize(
    ("endpoint", "counts"),
    [
        ("security/?sentry_key=KEY", {"security report": 1}),
        ("minidump?sentry_key=KEY", {"minidump": 1}),
        ("unreal/KEY/", {"Unreal crash report": 1}),
        ("events/9ec79c33/attachments/?sentry_key=KEY", {"attachment": 1}),
        ("integration/otlp/v1/logs", {}),
        ("security/?sentry_key=wrong", {}),
        ("invented/?sentry_key=KEY", {}),
    ],
)
def test_the_other_endpoints_say_that_they_are_not_supported(http, dsn, endpoint, counts):
    response = http.simulate_post(f"/api/{dsn.project}/{endpoint.replace('KEY', dsn.key)}", body="{}")

    assert 404 == response.status_code
    assert "not supported" in response.json["detail"]
    assert counts == declined(http)


def test_a_path_of_another_api_is_not_taken_for_one_of_sentrys(http):
    assert "did you mean /loki/api/v1/push" in http.simulate_post("/api/v1/push").json["detail"]


@pytest.mark.sampled
@pytest.mark.parametrize("is_event_first", [True, False])
@pytest.mark.parametrize(
    ("item", "kind"),
    [
        (b'{"type":"check_in"}\n{"status":"ok"}', "invalid check-in"),
        (b'{"type":"check_in"}\n{"status', "invalid check-in"),
        (b'{"type":"log"}\n[]', "invalid log"),
        (b'{"type":"log"}\n{"items":[7]}', "invalid log"),
        (b'{"type":"log"}\n{"items":[' + b"{}," * 10_000 + b"{}]}", "oversized log"),
        (b'{"length":2}\n{}', "invalid item"),
        (b"no headers", "invalid item"),
        (b'{"type":"attachment","length":3}\nlonger', "attachment"),
        (b'{"type":"attachment","length":9999}\nshorter', "attachment"),
        (b'{"type":"attachment","length":"2"}\nab', "attachment"),
        (b'{"type":"attachment","filename":"' + b"x" * 70_000 + b'"}\nab', "oversized item"),
        (b'{"type":"client_report"}\n{}\n' * 1_001, "oversized item"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_bad_item_does_not_cost_the_event_beside_it(http, dsn, item, kind, is_event_first):
    items = [b'{"type":"event"}\n{"message":"disk full"}', item]

    response = post(http, dsn, b"\n".join([b"{}", *(items if is_event_first else reversed(items))]))

    assert 200 == response.status_code
    assert "not stored" in response.json["warning"]
    assert ["disk full"] == texts(http)
    assert {kind: 1} == declined(http)


@pytest.mark.parametrize(
    ("item", "kind"), [(("event", []), "invalid event"), (("check_in", {"status": "ok"}), "invalid check-in")]
)
def test_sources_counts_a_bad_item_even_if_the_request_is_refused(http, dsn, item, kind):
    assert 400 == send(http, dsn, item).status_code
    assert {kind: 1} == declined(http)


def test_a_bad_log_costs_no_other_log_and_no_check_in(http, dsn):
    response = send(http, dsn, ("log", {"items": [{"body": "first"}, 7, {"body": "last"}]}), check_in())

    assert 200 == response.status_code
    assert ["cron job backup succeeded", "first", "last"] == texts(http)


@pytest.mark.parametrize(
    ("items", "reason"),
    [([event(), event("second")], "only one event"), ([("event", []), logs("disk full")], "must be a JSON object")],
)
def test_an_event_that_is_not_stored_is_an_error_but_the_rest_is_stored(http, dsn, items, reason):
    response = send(http, dsn, *items)

    assert 400 == response.status_code
    assert reason in response.json["detail"]
    assert ["disk full"] == texts(http)


@pytest.mark.sampled
@pytest.mark.parametrize("coding", COMPRESSORS)
@pytest.mark.parametrize("attachment", [bytes(600_000), NOISE], ids=["expanding", "large"])
def test_an_attachment_over_the_size_limit_does_not_cost_the_event(system, coding, attachment):
    http = http_with(system, batch_bytes=400_000)

    response = post(http, add_dsn(http), envelope(event(), ("attachment", attachment)), coding)

    assert 200 == response.status_code
    assert "3600:attachment:key" == response.headers["X-Sentry-Rate-Limits"]
    assert ["disk full"] == texts(http)
    assert {"attachment": 1} == declined(http)


@pytest.mark.parametrize("coding", ["identity", "gzip", "deflate"])
@pytest.mark.parametrize(
    "before",
    [
        envelope(("attachment", NOISE)),
        b'{}\n{"type":"attachment"}\n' + b"x" * 600_000 + b"\n",
        envelope(logs("x" * 600_000)),
        envelope(logs("x" * 399_000)),
    ],
    ids=["attachment", "no length", "log", "log that leaves no room"],
)
def test_an_event_is_found_behind_an_item_over_the_size_limit(system, coding, before):
    http = http_with(system, batch_bytes=400_000)
    after = envelope(event(extra={"text": "x" * 2_000}), check_in()).removeprefix(b"{}\n")

    assert 200 == post(http, add_dsn(http), before + after, coding).status_code
    assert ["cron job backup succeeded", "disk full"] == texts(http)


@pytest.mark.parametrize(
    "items",
    [[event("x" * 600_000)], [("attachment", NOISE)], [("attachment", bytes(5_000_000)), event()]],
    ids=["the event itself", "no event", "an event behind ten times the limit"],
)
def test_an_oversized_envelope_is_refused_if_nothing_of_it_is_stored(system, items):
    http = http_with(system, batch_bytes=400_000)

    assert 413 == post(http, add_dsn(http), envelope(*items), "gzip").status_code
    assert [] == stored(http)


def test_each_category_has_its_own_rate_limit(http):
    dsn = add_dsn(http, rate=2)
    send(http, dsn, logs(*["line"] * 20))

    only_logs = send(http, dsn, logs("late"))
    mixed = send(http, dsn, logs("late"), event("first"))
    statuses = [send(http, dsn, event(text)).status_code for text in ("second", "third")]

    assert [429, 200] == [only_logs.status_code, mixed.status_code]
    assert "3:log_item:key" == only_logs.headers["X-Sentry-Rate-Limits"] == mixed.headers["X-Sentry-Rate-Limits"]
    assert [200, 429] == statuses
    assert {"line", "first", "second"} == set(texts(http))


@pytest.mark.parametrize(
    ("body", "status", "reason"),
    [
        (b"", 400, "must begin with its headers"),
        (envelope(event())[:-9], 400, "truncated"),
        (b'{}\n{"type":"event"}\n{"message":"to', 400, "the event cannot be read"),
        (b'{}\n{"type":"event","length":1}\n{}', 400, "does not end after its length"),
        (b'{}\n{"length":2}\n{}', 400, "has no type"),
        (envelope(("event", [])), 400, "must be a JSON object"),
        (envelope(("log", {"items": [7]})), 400, "a log must be"),
        (envelope(("check_in", {"status": "ok"})), 400, "monitor_slug"),
        (gzip.compress(envelope(event()))[:-12], 400, "truncated"),
        (envelope(*[("session", {})] * 1_001), 413, "1000 items"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_invalid_envelope_is_refused_with_the_reason(http, dsn, body, status, reason):
    response = http.simulate_post(dsn.path(), body=body, headers=dsn.headers)

    assert status == response.status_code
    assert reason in response.json["detail"]
    assert [] == stored(http)


def test_a_web_page_has_a_lower_limit_on_the_decompressed_size(web):
    http, dsn = web
    body = gzip.compress(envelope(("attachment", bytes(5 * MIB))), compresslevel=1)
    of_server = add_dsn(http)

    assert 413 == http.simulate_post(dsn.path(), body=body, headers=dsn.headers).status_code
    assert 200 == http.simulate_post(of_server.path(), body=body, headers=of_server.headers).status_code


def test_declined_items_and_invalid_envelopes_do_not_use_up_the_rate_limit(http):
    dsn = add_dsn(http, rate=1)
    send(http, dsn, ("session", {}))
    send(http, dsn, ("replay_recording", bytes(2 * MIB)))
    http.simulate_post(dsn.path(), body=b"torn", headers=dsn.headers)

    assert 200 == send(http, dsn, event()).status_code


@pytest.mark.parametrize("item_type", ["event", "log", "check_in"])
@pytest.mark.parametrize("depth", [1_000, 100_000])
def test_an_item_that_is_nested_too_deeply_is_refused_with_the_limit(http, dsn, item_type, depth):
    response = send(http, dsn, (item_type, b'{"items":' + b"[" * depth + b"]" * depth + b"}"))

    assert response.status_code == 400
    assert "nested over 900 deep" in response.json["detail"]


def test_a_mass_of_brackets_is_refused_without_parsing_it(http, dsn):
    brackets = b'{"items":' + b"[" * 3 * MIB

    responses = [send(http, dsn, (item_type, brackets)) for item_type in ("event", "log")]
    responses.append(http.simulate_post(dsn.path("store"), body=brackets, headers=dsn.headers))

    for response in responses:
        assert 400 == response.status_code
        assert "objects and arrays" in response.json["detail"]


@pytest.mark.parametrize(
    "rows", ["[" * 510_000, pytest.param([{}] * 510_000, marks=pytest.mark.slow)], ids=["text", "objects"]
)
def test_an_event_with_a_mass_of_brackets_is_shortened_and_keeps_what_follows_them(http, dsn, rows):
    item = crash(frame(vars={"rows": rows}), release="1.5.0")

    assert 200 == send(http, dsn, item).status_code

    _, fields = only_record(http)
    assert "exception" == fields["sentry.shortened"]
    assert "1.5.0" == fields["sentry.release"]
    assert "cart.py:total" == fields["sentry.frame"]


@pytest.mark.parametrize(
    "members",
    [
        {"extra": {"n" * 20_000: [[str(number), 0] for number in range(300)]}},
        {"message": "ab " * 5_000, "fingerprint": ["{{ message }}"] * 100},
    ],
    ids=["name", "fingerprint"],
)
def test_a_long_text_is_not_copied_for_each_of_its_uses(http, dsn, members):
    send(http, dsn, event("The first event loads the masks: password=1"))
    tracemalloc.start()
    try:
        response = send(http, dsn, event(**members))
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert 200 == response.status_code
    assert peak_bytes < 4 * MIB


def test_a_web_page_cannot_suppress_the_event_of_a_server_by_sending_its_id_first(web):
    http, public = web
    real = event("real")

    send(http, public, event("forged", event_id=real[1]["event_id"]))
    send(http, add_dsn(http, "page", name="server", topic="web"), real)

    assert ["forged", "real"] == texts(http)


@pytest.mark.parametrize(
    ("template", "params", "text"),
    [
        ("%s paid %d", ["ann", 7], "ann paid 7"),
        ("{} paid {}", ["ann"], "ann paid {}"),
        ("{1} paid {0}", ["bob", "ann"], "ann paid bob"),
        ("%(name)s paid", {"name": "ann"}, "ann paid"),
    ],
)
def test_the_parameters_of_a_log_entry_fill_their_own_placeholders(http, dsn, template, params, text):
    send(http, dsn, ("event", {"logentry": {"message": template, "params": params}}))

    assert [text] == texts(http)


def test_members_of_any_type_are_tolerated(http, dsn):
    names = "message logentry level timestamp exception stacktrace threads breadcrumbs fingerprint user tags request"
    names += " extra contexts release sdk server_name event_id platform"
    deep = json.loads("[" * 100 + "]" * 100)
    values = [None, 10**30, "\ud800\0", [None, 1, ["a", {}]], {"values": [{"stacktrace": {"frames": [7]}}]}, deep]
    values += [{"": {"": float("nan")}, "a.b": 1, "a": {"b": 2}, "ip_address": []}]

    statuses = [send(http, dsn, ("event", dict.fromkeys(names.split(), value))).status_code for value in values]

    assert [200] * len(values) == statuses
    assert len(values) == len(stored(http))


@pytest.mark.parametrize(
    "item",
    [
        crash(frame(vars={"stripe_key": repr(HIDDEN)})),
        crash(frame(vars={"form": {"user": "'ann'", "passwords": 2, "password": [repr(HIDDEN)]}})),
        crash(frame(vars={"form": f"<QueryDict: {{'password': ['{HIDDEN}']}}>"})),
        crash(frame(vars={"password": repr(HIDDEN), "args": [repr(HIDDEN)], "cache": {HIDDEN: 1}})),
        crash(frame(pre_context=[f'API_KEY = "{HIDDEN}"'])),
        crash(frame(vars={"command": ["'mysql'", "'--password'", repr(HIDDEN), "'shop'"]})),
        crash(frame(post_context=['KEY = """-----BEGIN PRIVATE KEY-----', f"MIIEvQIBADANB{HIDDEN * 3}"])),
        event(extra={"sys.argv": ["sync.py", "--api-key", HIDDEN]}),
        event(request={"headers": {"Authorization": f"Bearer {HIDDEN}"}}),
        event(request={"headers": [["Cookie", f"theme=dark; sid={HIDDEN}"]]}),
        event(request={"cookies": {"sid": HIDDEN}}),
        event(request={"query_string": f"page=2&access_token={HIDDEN}"}),
        event(request={"data": json.dumps({"password": HIDDEN})}),
        event(extra={"headers": [["X-Api-Key", HIDDEN]]}),
        event(extra={"env": [{"name": "DB_PASSWORD", "value": HIDDEN}]}, fingerprint=["bank"], tags={"secret": HIDDEN}),
        event(breadcrumbs=[{"data": {"url": f"https://ann:{HIDDEN}@db.example/"}}]),
        event(f"login failed for {HIDDEN}", extra={"password": HIDDEN}, fingerprint=[HIDDEN]),
        event("x " * 40_000 + f"password={HIDDEN}"),
        logs("connected", attributes={"db.password": {"value": HIDDEN, "type": "string"}}),
    ],
)
def test_secrets_are_masked_even_if_the_host_has_no_masks(http, dsn, item):
    send(http, dsn, item)

    record = json.dumps(only_record(http))
    assert HIDDEN not in record
    assert BUILT_IN_MASK in record


@pytest.mark.parametrize(
    "item",
    [
        crash(frame(vars={"session": "'letmein'"})),
        crash(frame(vars={"credentials": {"a": "letmein", "b": [{"c": "letmein"}]}})),
        crash(frame(vars={"form": "Login(token='letmein')", "raw": "Key(secret=b'letmein')"})),
        crash(frame(vars={"form": [["'token'", "'letmein'"]]}), extra={"form": [["token", "letmein"]]}),
        event(extra={"spaced": '{"token" : "letmein"}', "escaped": r'{"secret": "a\"letmein"}'}),
        event(extra={"password_of_ann": "letmein"}, tags={"token": "letmein"}, user={"authCode": "letmein"}),
        event(contexts={"bank": {"privateKeyPem": "letmein"}}, breadcrumbs=[{"data": {"bearer": "letmein"}}]),
        event(request={"url": "https://shop.example/?token=letmein&page=2", "data": '{"secret": "a letmein"}'}),
        logs("connected", attributes={"auth": {"value": "letmein", "type": "string"}}),
    ],
)
def test_a_name_that_sentry_scrubs_masks_even_an_ordinary_word(http, dsn, item):
    send(http, dsn, item)

    record = json.dumps(only_record(http))
    assert "letmein" not in record
    assert BUILT_IN_MASK in record


def test_a_number_with_such_a_name_is_masked_in_a_text(http, dsn):
    send(http, dsn, event(request={"data": '{"token": 48213977, "order": 4711}'}))

    record = json.dumps(only_record(http))
    assert "48213977" not in record
    assert "4711" in record


def test_harmless_and_exempt_values_stay_in_an_event_and_doubtful_ones_in_a_log_line(system):
    http = http_with(system, mask_secrets=True, mask_secrets_except=("share_token",))
    variables = {"author": "'ann'", "token": "None", "is_authenticated": True, "tokens": 512, "share_token": "abc"}
    variables |= {"link": "/?share_token=abc", "reason": "wrong password for ann"}
    variables |= {"call": "get('/?token=', 2)", "pair": ["share_token", "abc"], "names": ["'ann'", "'bob'"]}
    line = 'session=letmein credentials={"a": "x"}'

    send(http, add_dsn(http), crash(frame(vars=variables, context_line="login(token=form)")))
    http.simulate_post("/v1/ingest", body=line)

    records = {text: fields for text, _, fields in stored(http)}
    (innermost,) = frames_in(records["KeyError: 'vat'"])
    assert variables == innermost["vars"]
    assert "login(token=form)" == innermost["context_line"]
    assert line in records


def test_a_word_in_a_cookie_is_masked_only_if_the_cookie_is_a_password(http, dsn):
    send(http, dsn, crash(frame(vars={"cookies": {"password": "'sunshine'", "theme": "'dark'"}})))

    (innermost,) = frames_in(only_record(http)[1])
    assert {"password": repr(BUILT_IN_MASK), "theme": "'dark'"} == innermost["vars"]["cookies"]


def test_the_masks_and_drops_of_the_host_apply_and_leave_valid_json(system):
    settings = {"mask_keys": ("email", "address"), "mask_patterns": (r"\d{6}",), "drop": ("sentry.release=old",)}
    http = http_with(system, **settings)
    dsn = add_dsn(http)
    variables = {"to": "'ann@shop.example'", "order": 123456, "address": {"street": "Elm Street"}, "count": 3}

    send(http, dsn, crash(frame(vars=variables, lineno=654321), user={"email": "ann@shop.example"}))
    dropped = send(http, dsn, event(release="old"))

    _, fields = only_record(http)
    assert 200 == dropped.status_code
    assert not [secret for secret in ("ann@", "123456", "Elm") if secret in json.dumps(fields)]
    assert 3 == frames_in(fields)[0]["vars"]["count"]


@pytest.mark.parametrize("limits", [Limits(), Limits(fields=32, fields_bytes=4_096, message_bytes=200)])
def test_a_large_event_is_shortened_and_says_so(system, limits):
    http = http_with(system, fields=limits.fields, fields_bytes=limits.fields_bytes, message_bytes=limits.message_bytes)
    library = [frame(function=f"call{number}", in_app=False, vars={"text": 'é"' * 300}) for number in range(300)]
    item = crash(
        *library,
        frame(),
        release="1.5.0",
        breadcrumbs=[{"message": f"step {number} " + "x" * 500} for number in range(300)],
        extra={f"name{number}": "y" * 200 for number in range(300)},
        tags={"plan": "pro"},
    )

    assert 200 == send(http, add_dsn(http), item).status_code

    _, fields = only_record(http)
    assert {"breadcrumbs", "exception", "extra"} <= set(fields["sentry.shortened"].split(","))
    assert "total" == frames_in(fields)[-1]["function"]
    assert json.loads(fields["sentry.breadcrumbs"])[-1]["message"].startswith("step 299")
    assert "cart.py:total" == fields["sentry.frame"]
    assert fields["exception.stacktrace"].endswith("KeyError: 'vat'")
    assert ["1.5.0", "pro"] == [fields["sentry.release"], fields["sentry.tags.plan"]]
