"""A label has the same value in a facade, in the columns of a node, and in its indexes."""

import itertools
import math
import random
from collections import Counter

import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.conditions import condition_tree
from common.query.conditions.message_matching import DecodedMessage
from common.query.grouping import group_by_dimensions
from common.query.grouping.time_buckets import ALL_MS
from common.query.labels.host_pod_file_labels import Origin
from common.query.labels.loki_labels import Label, is_in_line, labels_of
from common.query.pipelines.pipeline_plans import StagedQuery, combined
from common.query.protocol.search import Matcher, encoded_search
from common.query.protocol.summary_requests import Count
from common.query.stages.regexp import from_regexp
from common.query.values.text_normalisation import SERVICE_NAME_NOTE
from nodes.query.query_engine import Scanner
from nodes.storage.segments import writer
from nodes.storage.segments.index import building
from nodes.storage.value_types import HOUR_MS, SegmentLimits
from tests.support.nodes.journals import range_of, search_page
from tests.support.nodes.memory import MemoryJournal, MemoryTables

START_MS = 497_000 * HOUR_MS
FIELDS = ["a_b", "a.b", "resource.a-b", "ae\u0301b", "resource.service.name", "service", "app", "job", "level", "log"]
FIELDS += ["collector.host", "host", "program", "pod", "k8s.pod.name"]
VALUES = ["web", "Web", "", "error", 200, True, "unknown_service"]
LINE, MESSAGE = Label("log", or_text="line"), Label("log", or_text="logfmt")
LABELS = [*map(Label, ["a_b", "service_name", "detected_level", "app", "never"]), LINE, MESSAGE]
LABELS += [Label(name, origin=Origin.PREFERRED) for name in ("service_name", "host")]
LABELS += [Label("host", origin=Origin.HIDING), Label("app", "pod", origin=Origin.PREFERRED)]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"resource.k8s.pod-name": "a", "größe": 5, "ok": True}, {"k8s_pod_name": "a", "gr__e": "5", "ok": "true"}),
        ({"a.b": "converted", "a_b": "exact", "resource.a_b": "resource"}, {"a_b": "exact"}),
        ({SERVICE_NAME_NOTE: "noted", "job": "a"}, {"job": "a", "service_name": "noted"}),
        ({"2xx": 7}, {"_2xx": "7"}),
        ({"a.b": "converted", "a_b": "", "c": ""}, {"a_b": "converted"}),
        ({"job": "a", "resource.service.name": "b"}, {"job": "a", "service_name": "b"}),
        ({"job": "a", "app": "b", "service": ""}, {"job": "a", "app": "b", "service_name": "b"}),
    ],
)
def test_fields_get_the_names_of_loki(fields, expected):
    assert labels_of(fields, "") == {"service_name": "unknown_service", "detected_level": "unknown", **expected}


@pytest.mark.parametrize(("field", "expected"), [("user", True), ("k8s.pod", False), ("resource.zone", False)])
def test_a_line_filter_skips_the_fields_that_describe_the_source(field, expected):
    assert is_in_line(field, ("k8s_pod",)) == expected


def random_messages(rng, start_ms):
    """Of one shipper: some fields are always set, some often, and the others are too rare for a column."""
    shares = {name: rng.choice([0, 0, 0, 0.2, 0.6, 1]) for name in FIELDS}
    shares["collector.host"] = rng.choice([0, 0.6, 1, 1])
    values = {name: rng.sample(VALUES, 2) for name in FIELDS}
    for time_ms in range(start_ms, start_ms + 100):
        fields = {name: rng.choice(values[name]) for name in FIELDS if rng.random() < shares[name]}
        text = rng.choice(["web", "ERROR in Web", "level=info msg=Web", 'level=info msg=""'])
        yield Message(ids.id_at(time_ms * 10**6, 0), text, canonical(fields) if fields else "")


def random_condition(rng, subject):
    values = rng.sample(["web", "Web", "200", "unknown", "unknown_service"], 2)
    term = rng.choice(
        [
            condition_tree.OneOf(subject, tuple(values)),
            condition_tree.Contains(subject, ""),
            condition_tree.Regex(subject, "err|tr"),
        ]
    )
    return rng.choice([term, term, condition_tree.Not(term)])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_nodes_filter_and_group_by_the_labels_that_a_facade_shows(seed, monkeypatch):
    rng, messages = random.Random(seed), []
    monkeypatch.setattr(writer, "RARE", 3)
    if seed % 2:
        monkeypatch.setattr(building, "OVERFLOW_NAMES", 0)
    sizes = SegmentLimits(segment_rows=100, group_rows=40, indexed_rows=0)
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=sizes, clock=lambda: START_MS / 1_000)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    for _ in range(6):
        await journal.engine.sealer.seal_all()
        batch = list(random_messages(rng, START_MS + len(messages)))
        await journal.commit([range_of(batch, after=len(messages))], None)
        messages += batch

    for label in LABELS:
        condition = random_condition(rng, label.subject)
        stage = from_regexp(LINE.subject, f"in (?P<{label.name}>.+)")
        staged = combined(
            [StagedQuery(condition_tree.EVERYTHING, (stage,)), condition_tree.OneOf(label.subject, ("Web",))]
        )
        for search in map(encoded_search, (staged, condition)):
            expected = list(filter(Matcher(search).matches, messages))
            assert expected == list((await search_page(journal, "", 1_000, search=search)).entries), search

        grouped = rng.choice([label, *LABELS]).subject
        reply = await Scanner(journal).scan(Count(step_ms=ALL_MS, search=search, group=(grouped,)))
        shown = (DecodedMessage(message.msg, message.fields).values_of(grouped) for message in expected)
        groups = Counter(group_by_dimensions.key_of([values.get(grouped)]) for values in shown)
        assert groups == {key: count for summary in reply.summaries for key, count in summary.values}, (search, grouped)


async def test_an_indexed_segment_knows_the_origin_and_the_line_of_a_collected_record(monkeypatch):
    monkeypatch.setattr(writer, "RARE", 10)
    messages = []
    for number in range(90):
        own = [{"order.id": 4_700 + number, "host": "vhost"}, {"is_late": True}, {}][number % 3]
        if number < 3:
            own["rare"] = 12_345  # It gets no column.
        fields = own | {"collector.host": "node", "collector.service": "shop"}
        messages.append(Message(ids.id_at((START_MS + number) * 10**6, 0), "paid", canonical(fields)))
    sizes = SegmentLimits(segment_rows=100, group_rows=40, indexed_rows=0)
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=sizes, clock=lambda: START_MS / 1_000)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    await journal.commit([range_of(messages, after=0)], None)
    await journal.engine.sealer.seal_all()

    for pattern, count in {'"id": 4703': 1, "late.:true": 30, "2345": 3, "rare": 3, "shop": 0}.items():
        search = encoded_search(condition_tree.Regex(condition_tree.Builtin.JSON_LINE, pattern))
        assert len((await search_page(journal, "", 100, search=search)).entries) == count, pattern
    for kind, value in {"rebuilt": '{"msg":"paid","is_late":true}', "error": "JSONParserErr"}.items():
        search = encoded_search(condition_tree.OneOf(Label("none", or_text=kind).subject, (value,)))
        assert len((await search_page(journal, "", 100, search=search)).entries) == 29, kind
    for name, counts in {"service_name": {"shop": 90}, "host": {"node": 90}}.items():
        reply = await Scanner(journal).scan(Count(step_ms=ALL_MS, group=(Label.named(name).subject,)))
        assert dict(reply.summaries[0].values) == {
            group_by_dimensions.key_of([value]): n for value, n in counts.items()
        }
