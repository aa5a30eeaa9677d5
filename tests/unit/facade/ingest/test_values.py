"""Parsing only adds: numbers, repeated names, lists, rows and journal entries keep what was sent."""

import json
import random

import pytest

from common import ids
from common.config import Limits
from common.errors import RequestError
from common.formats.decoding import text_lines
from common.formats.values import number
from common.protocol.content import Message, check_fields
from common.query.spellings import as_sent
from common.query.text import SPELLINGS
from facade.ingest.encoding.fields import DROPPED, NAMES, REST, json_of
from facade.ingest.protocols import table
from tests.support.ingest import converted

TIME = "2025-11-24T08:00:00.000Z"
ENTRY = b"__REALTIME_TIMESTAMP=1763971200000000\nTAG=a\nTAG=b\nMESSAGE\n\n\0\0\0\0\0\0\0caf\xe9\n\nA=\0b\n"


def read(body, body_format=table.DETECTED):
    """The text, fields and time of each message."""
    items = body_format.parse(body if isinstance(body, bytes) else body.encode(), table.FormatOptions(), Limits())
    return [(item.msg, json.loads(item.fields or "{}"), ids.time_text(item.id)) for item in converted(items) if item]


@pytest.mark.parametrize("count", [1, 30])
@pytest.mark.parametrize("spelled", ["19.90", "1E+3", "-0", "0.00001", "1e-7", "1e-999", "0.12345678901234567891"])
def test_a_number_stays_a_number_and_keeps_its_spelling(spelled, count):
    """As a field, in a list and in the text. Nodes of every release accept the stored form."""
    line = f'{{"s":"x,","c":19.9,"a":{spelled},"b":[{spelled},1e-05,null],"d":2.00}}'
    items = table.DETECTED.parse(f"{line}\n".encode() * count, table.FormatOptions(), Limits())
    ((text, fields),) = {(message.msg, message.fields) for message in converted(items)}

    check_fields(fields)
    assert line == text
    assert repr(json.loads(spelled)) == repr(json.loads(fields)["a"])
    assert as_sent(fields).startswith(line.replace("[", '"[').replace("]", ']"')[:-1])
    assert (SPELLINGS in as_sent(fields)) == (spelled in ("1e-999", "0.12345678901234567891"))


@pytest.mark.parametrize("note", ["", "2.50", ",,,1.50", "+1.5", '1.50\\"', ",1e999", "1_5e-1"])
def test_a_note_that_does_not_fit_is_an_ordinary_field(note):
    """A client may send any field."""
    fields = f'{{"a":1.5,"b":"x,","{SPELLINGS}":"{note}"}}'

    assert fields == as_sent(fields)


def test_long_names_can_be_read_back():
    """Also those of members below a long name."""
    long = "n" * 130
    ((_, fields, _),) = read(json.dumps({"msg": "a", f"{long}x": 1, long: {"y": 2}}))
    names = json.loads(fields.pop(NAMES))

    assert {f"{long}x": 1, f"{long}.y": 2} == {names[name]: value for name, value in fields.items()}


def test_no_decimal_is_respelled():
    """Also at the limits of a float's precision."""
    source = random.Random(1)
    for _ in range(3_000):
        fraction = "".join(source.choices("000123456789", k=source.randint(1, 18)))
        text = f"{source.randrange(10 ** source.randrange(17))}.{fraction}"
        assert text == json_of(number(text))


@pytest.mark.slow
def test_a_spelled_number_is_found_compared_and_summed(http):
    """Beside ordinary numbers in the same field."""
    body = "".join(f'{{"msg":"paid","fields":{{"amount":{amount}}}}}' for amount in ("19.50", "1e3", "0.5"))
    http.simulate_post("/v1/messages", body=body, content_type="application/json")

    for query, count in {"amount=19.50 amount=19.5 19.50 19.5": 1, "amount": 0, "amount>19": 2, "amount<20": 2}.items():
        assert count == len(http.simulate_get("/v1/messages", params={"q": query}).json["messages"])
    assert not http.simulate_get("/v1/messages", params={"q": '50 OR e3 OR ","'}).json["messages"]
    assert '"sum":1020' in http.simulate_get("/v1/counts?step=all&of=amount").text
    assert '"fields":{"amount":19.50}' in http.simulate_get("/v1/messages").text
    assert SPELLINGS not in http.simulate_get("/v1/fields").text


def test_a_stage_that_overwrites_a_spelled_number_shows_its_own_result(http):
    body = '{"msg":"paid 7 coins","fields":{"amount":19.50}}'
    http.simulate_post("/v1/messages", body=body, content_type="application/json")

    [message] = http.simulate_get("/v1/messages", params={"q": '| extract "paid <amount> coins"'}).json["messages"]

    assert "7" == message["fields"]["amount"]


@pytest.mark.parametrize(
    ("members", "fields"),
    [
        ('"msg":"b","msg":"a"', {"msg_2": "b"}),
        ('"level":"info","level":"error","level":"gold"', {"level": "error", "level_2": "info", "level_3": "gold"}),
        (f'"time":"{TIME}","time":"12ms"', {"time_2": "12ms"}),
        ('"level":"error", "level":12', {"level": "error", "level_2": 12}),
        ('"u":1,"u":2,"u_2":3', {"u": 2, "u_3": 1, "u_2": 3}),
        ('"u":null,"u":1,"u":1', {"u": 1}),
        ('"u":{"v":1,"\\u0076":"\\u003a"},"u":{"v":3}', {"u.v": 3, "u_2.v": ":", "u_2.v_2": 1}),
    ],
)
def test_a_repeated_name_keeps_each_value(members, fields):
    """The last one keeps the name, unless it would displace a level or a time."""
    assert ("a", fields) == read(f'{{"msg":"a",{members}}}')[0][:2]


def test_a_repeated_list_of_a_protocol_is_refused():
    """The lines of the first one would be lost."""
    with pytest.raises(RequestError, match="values twice"):
        read('{"streams":[{"values":[["1","a"]],"values":[["1","b"]]}]}', table.LOKI_JSON)


@pytest.mark.parametrize(
    "members",
    [
        '"path":"/pay","errors":[{"message":"a","path":["cart"]},{"message":"b"}]',
        '"level":"info","comments":[{"text":"a"},{"text":"b"}]',
        '"order":7,"items":[{"sku":"a"},{"sku":"b"}]',
        '"msg":"\\n","user":"ada"',
        '"msg":"","input":"two tickets"',
        '"msg":"","version":"2.1"',
        '"message":"","log.logger":"refunds"',
        '"msg":"","host":{"name":"db","stopped_by":"zoe"}',
    ],
)
def test_a_record_with_a_list_or_a_blank_text_stays_whole(members):
    """Its JSON is its text."""
    line = f'{{"time":"{TIME}",{members}}}'

    assert [(line, TIME)] == [message[::2] for message in read(line)]


def test_the_records_of_a_batch_get_the_time_and_the_values_of_its_envelope():
    """Also one that they contradict."""
    body = f'{{"time":"{TIME}","host":"relay","logs":[{{"msg":"a","host":"db"}}]}}'

    assert [("a", {"host": "db", "host_2": "relay", "time": TIME}, TIME)] == read(body)


@pytest.mark.parametrize("outer", [{"host": "relay"}, {"priority": 1}])
@pytest.mark.parametrize(
    ("batch", "texts"),
    [
        ({"items": [{"message": "a"}, {"message": "b"}]}, ["a", "b"]),
        ({"events": [{"type": "click"}, {"type": "view"}]}, ['{"type":"click"}', '{"type":"view"}']),
        ({"lines": ["a", "b"]}, ["a", "b"]),
    ],
)
def test_a_dated_batch_gives_a_record_for_each_item(outer, batch, texts):
    """Each has the time and the other properties of the envelope."""
    records = read(json.dumps({"timestamp": TIME, **outer, **batch}))

    assert [(text, time) for text, _, time in records] == [(text, TIME) for text in texts]
    assert all(outer.items() <= fields.items() for _, fields, _ in records)


def test_an_envelope_with_only_blank_lines_keeps_its_data():
    """No record would carry it."""
    assert [{"order": 7}] == [fields for _, fields, _ in read('{"order":7,"logs":[{"msg":""}]}')]


def test_fields_over_the_limit_are_kept_as_one_text():
    """So a search for a word finds them."""
    members = {f"n{index}": index for index in range(500)}
    ((_, fields, _),) = read(json.dumps({"msg": "a", **members}))
    rest = json.loads(fields.pop(REST))

    assert len(rest) == fields.pop(DROPPED)
    assert members == fields | rest


@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("time,amount,message", "1,234.50,paid"),
        ("time,message,user", "paid, at last,ada"),
        ("time,message,user", '"said \\"no\\", twice",ada'),
    ],
)
def test_a_row_with_shifted_cells_is_its_own_text(header, row):
    """Which separator belongs to a value is a guess."""
    assert (f"{TIME},{row}", TIME) == read(f"{header}\n{TIME},{row}\n")[0][::2]


@pytest.mark.parametrize(
    ("header", "cells"),
    [
        ("Time (CET)", "2025-11-24 09:00:00"),
        ("Time (UTC+01:00)", "2025-11-24 09:00:00"),
        ("Time (UTC-05:00)", "2025-11-24 03:00:00"),
        ("time_utc", "2025-11-24 08:00:00"),
        ("time,tz", "2025-11-24 09:00:00,+01:00"),
    ],
)
def test_a_table_may_name_its_zone(header, cells):
    """In the header, or in a column."""
    assert [("a", TIME)] == [message[::2] for message in read(f"{header},message\n{cells},a\n")]


def test_an_export_of_the_journal_gives_its_entries():
    """With binary and repeated fields, in chunks of any size, and without the empty line after an entry."""
    body = ENTRY + b"\n" + ENTRY * 2
    chunks = [body[:40], *(bytes([byte]) for byte in body[40:])]

    assert [("café\n\nA=\0b", {"TAG": "a", "TAG_2": "b"}, TIME)] * 3 == read(body)
    assert read(body) == read("\n".join(line for lines in text_lines(chunks) for line in lines))


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "cp1252"])
def test_lines_may_be_appended_in_another_encoding(encoding):
    """As by PowerShell's >>. The first line, an array, does not make the file JSON."""
    body = b'[{"msg":"first"}]\n' + "café one\r\nsecond\r\n".encode(encoding)

    assert ["first", "café one", "second"] == [text for text, _, _ in read(body)]


@pytest.mark.parametrize(
    ("members", "text", "fields", "is_replayed"),
    [
        (b'"msg":"a","n":19.90', "a", '{"n":19.9}', True),
        (b'"msg":"a","n":19.80', "a", '{"n":19.9}', False),
        (b'"msg":"a","n":"19.9"', "a", '{"n":19.9}', False),
        (b'"msg":"a","n":1.00000000000000002', "a", '{"n":1.0,"threefold.numbers":"1.00000000000000001"}', False),
    ],
)
def test_a_retry_of_a_number_that_was_stored_without_its_spelling_is_replayed(
    system, members, text, fields, is_replayed
):
    """Another record with the same key remains a conflict."""
    system.client.append(Message(ids.new_id(), text, fields, key="k"))
    path, body = "/v1/messages?msg_field=msg&key_field=key", b'[{"key":"k",%b}]' % members
    (result,) = system.http().simulate_post(path, body=body, content_type="application/json").json["results"]

    assert is_replayed == ("replayed" in result)


def test_a_pair_after_the_text_does_not_replace_an_object_of_its_name(http):
    line = '{"msg":"signed in user=bob","user":{"id":7},"request":{"id":8}}'
    http.simulate_post("/v1/ingest", body=line, content_type="application/x-ndjson")

    (message,) = http.simulate_get("/v1/messages").json["messages"]
    assert {"user.id": 7, "request.id": 8, "user": "bob"} == message["fields"]
