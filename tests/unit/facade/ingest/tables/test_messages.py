"""Our own API: the messages of programs, which are exact or refused, and the records of shippers."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common import ids
from tests.support.bodies import FORM, JSON, MANY, NDJSON, TEXT, TIME, compact, file_of, messages, post
from tests.support.tables import ARRIVAL, Answer, Having, Refused, Stored, table

INVALID = [
    (b"", "not valid JSON"),
    (b"{", "not valid JSON"),
    (b"\xff", "not valid UTF-8"),
    (b'{"msg": "a"} x', "not valid JSON: Extra data"),
    (b'{"msg": NaN}', "NaN is not JSON"),
    (b'{"x": -Infinity, "msg": "a"}', "-Infinity is not JSON"),
    (b'{"msg": "a", "msg": "b"}', "a key is given twice"),
    (b'{"x": ' + b"9" * 5_000 + b"}", "not valid JSON"),
    (b"[" * 100_000, "nested over 900 deep"),
    (b'{"msg":' * 100_000, "nested over 900 deep"),
    (b"[]", "the body must be a JSON object, not an array"),
    (b'"msg"', "the body must be a JSON object, not a string"),
    (b"5", "the body must be a JSON object, not a number"),
    (b"{}", "No message provided"),
    (b'{"msg": ""}', "No message provided"),
    (b'{"text": "a"}', "No message provided"),
    (b'{"msg": 5}', "msg must be a JSON string, not a number"),
    (b'{"msg": true}', "msg must be a JSON string, not a boolean"),
    (b'{"msg": null}', "msg must be a JSON string, not null"),
    (b'{"msg": ["a"]}', "msg must be a JSON string, not an array"),
    (b'{"msg": "\\ud800"}', "msg is not valid Unicode text"),
]
WRONG_PARTS = [
    ({"fields": [1]}, "fields must be a JSON object, not an array"),
    ({"fields": {"a": {"b": 1}}}, "the field 'a' must be text, a number or a boolean, not an object"),
    ({"fields": {"a": 1e999}}, "the field 'a' is not a finite number"),
    ({"fields": {"": 1}}, "a field name must have 1 to 128 characters, not 0"),
    ({"fields": {"x" * 129: 1}}, "a field name must have 1 to 128 characters, not 129"),
    ({"fields": {"a": "\ud800"}}, "not valid Unicode text"),
    ({"fields": {str(number): 1 for number in range(129)}}, "fields has 129 members, over the limit of 128"),
    ({"fields": {"a": "é" * 32_768}}, "fields has 65544 bytes of JSON, over the limit of 65536"),
    ({"key": 5}, "key must be a JSON string, not a number"),
    ({"key": ""}, "key must be 1 to 255 visible ASCII characters"),
    ({"key": "two words"}, "key must be 1 to 255 visible ASCII characters"),
    ({"msg": "x" * 65_537}, "msg has 65537 bytes of UTF-8, over the limit of 65536"),
]
LONGEST = "é" * 32_768


def lines(*values, query=""):
    return messages(file_of(*values), query, NDJSON)


test_the_first_interface_takes_one_object = table(
    {
        "an invalid body": [(post("/facade", body), Refused(400, reason)) for body, reason in INVALID],
        "another type": [
            (post("/facade", {"msg": "a"}, label), Refused(415, "Content-Type must be application/json, not"))
            for label in (None, TEXT, FORM, "application/jsonx")
        ],
        "an empty type": (post("/facade", {"msg": "a"}, headers={"Content-Type": ""}), Refused(415)),
        "the longest text": (post("/facade", {"msg": LONGEST}), LONGEST),
        "one byte more": (
            post("/facade", {"msg": f"{LONGEST}x"}),
            Refused(413, "65537 bytes of UTF-8, over the limit of 65536"),
        ),
        "a large body": (post("/facade", " " * 1_048_577), Refused(413, "over 1048576 bytes")),
        "every other member is a field": (
            post("/facade", {"msg": "a", "fields": 5, "key": "login", "x": None, "y" * 200: ["b"]}),
            Stored(
                "a",
                fields={"fields": 5, "key": "login", "y" * 128: '["b"]', "threefold.names": Having("y" * 200)},
                key="",
            ),
        ),
    }
)


@pytest.mark.slow
@given(text=st.text(st.characters(exclude_categories=["Cs"]), min_size=1), is_escaped=st.booleans())
def test_any_text_is_kept_as_it_is(log, text, is_escaped):
    body = json.dumps({"msg": text}, ensure_ascii=is_escaped)

    log.check(post("/facade", body, "Application/JSON; charset=utf-8"), text)


VALID = [
    ({"msg": "a"}, ("a", {}, "")),
    ({"msg": "a", "fields": None}, ("a", {}, "")),
    ({"msg": "a", "fields": {"é": "x", "n": 5, "on": True}}, ("a", {"é": "x", "n": 5, "on": True}, "")),
    ({"msg": "a", "fields": {"b": None, "c": 1}}, ("a", {"c": 1}, "")),
    ({"msg": "a", "key": "order-7"}, ("a", {}, "order-7")),
    ({"msg": "a", "level": "info", "user": {"id": 7}, "none": None}, ("a", {"level": "info", "user.id": 7}, "")),
    ({"msg": "a", "level": "x", "fields": {"level": "y"}}, ("a", {"level": "y", "extra.level": "x"}, "")),
]
ENCODINGS = [
    ("application/json; charset=ISO-8859-1", "utf-8"),  # a wrong label
    ("application/json; charset=ISO-8859-1", "latin-1"),
    ("application/json; charset=utf-16", "utf-16"),
    ("application/json", "utf-16"),
    ("application/json", "utf-8-sig"),
    ("application/x-ndjson; charset=utf-8", "utf-16-le"),
    ("application/json; charset=latin-1", "utf-16-le"),
]
SPELLED = '{"msg":"a","fields":{"n":1.50}}'

test_a_message_may_have_fields_and_a_key = table(
    {
        "unknown members are fields": [
            (messages(value), Stored(text, ARRIVAL, fields, key=key)) for value, (text, fields, key) in VALID
        ],
        "a message that was read": (
            messages(
                {
                    "id": ids.first_id(1),
                    "time": "1970-01-01T00:00:00.001Z",
                    "msg": "a",
                    "fields": {"b": 1},
                    "node": "n:1",
                }
            ),
            "a",
        ),
        "a wrong part": [
            (
                messages(compact({"msg": "a"} | more).replace("Infinity", "1e999")),
                Refused(413 if "over the limit" in reason else 400, reason),
            )
            for more, reason in WRONG_PARTS
        ],
        "a key in the header may have quotes": (
            post("/v1/messages", {"msg": "a", "key": "q"}, headers={"Idempotency-Key": '"q"'}),
            Stored("a", key="q"),
        ),
        "two keys": (
            post("/v1/messages", {"msg": "a", "key": "k"}, headers={"Idempotency-Key": "other"}),
            Refused(400, "differ"),
        ),
        "the largest fields, however spelled": (messages(SPELLED).under(fields_bytes=9), Stored(raw='{"n":1.5}')),
        "larger fields": (messages(SPELLED).under(fields_bytes=8), Refused(413)),
        "the largest body": (messages('{"msg":"a"}'.ljust(1_024)).under(body_bytes=1_024), "a"),
        "a larger body": (messages('{"msg":"a"}'.ljust(1_025)).under(body_bytes=1_024), Refused(413)),
        "JSON in its encoding": [
            (messages('{"msg":"café"}'.encode(encoding), "", label), "café") for label, encoding in ENCODINGS
        ],
        "a text with a byte order mark": [
            (messages("\ufeffcafé".encode(encoding), "", TEXT), "café")
            for encoding in ("utf-8", "utf-16-le", "utf-16-be")
        ],
        "UTF-32": (messages("café".encode("utf-32"), "", TEXT), Refused(400, "name its charset")),
        "UTF-16 without a mark": (
            messages("disk full".encode("utf-16-le"), "", TEXT),
            Refused(400, "name its charset"),
        ),
        "only a push has a layout": [
            (messages(body), Stored(fields={"threefold.layout_extracted": "x"}))
            for message in ({"msg": "a", "fields": {"threefold.layout": "x"}}, {"msg": "a", "threefold.layout": "x"})
            for body in (message, [message])
        ],
    }
)

SEQUENCES = [
    b'{"msg":"a"}{"msg":"b"}',
    b'\n {"msg":"a"} {"msg":"b"}',
    b'{"msg":"a"}\r\n \n{"msg":"b"}\n',
    b'\x1e{"msg":"a"}\n\x1e{"msg":"b"}\n',
]
A = {"msg": "a"}

test_a_batch_has_a_result_for_each_message = table(
    {
        "objects may follow each other": [
            (messages(body.lstrip(b"\x1e") if label == JSON else body, "", label), "a", "b")
            for body in SEQUENCES
            for label in (JSON, NDJSON, "application/jsonl", "application/json-seq")
        ],
        "many objects": (messages(compact(A) * MANY), *["a"] * MANY),
        "text after an object": (lines('{"msg":"a"} x', {"msg": "b"}), "a", "b", Refused(400, "not valid JSON")),
        "a repeated name": (messages(r'[{"msg":"b","msg":"\u003A"},{"msg":"a"}]'), "a", Refused(400, "given twice")),
        "a further member among many": (
            messages([*[A] * MANY, A | {"user": "ada"}]),
            *["a"] * MANY,
            Stored(fields={"user": "ada"}),
        ),
        "commas in items do not count": (
            messages('[{"msg": "a,b,c", "fields": {"x": 1, "y": 2}}, {"msg": "d"} , {"msg": "e"}]').under(
                batch_messages=3
            ),
            Stored("a,b,c", fields={"x": 1, "y": 2}),
            "d",
            "e",
        ),
        "blank lines do not count": (
            lines('\n \n{"msg": "a"}\r\n\n\t{"msg": "b"}\n{"msg": "c"}\n\n').under(batch_messages=3),
            "a",
            "b",
            "c",
        ),
        "no message": [
            (request, Refused(400, "1 to 10000 messages, not 0")) for request in (messages([]), lines(" \n"), lines())
        ],
        "too many": [
            (request.under(batch_messages=3), Refused(400, "1 to 3 messages, not more"))
            for request in (lines(*[A] * 4), lines(*[compact(A) * 2] * 2))
        ],
        "over the default limit": (lines('{"msg":"x"}\n' * 10_001), Refused(400, "1 to 10000 messages, not more")),
        "a truncated array": [
            (request, Refused(400, "JSON"))
            for request in (messages('[{"msg":"a"},\n{"ms'), lines('[{"msg":"a"},{"ms\n'))
        ],
    }
)


def among_many(odd, is_valid):
    """A row for a message after many ordinary ones, under tight limits."""
    *ordinary, last = (A | {"key": str(row)} for row in range(MANY))
    request = messages([*ordinary, last | odd]).under(message_bytes=8, fields=2, fields_bytes=100, key_characters=4)
    return request, *["a"] * len(ordinary), (last | odd)["msg"] if is_valid else Refused(400, f"1 of {MANY}")


AT_THE_LIMITS = [
    ({"msg": "éééé", "key": "kkkk", "fields": {"a": 1, "b": 2}}, True),
    ({"fields": {"a": 1, "b": 2, "c": None}}, True),
    ({"msg": "éééée"}, False),
    ({"msg": ""}, False),
    ({"msg": 5}, False),
    ({"key": "kkkkk"}, False),
    ({"key": "k k"}, False),
    ({"key": ""}, False),
    ({"fields": {"a": 1, "b": 2, "c": 3}}, False),
    ({"fields": {"a": "x" * 100}}, False),
    ({"fields": {"a": [1]}}, False),
    ({"fields": {"": 1}}, False),
]

test_a_message_among_many_has_the_limits_of_a_single_one = table(
    {str(odd)[:60]: among_many(odd, is_valid) for odd, is_valid in AT_THE_LIMITS}
)


def shipped(body, query="", content_type=NDJSON):
    return messages(body, f"msg_field=log&{query}", content_type)


def between_others(record, *expected):
    """Rows for a record between two others, as lines and as an array."""
    items = [b'{"log":"first"}', file_of(record), b'{"log":"last"}']
    requests = shipped(b"\n".join(items)), shipped(b"[%b]" % b",".join(items), "", JSON)
    return [(request, "first", *expected, "last") for request in requests]


test_an_odd_value_never_costs_the_record_of_a_shipper = table(
    {
        "a line end": between_others({"log": "a\n", "n": 1}, Stored("a", fields={"n": 1})),
        "no numbers": between_others(
            '{"log":"a","n":NaN,"m":-Infinity}', Stored("a", fields={"n": "NaN", "m": "-Infinity"})
        ),
        "a tab and a repeated name": between_others(
            '{"log":"a\tb","n":1,"n":2}', Stored("a\tb", raw='{"n":2,"n_2":1}')
        ),
        "Latin-1": between_others(b'{"log":"caf\xe9"}', "café"),
        "an object as the text": between_others({"log": {"a": 1}}, Stored('{"a":1}', fields={})),
        "no text": between_others({"level": "x"}, Stored('{"level":"x"}', fields={"level": "x"})),
        "null": between_others({"log": None, "level": "x"}, Stored('{"log":null,"level":"x"}', fields={"level": "x"})),
        "blank": between_others({"log": "\n"}),
        "blank in a file": between_others({"log": "", "file": "app.log"}),
        "blank in a pod": between_others(
            {"log": " ", "stream": "stdout", "kubernetes": {"pod": "web-1"}, "log.file.path": "/a"}
        ),
        "blank with data": between_others(
            {"log": "", "user": "7"}, Stored('{"log":"","user":"7"}', fields={"user": "7"})
        ),
        "half a character": between_others({"log": "cut \ud83d"}, "cut \ufffd"),
        "escaped quotes of nginx": between_others(r'{"log":"GET \x22/\x22 \\x22"}', r'GET "/" \x22'),
        "escaped bytes": between_others(r'{"log":"caf\xC3\xA9 caf\xe9 \x5Cx41"}', r"café café \x41"),
        "a number": between_others(5, Refused(400, "a record must be a JSON object, not a number")),
        "broken": (shipped('{"log":"a"}\n{\n{"log":"b"}'), "a", "b", Refused(400, "not valid JSON")),
        "a broken line does not join the next": (shipped('{"a":\n{"log":"b"}\n}\n'), "b", Refused(400, "2 of 3")),
        "a first line like an array": [
            (shipped(file_of(first, {"log": "a"})), "a", Refused(400, "1 of 2")) for first in ("[INFO] started", "[1]")
        ],
        "a huge number": (
            shipped(f'{{"log":"a","n":{"9" * 70_000}}}', "", JSON),
            "a",
            Having("n: 999"),
            Having("999"),
        ),
        "the longest integer": (
            shipped({"log": "a", "n": 10**298, "m": 10**299}),
            Stored(fields={"n": 10**298, "m": str(10**299)}),
        ),
    }
)

MALFORMED = [
    "[1,]",
    "[1",
    "[[1]",
    "[1}",
    "[1] x",
    "[1],[2]",
    '["a]',
    "[1 2]",
    "[1] x [2]",
    "[1,,2]",
    "[,1]",
    "[1,[2]] [,]",
    " \n",
]

test_a_shipper_names_the_members_of_its_records = table(
    {
        "arrays as lines": [
            (shipped(body), "a", "b", "c")
            for body in ('[{"log":"a"},{"log":"b"}]\n[{"log":"c"}]', '[{"log":"a"},\n{"log":"b"},{"log":"c"}]')
        ],
        "a malformed array is not taken for a shorter one": [
            (shipped(body.replace("1", '{"log":"a"}'), "", JSON), Refused(400, "not valid JSON")) for body in MALFORMED
        ],
        "files of Windows after cat": (shipped('\ufeff{"log":"a"}\r\n\ufeff{"log":"b"}'), "a", "b"),
        "lines of nginx after curl -d": (shipped(r'{"log":"\x61"}{"log":"\x62"}'), "a", "b"),
        "many objects": (shipped('{"log":"a"}' * MANY, "", JSON), *["a"] * MANY),
        "the limit on messages does not apply": [
            (request.under(batch_messages=3), *"aaaa")
            for request in (shipped('{"log":"a"}\n' * 4), shipped([{"log": "a"}] * 4, "", JSON))
        ],
        "nested members": (
            messages(
                {"log": {"message": "a", "level": "x"}, "event": {"created": TIME}},
                "msg_field=log.message&time_field=event.created",
            ),
            Stored("a", TIME, {"log.level": "x"}),
        ),
        "each dot may lead to one": (
            messages({"a": {"x": 1}, "a.b": {"c": "it"}, "d": "text"}, "msg_field=a.b.c&time_field=d.e"),
            Stored("it", ARRIVAL, {"a.x": 1, "d": "text"}),
        ),
        "a dotted name comes first": (messages({"a.b": "dotted", "a": {"b": "nested"}}, "msg_field=a.b"), "dotted"),
        "a key": [
            (shipped({"log": "a", "id": key}, "key_field=id").under(key_characters=4), Stored(fields={}, key=str(key)))
            for key in ("four", 7)
        ],
        "an invalid key": [
            (
                shipped({"log": "a", "id": key}, "key_field=id").under(key_characters=4),
                Stored(fields={"id": key}, key=""),
            )
            for key in ("k k", "kkkkk", 1.5)
        ],
        "a member without a name is no key": [
            (shipped({"log": "a", "": "k"}, "", label), Stored(fields={"unnamed": "k"}, key=""))
            for label in (JSON, NDJSON)
        ],
        "a blank line": [
            (shipped({"log": "\n"} | fields, "", JSON), Answer(200))
            for fields in ({}, {"host": {"name": "a"}, "stream": "stdout"}, {"user": ""})
        ],
        "no blank line": [
            (shipped({"log": "\n"} | fields), Having(*fields)) for fields in ({"user": 0}, {"a": {"b": 1}})
        ],
        "plain text is split": (shipped("a" * 15, "", TEXT).under(message_bytes=10), "a" * 9, "a" * 6),
        "empty plain text": (shipped("", "", TEXT), Refused(400, "No message")),
        "one name for two members": (messages([A], "msg_field=a&key_field=a"), Refused(400)),
        "unknown results": (messages([A], "msg_field=msg&results=some"), Refused(400)),
        "all results": (messages([A], "results=all"), "a"),
        "the longest name": (messages([A], f"msg_field=msg&key_field={'k' * 128}"), "a"),
    }
)


def dated(time, content_type=NDJSON):
    return shipped({"log": "a", "ts": time}, "time_field=ts", content_type)


NO_TIMES = [None, "", 0, "0", "0001-01-01T00:00:00Z", "0001-01-01T00:00+01:00", "1900-01-01T00:00:00Z"]
UNUSABLE = ["yesterday", True, -1, 12.5, 86_400, 46_374.33, 20_261_124, "20261218", 1e300]

test_a_record_without_a_usable_time_has_that_of_its_arrival = table(
    {
        "the program had none": [(dated(time), Stored("a", ARRIVAL, {})) for time in NO_TIMES],
        "it stays a field": [(dated(time), Stored("a", ARRIVAL, {"ts": time})) for time in UNUSABLE],
        "a list": (dated([]), Stored("a", ARRIVAL)),
        "an object": (dated({"a": 1}), Stored("a", ARRIVAL, {"ts.a": 1})),
        "too old": [
            (dated(TIME, label).under(retention_days=2.0), Refused(400, "older than the 2 days of retention"))
            for label in (JSON, NDJSON)
        ],
    }
)
