"""Random uploads for every route and format, also damaged and mixed, and the check that nothing of them is lost.

The collector also follows a file with such bodies and with oversized lines. Its times are older than retention, and
nothing of it may be refused.

Each word and number occurs only once, so no other value can stand in for it. For many seeds:

    python -m tests.fuzz.uploads FIRST COUNT
"""

import asyncio
import base64
import json
import random
import re
import sys
import uuid
from contextlib import closing
from datetime import UTC
from typing import NamedTuple

import cramjam
import structlog

from common.config import Limits
from facade.ingest.encoding.message_maker import MessageMaker
from nodes.storage.db.checksums import compute_checksums
from nodes.storage.value_types import SegmentLimits
from scripts.command_line.commands.send_parse import ParsingSender
from scripts.shared.client_calls import ApiError
from tests.support.facade import MemorySystem
from tests.support.ingest import field
from tests.support.nodes.memory import MemoryJournal

SEND, COLLECT = "send --parse", "/v1/collect"
ENTRY_END = b"\x1e"
SMALL_LIMITS = Limits(message_bytes=3_000, fields=24, fields_bytes=3_000)  # so that oversized lines are cheap
JSON, PROTOBUF = "application/json", "application/x-protobuf"
TIME, NANOSECONDS = "2025-11-24T08:00:00Z", "1763971200000000000"
NAMES = (
    *("msg", "message", "log", "text", "MESSAGE", "time", "date", "ts", "@timestamp", "level", "severity", "stream"),
    *("user", "user_2", "user_extracted", "a", "a.a", "fields", "errors", "logs", "data", "host", "_index", "_time"),
)
SPELLINGS = (
    "{}",
    "-{}",
    "{}.5",
    "{}.90",
    "{}.0",
    "{}e3",
    "{}E-2",
    "0.0000{}",
    "{}.123456789012345678",
    "{}" + "7" * 20,
)
TEXT_SPELLINGS = ("00{}", "+{}", "{},250.75")
TIMES = (TIME, TIME, "2025-11-24 08:00:00", "2099-11-24T08:00:00Z", "24/11/2025 8:00:00 p. m.", "1763971200.500")
# In a template, W stands for a word, N for a number, T for a time, J for a JSON object and L for another line.
LINES = (
    *("W N W", "T W N", "T ERROR [W] W: N", "    at W(W, N)", "J", "J", "J", "J W", "[J,J]", "JJ"),
    *('time=T level=W msg="W N" user=W user=N amount=N', "user=W amount=N time=W"),
    '10.0.0.7 - W [24/Nov/2025:08:00:00 +0000] "GET /W?id=N HTTP/1.1" 200 17 "W" "W" rt=N',
    *("Nov 24 08:00:00 W W[42]: L", f'<14>1 {TIME} W W 42 W [meta a="W" a="N"] L', "W-1  | L"),
    *(f"{TIME} stdout F L", f"{TIME} stderr P W \n{TIME} stderr F L", f"{TIME} stdout P W "),
    'Traceback (most recent call last):\n  File "W", line N, in W\nValueError: W',
)
_PLACEHOLDER = re.compile(r"(?<![A-IK-Z0-9/])[TN](?![A-Za-z0-9])|(?<![A-Z])[WL]|J")


class Upload(NamedTuple):
    """A request, or a file for SEND or COLLECT."""

    path: str
    body: bytes
    content_type: str = JSON


class Writer:
    """Writes one upload. `tokens` are its words and numbers; if it `is_damaged`, it may be refused."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.choice = self.random.choice
        self.tokens, self.is_damaged = [], False
        self._damage = self.choice((0, 0, 0.3))

    def word(self):
        self.tokens.append("".join(self.random.choices("ghjkmpqrstvwxz", k=9)) + self.choice(("", "", "", "é")))
        return self.tokens[-1]

    def number(self, spellings=SPELLINGS):
        self.tokens.append(self.choice(spellings).format(self.random.randrange(10**6, 10**7)))
        return self.tokens[-1]

    def text(self):
        return self.choice((self.word, lambda: self.number(SPELLINGS + TEXT_SPELLINGS)))()

    def time(self):
        return self.choice(TIMES) + (f" {self.word()}" if self.random.random() < 0.3 else "")

    def several(self, make, most=3):
        return [make() for _ in range(self.random.randint(1, most))]

    def pairs(self):
        names = self.random.sample(NAMES, 2)
        return self.several(lambda: (self.choice([*names, "user"]), self.text()))

    def value(self, depth):
        simple = [self.number, lambda: quoted(self.text()), lambda: quoted(self.time())]
        simple += [lambda: self.choice(('""', '"\\n"', '" "', "null", "[]"))]
        nested = [lambda: self.object(depth + 1), lambda: quoted(self.line(depth + 1))]
        nested += [lambda: array(self.several(lambda: self.object(depth + 1), 2)), lambda: array([quoted(self.text())])]
        return self.choice(simple * 2 + nested * (depth < 2))()

    def object(self, depth=0):
        """It always has data of its own, because a blank line with nothing but its origin is skipped."""
        names = self.random.sample(NAMES, 4)
        members = self.several(lambda: f'"{self.choice(names)}":{self.value(depth)}', 5)
        if self.random.random() < 0.03:
            members += [f'"wide{index}":1' for index in range(140)]
        members.append(f'"amount":{self.number()}')
        return "{" + self.choice((",", ", ")).join(members) + "}"

    def line(self, depth=0):
        makers = {"W": self.word, "N": self.text, "T": self.time}
        makers |= {"J": lambda: self.object(depth + 1), "L": lambda: self.line(depth + 1)}
        if depth < 2 and self.random.random() < 0.1:
            return f'{{"log":{quoted(self.line(depth + 1) + chr(10))},"stream":"stdout","time":"{TIME}"}}'
        template = self.choice(LINES)
        self.is_damaged |= template in ("JJ", "J W")  # perhaps a broken batch
        return self.damaged(_PLACEHOLDER.sub(lambda match: makers[match[0]](), template))

    def damaged(self, text):
        """Perhaps the text without its start or its end, or with another punctuation mark."""
        if self.random.random() >= self._damage or not (marks := [*re.finditer(r'["{}\[\] =]', text)]):
            return text
        self.is_damaged, at = True, self.choice(marks).start()
        return self.choice((text[:at], text[at:], text[:at] + self.choice('"{}, \n') + text[at + 1 :]))

    def saved(self, lines):
        """A file for one of the ways to upload it."""
        end = self.choice(("\n", "\r\n"))
        body = (end.join(lines) + end).encode(self.choice(("utf-8", "utf-8", "utf-8-sig", "cp1252", "utf-16")))
        return Upload(self.choice(("/v1/ingest", SEND, COLLECT) * 2 + ("/v1/ingest?parse=none",)), body, "text/plain")

    def encoded(self, text):
        return self.damaged(text).encode(self.choice(("utf-8", "utf-8", "cp1252")))


def quoted(text):
    return json.dumps(text, ensure_ascii=False)


def array(items):
    return f"[{','.join(items)}]"


def _object(pairs):
    return "{" + ",".join(f"{quoted(name)}:{quoted(value)}" for name, value in pairs) + "}"


def log_file(writer):
    return writer.saved(writer.several(writer.line, 6))


def table(writer):
    separator = writer.choice(",;\t|")
    names = ["time", "message", *writer.random.choices(("user", "user_4", "level", "date", "tz", "log", ""), k=3)]
    writer.random.shuffle(names)

    def cell(name):
        if name == "time":
            return writer.time()
        template = writer.choice(
            ("{}", "{}", '"{}"', '"a ""b""\n{}"', f'"a \\"b\\"{separator} {{}}"', f"a{separator}{{}}")
        )
        return template.format(writer.choice((writer.word, writer.number))())

    rows = writer.several(lambda: writer.damaged(separator.join(map(cell, names))))
    return writer.saved([separator.join(names), *rows, writer.line()])


def journal_export(writer):
    def member():
        name = writer.choice((b"MESSAGE", b"MESSAGE", b"CODE_FUNC", b"PRIORITY"))
        value = writer.encoded(writer.line(1))
        length = len(value) + writer.choice((0, 0, 0, 0, -1, 9, 2**40))
        return name + writer.choice((b"=", b"\n" + abs(length).to_bytes(8, "little"))) + value + b"\n"

    entries = writer.several(lambda: b"__REALTIME_TIMESTAMP=1763971200000000\n" + b"".join(writer.several(member)))
    return Upload(writer.choice(("/v1/ingest", SEND)), b"\n".join(entries), "application/vnd.fdo.journal")


def collected_entries(writer):
    """What the collector gets from syslog and the journal."""
    entries = writer.several(lambda: writer.encoded(writer.choice((writer.line, writer.object))()))
    return Upload(COLLECT, ENTRY_END.join(entries))


def documents(writer):
    path = writer.choice(("/v1/ingest", "/v1/ingest?parse=none", "/v1/ingest?msg_field=a.a&time_field=ts"))
    path = writer.choice((path, path, "/v1/messages?msg_field=msg&time_field=time"))
    join = writer.choice((array, "\n".join, "".join, lambda items: f'{writer.object()[:-1]},"events":{array(items)}}}'))
    return Upload(path, writer.encoded(join(writer.several(writer.object))))


def messages(writer):
    def message():
        fields = f'{{"user":{quoted(writer.text())},"a.a":{writer.number()}}}'
        others = f',"user":{writer.number()},"a":{{"a":[{writer.number()}]}}' if is_mixed else ""
        return f'{{"msg":"{writer.word()}","fields":{fields}{others}}}'

    is_mixed, count = writer.choice((True, False)), writer.choice((1, 1, 1, 2, 2, 25))
    path = writer.choice(("/facade", "/v1/messages")) if count == 1 else "/v1/messages"
    return Upload(path, writer.damaged("\n".join(message() for _ in range(count))).encode())


def form(writer):
    pairs = [("msg", writer.word()), *writer.pairs()]
    text = "&".join(f"{name}={value}" for name, value in pairs).replace("+", "%2B")
    body = text.replace("é", writer.choice(("é", "%E9", "%C3%A9"))).encode()
    return Upload("/v1/ingest", body, "application/x-www-form-urlencoded")


def elastic(writer):
    if writer.choice((True, False)):
        return Upload(f"/elastic/{writer.number()}/_doc", writer.encoded(writer.object()))
    actions = writer.several(lambda: f'{{"index":{{"_index":"{writer.word()}"}}}}\n{writer.damaged(writer.object())}\n')
    return Upload("/elastic/_bulk", "".join(actions).encode())


def _shipped_lines(writer):
    """Lines with their attributes."""
    return writer.several(
        lambda: (writer.choice((writer.line, writer.line, lambda: "\n"))(), [*writer.pairs(), ("id", writer.word())])
    )


def loki_json(writer):
    values = [array([quoted(NANOSECONDS), quoted(line), _object(pairs)]) for line, pairs in _shipped_lines(writer)]
    body = f'{{"streams":[{{"stream":{_object(writer.pairs())},"values":{array(values)}}}]}}'
    return Upload("/loki/api/v1/push", writer.encoded(body))


def loki_protobuf(writer):
    stream = field(1, ("{" + ", ".join(f'{name}="{value}"' for name, value in writer.pairs()) + "}").encode())
    for line, pairs in _shipped_lines(writer):
        metadata = (field(3, field(1, name.encode()) + field(2, value.encode())) for name, value in pairs)
        stream += field(2, field(2, writer.encoded(line)) + b"".join(metadata))
    return Upload("/loki/api/v1/push", bytes(cramjam.snappy.compress_raw(field(1, stream))), PROTOBUF)


def otlp_json(writer):
    def attributes(pairs):
        items = [f'{{"key":"{name}","value":{{"stringValue":"{value}"}}}}' for name, value in pairs]
        return '"attributes":' + array([*items, f'{{"key":"user","value":{{"doubleValue":{writer.number()}}}}}'])

    records = [
        f'{{"timeUnixNano":"{NANOSECONDS}","body":{{"stringValue":{quoted(line)}}},{attributes(pairs)}}}'
        for line, pairs in _shipped_lines(writer)
    ]
    scope = f'"scope":{{"name":"{writer.word()}","version":"{writer.text()}",{attributes([])}}}'
    logs = f'"resource":{{{attributes(writer.pairs())}}},"scopeLogs":[{{{scope},"logRecords":{array(records)}}}]'
    return Upload("/v1/logs", writer.encoded(f'{{"resourceLogs":[{{{logs}}}]}}'))


def otlp_protobuf(writer):
    def attributes(number, pairs):
        encoded = (field(1, name.encode()) + field(2, field(1, writer.encoded(value))) for name, value in pairs)
        return b"".join(field(number, pair) for pair in encoded)

    logs = field(1, field(1, writer.word().encode()) + attributes(3, writer.pairs()))
    for line, pairs in _shipped_lines(writer):
        body = writer.choice(
            (field(1, writer.encoded(line)), field(6, attributes(1, [("user", line), *writer.pairs()])))
        )
        logs += field(2, field(3, writer.word().encode()) + field(5, body) + attributes(6, pairs))
    return Upload("/v1/logs", field(1, field(1, attributes(1, writer.pairs())) + field(2, logs)), PROTOBUF)


def followed_file(writer):
    """Lines that are requests of other routes, or too long, too wide or too deep for a message."""

    def long_text():
        return "".join(writer.several(lambda: f"{writer.word()} {'pad ' * 500}\n", 4))

    def oversized():
        value = writer.choice(
            (
                lambda: quoted(long_text()),
                lambda: array([quoted(long_text())]),
                lambda: _object((f"wide{index}", "pad " * 9 + writer.word()) for index in range(60)),
                lambda: f'{{"{"deep " * 9}":' * 120 + f'{{"{writer.word()}":1}}' + "}" * 120,
                lambda: "[" * (depth := writer.choice((900, 2_000))) + quoted(writer.word()) + "]" * depth,
            )
        )()
        line = f'{writer.object()[:-1]},"{writer.choice(("stack_trace", "msg", "log"))}":{value}}}'
        docker = f'{{"log":{quoted(line)},"stream":"stdout","time":"{TIME}"}}'
        return writer.choice((line, line, docker, f"{TIME} {line}", f"{TIME} {long_text()}")).encode()

    requests = (writer.choice((documents, elastic, loki_json, otlp_json))(writer).body for _ in range(2))
    lines = [*requests, oversized(), oversized(), *writer.several(lambda: writer.encoded(writer.line()))]
    writer.random.shuffle(lines)
    return Upload(COLLECT, b"\n".join(lines), "text/plain")


FORMATS = (
    *(log_file, table, journal_export, documents, messages, form, elastic),
    *(loki_json, loki_protobuf, otlp_json, otlp_protobuf, collected_entries, followed_file),
)


class _RecordClient:
    """What `send --parse` needs of a client, on a facade in memory."""

    def __init__(self, http):
        self._http = http

    def store(self, lines, **_options):
        if body := b"".join(lines):
            path = "/v1/messages?msg_field=_msg&time_field=_time&key_field=_key&results=all"
            yield from self._http.simulate_post(path, body=body, content_type="application/x-ndjson").json["results"]


def _collected(http, upload):
    """The results of sending entries, or a file while it grows, as the collector does."""

    def encoded(data):
        return base64.b64encode(data).decode()

    def post(**chunk):
        request = {"key": uuid.uuid4().hex, "chunks": [chunk | {"backlog": 0}]}
        return http.simulate_post(COLLECT, json=request).json["chunks"][0]

    body, start = upload.body, 0
    if upload.content_type == JSON:
        yield post(entries=list(map(encoded, body.split(ENTRY_END))))
        return
    for size, end in ((len(body) // 3, "open"), (len(body) * 2 // 3, "pause"), (len(body), "close")):
        result = post(data=encoded(body[start:size]), head=encoded(body[:size]), is_first=not start, end=end)
        start += result["taken"]
        yield result


def refusal(http, upload):
    """Send an upload. Returns what the sender is told about records that are not stored; "" if all are."""
    if upload.path == COLLECT:
        return "".join(result.get("refused", "") + result.get("message", "") for result in _collected(http, upload))
    if upload.path == SEND:
        chunks = [upload.body[start : start + 301] for start in range(0, len(upload.body), 301)]
        try:
            results = [*ParsingSender(_RecordClient(http), {}, UTC, may_repeat=True).send(chunks, lambda: False)]
        except ApiError as error:
            return str(error)
        return "".join(result.get("message", "") for result in results)
    response = http.simulate_post(upload.path, body=upload.body, content_type=upload.content_type)
    assert response.status_code < 500, upload
    is_refused = response.status_code >= 400 or re.search(rb'"rejected|"errors":true', response.content)
    return repr(response.content) if is_refused else ""


def _sent_tokens(writer, upload):
    """The tokens that the damage has left."""
    is_snappy = "loki" in upload.path and upload.content_type == PROTOBUF
    body = bytes(cramjam.snappy.decompress_raw(upload.body)) if is_snappy else upload.body
    sent = upload.path + body.replace(b"\0", b"").replace(b"%2B", b"+").decode("latin-1")
    return [token for token in writer.tokens if token.removesuffix("é") in sent]


def _messages(http, **parameters):
    """With each number as the response spells it."""
    return json.loads(http.simulate_get("/v1/messages", params=parameters).text, parse_float=str)["messages"]


def _is_found(http, tokens, message):
    """One search for many tokens costs far less than one for each."""
    queries = (" ".join(map(quoted, tokens[start : start + 50])) for start in range(0, len(tokens), 50))
    return all(message in _messages(http, q=query) for query in queries)


def _losses(http, messages, missing):
    for message in messages:
        content = quoted([message["msg"], *message.get("fields", {}).values()])
        if not _is_found(http, read_back := [token for token in missing if token in content], message):
            yield f"not found: {[token for token in read_back if not _is_found(http, [token], message)]} in {message}"
        missing = [token for token in missing if token not in read_back]
    if missing:
        yield f"not read back: {missing}"


async def _seal(tables):
    tables.run_here(compute_checksums)
    journal = MemoryJournal(tables, lambda: 3, sizes=SegmentLimits(indexed_rows=1))
    journal.maintenance.sealing = True
    await journal.engine.compactor.settle()
    await journal.engine.sealer.seal_all()
    assert not tables.query("SELECT 1 FROM messages")


def failures(seed):
    """Upload each format into a new log, and describe all that is accepted, but not read back or not found.

    With an odd seed, the log is sealed into indexed segments before it is read.
    """
    system, reports, accepted = MemorySystem(), [], []
    with closing(system.scheduler), structlog.testing.capture_logs():
        http = system.http()
        of_collector = system.http(maker=MessageMaker(SMALL_LIMITS if seed % 3 else None, retention_days=30))
        for write in FORMATS:
            upload = write(writer := Writer(name := f"seed {seed}, {write.__name__}"))
            is_collected = upload.path == COLLECT
            if not (reason := refusal(of_collector if is_collected else http, upload)):
                accepted.append((name, upload, _sent_tokens(writer, upload)))
            elif is_collected or not writer.is_damaged:
                reports.append(f"{name}: refused: {reason}\n{upload}")
        if seed % 2:
            asyncio.run(_seal(system.tables))
        messages = _messages(http, limit=1_000)
        for name, upload, tokens in accepted:
            reports += [f"{name}: {loss}\n{upload}" for loss in _losses(http, messages, tokens)]
    return reports


def main(first, count):
    reports = [report for seed in range(first, first + count) for report in failures(seed)]
    sys.stdout.write("\n".join([*reports, f"{len(reports)} failures in {count * len(FORMATS)} uploads\n"]))
    return bool(reports)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
