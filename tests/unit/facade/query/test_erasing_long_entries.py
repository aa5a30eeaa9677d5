"""An erasure and its preview test a long entry as one record, wherever it was cut into parts."""

import json
import random

import pytest

from common import ids
from common.formats.entry_parts import ENTRY, PART
from common.protocol.log_message import MESSAGE_BYTES, Message, canonical
from common.protocol.requests_and_replies import Read
from tests.support.bodies import TIME, TIME_NS, chunk, collect, collect_chunks, push, ship, upload
from tests.support.facade import MemorySystem
from tests.support.ingest import http_with, stored

WORDS = ("ada@example.org", "Grace Hopper", "timeout", "4711", "14711", "Müller", "keep")
TERMS = (
    *("ada@example.org", '"Grace Hopper"', "timeout", "4711", "müller", "keep", "ada*org", 'msg~"time.?out"'),
    *("user=ann", "user=*", "amount>50", "level=error", "level<error", "@record(status)>=500", "@service=shop", "ann"),
    *("sent=*ada*", "got=*ada*", "sent=*timeout*", "got=*keep*", "got=*", 'got~"4711$"', "msg=*ada*", "got", "f7=7"),
)


def send(http, request):
    response = http.simulate_post(request.path, body=request.body, headers=request.headers)
    assert response.status_code < 300
    return response


def erase(http, query):
    """Confirm the preview of an erasure, check that it has foretold the outcome, and return it."""
    preview = http.simulate_post("/v1/erasures", json={"query": query}).json
    outcome = http.simulate_post("/v1/erasures", json={"query": query, "confirm": preview["confirmation"]}).json
    assert "complete" == outcome["state"]
    assert preview["messages"] == outcome["erased"]
    assert preview.get("warning") == outcome.get("warning")
    return preview


def random_query(chance, depth=2):
    if not depth or chance.random() < 0.25:
        return chance.choice(("", "", "-")) + chance.choice(TERMS)
    operands = chance.choice((" ", " OR ")).join(random_query(chance, depth - 1) for _ in range(2))
    return f"{chance.choice(('', '', 'NOT '))}({operands})"


def padded(chance, words, most_bytes):
    """Return a text in which each word lies near a cut, and often across it."""
    filler = chance.choice(("x", "x&", "x,", "x ", "x\n", "语"))
    text = ""
    for word in words:
        room = most_bytes - len(text.encode()) % most_bytes - chance.randrange(len(word) + 2)
        text += f"{filler * (room // len(filler.encode()))};{word};"
    return text + filler * most_bytes + "."


def large_fields(chance):
    """Return fields that move into the text of a long entry. Some lines of their values look like further fields."""
    filler = chance.choice(("x " * 600, "x\n" * 600, "x" * 1_200))
    names = chance.sample(("sent", "got", "other"), chance.randrange(4))
    fields = {name: filler + chance.choice((";", "\nuser: ", "\ngot: ")) + chance.choice(WORDS) for name in names}
    return fields | {f"f{number}": number for number in range(chance.choice((0, 0, 150)))}


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(4))
def test_the_same_records_are_erased_whether_short_or_in_parts(seed):
    chance = random.Random(seed)
    systems = MemorySystem(), MemorySystem()
    short = http_with(systems[0])
    long = http_with(systems[1], message_bytes=512, fields_bytes=1_024)
    for number in range(30):
        words = chance.sample(WORDS, chance.randrange(1, 4))
        fields = {"n": number, "amount": chance.randrange(100), "level": chance.choice(("info", "error"))}
        fields |= chance.sample([("user", "ann"), ("status", 503), ("service", "shop"), ("note", "keep" * 30)], 2)
        fields |= large_fields(chance)
        send(short, ship({"msg": ";".join(words), **fields}))
        send(long, ship({"msg": padded(chance, words, 512), **fields}))
    assert all(PART in fields for _, _, fields in stored(long))

    for _ in range(12):
        query = random_query(chance)
        previews = [http.simulate_post("/v1/erasures", json={"query": query}).json for http in (short, long)]
        assert previews[0]["messages"] == previews[1].get("found", 0), query
        assert previews[0]["fields"] == previews[1]["fields"], query
        if previews[0]["messages"] > 15:  # Keep records for the further queries.
            continue
        before = stored(long)

        erase(short, query)
        assert "warning" not in erase(long, query)

        kept = {fields["n"] for _, _, fields in stored(short)}
        assert [part for part in before if part[2]["n"] in kept] == stored(long), query
    assert len(stored(short)) < 30
    for system in systems:
        system.scheduler.close()


@pytest.mark.parametrize(
    ("filler", "value", "query"),
    [
        ("lorem ipsum ", " Ada Lovelace ", '"Ada Lovelace"'),
        ('{"id":1,"ok":true},', '{"email":"grace.hopper@example.org"},', "grace.hopper@example.org"),
        ("a=1&", "&mail=alan.turing@example.org&", "alan.turing@example.org"),
    ],
    ids=["prose", "JSON", "form"],
)
def test_text_across_a_cut_is_erased(http, filler, value, query):
    body = "dump " + filler * (70_000 // len(filler))
    send(http, upload(body))
    others = stored(http)
    cut = len(others[0][0])
    send(http, upload(*(body[: cut - back] + value + body[cut - back :] for back in (2_000, 24, 16, 8, 4))))

    preview = erase(http, query)

    assert others == stored(http)
    assert (10, 5) == (preview["messages"], preview["found"])
    assert [{"name": "msg", "messages": 5}] == preview["fields"]


def test_a_number_that_a_cut_has_divided_is_not_taken_for_its_halves(http):
    send(http, upload("x" * (MESSAGE_BYTES - 2) + "41001;" + "x" * 100))

    assert stored(http)[1][0].startswith("1001;")
    assert 0 == erase(http, "1001")["messages"]
    assert 2 == erase(http, "41001")["messages"]


def test_text_across_two_requests_of_the_collector_is_erased(http):
    start = f"{TIME} INFO " + "x" * (2 * MESSAGE_BYTES) + ";ada@example.org"
    (state,) = send(http, collect_chunks(chunk(start[:-5], end="limit"))).json["chunks"]
    send(http, collect(start[state["taken"] :], is_first=False, cut=state["cut"]))

    assert not any("ada@example.org" in text for text, _, _ in stored(http))
    erase(http, "ada@example.org")
    assert [] == stored(http)


def test_a_condition_on_a_trace_reads_more_than_its_excerpt(http):
    frames = ["\tat com.shop.Cart.add(Cart.java:41)"] * 1_500
    trace = "\n".join(["java.lang.IllegalStateException: no", *frames, "Caused by: java.io.IOException: ada", *frames])
    send(http, ship({"msg": "failed", "stack": trace}))

    assert 0 == erase(http, "stack=*bob*")["messages"]
    erase(http, "stack=*ada*")
    assert [] == stored(http)


def test_a_condition_on_a_field_that_has_moved_into_the_text_is_tested(http):
    send(http, ship({"msg": "user: ada\n" * 7_000}))  # A part begins like a moved field.
    send(http, ship({"msg": "request", "body": "word " * 20_000 + "bob@example.org"}))
    others = stored(http)
    for text in ("request", "request: "):
        send(http, ship({"msg": text, "body": "word " * 20_000 + "ada@example.org"}))

    assert 0 == erase(http, "user=*ada*")["messages"]
    assert 0 == erase(http, "request -body=*example.org*")["messages"]
    erase(http, "body=*ada@example.org*")
    assert others == stored(http)


@pytest.mark.parametrize("text", ["request", "request: ", "request\n"])
def test_several_moved_fields_are_told_apart(http, text):
    large = "Host: shop\n" + "word " * 14_000
    send(http, ship({"msg": text, "sent": f"{large}\ngot: bob", "got": f"{large}ada"}))

    for query in ("sent=*ada*", "got=*bob*", "Host=*", "msg=*bob*", "-got=*ada*"):
        preview = erase(http, query)
        assert (0, None) == (preview["messages"], preview.get("warning")), query
    erase(http, "sent=*bob got=*ada")
    assert [] == stored(http)


def test_the_name_of_a_moved_field_may_have_a_colon(http):
    large = "word " * 14_000
    send(http, ship({"msg": "request", "Error: db": f"{large}bob", "Error": f"db: {large}ada"}))

    assert 0 == erase(http, '"Error: db"=*ada OR Error=*bob')["messages"]
    erase(http, '"Error: db"=*bob Error=*ada')
    assert [] == stored(http)


def test_a_moved_field_of_a_record_without_text_is_tested(http):
    large = "word " * 8_000
    send(http, push("", metadata={"sent": f"{large}bob", "got": f"{large}ada"}))

    assert 0 == erase(http, "sent=*ada OR got=*bob")["messages"]
    erase(http, "sent=*bob got=*ada")
    assert [] == stored(http)


def test_a_field_that_only_the_json_text_still_has_is_tested(http):
    send(http, upload({"user": "ann", "http": {"body": "word " * 20_000 + "ada"}}))

    assert 0 == erase(http, "http.body=*bob*")["messages"]
    erase(http, "http.body=*ada*")
    assert [] == stored(http)


@pytest.mark.parametrize(
    ("query", "is_erased", "warns"),
    [
        ("sent=*bob*", True, False),
        ("got=*ada*", True, False),
        ("got=*bob*", False, False),
        ("sent=*ada*", False, True),
        ("sent=*eve", False, True),
    ],
)
def test_moved_fields_without_a_note_are_erased_only_if_certain(system, http, query, is_erased, warns):
    """A facade of the previous release writes no note."""
    moved = f"sent: {'x ' * 600}bob\nuser: eve\ngot: {'x ' * 600}ada"
    store_parts(system, (0, "1/2", "request"), (1, "2/2", moved), **{ENTRY: "a1"})

    assert warns == ("warning" in erase(http, query))
    assert is_erased == ([] == stored(http))


@pytest.mark.parametrize(("distance", "has_hash"), [(1, True), (1, False), (1_000, True)])
def test_a_preview_makes_no_search_for_each_entry(system, http, distance, has_hash):
    def searches_for(entries):
        for n in entries:
            link = {ENTRY: f"hash{n}"} if has_hash else {}
            store_parts(system, (2 * n, "1/2", "by ada "), (2 * n + distance, "2/2", "and more"), **link)
        system.transport.called.clear()
        assert entries.stop == http.simulate_post("/v1/erasures", json={"query": "ada"}).json["found"]
        return sum(isinstance(call, Read) and not call.ids for _, call in system.transport.called)

    assert searches_for(range(10)) == searches_for(range(10, 100))


def store_parts(system, *rows, **fields):
    """Store parts of one time, given as (the end of the id, the part's number, its text)."""
    system.store(
        [Message(ids.id_at(TIME_NS, end), text, canonical({PART: part, **fields})) for end, part, text in rows]
    )


@pytest.mark.parametrize("query", ["level=error deadlock", "deadlock level=error", "level=error", "-level=info"])
def test_an_erasure_by_level_needs_no_level_in_later_parts(system, http, query):
    """A node of the previous release gives them none."""
    store_parts(system, (0, "1/2", "ERROR in "), (1, "2/2", "a deadlock"), **{ENTRY: "a1"})
    store_parts(system, (2, "1/2", "INFO no "), (3, "2/2", "deadlock"), **{ENTRY: "b2"})

    erase(http, query)
    assert ["INFO no ", "deadlock"] == [text for text, _, _ in stored(http)]


def test_equal_entries_whose_parts_alternate_are_all_erased(system, http):
    texts = {"1/2": "by Ada ", "2/2": "Lovelace"}
    numbers = ("1/2", "1/2", "2/2", "2/2")
    store_parts(system, *((end, part, texts[part]) for end, part in enumerate(numbers)), **{ENTRY: "a1"})

    assert "warning" not in erase(http, '"by Ada Love"')
    assert [] == stored(http)


@pytest.mark.parametrize(("ends", "left"), [((0, 1), 0), ((0, 5), 2)], ids=["certain", "uncertain"])
def test_text_across_parts_without_a_hash_is_erased_or_warned_of(system, http, ends, left):
    store_parts(system, (ends[0], "1/2", "by Ada "), (ends[1], "2/2", "Lovelace"))

    assert "warning" not in erase(http, '"Lovely day"')
    assert bool(left) == ("warning" in erase(http, '"Ada Lovelace"'))
    assert left == len(stored(http))


def test_a_request_to_the_nodes_has_whole_entries_and_fits_into_one_commit(system):
    http = http_with(system, message_bytes=512)
    send(http, upload(*(f"ada {number} " + "word " * 250 for number in range(40))))

    body, headers = {"query": "ada", "confirm": True}, {"Accept": "application/x-ndjson"}
    progress = http.simulate_post("/v1/erasures", json=body, headers=headers).text.splitlines()

    assert {0, 99, 120} == {json.loads(line).get("erased", 0) for line in progress}
