"""What becomes of a push to Loki's API."""

import cramjam
from google.protobuf.timestamp_pb2 import Timestamp

from tests.support.bodies import PROTOBUF, TIME, TIME_NS, TIME_S, post, push
from tests.support.ingest import field
from tests.support.tables import Answer, Having, Hidden, Refused, Stored, table

PATH, NS = "/loki/api/v1/push", str(TIME_NS)


def streams(*given):
    return post(PATH, {"streams": given})


def of_promtail(headers):
    """Labels are quoted as in Go, and a line need not be UTF-8."""
    time = Timestamp(seconds=TIME_S, nanos=123_000_000).SerializeToString()
    entry = field(1, time) + field(2, b"a\xff") + field(3, field(1, b"trace_id") + field(2, b"t"))
    stream = field(1, r'{app="é, \"b\"}", "k8s.pod"="\n"}'.encode()) + field(2, entry)
    return post(PATH, bytes(cramjam.snappy.compress_raw(field(1, stream))), None, headers)


test_labels_metadata_and_members_become_fields = table(
    {
        "JSON": (
            streams(
                {
                    "stream": {"level": "error"},
                    "values": [
                        [NS, "a\n", {"trace_id": "t"}],
                        [NS, " "],
                        [NS, '{"msg":"b","level":50,"n":1}'],
                        [NS, '{"n":2}'],
                    ],
                },
                {"labels": r'{path="C:\Users"}', "entries": [{"ts": TIME, "line": "c"}]},
            ),
            Stored("a", TIME, {"level": "error", "trace_id": "t"}),
            Stored(" ", TIME, {"level": "error"}),
            Stored("b", TIME, {"level": "error", "level_extracted": 50, "n": 1}),
            Stored('{"n":2}', TIME, {"level": "error", "n": 2}),
            Stored("c", TIME, {"path": r"C:\Users"}),
            Answer(204),
        ),
        "protobuf": [
            (
                of_promtail(headers),
                Stored("aÿ", "2025-11-24T08:00:00.123Z", {"app": 'é, "b"}', "k8s.pod": "\n", "trace_id": "t"}),
            )
            for headers in ({}, {"Content-Type": PROTOBUF, "Content-Encoding": "snappy"})
        ],
        "Go's empty stream": (streams({"values": None}, {"values": [[NS, "a"]]}), Stored("a", TIME, {})),
        "no notes about the stream": (
            push({"msg": "a", "n": 1}, labels={"app": "web"}, query="labels=fields"),
            Stored("a", TIME, raw='{"n":1,"app":"web"}'),
        ),
        "members do not displace labels": (
            push({f"member_{number}": number for number in range(200)}, labels={"job": "web"}),
            Stored(fields=Having(job="web")),
        ),
        "labels that Python takes for equal": (
            streams(*({"stream": {"n": value}, "values": [[NS, "a"]]} for value in (1, True, 1.0, "1"))),
            *(Stored(raw=Having(f'{{"n":{written},')) for written in ("1", "true", "1.0", '"1"')),
        ),
    }
)

MALFORMED = [None, [1], [{"stream": {}}], [{"labels": "{a}", "entries": []}], [{"values": [[NS, "a"], [NS]]}]]

test_a_wrong_push_is_explained = table(
    {
        "malformed": [(post(PATH, {"streams": given}), Refused(400, "like {")) for given in MALFORMED],
        "a stream": [
            (streams(given), Refused(400, "a stream needs"))
            for given in ({"stream": ["app"], "values": []}, {"stream": {}}, {"stream": {}, "values": "a"})
        ],
        "a member twice": [
            (post(PATH, '{"streams":[{' + member + ',"stream":{},"values":[["1","a"]]}]}'), Refused(400, "twice"))
            for member in ('"values":0', '"values":[["1","b"]]', '"stream":{"a":"b"}')
        ],
        "the error does not repeat labels": (
            streams({"labels": '{app="web", password=s3cr3t}', "values": []}),
            Refused(400, "label 2"),
            Hidden("s3cr3t"),
        ),
        "JSON without its type": (post(PATH, {"streams": []}, None), Refused(400, "Content-Type: application/json")),
        "an unknown option": (push("a", query="time=line"), Refused(400, "sender")),
        "an old line costs only itself": (
            streams({"values": [[NS, "old"], ["0", "new"]]}).under(retention_days=1),
            "new",
            Refused(400, "retention"),
        ),
    }
)
