"""An entry that is too long for one message is stored in parts at every door, and is still one entry."""

import json

import pytest

from common import ids
from common.formats.entry_parts import LONGEST_ENTRY_BYTES, PART
from common.protocol.log_message import Message, canonical
from common.protocol.requests_and_replies import Code, Failure
from common.telemetry.metrics import Timing
from facade.query.erasure import handlers as erasures
from tests.support.bodies import TIME, TIME_NS, chunk, collect, collect_chunks, messages, post, push, ship, upload
from tests.support.facade import MemorySystem
from tests.support.ingest import http_with
from tests.support.memory_node import MemoryNode

ERRORS = "level>=error OR @record(status) >= 500"
LINE = "ERROR import failed: " + "row ok; " * 9_000 + "deadlock " + "row ok; " * 9_000 + "end"
HUGE = "ERROR " + "word " * 201_000
FRAMES = [f"\tat com.fasterxml.jackson.databind.ser.Serializer{n}.write(Serializer{n}.java:{n})" for n in range(5)]
FRAMES.append("\tat com.shop.order.OrderSerializer.write(OrderSerializer.java:41)")


def overflow(start=0):
    frames = (FRAMES[(start + number) % len(FRAMES)] for number in range(1_024))
    return "\n".join(["java.lang.StackOverflowError: null", *frames])


def otlp(text, **attributes):
    pairs = [{"key": name, "value": {"stringValue": value}} for name, value in attributes.items()]
    record = {"body": {"stringValue": text}, "attributes": pairs}
    return post("/v1/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]})


def keyed(text, key="k", **fields):
    return messages([{"log": text, "key": key, **fields}], "msg_field=log&key_field=key")


DOORS = {
    "upload": upload,
    "JSON": lambda text: ship({"msg": text}),
    "one record": lambda text: messages({"log": text}, "msg_field=log"),
    "batch": keyed,
    "Loki": lambda text: push(text, labels={"app": "shop"}),
    "OTLP": otlp,
    "Elasticsearch": lambda text: post("/elastic/logs/_bulk", f'{{"index":{{}}}}\n{json.dumps({"message": text})}\n'),
    "collector": collect,
}


def send(http, request):
    return http.simulate_post(request.path, body=request.body, headers=request.headers)


def found(http, query=""):
    page = {"next": "", "messages": []}
    matches = []
    while page["next"] is not None:
        params = {"q": query, "limit": 1_000} | ({"after": page["next"]} if page["next"] else {})
        page = http.simulate_get("/v1/messages", params=params).json
        matches += page["messages"]
    return matches


def texts(http, query=""):
    return [message["msg"] for message in found(http, query)]


def counted(http, query):
    return http.simulate_get("/v1/table", params={"q": f"{query} | stats count()"}).json["rows"][0][0]


def erase(http, query):
    return http.simulate_post("/v1/erasures", json={"query": query, "confirm": True}).json


def error_page(http, message_id):
    return http.simulate_get("/v1/error", params={"at": message_id}).json


@pytest.mark.parametrize("door", DOORS)
def test_every_door_stores_the_whole_line_as_one_error(http, door):
    response = send(http, DOORS[door](LINE))

    assert response.status_code < 300
    assert "X-Cut-Records" not in response.headers
    assert LINE == "".join(texts(http))
    assert ["1/3", "2/3", "3/3"] == [message["fields"][PART] for message in found(http)]
    assert texts(http) == texts(http, ERRORS)
    assert 1 == counted(http, ERRORS)


@pytest.mark.sampled
@pytest.mark.parametrize("door", [name for name in DOORS if name != "collector"])
def test_the_reply_says_what_is_cut_beyond_the_limit(http, door):
    response = send(http, DOORS[door](HUGE))

    assert response.status_code < 300
    assert HUGE[:LONGEST_ENTRY_BYTES] == "".join(texts(http))
    assert "msg" == found(http)[0]["fields"]["threefold.cut"]
    if door == "one record":
        assert "msg" == response.json["cut"]
    else:
        assert "1" == response.headers["X-Cut-Records"]
    if door in ("upload", "JSON", "batch", "OTLP"):
        assert "record 1 is too long" in response.text


def test_a_batch_has_one_result_for_each_record(http):
    records = [{"log": "before"}, {"log": LINE}, 7, {"log": HUGE}, {"log": "after"}]

    results = send(http, messages(records, "msg_field=log")).json["results"]

    stored = {message["id"]: message["msg"][:6] for message in found(http)}
    assert ["before", "ERROR ", None, "ERROR ", "after"] == [stored.get(result.get("id")) for result in results]
    assert [None, None, None, "msg", None] == [result.get("cut") for result in results]


def test_loki_reads_back_the_parts_among_other_streams(http):
    streams = [
        {"stream": {"app": f"a{n}"}, "values": [[str(TIME_NS + n * 1_000), line]]}
        for n, line in enumerate(("a", LINE, "b"))
    ]
    send(http, post("/loki/api/v1/push", {"streams": streams}))

    params = {"query": '{app=~"a.+"}', "start": TIME_NS - 10**9, "end": TIME_NS + 10**9, "direction": "forward"}
    result = http.simulate_get("/loki/api/v1/query_range", params=params).json["data"]["result"]

    assert f"a{LINE}b" == "".join(texts(http))
    assert sorted(texts(http)) == sorted(value[1] for stream in result for value in stream["values"])


def test_masks_and_drops_see_the_whole_record(system):
    http = http_with(system, mask_patterns=(r"card \d+ \d+",), drop=("import deadlock",))
    at_the_cut = "x" * 65_525 + " card 4111 2222 end"

    response = send(http, upload(LINE, f"INFO {at_the_cut[5:]}", "INFO " + "more " * 20_000))

    assert {"stored": 2, "dropped": 1} == {name: response.json[name] for name in ("stored", "dropped")}
    assert [] == texts(http, "row OR 4111 OR 2222")


@pytest.mark.sampled
@pytest.mark.parametrize("door", ["upload", "collector", "OTLP", "field"])
def test_a_stack_overflow_is_one_error_whose_page_has_the_whole_trace(http, door):
    doors = DOORS | {"field": lambda text: ship({"msg": "failed", "level": "error", "status": 500, "stack": text})}
    for start in range(3):
        heading = "" if door == "field" else f"{TIME} ERROR request failed\n"
        send(http, doors[door](heading + overflow(start)))

    rows = http.simulate_get("/v1/patterns", params={"q": ERRORS, "by": "kind"}).json["patterns"]
    page = error_page(http, found(http)[-1]["id"])

    assert len(found(http)) > 3
    assert [(3, "StackOverflowError")] == [(row["messages"], row["pattern"].split()[0].split(".")[-1]) for row in rows]
    assert 3 == page["messages"]
    assert page["occurrence"]["stack"]["text"].endswith(overflow(2))


def test_one_key_covers_all_parts(http):
    send(http, keyed("short", "taken"))
    (first,) = send(http, keyed(LINE)).json["results"]
    stored = found(http)

    (again,) = send(http, keyed(LINE)).json["results"]
    refused = [send(http, keyed(text, key)).status_code for text, key in ((LINE, "taken"), (f"{LINE}!", "k"))]

    assert first | {"replayed": True} == again
    assert [400, 400] == refused
    assert stored == found(http)


def test_a_retry_stores_the_missing_parts():
    class Node(MemoryNode):
        async def append(self, request):
            if self.tables.is_failing and '"1/3"' not in request.messages[0].fields:
                return Failure(code=Code.STARTING, reason="not now")
            return await super().append(request)

    system = MemorySystem(Node)
    http = system.http()
    system.tables.is_failing = True
    assert 503 == send(http, keyed(LINE)).status_code
    assert 1 == len(found(http))

    system.tables.is_failing = False
    assert 200 == send(http, keyed(LINE)).status_code
    assert LINE == "".join(texts(http))
    erase(http, "end")
    assert [] == found(http)
    system.scheduler.close()


@pytest.mark.sampled
@pytest.mark.parametrize("index", range(3))
@pytest.mark.parametrize("by_list", [False, True])
def test_an_erasure_by_id_takes_all_parts_and_spares_an_equal_entry(http, index, by_list):
    send(http, upload(*[f"{TIME} {LINE}"] * 3, f"{TIME} INFO short"))
    before = [message["id"] for message in found(http)]
    message_id = before[3 + index]

    if by_list:
        http.simulate_post("/v1/erasures/ids", json={"ids": [ids.first_id(1), message_id, ids.new_id()]})
    else:
        http.simulate_delete(f"/v1/messages/{message_id}")

    assert before[:3] + before[6:] == [message["id"] for message in found(http)]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("query", "is_erased"),
    [
        *((query, True) for query in ("import", "deadlock", "level=error", "level=error deadlock", "row -absent")),
        *((query, False) for query in ("row -deadlock", "row -level=error", "level=info deadlock")),
    ],
)
@pytest.mark.parametrize("sample", [1, 5], ids=["counted by a node", "all in the sample"])
def test_an_erasure_by_query_takes_all_parts_or_none(http, monkeypatch, query, is_erased, sample):
    monkeypatch.setattr(erasures, "SAMPLE", sample)
    send(http, keyed(LINE))

    preview = http.simulate_post("/v1/erasures", json={"query": query}).json
    outcome = http.simulate_post("/v1/erasures", json={"query": query, "confirm": preview["confirmation"]}).json

    assert (3 if is_erased else 0) == preview["messages"] == outcome["erased"]
    assert "warning" not in preview
    send(http, keyed(LINE))
    assert (0 if is_erased else 3) == len(found(http))


def test_the_parts_of_several_requests_are_erased_together(http):
    (state,) = send(http, collect_chunks(chunk(f"{TIME} {LINE} cut", end="limit"))).json["chunks"]
    send(http, collect("cut ending", is_first=False, cut=state["cut"]))

    assert 4 == erase(http, "ending")["erased"]
    assert [] == found(http)


def test_at_most_counts_all_parts(http):
    send(http, keyed(LINE))

    response = http.simulate_post("/v1/erasures", json={"query": "deadlock", "confirm": True, "at_most": 2})

    assert 409 == response.status_code
    assert 3 == len(found(http))


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("query", "parts"),
    [
        ("level>=error deadlock", ["2/3"]),
        ("level=error (deadlock OR absent)", ["2/3"]),
        (f"({ERRORS}) deadlock", ["2/3"]),
        ("level=info deadlock", []),
        ("deadlock -level=error", []),
        ("level>=error checkout", ["1/3", "2/3", "3/3"]),
        ("level>=error 4711", ["1/3", "2/3", "3/3"]),
    ],
)
def test_a_search_by_level_finds_a_word_in_a_later_part(http, query, parts):
    send(http, keyed(LINE, service="checkout", order=4711))

    followed = http.simulate_get("/v1/messages", params={"q": query, "position": ""}).json["messages"]
    counts = http.simulate_get("/v1/counts", params={"q": query, "step": "all"}).json["counts"]

    assert parts == [message["fields"][PART] for message in found(http, query)]
    assert parts == [message["fields"][PART] for message in followed]
    assert min(len(parts), 1) == sum(count["messages"] for count in counts) == counted(http, query)


@pytest.mark.parametrize("fields", [{"level": "ERROR"}, {"level": 50}, {"severity": "ERROR"}, {"log.level": "error"}])
def test_a_part_without_a_hash_is_found_by_the_level_of_its_application(system, http, fields):
    system.store([Message(ids.id_at(TIME_NS, 1), "deadlock", canonical({**fields, PART: "2/2"}))])

    assert ["deadlock"] == texts(http, "level>=error deadlock")
    assert [] == texts(http, "level<error deadlock")


def test_excluding_a_level_hides_all_parts(http):
    send(http, keyed(LINE))

    assert [] == found(http, "-level=error")


def without_hashes(system, *rows):
    """Store parts of one source and time, given as (the end of the id, the part's number, its text)."""
    stored = [
        Message(ids.id_at(TIME_NS, end), text, canonical({"level": "error", "status": 500, PART: part, "path": "a"}))
        for end, part, text in rows
    ]
    system.store(stored)
    return stored


def test_parts_without_a_hash_are_one_error_and_are_erased_by_their_ids(system, http):
    head, _, tail = overflow().partition("\n" + FRAMES[3])
    pieces = [f"ERROR failed\n{head}\n", FRAMES[3] + tail[:5_000].rpartition("\n")[0]]
    stored = without_hashes(system, *((n, f"{n % 2 + 1}/2", pieces[n % 2]) for n in range(4)))

    assert 2 == counted(http, ERRORS)
    assert "".join(pieces) == error_page(http, stored[0].id)["occurrence"]["message"]["msg"]
    assert "X-Warning" not in http.simulate_delete(f"/v1/messages/{stored[3].id}").headers
    assert [stored[0].id, stored[1].id] == [message["id"] for message in found(http)]


@pytest.mark.parametrize(
    "rows",
    [
        [(0, "1/2", "ada"), (1, "1/2", "bob"), (2, "2/2", "of ann"), (3, "2/2", "of ben")],
        [(0, "1/2", "bob"), (3, "2/2", "of ann")],
    ],
    ids=["alternating", "each has lost a part"],
)
def test_an_erasure_takes_no_part_that_could_be_of_another_entry(system, http, rows):
    without_hashes(system, *rows)

    assert 0 == erase(http, "bob -absent")["erased"]
    preview = http.simulate_post("/v1/erasures", json={"query": "bob"}).json
    outcome = erase(http, "bob")

    assert 1 == preview["messages"] == outcome["erased"]
    assert "cannot be identified with certainty" in preview["warning"] == outcome["warning"]
    assert [text for _, _, text in rows if text != "bob"] == texts(http)


def test_a_repeated_erasure_spares_the_equal_entry_before(system, http):
    send(http, upload(*[f"{TIME} {LINE}"] * 2))
    before = [message["id"] for message in found(http)]
    system.client.erase_all((before[3], before[5]), Timing())  # An interruption has left only the named part.

    http.simulate_delete(f"/v1/messages/{before[4]}")

    assert before[:3] == [message["id"] for message in found(http)]
