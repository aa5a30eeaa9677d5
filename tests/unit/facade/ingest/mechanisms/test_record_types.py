"""Tests of facade.ingest.record_types and batches: a record means the same alone and in a batch."""

import copy
import json
from string import ascii_lowercase

import pytest
from msgspec.structs import replace

from common.config import Limits
from facade.ingest.encoding.fields import FEWEST_ROWS
from facade.ingest.encoding.message_maker import DAY_MS, MessageMaker
from facade.ingest.parsing.batch_parsing import BatchReader
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.record_types import (
    SHORTEST_BATCH,
    Dated,
    DecodedBatch,
    LogRecord,
    MemberNames,
    Reading,
    gathered,
    lines_of,
    record_of,
    records_of,
)
from tests.support.ingest import converted

pytestmark = pytest.mark.usefixtures("endless_turns")
TIME, NOW_MS = "2026-11-24T08:00:00Z", 1_795_507_200_000
SHIPPED_NS = (NOW_MS + 5_000) * 10**6
LIMITS = Limits(fields=24)
SYSLOG = "Nov 24 07:00:00 web-1"


def shipped(members, fields=None, **attributes):
    """A record whose line has some members, or is some text."""
    line = members if isinstance(members, str) else json.dumps(members, separators=(",", ":"))
    return LogRecord(line, fields or {}, **{"time": SHIPPED_NS, "reading": Reading.SPLIT} | attributes)


def stored(items):
    """The time, the text and the fields of each message. The items are changed."""
    arrival_id = "00000000-0000-7000-8000-000000000000"
    maker = MessageMaker(LIMITS, retention_days=7, new_id=lambda: arrival_id, now_ms=lambda: NOW_MS + 10_000)
    reader = BatchReader(LIMITS, storable_ns=maker.storable_ns())
    messages = converted(reader.read_all(items), maker=maker)
    return [{"time": message.id[:13], "msg": message.msg, "fields": message.fields} for message in messages]


ODD_RECORDS = {
    "expired time": shipped({"msg": "a", "time": NOW_MS - 8 * DAY_MS}),
    "future time": shipped({"msg": "a", "time": NOW_MS + DAY_MS}),
    "time without a zone": shipped({"msg": "a", "time": TIME[:-1]}),
    "time in another unit": shipped({"msg": "a", "time": NOW_MS // 1_000}),
    "duration": shipped({"msg": "a", "time": 12}),
    "date of an invoice": shipped({"msg": "a", "date": TIME}),
    "almost the same time": shipped({"msg": "a", "time": NOW_MS}, time=NOW_MS * 10**6 + 999_999),
    "logged time": shipped({"msg": "a", "time": NOW_MS}, dated=Dated.LOGGED),
    "logged time without a zone": shipped({"msg": "a", "time": TIME[:-1]}, dated=Dated.LOGGED),
    "guessed time": shipped({"msg": "a", "time": TIME[:-1]}, dated=Dated.GUESSED),
    "no time": shipped({"msg": "a", "time": TIME[:-1]}, time=None),
    "name of the time is taken": shipped({"msg": "a", "ts": TIME}, {"time": "noon"}),
    "object with the name of a time": shipped({"msg": "a", "time": {"cpu": 1}}, time="soon"),
    "text of a visitor": shipped({"body": "a user=eve"}),
    "contradicts a field": shipped({"msg": "a", "pod": "b"}, {"pod": "c"}),
    "repeats a field": shipped({"msg": "a", "pod": "b"}, {"pod": "b"}),
    "repeats a label": shipped({"msg": "a", "port": 80}),
    "contradicts a label": shipped({"msg": "a", "app": "db"}),
    "contradicts two labels": shipped({"msg": "a", "env": "test"}),
    "nested label": shipped({"msg": "a", "k8s": {"pod": "other"}}),
    "too many members": shipped({"msg": "a"} | dict.fromkeys(ascii_lowercase[:20], 1)),
    "too many pairs": shipped({"msg": "done " + " ".join(f"p{number}=1" for number in range(18))}),
    "plain pairs": shipped({"msg": "a user=ada n=2"}),
    "pair of a label": shipped({"msg": "a app=db"}),
    "pair of a note": shipped({"msg": "a threefold.cut=msg"}),
    "pair of a level": shipped({"msg": "battery low level=3"}),
    "pair with an exponent": shipped({"msg": "a took=0.00001"}),
    "pair of a job": shipped({"msg": "a job=backup"}),
    "hidden member": shipped({"msg": "a", "threefold.service": "other"}),
    "job of a line": shipped({"msg": "a"}, {"job": "backup"}, has_job_of_line=True),
    "job of a shipper": shipped({"msg": "a"}, {"job": "backup"}),
    "serilog": shipped({"@m": "a", "@t": TIME}),
    "serilog with a nested level": shipped({"@m": "a", "@t": TIME, "log": {"level": "warn"}}),
    "inner access line": shipped({"msg": '::1 - - [24/Nov/2026:08:00:00 +0000] "GET / HTTP/1.1" 200 1'}),
    "inner prefix": shipped({"msg": f"{SYSLOG} cron[7]: ran"}),
    "inner indented json": shipped({"msg": ' {"n":2}'}),
    "kept text": shipped({"msg": "a"}, reading=Reading.KEEP),
    "verbatim": shipped({"msg": "a", "n": 2}, reading=Reading.VERBATIM),
    "docker without a text": shipped('{"n": 2}', reading=Reading.DOCKER),
    "broken": shipped('{"msg":"a" n=2'),
    "logfmt": shipped("a=1 b=2"),
}


@pytest.mark.parametrize("odd", ODD_RECORDS.values(), ids=ODD_RECORDS)
def test_a_record_is_stored_alike_alone_and_in_a_batch(odd):
    labels = {"app": "web", "port": "80", "env": "a", "env_extracted": "b", "k8s.pod": "p"}
    records = [shipped({"msg": "ordinary", "time": NOW_MS}) for _ in range(SHORTEST_BATCH)] + [odd]
    records = [replace(record, fields=dict(record.fields), shared=labels) for record in records]
    batch = DecodedBatch.of(copy.deepcopy(records))

    assert stored(records) == stored([batch])


def test_a_logged_time_stays_although_another_record_of_its_batch_has_an_unusable_one():
    records = [replace(ODD_RECORDS[name], fields={}) for name in ["logged time", "future time"] * SHORTEST_BATCH]
    batch = DecodedBatch.of(copy.deepcopy([replace(record, shared={}) for record in records]))

    assert stored(records) == stored([batch])


def test_each_batch_has_its_own_labels():
    batches = [DecodedBatch.of([shipped({"msg": "a"}, shared={"app": app})] * SHORTEST_BATCH) for app in ("web", "db")]

    assert '{"app":"db"}' == stored(batches)[-1]["fields"]


@pytest.mark.parametrize("time_field", ["", "at", "meta.at", "msg"])
def test_an_object_is_stored_alike_alone_and_in_a_batch_whichever_member_has_its_time(time_field):
    inference = Inference(time_field=time_field)
    line = json.dumps({"msg": "a", "time": NOW_MS - 1_000})
    objects = [{"log": line, "at": TIME, "meta": {"at": TIME}} for _ in range(SHORTEST_BATCH)]
    objects += [{"log": line}, {"log": line, "at": "soon"}, {"msg": TIME}, {"data": {"logs": ["a"]}, "fields": {}}]

    def records(items):
        return [record for batch in gathered(items) for record in batch.records()]

    alone = records(item for members in copy.deepcopy(objects) for item in inference.of_value(members))
    together = records(inference.of_values(objects))

    assert [record.dated for record in alone] == [record.dated for record in together]
    assert stored(alone) == stored(together)


@pytest.mark.parametrize(
    "names", [MemberNames("m", "meta.at"), MemberNames("m", key_field="m"), MemberNames("m", "t", "t")]
)
def test_named_members_may_be_nested_or_the_same_also_in_a_batch(names):
    objects = [{"m": "a", "t": TIME, "meta": {"at": TIME}} for _ in range(FEWEST_ROWS)]
    alone = record_of(objects[0], names)

    assert [alone] * FEWEST_ROWS == [
        record for batch in gathered(records_of(objects, names, 255)) for record in batch.records()
    ]


def test_a_line_loses_only_its_last_line_end():
    assert ["a"] == lines_of(["a\r"])
    assert ["a\n", "b"] == lines_of(["a\n\n", "b\r\n"])


def test_a_batch_takes_the_time_that_reading_has_found():
    batch = DecodedBatch.of([LogRecord("a", {}, SHIPPED_NS), LogRecord("b", {}, SHIPPED_NS)])
    read = LogRecord("c", {"n": 1}, TIME, "ts", dated=Dated.LOGGED)
    assert [SHIPPED_NS] * 2 == batch.ns()

    batch.put(1, read)

    assert [read] == [*batch.between(1, 5).records()]
    assert [SHIPPED_NS, NOW_MS * 10**6] == batch.ns()


def test_a_batch_gives_back_every_attribute_of_its_records():
    labels = {"app": "web"}
    record = LogRecord(
        "a",
        {"n": 1},
        TIME,
        "ts",
        "k",
        labels,
        Reading.DOCKER,
        Dated.LOGGED,
        7,
        has_job_of_line=True,
    )

    batch = DecodedBatch.of([record])

    assert [record] == [*batch.records()]
    assert record == batch.record(0)


def test_a_column_that_a_batch_leaves_out_has_the_default_of_a_record():
    assert [LogRecord("a", {})] == [*DecodedBatch(["a"], [{}], [None], ["time"], [""]).records()]


def test_short_batches_are_joined_with_single_records_but_others_pass_as_they_are():
    record, labels = LogRecord("a", {}), {"app": "web"}
    long, labelled = DecodedBatch.of([record] * FEWEST_ROWS), DecodedBatch.of([replace(record, shared=labels)])

    items = [*gathered([long, None, labelled, record])]

    assert 4 == len(items)
    assert long is items[0]
    assert labelled is items[2]
    assert [record] * 2 == [each for batch in gathered([DecodedBatch.of([record]), record]) for each in batch.records()]


def test_a_member_without_a_name_is_no_key():
    objects = [{"m": "a", "": "k"}]

    assert [LogRecord("a", {"": "k"}, None, "")] * 2 == [
        record_of(objects[0], MemberNames("m")),
        *records_of(objects, MemberNames("m"), 255),
    ]


@pytest.mark.parametrize(
    "odd",
    [
        shipped({"msg": "a", "time": {"cpu": 1}}, {"n": 1}, time="soon"),
        shipped({"@m": "a", "@t": TIME, "log": {"level": "warn"}}),
        shipped({"msg": "a", "n": 2}, shared={"n": 1}),
        shipped({"msg": "a", "n": 1}, shared={"n": 1}),
        shipped({"msg": "a s=E c=NETWORK ctx=1"}),
        shipped({"msg": "a host=db-1"}),
        shipped({"msg": " ", "log": "b"}),
        shipped({"msg": "a", "status": "error", "service": "web"}),
        shipped({"msg": " a=1 b=2"}),
    ],
    ids=range(9),
)
def test_a_record_without_dotted_labels_is_stored_alike_alone_and_in_a_batch(odd):
    records = [shipped({"msg": "ordinary"}, shared=odd.shared) for _ in range(SHORTEST_BATCH)] + [odd]
    batch = DecodedBatch.of([replace(record, fields=dict(record.fields)) for record in records])

    assert stored([replace(record) for record in records]) == stored([batch])
