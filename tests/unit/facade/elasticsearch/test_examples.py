"""What becomes of documents for Elasticsearch's API."""

from tests.support.bodies import TIME, file_of, post
from tests.support.tables import Answer, DistinctKeys, Refused, Stored, table

A, B = ({"@timestamp": TIME, "message": text} for text in "ab")
INDEX = {"index": {}}
IN_LOGS = Stored("a", TIME, {"_index": "logs"})


def bulk(*lines, path="logs/_bulk"):
    return post(f"/elastic/{path}", file_of(*lines))


def with_id(index, document_id):
    return {"index": {"_index": index, "_id": document_id}}, A


test_a_document_is_a_record_with_its_index = table(
    {
        "a single one": [
            (bulk(A, path=f"logs/{rest}"), IN_LOGS, Answer(201)) for rest in ("_doc", "_doc/1", "_create/2", "events")
        ],
        "a type in the path": (bulk(INDEX, A, path="logs/events/_bulk"), IN_LOGS, Answer(200)),
        "Fluent Bit's slash": [
            (bulk({"index": {"_index": "logs"}}, A, path=path), IN_LOGS, Answer(errors=False))
            for path in ("_bulk/", "_bulk/?pipeline=p", "logs/_bulk/", "logs/events/_bulk/")
        ],
        "the index of an action comes first, and a delete has no document": (
            bulk({"index": {"_index": "db"}}, B, {"delete": {"_id": "1"}}, {"create": {}}, A),
            Stored("b", fields={"_index": "db"}),
            IN_LOGS,
            Answer(errors=True),
        ),
        "an id is a key within its index": (
            bulk(*with_id("a", "1"), *with_id("b", "1"), *with_id("a", "2"), *with_id("a1", "1"), *with_id("a", "11")),
            *["a"] * 5,
            DistinctKeys(),
        ),
        "no id, no key": (bulk(INDEX, A), Stored("a", key="")),
        "every release makes the same key": (
            bulk(A, path="web/_doc/1"),
            Stored(key="85868eef38e52299561e2d74c5c382da"),
        ),
        "the longest names": (bulk(*with_id("i" * 255, "é" * 256)), "a"),
    }
)

MALFORMED = [[], [A], [INDEX, A, "x"], [INDEX], [[1], A], with_id("i", [1]), with_id({"a": 1}, "1")]

test_a_malformed_action_refuses_the_request = table(
    {
        "malformed": [(bulk(*lines), Refused(400, '"status": 400')) for lines in MALFORMED],
        "its number": (bulk(INDEX, A, B), Refused(400, "action 2 ")),
        "a long index": (bulk(*with_id("i" * 256, "1")), Refused(400, "_index")),
        "a long id": [(bulk(*with_id("i", long)), Refused(400, "_id")) for long in ("é" * 257, "x" * 513)],
    }
)
