"""Seeded streams in the formats that shippers really push, with the lines that are hard to parse among them."""

import json
import random
from datetime import UTC, datetime
from typing import NamedTuple

MS = 1_000_000  # in nanoseconds
START_MS = 1_748_865_600_000  # 2025-06-02 12:00 UTC. A fixed time makes a seed repeat exactly.
END_MS = START_MS + 600_000
BOUNDARY_MS = 30_000  # Windows often start and end at its multiples, so some lines lie exactly there.
# The first of these labels that a stream has names its service. Loki knows more of them.
SERVICE_LABELS = ("service_name", "service", "app", "application", "name", "container", "component", "job")

LEVELS = ("info", "info", "info", "debug", "warn", "error", "error")
USERS = ("alice", "bob", "eve", "Zoë", "o'neil", "李雷")
METHODS = ("GET", "GET", "POST", "DELETE")
PATHS = ("/", "/api/orders", "/api/orders/17", "/health", "/search?q=a+b&page=2")
STATUSES = (200, 200, 200, 204, 301, 404, 500, 502)
DURATIONS = ("12ms", "250ms", "1.5s", "1m30s", "830µs", "2s")
SIZES = ("512B", "2KB", "2KiB", "1.5MB", "100")
ADDRESSES = ("10.0.0.7", "10.0.1.20", "192.168.4.5", "2001:db8::1")
MESSAGES = (
    "request done",
    "request done",
    "connection timeout",
    "Disk full on /var",
    'said "no" to C:\\temp',
    "größe überschritten ✓",
    "retry 3 of 5 (a|b)",
    "payment failed: card declined",
    "first line\n\tsecond line",
)
ODD_JSON = (
    '{"msg":"twice","user":"alice","user":"bob","status":200}',
    '{"msg":"flat and nested","a_b":"flat","a":{"b":"nested"}}',
    '{"msg":"odd keys","a.b":"dot","c-d":"dash","2xx":7,"with space":"x","größe":"L","@version":"1"}',
    '{"msg":"empty key","":"nothing"," padded ":"x"}',
    '{"msg":"numbers","price":1.50,"big":12345678901234567890,"exp":1e3,"zero":-0,"tiny":0.000001}',
    '{"msg":"empty values","user":"","tags":[],"http":{},"error":null,"ok":true,"cached":false}',
    '{"msg":"escapes \\u00e9 \\/ \\ud83d\\ude00 \\t \\u003cb\\u003e","user":"\\u0065ve"}',
    '{"msg":"collisions","app":"inner","app_extracted":"own","service_name":"other","namespace":"x"}',
    '{"msg":"cases","User":"A","user":"b","USER":"C","Level":"WARN"}',
    '{"message":"two texts","msg":"other text","log":"third text"}',
    '{"msg":42,"level":30,"time":1748865600123,"status":"200"}',
    '{"msg":{"text":"an object","code":7},"status":"n/a"}',
    '{"status":404,"items":[{"id":1},{"id":2}],"deep":{"er":{"est":{"n":1}}}}',
    '{"msg":"","user":"bob"}',
    '  { "msg" : "padded" ,\t"status" : 500 }  ',
    '{\n  "msg": "pretty",\n  "status": 200\n}',
    '{"msg":"{\\"inner\\":\\"json\\",\\"status\\":502}"}',
    '{"msg":"user=eve status=404","ts":"2019-01-01T00:00:00Z"}',
    '{"_entry":"packed line user=bob","pod":"packed-1"}',
    "{}",
)
BROKEN = (
    '{"level":"error","status":500,"msg":"cut off in the mid',
    '{"level":"info","status":200,}',
    '{"msg":"one","status":200} trailing words',
    '{"msg":"one"}{"msg":"two"}',
    "{'msg': 'python', 'status': 200}",
    '{"msg":"not a number","status":NaN}',
    '{"msg":"bad \\x escape","user":"bob"}',
    '[{"msg":"array"}]',
    '"only a string"',
    "404",
    "null",
    'stdout F {"msg":"prefixed","status":200}',
    '{"level":"info","msg":"whole","status":200}',
    '{"level":"warn","msg":"whole","status":404}\n',
)
ODD_LOGFMT = (
    "msg=twice user=alice user=bob status=200",
    'msg="never closed user=eve status=500',
    'msg="empty values" user= path="" cached status=204',
    "msg=keys a.b=dot c-d=dash 2xx=7 größe=L",
    "msg=equals query=a=b =orphan status=404",
    'msg=quote user=o"neil status=200',
    "msg=collisions app=inner service_name=other job=4711 host=elsewhere",
    'msg="escapes \\"x\\" \\\\ \\n \\u00e9"\tuser=tab   status=502',
    "msg=numbers price=1.50 status=0200 took=5 size=1e3 zero=-0",
    "msg=words status=n/a took=soon size=big",
    "time=2019-01-01T00:00:00Z level=WARNING msg=old",
)
BLANK = ("", " ", "\n", "\t", "ends with a newline\n", "ends with CRLF\r\n", "  indented  ", "\nbegins with a newline")


class Line(NamedTuple):
    """A pushed line with its structured metadata."""

    time_ms: int
    text: str
    metadata: dict


class Stream(NamedTuple):
    """The labels as they are pushed, the format of the lines, and the lines, oldest first."""

    labels: dict
    format: str
    lines: list

    @property
    def stored_labels(self):
        """The labels with the `service_name` that Loki adds."""
        service = next((self.labels[name] for name in SERVICE_LABELS if name in self.labels), "unknown_service")
        return self.labels | {"service_name": service}


def random_streams(seed, lines=24):
    """Streams of `lines` lines. Those of odd lines have each of them once. No selector of one matches another."""
    rng = random.Random(seed)
    pod = {"namespace": "shop", "cluster": "eu-1"}
    sources = (
        (pod | {"app": "api", "pod": "api-1", "container": "main", "stream": "stdout"}, "json", _kubernetes),
        (pod | {"app": "api", "pod": "api-2", "container": "main", "stream": "stderr"}, "json", _kubernetes),
        (pod | {"app": "cart", "pod": "cart-1", "level": "info"}, "json", _event),
        (pod | {"app": "odd-json", "pod": "odd-1"}, "json", ODD_JSON),
        (pod | {"app": "broken", "pod": "broken-1"}, "json", BROKEN),
        ({"job": "docker", "container": "db", "host": "h1"}, "json", _docker),
        ({"job": "worker", "host": "h1", "env": "prod"}, "logfmt", _logfmt),
        ({"job": "worker", "host": "h2", "env": "dev"}, "logfmt", _logfmt),
        ({"job": "odd-logfmt", "app": "legacy", "host": "h2"}, "logfmt", ODD_LOGFMT),
        ({"service": "billing", "app": "pay", "env": "prod"}, "logfmt", _words_and_pairs),
        ({"job": "nginx", "filename": "/var/log/nginx/access.log", "host": "h1"}, "access", _access),
        ({"service_name": "Mail Relay", "job": "syslog", "host": "h3"}, "plain", _plain),
        ({"component": "console", "env": "dev"}, "plain", _coloured),
        ({"team": "blank"}, "plain", BLANK),
    )
    streams = []
    for labels, kind, source in sources:
        if callable(source):
            made = [Line(time_ms, *source(rng, time_ms)) for time_ms in _times(rng, lines)]
        else:
            texts = rng.sample(source, len(source))
            made = [Line(time_ms, text, {}) for time_ms, text in zip(_times(rng, len(texts)), texts, strict=True)]
        streams.append(Stream(labels, kind, made))
    return streams


def push_body(streams):
    """The JSON of a push request."""
    pushed = [
        {
            "stream": stream.labels,
            "values": [
                [str(line.time_ms * MS), line.text, *([line.metadata] if line.metadata else [])]
                for line in stream.lines
            ],
        }
        for stream in streams
    ]
    return json.dumps({"streams": pushed})


def iso(time_ms, precision="milliseconds"):
    """A time in RFC 3339."""
    return datetime.fromtimestamp(time_ms / 1_000, UTC).isoformat(timespec=precision).replace("+00:00", "Z")


def _times(rng, count):
    times = set()
    while len(times) < count:
        if rng.random() < 0.3:
            times.add(rng.randrange(START_MS, END_MS + 1, BOUNDARY_MS) + rng.choice((0, 0, 0, -1, 1)))
        else:
            times.add(rng.randrange(START_MS, END_MS))
    return sorted(times)


def _kubernetes(rng, time_ms):
    document = {
        "ts": iso(time_ms, rng.choice(("seconds", "milliseconds"))),
        "level": rng.choice(LEVELS),
        "msg": rng.choice(MESSAGES),
        "status": rng.choice(STATUSES),
        "http": {"method": rng.choice(METHODS), "path": rng.choice(PATHS), "bytes": rng.randrange(5_000)},
    }
    optional = {
        "user": rng.choice(USERS),
        "took": rng.choice(DURATIONS),
        "price": rng.choice((1.5, 0.1, 19.99, -3, 100)),
        "tags": rng.sample(("new", "vip", "eu"), 2),
        "error": rng.choice((None, "EOF")),
        "host": rng.choice(("db-1", "db-2")),
        "pod": "upstream-7",
        "service": "ledger",
        "trace_id": "in-the-line",
    }
    document |= {name: value for name, value in optional.items() if rng.random() < 0.5}
    separators = rng.choice(((",", ":"), (",", ":"), (", ", ": ")))
    text = json.dumps(document, separators=separators, ensure_ascii=rng.random() < 0.3)
    metadata = {"trace_id": f"{rng.randrange(4):016x}", "node": rng.choice(("n1", "n2"))}
    return text.replace(":1.5,", ":1.50,") + rng.choice(("", "", "", "\n")), metadata if rng.random() < 0.6 else {}


def _event(rng, _time_ms):
    document = {"user": rng.choice(USERS), "items": rng.randrange(9), "size": rng.choice(SIZES)}
    if rng.random() < 0.5:
        document[rng.choice(("event", "message", "body"))] = rng.choice(("login", "checkout"))
    if rng.random() < 0.4:
        document[rng.choice(("level", "severity"))] = rng.choice(("ERROR", "Warning", "notice"))
    metadata = rng.choice(({}, {}, {"user": "from-metadata"}, {"pod": "from-metadata"}, {"k8s.node.name": "n1"}))
    return json.dumps(document, ensure_ascii=False), metadata


def _docker(rng, time_ms):
    inner, _ = rng.choice((_plain, _logfmt, _event))(rng, time_ms)
    document = {"log": inner + "\n", "stream": rng.choice(("stdout", "stderr")), "time": iso(time_ms, "microseconds")}
    return json.dumps(document, separators=(",", ":")), {}


def _logfmt(rng, time_ms):
    message = json.dumps(rng.choice(MESSAGES), ensure_ascii=False)
    pairs = [f"ts={iso(time_ms - rng.choice((0, 0, 2_000)))}", f"level={rng.choice(LEVELS)}", f"msg={message}"]
    optional = {
        "status": STATUSES,
        "took": DURATIONS,
        "size": SIZES,
        "user": USERS,
        "method": METHODS,
        "ip": ADDRESSES,
        "price": ("1.50", "0.1", "-3"),
        "job": (4711, 4712),
    }
    pairs += [f"{name}={rng.choice(values)}" for name, values in optional.items() if rng.random() < 0.7]
    return " ".join(pairs), rng.choice(({}, {}, {"attempt": str(rng.randrange(3))}))


def _words_and_pairs(rng, _time_ms):
    words = f"{rng.choice(LEVELS).upper()} {rng.choice(('card declined', 'invoice sent', 'done:'))}"
    pairs = f"order={rng.randrange(9)} user={rng.choice(USERS)} took={rng.choice(DURATIONS)}"
    return f"{words} {pairs}{rng.choice(('', '', ' service=ledger', ' (will retry)'))}", {}


def _access(rng, time_ms):
    time = datetime.fromtimestamp(time_ms // 1_000, UTC).strftime("%d/%b/%Y:%H:%M:%S +0000")
    request = f"{rng.choice(METHODS)} {rng.choice(PATHS)} HTTP/1.1"
    client = f"{rng.choice(ADDRESSES)} - {rng.choice(('-', 'alice'))}"
    agent = rng.choice(("curl/8.5.0", "Mozilla/5.0 (X11; Linux x86_64)"))
    return f'{client} [{time}] "{request}" {rng.choice(STATUSES)} {rng.randrange(5_000)} "-" "{agent}"', {}


def _plain(rng, time_ms):
    level = rng.choice(LEVELS).upper()
    prefix = rng.choice(("", f"{iso(time_ms, 'seconds')} {level} ", f"[{level}] ", "Jun  2 12:00:00 mx1 postfix[71]: "))
    text = rng.choice((*MESSAGES, f"sent {rng.randrange(50)} items to {rng.choice(ADDRESSES)}"))
    return prefix + text, {}


def _coloured(rng, _time_ms):
    level = f"\x1b[{rng.choice(('31', '1;32', '38;5;208'))}m{rng.choice(LEVELS).upper()}\x1b[0m"
    pair = rng.choice((f"\x1b[36muser\x1b[0m={rng.choice(USERS)}", f"status={rng.choice(STATUSES)}", "\x1b[2K"))
    return f"{level} {rng.choice(MESSAGES)} {pair}", {}
