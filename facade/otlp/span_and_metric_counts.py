"""Counts the spans or metric points in an OTLP request by service. Threefold declines them, so it decodes no more.

As with logs, a request has resources, each with scopes, each with a list of spans or metrics. A metric has one kind of
data, such as a gauge, which has the list of its points.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from common.errors import TooLargeError
from common.query.conditions.condition_tree import Builtin
from common.query.records.service_and_host import FIELDS, name_in
from facade.compression_and_charsets import JSON
from facade.ingest import json_decoding
from facade.ingest.json_decoding import Raw
from facade.ingest.protocols import protobuf
from facade.ingest.record_types import RECORDS
from facade.otlp import decoding

MAX_NESTED = 2 * RECORDS  # The limit on the resources, scopes and items of one request, which bounds its time.

Level = Mapping[str, int]  # The fields that lead one level down in a request: their numbers by their names in JSON.


class Signal(NamedTuple):
    """A kind of telemetry other than logs.

    Attributes:
        name: as in the path of its route.
        item: what is counted.
        resources: the name of the request's list in JSON.
        levels: the path from a resource to the items.
    """

    name: str
    item: str
    resources: str
    levels: tuple[Level, ...]


_METRIC_DATA = {"gauge": 5, "sum": 7, "histogram": 9, "exponentialHistogram": 10, "summary": 11}
TRACES = Signal("traces", "span", "resourceSpans", ({"scopeSpans": 2}, {"spans": 2}))
METRICS = Signal(
    "metrics", "metric point", "resourceMetrics", ({"scopeMetrics": 2}, {"metrics": 2}, _METRIC_DATA, {"dataPoints": 1})
)


def count_by_service(signal: Signal, content_type: str | None, body: bytes) -> Counter[str]:
    """Count the spans or metric points of an OTLP request by service, as in `{"shop": 12}`.

    `signal` says which of the two the request has. Those without a service count under "". Raises the same errors as
    `decoding.parse`.
    """
    is_json = decoding.media_type_of(content_type) == JSON
    counter = _ItemCounter(is_json=is_json)
    counts = Counter[str]()
    with decoding.explaining_errors(signal.name):
        resources: Iterator[Raw]
        if is_json:
            resources = decoding.json_resources(body, signal.resources)
            fields_of = decoding.json_resource_fields
        else:
            resources = protobuf.fields(body, 1)  # Field 1 of every request is its list of resources.
            fields_of = decoding.protobuf_resource_fields
        for resource in resources:
            counts[_service_of(fields_of(resource))] += counter.count(resource, signal.levels)
    return counts


class _ItemCounter:
    """Walks through the nested messages of one request, without decoding them."""

    def __init__(self, *, is_json: bool) -> None:
        self._is_json = is_json
        self._visited = 0

    def count(self, message: Raw, levels: tuple[Level, ...]) -> int:
        """Count the innermost messages, such as spans, that are nested in an undecoded `message`.

        `levels` is the path to them. Each step has the JSON name and the protobuf number of the fields to descend into.
        For example, `({"scopeSpans": 2}, {"spans": 2})` leads from a resource to its spans.

        Raises RequestError if the message is malformed, or if the request has over MAX_NESTED messages.
        """
        self._visited += 1
        if self._visited > MAX_NESTED:
            raise TooLargeError(f"the body is over the limit of {MAX_NESTED} items; send smaller batches")
        if not levels:
            return 1
        level = levels[0]
        children = _json_children(message, level) if self._is_json else protobuf.fields(message, *level.values())
        return sum(self.count(child, levels[1:]) for child in children)


def _json_children(parent: Raw, child_members: Level) -> Iterator[Raw]:
    """Yield the undecoded objects in those members of a JSON object that `child_members` names.

    With `{"spans": 2}`, the object `{"spans": [A, B]}` gives A and B. A name may be in camelCase or snake_case. The
    data of a metric, as in `{"gauge": A}`, is not a list, and gives A itself. The 2 is used only for protobuf.
    """
    spellings = dict.fromkeys([*child_members, *map(decoding.snake_case, child_members)])
    for member in json_decoding.members(parent, *spellings).values():
        if json_decoding.kind(member) == b"{" and child_members is _METRIC_DATA:
            yield member
        else:
            yield from json_decoding.items(member)


def _service_of(resource: Mapping[str, Any]) -> str:
    """Return the `@service` that a log record with these resource fields has, or "" if it has none."""
    for field in FIELDS[Builtin.SERVICE]:
        value = resource.get(field)
        if isinstance(value, str) and (name := name_in(field, value)):
            return name
    return ""
