"""Requests that Fluent Bit 5.1.1 and the OpenTelemetry Collector 0.165 sent, with the files of docs/examples.

Both read a file with these two lines. Only the output or its compression was changed, as the name of a request says.

    {"time":"2026-12-20T10:00:01.123Z","level":"info","msg":"cart loaded","order":7}
    {"time":"2026-12-20T10:00:02.123Z","level":"error","msg":"card declined","order":8}
"""

import base64
import json
from pathlib import Path

import pytest

from tests.support.ingest import stored

RECORDED = json.loads(Path(__file__).with_name("recorded.json").read_text())


@pytest.mark.sampled
@pytest.mark.parametrize("name", RECORDED)
def test_a_recorded_request_yields_text_level_and_fields(http, name):
    """The result is the same by each protocol and each compression."""
    request = RECORDED[name]
    response = http.simulate_post(request["path"], headers=request["headers"], body=base64.b64decode(request["body"]))
    (error,) = http.simulate_get("/v1/messages", params={"q": "level=error", "with": "text"}).json["messages"]

    assert response.status_code in (200, 204)
    assert [7, 8] == sorted(fields["order"] for _, _, fields in stored(http))
    assert "card declined" == error.get("text", error["msg"])
    assert 8 == error["fields"]["order"]
