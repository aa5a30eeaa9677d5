"""Entries of the journal in which systemd reports a failed unit."""

import base64
import json

from common.query.levels.log_levels import level_of
from common.query.values.text_normalisation import FAILED_UNIT
from tests.support.facades.format_doors import SENT_NS
from tests.support.filtering import collect_body

NO_MEMORY = "A process of this unit has been killed by the OOM killer."


def entry(text, priority=4, program="systemd", **fields):
    usual = {"__REALTIME_TIMESTAMP": str(SENT_NS // 1_000), "SYSLOG_IDENTIFIER": program, "PRIORITY": str(priority)}
    return {"MESSAGE": text, **usual, **fields}


def failed_units(messages):
    """The unit of each error."""
    errors = [message for message in messages if level_of(message["msg"], message["fields"]) in ("error", "fatal")]
    return [message["fields"].get(FAILED_UNIT) for message in errors]


def collect_singly(doors, entries):
    """Send each entry in a request of its own, behind those that the server has left over."""
    pending = []
    for value in entries:
        pending.append(base64.b64encode(json.dumps(value).encode()).decode())
        [result] = doors.post("/v1/collect", collect_body(b"", entries=pending, end="open"))["chunks"]
        pending = [pending[index] for index in result.get("left", ())]
    if pending:
        doors.post("/v1/collect", collect_body(b"", entries=pending))
    messages = doors.news()
    assert len(entries) == len(messages)
    return messages
