"""Answers of Loki's read API in a form that can be compared, and a client that gets them from a server."""

import json
from typing import NamedTuple
from urllib.parse import urlencode

import urllib3

from tests.tools.compare_loki.cases import selector_of, whole_case
from tests.tools.compare_loki.streams import MS, push_body

TIMEOUT_S = 120.0
# A busy machine may fence a node, which then answers 503 for a moment.
RETRY = urllib3.Retry(5, status_forcelist=[503], backoff_factor=0.5, raise_on_status=False)


class Item(NamedTuple):
    """A line, a sample, a series or a name.

    Attributes:
        time_ns: 0 in a list of series or names.
        value: the text of a line or a name, or the number of a sample.
        labels: sorted pairs. With categories, a name ends with its category, as in "user (parsed)".
    """

    time_ns: int
    value: str | float
    labels: tuple


class Answer(NamedTuple):
    """The items in the order of the response, or the status and the text of an error."""

    items: list
    status: int = 200
    error: str = ""
    warnings: tuple = ()


class Server:
    """Loki or Threefold at a URL."""

    def __init__(self, url, tenant=""):
        self._url = f"{url.rstrip('/')}/loki/api/v1/"
        self._headers = {"X-Scope-OrgID": tenant} if tenant else {}

    def push(self, streams):
        """Push streams. Loki ignores the parameter `time`."""
        headers = self._headers | {"Content-Type": "application/json"}
        url = f"{self._url}push?time=sender"
        response = urllib3.request("POST", url, body=push_body(streams), headers=headers, timeout=TIMEOUT_S)
        assert 204 == response.status, f"{url}: {response.status} {response.data.decode()}"

    def ask(self, case):
        """The answer to a case."""
        parameters = {
            "match[]" if case.route == "series" else "query": case.query,
            "step": case.step_ms / 1_000,
            "limit": case.limit,
            "direction": "forward" if case.forward else "",
        }
        if case.route == "query":
            parameters["time"] = case.end_ms * MS
        else:
            parameters |= {"start": case.start_ms * MS, "end": case.end_ms * MS}
        url = f"{self._url}{case.route}?{urlencode({name: value for name, value in parameters.items() if value})}"
        headers = self._headers | ({"X-Loki-Response-Encoding-Flags": "categorize-labels"} if case.categorize else {})
        response = urllib3.request("GET", url, headers=headers, timeout=TIMEOUT_S, retries=RETRY)
        if response.status != 200:
            return Answer([], response.status, _error_text(response.data))
        document = response.json()
        return Answer(_items(document.get("data") or []), warnings=tuple(document.get("warnings", ())))

    def levels(self, stream):
        """The `detected_level` of each line of a stream."""
        answer = self.ask(whole_case(selector_of(stream.labels))._replace(categorize=False))
        assert 200 == answer.status, answer.error
        by_time = {item.time_ns: dict(item.labels).get("detected_level") for item in answer.items}
        return [by_time.get(line.time_ms * MS) or "unknown" for line in stream.lines]


def with_levels(streams, server):
    """The streams, with the level that a server has detected in the metadata of each line.

    Threefold detects levels in its own way. Loki keeps a pushed level, so this hides that one difference from all
    queries, also from those that filter or group by the level.
    """
    changed = []
    for stream in streams:
        lines = [
            line._replace(metadata=line.metadata | {"detected_level": level})
            for line, level in zip(stream.lines, server.levels(stream), strict=True)
        ]
        changed.append(stream._replace(lines=lines))
    return changed


def samples(result):
    """The items of a matrix or a vector."""
    return [
        Item(round(seconds * 1_000) * MS, float(value), tuple(sorted(series["metric"].items())))
        for series in result
        for seconds, value in series.get("values") or [series["value"]]
    ]


def _items(data):
    if isinstance(data, list):
        return [
            Item(0, item, ()) if isinstance(item, str) else Item(0, "", tuple(sorted(item.items()))) for item in data
        ]
    if data["resultType"] == "scalar":
        return samples([{"metric": {}, "value": data["result"]}])
    if data["resultType"] != "streams":
        return samples(data["result"])
    items = []
    for stream in data["result"]:
        for time_ns, text, *rest in stream["values"]:
            labels = list(stream["stream"].items())
            for category, members in (rest[0] if rest else {}).items():
                labels += [(f"{name} ({category})", value) for name, value in members.items()]
            items.append(Item(int(time_ns), text, tuple(sorted(labels))))
    return items


def _error_text(body):
    try:
        return json.loads(body)["message"]
    except (ValueError, KeyError, TypeError):
        return body.decode(errors="replace").strip()
