"""Random requests with lines of JSON, for every route that reads them. Most lines are alike, and a few are unkind."""

import base64
import json
from datetime import UTC, datetime, timedelta, timezone

import cramjam
from google.protobuf.timestamp_pb2 import Timestamp

from tests.support.ingest import field

NOW_S = 1_795_507_200
DAY_NS = 86_400 * 10**9
TEXT_NAMES = ("msg", "msg", "message", "log", "@m", "@mt", "event", "text", "MESSAGE", "none")
TIME_NAMES = ("time", "time", "ts", "timestamp", "@timestamp", "@t", "date", "created", "none")
PLAIN_TEXTS = ("order shipped", "GET /a: done", 'said "hi"', "café", "paid user=ada n=2", "ERROR disk full", "a, b,")
ODD_TEXTS = (
    *(
        "",
        " ",
        "end\n",
        "end\r\n",
        "two\nlines a=1",
        "\x1b[31mred\x1b[0m k=v",
        "a=1 b=2",
        "<b>&\x08",
        "\ud800",
        "x" * 900,
    ),
    *("a=1", "a=1 b=0.00001", "x=1, y=2", 'msg=hi a="b c"', "a=1 status=error service=s", "a=1 n=2\n  more", "ok n=x"),
    *("a=1 ts=1795507100", "a=1 timestamp=x", "done timestamp=x time=y", "a=1 s=W c=N ctx=x", "a=1 req=2 k8s.pod=x"),
    *("low level=3", "up host=db service=api", "at k8s=1 nil=2", "at k8s.pod=b status=7", "ran job=7 (a=1.50, b=x)"),
    *('{"msg":"inner","n":1}', '{"n":1}', '{"broken', "  at a.B.c(B.java:1)", "panic: boom", "password=hunter22"),
    *("Nov 24 07:00:00 web-1 cron[7]: ran", "Nov 24 07:00:01 web-1 backup finished", "2026-11-24T07:00:00Z INFO up"),
    *('10.0.0.1 - - [24/Nov/2026:07:00:00 +0000] "GET / HTTP/1.1" 200 5', "web-1  | up", "a line on stdout", "info"),
    *(
        " steps = 7",
        "  a=1 b=2",
        " 'bob user=root'",
        "\tpaid n=2",
        "lock:id=7, n=2",
        "@ada left",
        "<none>",
        "ERROR | x",
    ),
    *("2026-11-24 07:00:00 up n=2", "@cee: up", "Nov 24 07:00:01 INFO backup done", "{ a=1 }", ' {"n":1}', "<7>up"),
)
# Members as JSON, where # is a random digit.
PLAIN_MEMBERS = (
    *('"level":"info"', '"level":30', '"n":1#', '"took":#.#', '"ok":true', '"app":"web"', '"status":20#', '"nil":null'),
    *('"k8s":{"pod":"p#","labels":{"a.b/c":"d"}}', '"req":{"id":#}', '"tags":["a",#]', '"price":1#.#0', '"e":""'),
    *('"path":"/a\\"#\\\\"', '"log.level":"warn"', '"@l":"Warning"', '"stream":"stdout"', '"trace":"t#"'),
    *('"deep":[[[[#]]]]', '"items":[{"a":#.#0,"b":[]},null]', '"a\\":[":"#]"', '"q":"\\":#"', '"big":#e#'),
)
ODD_MEMBERS = (
    *(
        '"n":1,"n":2',
        '"n":"1"',
        '"n":-0',
        '"n":1e3',
        '"n":1e999',
        '"n":NaN',
        '"n":0.00001',
        f'"n":{"9" * 30}',
        '"e":{}',
    ),
    *(f'"n":{"9" * 320}', '"req.id":7', '"req":"flat"', '"req":{"a.b":1,"a":{"b":2}}', '"":1', '"req":{"":{"":1}}'),
    *('"app":"other"', '"app":null', '"app":{"v":1}', '"app_extracted":"x"', '"job":"shop/api"', '"job":12345'),
    *('"status":"error","service":"s"', '"s":"W","c":"NET","ctx":"x"', '"record":{"level":{"name":"ERROR"}}'),
    *('"fields":{"a":1}', '"threefold.layout":"x"', '"threefold":{"host":"h"}', '"threefold.numbers":"1"', '"a\\"b":1'),
    *(
        '"threefold.part":"1/2"',
        '"u":"\\u00e9\\u003a\\/"',
        '"tab":"\t"',
        '"password":"hunter22"',
        '"password":{"a":"b"}',
    ),
    *('"timestamp":"soon"', '"timestamp":{"a":1}', '"time":null', '"time":0', '"message":7', '"msg":"order shipped"'),
    *('"logs":[{"msg":"a"},{"msg":"b"}]', '"logtag":"P"', '"_p":"F"', '"log":{"file":{"path":"x"}}', '",":","'),
    *(f'"{"long" * 40}":1', f'"big":"{"y" * 1500}"', ",".join(f'"m{number}":1' for number in range(17))),
    *('"severity":"low"', '"tags":[1.50, {"a":null}]', '"date":"2026-11-24"', '"ts":1795507100', '"$":"$f"'),
)
ODD_LINES = (
    *("", "plain words", "2026-11-24 07:00:00 ERROR failed", "\tat a.B.c(B.java:1)", '{"a":', '{"b":1}}', "{}", "[1]"),
    *('{"msg":"a"}{"msg":"b"}', '{"msg":"a"} ', ' {"msg":"a"}', '[{"msg":"a"}]', '{"streams":[{"values":[]}]}'),
    "2026-11-24T07:00:00.5Z stderr P piece",
)
LABELS = (
    {},
    {"app": "web"},
    {"job": "a/b", "level": "info"},
    {"level": "30"},
    {"level": "warn", "n": "12"},
    {"req.id": "1", "n": "11", "timestamp": "x"},
    {"e": ""},
)
CLOCKS = (
    lambda ns: f'"{_iso(ns, 3)}"',
    lambda ns: f'"{_iso(ns, 0)}"',
    lambda ns: f'"{_iso(ns, 6, hours=1)}"',
    lambda ns: f'"{_iso(ns, 7)}"',
    lambda ns: f'"{_iso(ns, 9)[:-1].rstrip("0").rstrip(".")}Z"',
    lambda ns: f'"{_iso(ns, 3)[:-1].replace("T", " ").replace(".", ",")}"',
    lambda ns: f'"{_iso(ns, 3)[:-1]}"',
    lambda ns: str(ns // 10**6),
    lambda ns: str(ns // 10**9),
    str,
    lambda ns: repr(ns / 1e9),
    lambda ns: f"{ns / 1e9:.3f}",
)
ODD_CLOCKS = (
    *(lambda _: '"2026-13-01T00:00:00Z"', lambda _: "12", lambda _: "true", lambda _: '"24/Nov/2026:07:00:00 +0000"'),
    *(lambda ns: f'"{_iso(ns + DAY_NS, 3)}"', lambda ns: f'"{_iso(ns - 40 * DAY_NS, 3)}"', lambda ns: f'"{ns}"'),
    *(lambda _: '"2026-11-23T23:59:60Z"', lambda ns: f'"{_iso(ns, 3)} late"', lambda _: "500000000000"),
)
STAMPS = (  # before a plain text
    *(
        lambda _: "",
        lambda ns: f"{_iso(ns, 3)} INFO ",
        lambda ns: f"{_iso(ns, 0)} web-1 ",
        lambda ns: f"{_iso(ns, 6)} ",
    ),
    lambda ns: f"{_iso(ns, 0)[:-1].replace('T', ' ')} ",
)


def random_request(rng):
    """The path, the content type and the body of a request."""
    oddity = rng.choice((0, 0.01, 0.03, 0.1))
    loggers = [_Logger(rng, oddity) for _ in range(rng.choice((1, 1, 1, 2, 4)))]
    time_ns, dated = (NOW_S - 3_600) * 10**9, []
    delays = rng.choice(((0,), (0, 300, 999_999), (-600_000, 40_000, 1_000_000, 5_000_000, 2 * 10**9)))
    for _ in range(rng.choice((30, 60, 120))):
        time_ns += rng.choice((0, 10**6, rng.randrange(10**9), 10**9 - time_ns % 10**9, 999_900 - time_ns % 10**6))
        line = rng.choice(ODD_LINES) if rng.random() < oddity / 2 else rng.choice(loggers).line(time_ns)
        dated.append((time_ns + rng.choice(delays), line))
    return rng.choice((_ingest, _collect, _loki))(rng, dated, oddity)


class _Logger:
    def __init__(self, rng, oddity):
        self._rng, self._oddity = rng, oddity
        self._text_name, self._time_name = rng.choice(TEXT_NAMES), rng.choice(TIME_NAMES)
        self._clock = rng.choice(CLOCKS)
        by_name = {member.partition(":")[0]: member for member in rng.sample(PLAIN_MEMBERS, rng.randrange(7))}
        self._members = ["text", "time", *by_name.values(), *rng.sample(ODD_MEMBERS, rng.random() < 0.2)]
        rng.shuffle(self._members)
        self._optional = rng.sample(self._members, rng.randrange(3))
        self._has_blanks, self._is_ascii = rng.random() < 0.2, rng.random() < 0.3
        self._is_plain, self._stamp = rng.random() < 0.2, rng.choice(STAMPS)

    def line(self, time_ns):
        rng = self._rng
        text = rng.choice(ODD_TEXTS if rng.random() < 2 * self._oddity else PLAIN_TEXTS)
        if self._is_plain:
            stamp = self._stamp if rng.random() > 3 * self._oddity else rng.choice(STAMPS)
            return stamp(time_ns) + text.encode(errors="replace").decode()
        clock = rng.choice(CLOCKS + ODD_CLOCKS) if rng.random() < self._oddity else self._clock
        values = {
            "text": f'"{self._text_name}":{json.dumps(text, ensure_ascii=self._is_ascii or text == chr(0xD800))}',
            "time": f'"{self._time_name}":{clock(time_ns)}',
        }
        names = [name for name in self._members if name not in self._optional or rng.random() < 0.8]
        if rng.random() < self._oddity:
            names.insert(rng.randint(0, len(names)), rng.choice(ODD_MEMBERS))
        members = [values.get(name) or name.replace("#", str(rng.randrange(10))) for name in names]
        if self._has_blanks:
            return "{" + ", ".join(member.replace('":', '": ') for member in members) + "}"
        return "{" + ",".join(members) + "}"


def _wrapped(rng, dated, oddity):
    """The lines as they are, or as a container runtime or a shipper wraps them."""
    wrapper = rng.choice(("", "", "", "cri", "docker", "fluent", "vector"))
    streams = rng.choice((["stdout"], ["stdout"] * 9 + ["stderr"]))
    for time_ns, line in dated:
        time, stream = _iso(time_ns, 9), rng.choice(streams)
        tag = "P" if rng.random() < oddity / 4 else "F"
        pod = {"pod": "p", "labels": {"app.kubernetes.io/name": "shop"}}
        outer = {
            "docker": {"log": f"{line}\n", "stream": stream, "time": time},
            "fluent": {"date": time_ns / 1e9, "stream": stream, "_p": tag, "log": line, "kubernetes": pod},
            "vector": {"app": "web", "kubernetes": pod, "message": line, "timestamp": time},
        }
        if not wrapper or rng.random() < oddity / 4:
            yield line
        elif wrapper == "cri":
            yield f"{time} {stream} {tag} {line}"
        else:
            yield json.dumps(outer[wrapper], separators=(",", ":"))


def _ingest(rng, dated, oddity):
    query = rng.choice(("", "", "", "tz=Europe/Berlin", "field.app=x&field.user=y", "parse=none", "msg_field=msg"))
    lines = list(_wrapped(rng, dated, oddity))
    body = f"[{','.join(lines)}]" if rng.random() < 0.15 else rng.choice(("\n", "\n", "\r\n")).join([*lines, ""])
    return f"/v1/ingest?{query}", rng.choice(("application/x-ndjson", "text/plain")), body.encode()


def _collect(rng, dated, oddity):
    data = "\n".join([*_wrapped(rng, dated, oddity), rng.choice(("", '{"unfinished'))]).encode()
    chunk = {
        "data": base64.b64encode(data).decode(),
        "end": rng.choice(("open", "limit", "pause", "close")),
        "fields": rng.choice(LABELS) | {"log.file.path": "/var/log/app.log"},
        "backlog": rng.choice((0, len(data) // 2, len(data))),
        "is_history": rng.random() < 0.5,
    }
    if rng.random() < 0.1:
        chunk["cut"] = {
            "parts": 1,
            "time_ns": 0,
            "fields": '{"a":1}',
            "is_in_line": True,
            "is_dropped": len(data) % 2 > 0,
        }
    query = rng.choice(("", "", "field.collector.host=web-1", f"since={NOW_S - 3_590}", "drop=shipped"))
    return f"/v1/collect?{query}", "application/json", json.dumps({"key": "0" * 32, "chunks": [chunk]}).encode()


def _loki(rng, dated, oddity):
    path = "/loki/api/v1/push?" + rng.choice(("", "", "", "", "time=sender", "parse=none"))
    labels, end = rng.choice(LABELS), rng.choice(("", "", "", "\n"))
    usual = rng.choice(({}, {}, {}, {"pod": "p"}, {"trace": "t1", "detected_level": "INFO"}))
    entries = [
        (rng.choice((0, time_ns + DAY_NS)) if rng.random() < oddity / 4 else time_ns, line + end, metadata)
        for time_ns, line in dated
        for metadata in [rng.choice(LABELS) if rng.random() < oddity else usual]
    ]
    if rng.random() < 0.5:
        values = [[str(time_ns), line, metadata][: 3 if metadata else 2] for time_ns, line, metadata in entries]
        return path, "application/json", json.dumps({"streams": [{"stream": labels, "values": values}]}).encode()
    stream = field(1, ("{" + ",".join(f'{name}="{value}"' for name, value in labels.items()) + "}").encode())
    for time_ns, line, metadata in entries:
        time = Timestamp(seconds=time_ns // 10**9, nanos=time_ns % 10**9).SerializeToString()
        pairs = (field(3, field(1, name.encode()) + field(2, value.encode())) for name, value in metadata.items())
        stream += field(2, field(1, time) + field(2, line.encode()) + b"".join(pairs))
    return path, "application/x-protobuf", bytes(cramjam.snappy.compress_raw(field(1, stream)))


def _iso(time_ns, digits, hours=0):
    text = datetime.fromtimestamp(time_ns // 10**9, timezone(timedelta(hours=hours)) if hours else UTC).isoformat()
    fraction = f".{time_ns % 10**9:09}"[: digits + 1].rstrip(".")
    return text[:19] + fraction + text[19:].replace("+00:00", "Z")
