"""Tests of common.protocol.packed_batch: a packed batch is its messages, and one that nodes cannot read is refused."""

import random

import cramjam
import msgpack
import pytest
from msgspec.structs import replace

from common import ids
from common.errors import InvalidMessageError
from common.ids import new_id, time_ms
from common.protocol import codec
from common.protocol.log_message import FIELDS_BYTES, KEY_CHARACTERS, MESSAGE_BYTES, Message, canonical, check_fields
from common.protocol.packed_batch import PACKED_BYTES, PACKED_MESSAGES, Packed
from common.protocol.replication import Record, Replicate
from common.protocol.requests_and_replies import Append
from common.topics import key_prefix
from nodes.storage.value_types import key_time_bounds
from tests.support.nodes.journals import packed_of

ID = "01900000-0000-7000-8000-00000000000a"
MESSAGES = [Message(new_id(), text, fields) for text, fields in [("", ""), ("é\0\n😀", '{"a":1}'), ("x" * 99, "")]]


def block(*columns):
    """The bytes of a batch, as common/protocol/DESIGN.md describes them."""
    content = msgpack.packb(columns)
    return len(content).to_bytes(4, "little") + bytes(cramjam.lz4.compress_block(content, store_size=False))


def decoded(**fields):
    """The Append in a frame with these fields."""
    return codec.decode_request(msgpack.packb({"v": 4, "type": "append", "entries": [], **fields}))[0]


def replicate(packed, upto):
    """A Replicate of the records from 8 on."""
    return Replicate(
        node="a", incarnation=1, term=1, origin=1, after=7, upto=upto, records=(), watermark=0, packed=packed
    )


def test_a_batch_arrives_as_its_messages():
    """In an Append, and with numbers in a Replicate."""
    request = decoded(packed=block(*list(zip(*MESSAGES, strict=True))[:3]))
    assert request == codec.decode_request(codec.encode(Append(entries=(), packed=packed_of(MESSAGES))))[0]
    assert MESSAGES == list(request.messages)
    assert MESSAGES[1:] == request.packed[1:]
    assert MESSAGES[-1] == request.packed[-1]

    records = codec.decode_request(codec.encode(replicate(request.packed, 10)))[0].all_records
    expected = tuple(map(Record.of, MESSAGES, (8, 9, 10)))
    assert expected == tuple(records)
    assert expected[1:] == records[1:]
    assert expected[-1] == records[-1]


@pytest.mark.parametrize(
    "data",
    [
        "text",
        b"",
        b"\5\0\0\0junk",
        block([ID], ["a"], [""])[:-3],
        block([], [], []),
        block([ID], ["a"]),
        block([ID], ["a", "b"], [""]),
        block([ID], [b"a"], [""]),
        block([ID.upper()], ["a"], [""]),
        block([ID[:-1], f"0{ID}"], ["a", "b"], ["", ""]),
        block([f"{ID} {ID[:20]}", ID[21:]], ["a", "b"], ["", ""]),
        block([ID], ["é" * (MESSAGE_BYTES // 2 + 1)], [""]),
        block([ID], ["a"], ["x" * (FIELDS_BYTES + 1)]),
        block(*[[ID] * (PACKED_MESSAGES + 1)] * 3),
        block([ID] * 20, ["x" * (PACKED_BYTES // 20)] * 20, [""] * 20),
    ],
    ids=range(15),
)
def test_an_invalid_batch_is_refused(data):
    """It never reaches a disk, where it could not be read again."""
    with pytest.raises(InvalidMessageError):
        decoded(packed=data)


def test_a_batch_stands_alone_and_fills_its_range():
    """Else messages would be dropped, or get the numbers of others."""
    with pytest.raises(InvalidMessageError):
        decoded(packed=block([ID], ["a"], [""]), entries=[[ID, "b"]])
    with pytest.raises(InvalidMessageError):
        replicate(packed_of(MESSAGES), 11)


def test_fields_are_checked_as_those_of_single_messages():
    """For canonical fields, and for the same with one character changed."""
    chance, values = random.Random(0), ["", 'é"\\\n\x1f\x7f', 0, -17, 2**70, 1.25, 1e-9, True, False]

    def is_valid(check):
        try:
            check()
        except InvalidMessageError:
            return False
        return True

    for _ in range(500):
        fields = canonical({name: chance.choice(values) for name in chance.sample(["first", 'se"cond', "é"], 2)})
        assert is_valid(Packed.of([ID] * 3, ["x"] * 3, ["", fields, fields]).check_fields)
        place = chance.randrange(len(fields))
        fields = fields[:place] + chance.choice(' \n{}[]",:\\x') + fields[place + 1 :]
        packed = Packed.of([ID] * 2, ["x"] * 2, [fields, ""])
        assert is_valid(lambda: check_fields(fields)) == is_valid(packed.check_fields), fields  # noqa: B023


def test_keys_arrive_with_their_term_and_time():
    """A key counts from its arrival only if its id is older."""
    messages, keys, now_ms = [Message(ID, "old"), Message(new_id(), "new")], ("a", "b"), time_ms(ID) + 1
    sent = replace(replicate(packed_of(messages), 9), keys=keys, key_term=3, arrived_ms=now_ms)
    expected = [Record(8, ID, "old", "a", 3, "", now_ms), Record(9, messages[1].id, "new", "b", 3)]
    records = codec.decode_request(codec.encode(sent))[0].all_records

    assert expected == list(records)
    assert [now_ms, 0] == records.arrivals
    assert key_time_bounds(expected) == key_time_bounds(records)


@pytest.mark.parametrize("keys", [["a", "b"], [""], ["a b"], ["é"], ["x" * 256], [1]])
def test_invalid_keys_are_refused(keys):
    """So are keys without a packed batch."""
    for fields in ({"packed": block([ID], ["a"], [""]), "keys": keys}, {"keys": ["a"]}):
        with pytest.raises(InvalidMessageError):
            decoded(**fields)


@pytest.mark.parametrize(
    "fields",
    [{"runs": (("audit", 1),)}, {"topic": "audit"}, {"keys": ("a", "b")}, {"packed": None}],
)
def test_runs_of_topics_must_fit_their_batch(fields):
    """They cover each message once, and a batch with keys or a topic has none."""
    packed = Packed.of([new_id(), new_id()], ["a", "b"], ["", ""])
    valid = {"entries": (), "packed": packed, "runs": (("audit", 1), ("", 1))}
    assert ["audit", ""] == [message.topic for message in Append(**valid).messages]
    with pytest.raises(InvalidMessageError, match="runs"):
        Append(**valid | fields)


def test_chosen_messages_keep_their_topics():
    message_ids = [ids.id_at(number, number) for number in range(3)]
    mixed = Packed.of(message_ids, ["a", "b", "c"], [""] * 3).in_topic("", (("web", 2), ("audit", 1)))
    assert {"a": "web", "c": "audit"} == {message.msg: message.topic for message in mixed.at([0, 2])}
    assert {"web": ["a", "b"], "audit": ["c"]} == {
        run.topic: [message.msg for message in run] for run in mixed.by_topic()
    }


def test_a_text_fields_and_a_key_may_have_exactly_their_limits():
    fields = canonical({"a": "x" * (FIELDS_BYTES - 8)})
    key = key_prefix("audit") + "k" * KEY_CHARACTERS

    (message,) = decoded(packed=block([ID], ["é" * (MESSAGE_BYTES // 2)], [fields]), keys=[key], topic="audit").messages

    assert key == message.key
    check_fields(message.fields)


@pytest.mark.parametrize("key", ["of-default", key_prefix("debug") + "k", key_prefix("audit")])
def test_a_key_belongs_to_the_topic_of_its_batch(key):
    with pytest.raises(InvalidMessageError):
        decoded(packed=block([ID], ["a"], [""]), keys=[key], topic="audit")


def test_the_keys_count_towards_the_limit_of_a_batch():
    packed = Packed.of([ID], ["x" * (PACKED_BYTES - 100)], [""])
    room = PACKED_BYTES - packed.unpacked_bytes

    packed.check_keys(["k" * room])
    with pytest.raises(InvalidMessageError):
        packed.check_keys(["k" * (room + 1)])


def test_a_batch_of_one_topic_keeps_its_topic_and_its_keys():
    packed = Packed.of([ID] * 2, ["a", "b"], ["", ""], ["x", "y"], topic="web")

    assert [packed] == [*packed.by_topic()]
    assert [Message(ID, "b", key="y", topic="web")] == [*packed.at([1])]
    assert "" == packed.with_keys(())[0].key
    assert packed != packed.with_keys(["x", "z"])
    assert packed != packed.in_topic("audit")


@pytest.mark.parametrize("fields", [{"records": (Record(8, ID, "a"),)}, {"key_term": 1}, {"arrived_ms": 1}])
def test_packed_records_exclude_others_and_have_a_term_and_an_arrival_only_with_keys(fields):
    sent = replicate(packed_of(MESSAGES), 10)

    with pytest.raises(InvalidMessageError):
        codec.decode_request(codec.encode(replace(sent, **fields)))


def test_an_append_names_each_topic_that_it_writes():
    packed = packed_of(MESSAGES)

    assert {"web"} == Append(entries=(), packed=packed, topic="web").topics_written
    assert {"web", ""} == Append(entries=(), packed=packed, runs=(("web", 2), ("", 1))).topics_written
    assert {"web", ""} == Append(entries=(Message(ID, "a", topic="web"), Message(ID, "b"))).topics_written


@pytest.mark.parametrize("odd", ["of-default", key_prefix("audit"), key_prefix("audit") + "k" * (KEY_CHARACTERS + 1)])
def test_one_invalid_key_among_valid_ones_is_refused_also_by_a_replica(odd):
    sent = replicate(Packed.of([ID] * 2, ["a", "b"], ["", ""]), 9)
    valid = key_prefix("audit") + "k"

    assert "audit" == replace(sent, keys=(valid, valid), topic="audit").all_records[0].topic
    with pytest.raises(InvalidMessageError):
        codec.decode_request(codec.encode(replace(sent, keys=(valid, odd), topic="audit")))


def test_one_text_over_the_limit_among_short_ones_is_refused():
    with pytest.raises(InvalidMessageError, match="msg"):
        decoded(packed=block([ID] * 2, ["a", "😀" * (MESSAGE_BYTES // 4 + 1)], ["", ""]))
