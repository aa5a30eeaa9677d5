"""Requests that Fluent Bit 5.1.1 and the OpenTelemetry Collector 0.165 sent, with the files of docs/examples.

Both read a file with these two lines. Only the output or its compression was changed, as the name of a request says.

    {"time":"2026-12-20T10:00:01.123Z","level":"info","msg":"cart loaded","order":7}
    {"time":"2026-12-20T10:00:02.123Z","level":"error","msg":"card declined","order":8}
"""

import base64
import json
from pathlib import Path

from tests.support.bodies import post
from tests.support.tables import Having, Stored, table

RECORDED = json.loads(Path(__file__).with_name("recorded.json").read_text())


test_each_protocol_and_each_compression_gives_text_level_and_fields = table(
    {
        name: (
            post(request["path"], base64.b64decode(request["body"]), None, request["headers"]),
            Stored(shown="cart loaded", level="info", fields=Having(order=7)),
            Stored(shown="card declined", level="error", fields=Having(order=8)),
        )
        for name, request in RECORDED.items()
    }
)
