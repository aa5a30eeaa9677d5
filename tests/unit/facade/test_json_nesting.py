"""JSON may nest to a stated depth. Deeper JSON is refused at once, with an error that names the limit."""

import json

import pytest

from facade import json_nesting
from facade.ingest import json_decoding
from facade.json_nesting import MAX_NESTING, is_too_deep

LIMIT = f"over {MAX_NESTING} deep"
JSON = {"Content-Type": "application/json"}


def nested(depth, name='"a"'):
    return f"{{{name}:" * depth + "1" + "}" * depth


@pytest.mark.parametrize("piece_bytes", [7, 65_536])
@pytest.mark.parametrize("name", ["a", "]}", "[{", '"]', "\\", '\\"['])
def test_only_the_brackets_outside_strings_count(monkeypatch, name, piece_bytes):
    monkeypatch.setattr(json_nesting, "_PIECE_BYTES", piece_bytes)

    assert not is_too_deep(2 * nested(MAX_NESTING, json.dumps(name)).encode())
    assert is_too_deep(nested(MAX_NESTING + 1, json.dumps(name)).encode())


def test_a_record_at_the_limit_is_stored_and_a_deeper_one_is_not(http):
    assert http.simulate_post("/v1/ingest", body=nested(MAX_NESTING), headers=JSON).json["stored"] == 1
    assert LIMIT in http.simulate_post("/v1/ingest", body=nested(MAX_NESTING + 1), headers=JSON).text


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v1/ingest", "@"),
        ("/v1/ingest", "[@]"),
        ("/v1/ingest", '{"logs":[@]}'),
        ("/v1/ingest", "@\n@"),
        ("/v1/messages", '{"msg":"a","fields":@}'),
        ("/v1/messages", '[{"msg":"a","fields":@}]'),
        ("/v1/logs", '{"resourceLogs":[@]}'),
        ("/loki/api/v1/push", '{"streams":[@]}'),
        ("/elastic/_bulk", '{"index":{"_index":"app"}}\n@\n'),
    ],
)
def test_a_very_deep_batch_is_refused_without_a_step_for_each_level(http, monkeypatch, path, body):
    steps = []
    monkeypatch.setattr(json_decoding, "checkpoint", lambda: steps.append(None))

    response = http.simulate_post(path, body=body.replace("@", nested(100_000)), headers=JSON)

    assert LIMIT in response.text
    assert len(steps) < 5 * MAX_NESTING


@pytest.mark.parametrize("path", ["/v1/notes", "/v1/erasures", "/v1/table", "/v1/collect"])
def test_other_bodies_have_the_same_limit(http, path):
    response = http.simulate_post(path, body=nested(MAX_NESTING + 1), headers=JSON)

    assert response.status_code == 400
    assert LIMIT in response.text
