"""Parts that arrive again, in an import or a posted export, are masked as one entry and lose no text."""

import base64
import json
import random
from datetime import UTC
from types import SimpleNamespace

import pytest

from common import config
from common.formats.entry_parts import ENTRY, PART, number_of
from common.protocol.log_message import MESSAGE_BYTES
from facade.feature_wiring import ADAPTERS
from facade.ingest.local import ImportMasker, imported_messages
from scripts.client import messages as client_messages
from scripts.client.log_record_json import KEY, MSG
from scripts.client.log_record_json import TIME as TIME_MEMBER
from scripts.client.messages import batches, message_line
from scripts.command_line.admin import export
from scripts.command_line.commands.send_parse import ParsingSender
from tests.support.bodies import NDJSON, TIME, TIME_NS, chunk, collect_chunks, push, ship
from tests.support.facade import MemorySystem
from tests.support.ingest import http_of, http_with

SETTINGS = config.check({})
MASK = "*masked-v1*"
ROWS = "\n".join(f"row-{n} password=pw{n % 90}x ok" for n in range(6_000))  # Its masks need one more part.
MASKED_ROWS = "\n".join(f"row-{n} password={MASK} ok" for n in range(6_000))
KEY_LINES = base64.encodebytes(random.Random(1).randbytes(1_200)).decode().split()
BEGIN, END = "-----BEGIN RSA PRIVATE KEY-----", "-----END RSA PRIVATE KEY-----"
FILLER = "filler line\n" * (MESSAGE_BYTES // 12 - 60)
WITH_KEY = FILLER + "\n".join([BEGIN, *KEY_LINES, END, "done"])
WITH_NAME = "word " * (MESSAGE_BYTES // 5 - 2) + "password: hunter2x9 done"  # The cut follows the name.
EXPECTED = {
    ROWS: MASKED_ROWS,
    WITH_KEY: FILLER + "\n".join([BEGIN, MASK, END, "done"]),
    WITH_NAME: WITH_NAME.replace("hunter2x9", MASK),
    "short": "short",
}


class Log:
    """A system in memory, with the default masks unless it is a `source`."""

    def __init__(self, *, is_source=False):
        self.system = MemorySystem()
        self.http = http_with(self.system) if is_source else http_of(self.system, SETTINGS)

    def send(self, request):
        assert self.http.simulate_post(request.path, body=request.body, headers=request.headers).status_code < 300

    def exported(self):
        lines = []
        export.export_lines(self.system.client, lines.append)
        return lines

    def load(self, lines):
        masker = ImportMasker(SETTINGS, [adapter.steps for adapter in ADAPTERS])
        export.import_lines(self.system.client, lines, masker=masker)

    def post(self, lines, path):
        if path == "/v1/collect":
            self.send(collect_chunks(chunk("".join(lines))))
            return
        response = self.http.simulate_post(path, body="".join(lines), content_type="application/x-ndjson")
        assert 200 == response.status_code

    def messages(self):
        return [json.loads(line) for line in self.exported()]

    def entries(self):
        """Return the text of each entry by its field `n`, and check the numbers of its parts."""
        by_entry = {}
        for message in sorted(self.messages(), key=lambda message: number_of(message["fields"])):
            by_entry.setdefault(message["fields"]["n"], []).append(message)
        for parts in by_entry.values():
            numbers = [f"{number}/{len(parts)}" for number in range(1, len(parts) + 1)]
            assert numbers == [part["fields"].get(PART, "1/1") for part in parts]
        return {n: "".join(part["msg"] for part in parts) for n, parts in by_entry.items()}

    def erase(self, query):
        return self.http.simulate_post("/v1/erasures", json={"query": query, "confirm": True}).json


@pytest.fixture
def new_log():
    logs = []
    yield lambda **options: logs.append(Log(**options)) or logs[-1]
    for log in logs:
        log.system.scheduler.close()


def export_of(source, *texts):
    source.send(ship([{"msg": text, "time": TIME, "n": n} for n, text in enumerate(texts)]))
    return source.exported()


def without_hashes(lines):
    """Return the lines as `threefold read` prints them."""
    messages = [json.loads(line) for line in lines]
    for message in messages:
        message["fields"].pop(ENTRY, None)
    return [json.dumps(message) + "\n" for message in messages]


ORDERS = {
    "sorted": lambda lines: lines,
    "newest first": lambda lines: lines[::-1],
    "shuffled": lambda lines: random.Random(1).sample(lines, len(lines)),
    "without hashes": lambda lines: without_hashes(lines[::-1]),
    "one array": lambda lines: [json.dumps([json.loads(line) for line in without_hashes(lines)])],
    "twice": lambda lines: lines * 2,
}


@pytest.mark.sampled
@pytest.mark.parametrize("order", ORDERS)
def test_an_import_masks_the_joined_entry_and_can_be_repeated(new_log, order):
    lines, log = export_of(new_log(is_source=True), *EXPECTED), new_log()

    log.load(ORDERS[order](lines))
    first = log.exported()
    log.load(lines)

    assert dict(enumerate(EXPECTED.values())) == log.entries()
    assert first == log.exported()
    assert {json.loads(line)["id"] for line in lines} < {message["id"] for message in log.messages()}

    assert "warning" not in log.erase("row-5999")
    log.load(lines)
    assert {1, 2, 3} == log.entries().keys()


@pytest.mark.sampled
@pytest.mark.parametrize("order", ["sorted", "newest first", "without hashes"])
@pytest.mark.parametrize("path", ["/v1/messages", "/v1/ingest", "/v1/collect"])
def test_a_posted_export_is_masked_as_whole_entries(new_log, path, order):
    lines, log = export_of(new_log(is_source=True), *EXPECTED), new_log()

    log.post(ORDERS[order](lines), path)

    assert dict(enumerate(EXPECTED.values())) == log.entries()
    assert "warning" not in log.erase("row-5999")
    assert {1, 2, 3} == log.entries().keys()


@pytest.mark.parametrize("door", ["import", "/v1/messages"])
def test_parts_that_arrive_apart_lose_no_text_and_show_no_key(new_log, door):
    lines, log = export_of(new_log(is_source=True), ROWS, WITH_KEY), new_log()

    for line in lines:
        if door == "import":
            log.load([line])
        else:
            log.post([line], door)
    messages = log.messages()
    log.load(lines if door == "import" else [])

    text = "\n".join(message["msg"] for message in messages)
    assert sorted(MASKED_ROWS.split("\n")) == sorted(row for row in text.split("\n") if row.startswith("row-"))
    assert not any(line in text for line in KEY_LINES)
    assert 2 == sum(number_of(message["fields"]) == 1 for message in messages)
    assert messages == log.messages()


def by_collector(log, lines):
    data = "".join(lines).encode()
    while data:
        end = "limit" if len(data) > 4 * MESSAGE_BYTES else "pause"
        request = collect_chunks(chunk(data[: 4 * MESSAGE_BYTES], end=end))
        (result,) = log.http.simulate_post(request.path, body=request.body, headers=request.headers).json["chunks"]
        assert result["taken"]
        data = data[result["taken"] :]


def by_client(log, lines):
    copies = (message_line(f"key-{n}", m["msg"], m["fields"]) for n, m in enumerate(map(json.loads, lines)))
    for body in batches(copies):
        log.post([body.decode()], "/v1/messages")


def by_send(log, lines):
    def store(records, **_):
        path = f"/v1/messages?msg_field={MSG}&time_field={TIME_MEMBER}&key_field={KEY}&results=all"
        for body in batches(records):
            yield from log.http.simulate_post(path, body=body, content_type=NDJSON).json["results"]

    sender = ParsingSender(SimpleNamespace(store=store), {}, UTC, may_repeat=True)
    assert len(lines) == sum("id" in result for result in sender.send(map(str.encode, lines), lambda: True))


@pytest.mark.parametrize("order", ["sorted", "without hashes"])
@pytest.mark.parametrize("sender", [by_collector, by_client, by_send])
def test_our_senders_keep_a_secret_across_two_parts_in_one_request(new_log, monkeypatch, sender, order):
    monkeypatch.setattr(client_messages, "BATCH_BYTES", MESSAGE_BYTES)
    plain_part = "word " * (MESSAGE_BYTES // 5)
    texts = [WITH_NAME, WITH_NAME, *(plain_part * n + WITH_NAME + " " + plain_part * (4 - n) for n in (2, 3))]
    lines, log = export_of(new_log(is_source=True), *texts), new_log()
    assert 4 == sum('"msg": "hunter2x9' in line for line in lines)

    sender(log, ORDERS[order](lines))

    assert "".join(texts).count("word") == "".join(message["msg"] for message in log.messages()).count("word")
    assert "hunter2x9" not in "".join(log.exported())


@pytest.mark.parametrize("start", ["", "password=x9y8z7 "], ids=["same hash", "an added part"])
def test_an_import_of_the_rest_of_an_entry_sees_the_stored_part(new_log, start):
    text = start + "w" * (MESSAGE_BYTES - len(start) - 11) + " password: hunter2x9 done"
    lines, log = export_of(new_log(is_source=True), text), new_log()

    for line in lines:
        log.load([line])

    assert "hunter2x9" in lines[1]
    assert "hunter2x9" not in "".join(log.exported())


def test_a_stray_part_does_not_hold_up_the_collector(new_log):
    lines, log = export_of(new_log(is_source=True), WITH_NAME, "short"), new_log()

    by_collector(log, [lines[0], lines[2]])

    assert 2 == len(log.messages())


def test_an_import_masks_the_rest_of_a_key_whose_start_is_masked_already(new_log):
    start = FILLER + "\n".join([BEGIN, MASK, ""])
    lines, log = export_of(new_log(is_source=True), start + "\n".join([*KEY_LINES, END])), new_log()

    log.load(lines)

    assert {0: f"{start}{MASK}\n{END}"} == log.entries()


def test_an_import_adds_no_part_to_an_entry_that_is_stored_without_masks(new_log):
    log = new_log(is_source=True)
    lines = export_of(log, ROWS, ROWS[:60_000])

    log.load(lines)

    assert lines == log.exported()


def test_a_message_that_its_masks_make_too_long_is_imported_in_parts(new_log):
    text = ROWS[: ROWS.index("\nrow-2400")]
    lines, log = export_of(new_log(is_source=True), text), new_log()

    log.load(lines * 2)

    assert 1 == len(lines)
    assert {0: MASKED_ROWS[: MASKED_ROWS.index("\nrow-2400")]} == log.entries()


def test_a_field_that_its_masks_make_too_long_moves_into_the_text(new_log):
    source, log = new_log(is_source=True), new_log()
    source.send(ship({"msg": WITH_NAME, "n": 0, "dump": ROWS[: ROWS.index("\nrow-2200")]}))

    log.load(source.exported())

    assert {0: f"{EXPECTED[WITH_NAME]}\ndump: " + MASKED_ROWS[: MASKED_ROWS.index("\nrow-2200")]} == log.entries()
    assert 0 == log.erase("dump=*done*")["erased"]
    assert "warning" not in log.erase("dump=*row-2199*")
    assert [] == log.messages()


def test_loki_reads_back_an_imported_line_with_its_masks(new_log):
    source, log = new_log(is_source=True), new_log()
    source.send(push(ROWS, labels={"app": "shop"}))

    log.load(source.exported())

    params = {"query": '{app="shop"}', "start": TIME_NS - 10**9, "end": TIME_NS + 10**9, "direction": "forward"}
    result = log.http.simulate_get("/loki/api/v1/query_range", params=params).json["data"]["result"]
    assert MASKED_ROWS == "".join(message["msg"] for message in log.messages())
    assert sorted(message["msg"] for message in log.messages()) == sorted(
        line for stream in result for _, line in stream["values"]
    )


def test_an_entry_stays_together_when_the_waiting_parts_fill_their_memory(new_log, monkeypatch):
    monkeypatch.setattr(imported_messages, "HELD_BYTES", 3 * MESSAGE_BYTES)
    lines, log = export_of(new_log(is_source=True), *[WITH_NAME] * 7), new_log()

    log.load(lines)

    assert dict.fromkeys(range(7), EXPECTED[WITH_NAME]) == log.entries()
