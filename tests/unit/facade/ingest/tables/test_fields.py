"""A record keeps what was sent, and says what it has lost to a limit."""

import json

import pytest

from common.protocol.log_message import check_fields
from common.query.records.original_number_spellings import as_sent
from common.query.values.text_normalisation import SPELLINGS
from tests.support.bodies import MANY, TIME, ship, upload
from tests.support.tables import Having, Stored, table

CUT, DROPPED, REST, NAMES = (f"threefold.{name}" for name in ("cut", "dropped", "rest", "names"))
LONGEST_NAME = "n" * 128
IMPORTANT = {"level": "error", "service.name": "shop", "trace_id": "a" * 32, "spanId": "b" * 16}
LABELS = {f"label-{number}": "x" * 60 for number in range(300)}
SMALL = {"message_bytes": 20, "fields": 4, "fields_bytes": 300}


def record(members, text="a", *, shared=None, query="", **limits):
    """A request with one record. Its shared fields are those of an envelope."""
    value = {"msg": text} | members
    return ship(shared | {"logs": [value]} if shared else value, query).under(**limits)


def numbered(count, value=None):
    return {f"f{number}": number if value is None else value for number in range(count)}


REPEATED = [
    ('"msg":"b","msg":"a"', {"msg_2": "b"}),
    ('"level":"info","level":"error","level":"gold"', {"level": "error", "level_2": "info", "level_3": "gold"}),
    (f'"time":"{TIME}","time":"12ms"', {"time_2": "12ms"}),
    ('"level":"error", "level":12', {"level": "error", "level_2": 12}),
    ('"u":1,"u":2,"u_2":3', {"u": 2, "u_3": 1, "u_2": 3}),
    ('"u":null,"u":1,"u":1', {"u": 1}),
    ('"u":{"v":1,"\\u0076":"\\u003a"},"u":{"v":3}', {"u.v": 3, "u_2.v": ":", "u_2.v_2": 1}),
    (f'"time":"soon","time":"{TIME}"', {"time_2": "soon"}),
    (f'"time":"{TIME}","time":"soon"', {"time_2": "soon"}),
    (f'"time":"{TIME}","time":12', {"time_2": 12}),
    ('"level":"gold","level":"error","level":30', Having(level="error")),
]
LONG_NUMBER = "0." + "1" * 4_096

test_every_value_is_kept = table(
    {
        "a repeated name": [
            (upload(f'{{"msg":"a",{members}}}'), Stored("a", fields=fields)) for members, fields in REPEATED
        ],
        "repeated names keep their places": (
            upload('{"msg":"a","level":"error","n":1,"level":["info"],"n":{"a":2},"last":3}'),
            Stored(raw=r'{"level":"error","n.a":2,"last":3,"n_2":1,"level_2":"[\"info\"]"}'),
        ),
        "objects and lists": (
            record({"k": {"pod": "p", "n": {"x": 1}}, "tags": ["a", 1]}),
            Stored(fields={"k.pod": "p", "k.n.x": 1, "tags": '["a",1]'}),
        ),
        "a list as the standard library writes it": [
            (record({"n": json.loads(written)}), Stored(fields={"n": written}))
            for written in ("[1e-05]", "[1e-07]", "[1e+16]", '[{"a":[1.5,null]}]')
        ],
        "a nested and a dotted name": (
            record({"a.b": 1, "a": {"b": 2, "c": None}, "": 3}),
            Stored(fields={"a.b": 1, "a.b_2": 2, "unnamed": 3}),
        ),
        "a nested and a shared name": (
            record({"a": {"b": 1}}, shared={"a.b": 2, "c": 3}),
            Stored(fields={"a.b": 1, "a.b_2": 2, "c": 3}),
        ),
        "a default yields": (
            record({"env": "own"}, shared={"app": "shared"}, query="field.env=x&field.app=x&field.team=x"),
            Stored(fields={"env": "own", "app": "shared", "team": "x"}),
        ),
        "a shared field does not": (
            record({"app": "own"}, shared={"app": "shared"}, query="field.app=x"),
            Stored(fields={"app": "own", "app_2": "shared"}),
        ),
        "defaults without shared fields": (
            record({"n": 1}, query="field.env=prod&field.n=2"),
            Stored(raw='{"n":1,"env":"prod"}'),
        ),
        "each record has its own shared fields": (
            ship([{"app": "web", "logs": ["a"]}, {"app": "db", "logs": ["a"]}, "a"], "field.env=prod"),
            *(Stored(fields={"env": "prod"} | shared) for shared in ({"app": "web"}, {"app": "db"}, {})),
        ),
        "shared numbers": (record({"n": 1}, shared={"a": 1.5, "b": 1e-7}), Stored(raw='{"n":1,"a":1.5,"b":1e-07}')),
        "numbers beside an odd name": (
            upload(f'{{"msg":"a","":true,"float":0.5,"spelled":1.50,"long":{LONG_NUMBER}}}'),
            Stored(raw=Having(f'"unnamed":true,"float":0.5,"spelled":1.5,"long":"{LONG_NUMBER}"')),
        ),
        "the longest name": (record({LONGEST_NAME: 1}), Stored(fields={LONGEST_NAME: 1})),
    }
)

ODD_AMONG_MANY = [
    ({"n": 1.5, "m": 1e-7}, '{"n":1.5,"m":1e-07}'),
    ({"n": [1, None]}, '{"n":"[1,null]"}'),
    ({"n": None, "m": False}, '{"m":false}'),
    ({"n": {"a": 1, "b": {}}}, '{"n.a":1}'),
    ({"m": 2, "n": 1}, '{"m":2,"n":1}'),
    ({"n": 1e16}, '{"n":1e+16}'),
    ({"n": 1.5, "m": 2, "k": {"a": 3}}, '{"n":1.5,"m":2,"k.a":3}'),
    ({}, ""),
]

test_one_odd_record_keeps_its_own_fields_and_changes_no_other = table(
    {
        str(odd): [
            (record(odd), Stored(raw=raw)),
            (
                ship([*[{"msg": "a", "n": 1.5, "m": 2}] * MANY, {"msg": "a"} | odd]),
                *[Stored(raw='{"n":1.5,"m":2}')] * MANY,
                Stored(raw=raw),
            ),
        ]
        for odd, raw in ODD_AMONG_MANY
    },
)

FULL = numbered(123) | {"trace": "frame\n" * 8_000} | IMPORTANT

test_a_record_is_made_to_fit = table(
    {
        "128 fields and 64 kB": (record(FULL), Stored(fields=FULL)),
        "the most fields": (record(numbered(8), fields=8), Stored(fields=numbered(8))),
        "the most bytes": (record({"": 1}, fields_bytes=13), Stored(raw='{"unnamed":1}')),
        "a long text": (record({"a": 1}, "é" * 11, **SMALL), Stored("é" * 9, fields=Having(a=1)), "éé"),
        "many fields": (
            record(numbered(5), **SMALL),
            Stored(fields={"f0": 0, REST: '{"f1":1,"f2":2,"f3":3,"f4":4}', DROPPED: 4}),
        ),
        "many below a long name": (
            record({"x" * 40_000: numbered(2_000, 1)}, **SMALL),
            Stored(fields={"x" * 128: 1, DROPPED: 1_999}),
        ),
        "an earlier rest": (
            record({REST: "earlier"} | numbered(9), fields=8),
            Stored(fields=Having(**{REST: Having("earlier", "f8")})),
        ),
        "only the longest values move into the text": (
            record({"short": "a" * 100, "long": "b" * 900, "huge": "c" * 2_000}, fields_bytes=1_024),
            Stored("a", fields=Having(short="a" * 100, long=None, huge=None)),
            f"long: {'b' * 900}\nhuge: {'c' * 2_000}",
        ),
        "no room for notes": (record({"user": "ada lovelace"}, fields_bytes=10), Stored("a", fields={})),
        "no room for the rest": (
            record({"level": "info", "service": "web"} | numbered(3), fields=4),
            Stored(fields={"level": "info", "service": "web", DROPPED: 3}),
        ),
        "many shared fields leave room": (
            record({"user": "ada"}, shared=numbered(40), fields=32),
            Stored(fields=Having(user="ada")),
        ),
        "large ones leave room": (
            record({"user": "u" * 300}, shared={"dump": "x" * 4_000}, fields_bytes=2_048),
            Stored(fields=Having(user="u" * 300)),
        ),
        "a shared value that fits": (
            record({}, shared={"dump": "x" * 1_900}, fields_bytes=2_048),
            Stored(fields={"dump": "x" * 1_900}),
        ),
    }
)


def fields_of(log, request):
    (stored,) = log.send(request).records
    return stored.fields


@pytest.mark.parametrize("limits", [{}, {"fields": 8}, {"fields_bytes": 600}])
@pytest.mark.parametrize(
    ("own", "shared"), [(LABELS | IMPORTANT, {}), (LABELS, IMPORTANT), (IMPORTANT, LABELS), ({}, LABELS | IMPORTANT)]
)
def test_level_service_and_trace_are_dropped_last(log, own, shared, limits):
    first, *later = log.send(record(own, shared=shared, **limits)).records
    fields = first.fields
    moved = "".join(part.text for part in later).count("label-")

    assert IMPORTANT.items() <= fields.items()
    assert len(fields) <= limits.get("fields", 128)
    assert len(LABELS) == len(fields.keys() & LABELS) + fields.get(DROPPED, 0) + moved


@pytest.mark.parametrize(("count", "limit"), [(9, 8), (500, 128)])
def test_fields_over_the_limit_are_kept_as_one_text(log, count, limit):
    fields = fields_of(log, record(numbered(count), fields=limit))
    rest = json.loads(fields.pop(REST))

    assert len(rest) == fields.pop(DROPPED)
    assert numbered(count) == fields | rest


def test_truncated_names_can_be_read_back(log):
    long = f"{LONGEST_NAME}n"
    fields = fields_of(log, record({LONGEST_NAME: 0, long: 1, f"{long}n": {"y": 2}}))
    names = json.loads(fields.pop(NAMES))

    assert 0 == fields.pop(LONGEST_NAME)
    assert fields.keys() == names.keys()
    assert {long: 1, f"{long}n.y": 2} == {names[name]: value for name, value in fields.items()}


@pytest.mark.parametrize("count", [1, 30])
@pytest.mark.parametrize("spelled", ["19.90", "1E+3", "-0", "0.00001", "1e-7", "1e-999", "0.12345678901234567891"])
def test_a_number_stays_a_number_and_keeps_its_spelling(log, spelled, count):
    """As a field, in a list and in the text. Nodes of every release accept the stored form."""
    line = f'{{"s":"x,","c":19.9,"a":{spelled},"b":[{spelled},1e-05,null],"d":2.00}}'

    ((text, fields),) = {(stored.text, stored.raw) for stored in log.send(upload(*[line] * count)).records}

    check_fields(fields)
    assert line == text
    assert repr(json.loads(spelled)) == repr(json.loads(fields)["a"])
    assert as_sent(fields).startswith(line.replace("[", '"[').replace("]", ']"')[:-1])
    assert (SPELLINGS in as_sent(fields)) == (spelled in ("1e-999", "0.12345678901234567891"))
