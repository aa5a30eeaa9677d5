"""Tests of the request context in the logs of a real host."""

import json
import urllib.error
import urllib.request

from tests.support.waiting import eventually

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


def lines_of(log):
    """The JSON lines of a log file; the last line of a process that could not start is plain text."""
    return [json.loads(line) for line in log.read_text().splitlines() if line.startswith("{")]


def test_a_request_is_found_in_the_logs_of_facade_and_node(host):
    """The id and the trace from the headers of a client are in the line of the facade and in that of the node."""
    url = f"http://{host.settings.facade.address}/v1/messages"
    headers = {"Content-Type": "text/plain", "X-Request-ID": "order-7", "traceparent": f"00-{TRACE}-{SPAN}-01"}
    urllib.request.urlopen(urllib.request.Request(url, b"hi", headers), timeout=10).close()
    logs = host.folder / "logs"

    (facade,) = eventually(
        lambda: [
            line for line in lines_of(logs / "facade.log") if line.get("request_ids") == ["order-7"] and "ids" in line
        ]
    )
    node, *_ = eventually(  # an attempt that was too slow has left a line, too
        lambda: [
            line
            for path in logs.glob("logging-*.log")
            for line in lines_of(path)
            if line.get("request_id") == "order-7" and line.get("node") == facade["node"]
        ]
    )
    assert "stored" == node["event"]
    assert TRACE == node["traceparent"][3:35]
    assert [node["id"]] == facade["ids"]
    assert node["node"] == facade["node"]
    assert [node["traceparent"]] == facade["traceparents"]
    assert {"time", "level", "service", "event"} <= node.keys()
