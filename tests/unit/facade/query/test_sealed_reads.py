"""Counts, field lists, patterns and hints of one small log, before and after it is sealed and indexed."""

import asyncio
import functools
import math

import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.values.text_normalisation import SERVICE_NOTE
from nodes.storage.value_types import SegmentLimits
from tests.support.facade import MemorySystem
from tests.unit.facade.query.conftest import BEGIN_MS

RECORDS = [  # seconds after midnight, text, fields
    (0, "Served in 5 ms", {"service": "cart", "job": "logs", "path": "/a/1", "took": 5, "http.status": 200}),
    (10, "Served in 9 ms", {"service": "cart", "job": "logs", "path": "/a/2", "took": 9, "level": "warn"}),
    (60, "Served in 1 ms", {"service": "-", "job": "logs", "path": "/b", "took": 1, "level": "info"}),
    (70, "Served in 2 ms", {SERVICE_NOTE: "unknown_service", "job": "4711", "took": "fast"}),
    (130, "ERROR disk full", {"service": "db", "job": "logs"}),
    (140, "login user=evelyn", {"job": "logs", "user": "ann"}),
    (150, "login user=evelyn", {"job": "logs", "status": 503}),
]


def serving(tier):
    system = MemorySystem()
    for node in system.nodes.values():
        node.journal.scan_s = math.inf
    system.store(
        [
            Message(ids.first_id(BEGIN_MS + 1_000 * seconds), text, canonical(fields))
            for seconds, text, fields in RECORDS
        ]
    )
    if tier == "sealed":
        journal = system.tables.journal
        journal.maintenance.sealing, journal.engine.sizes = True, SegmentLimits(indexed_rows=1)
        asyncio.run(journal.engine.sealer.seal_all())
    http = system.http()
    yield lambda path, **params: http.simulate_get(f"/v1/{path}", params=params).json
    system.scheduler.close()


@pytest.fixture(scope="module", params=["recent", "sealed"])
def get(request):
    """Shared by the tests whose requests start no greenlet."""
    yield from serving(request.param)


@pytest.fixture(params=["recent", "sealed"])
def patterns(request):
    """Patterns need a system for each test: they start greenlets, which are ended after it."""
    for get in serving(request.param):
        yield functools.partial(get, "patterns")


def at(seconds):
    return ids.text_of_ms(BEGIN_MS + 1_000 * seconds)


@pytest.mark.parametrize(
    ("params", "counts"),
    [
        ({"step": "1m"}, [2, 2, 3]),
        ({"step": "7s", "to": at(61)}, [1, 1, 1]),
        ({"step": "1m", "from": at(10), "to": at(140)}, [1, 2, 1]),
        ({"step": "1m", "q": "-service=cart"}, [2, 3]),
        ({"step": "1m", "q": "service=db OR level=warn"}, [1, 1]),
        ({"step": "1m", "q": "job=logs -none=* service=*"}, [2, 1, 1]),
    ],
)
def test_each_match_in_the_range_is_counted_in_its_step(get, params, counts):
    assert [step["messages"] for step in get("counts", **params)["counts"]] == counts


@pytest.mark.parametrize(
    ("by", "groups"),
    [
        ("@service", {"cart": 2, "logs": 3, "db": 1}),
        ("@shape(path)", {"/a/*": 2, "/b": 1}),
        ("@level", {"warn": 1, "info": 1, "error": 1}),
        ("user,service", {"ann": 1, "cart": 2, "-": 1, "db": 1}),
    ],
)
def test_messages_are_grouped_by_what_a_dimension_derives(get, by, groups):
    [step] = get("counts", step="all", by=by)["counts"]
    assert step["by"] == groups


def test_several_dimensions_keep_absent_values_apart(get):
    rows = get("table", q="job=logs | stats count() by @service, @level")["rows"]
    assert {(service, level): count for service, level, count in rows} == {
        ("cart", None): 1,
        ("cart", "warn"): 1,
        ("db", "error"): 1,
        ("logs", "info"): 1,
        ("logs", None): 2,
    }


def test_a_statistic_ranks_the_groups_and_the_others_are_the_rest(get):
    answer = get("counts", step="all", by="path", of="took", sort="max", top=1)
    [step] = answer["counts"]
    assert step["by"] == {"/a/2": 1}
    assert step["rest"]["messages"] == 6
    assert step["rest"]["stats"]["sum"] == 6
    assert answer["skipped"] == {"took": 1}
    assert "fast" in answer["hint"]


def test_a_distribution_has_every_number(get):
    [step] = get("counts", step="all", of="took", bins=2)["counts"]
    assert [list(item.values()) for item in step["distribution"]] == [[0, 5, 1], [5, 10, 2]]


@pytest.mark.parametrize(
    ("params", "values"),
    [
        ({}, {"cart": 2, "-": 1, "db": 1}),
        ({"top": 1}, {"cart": 2}),
        ({"q": "served"}, {"cart": 2, "-": 1}),
        ({"from": at(10), "to": at(130)}, {"cart": 1, "-": 1}),
    ],
)
def test_a_field_list_has_only_the_values_of_the_matches(get, params, values):
    fields = {field["name"]: field for field in get("fields", **params)["fields"]}
    assert {value["value"]: value["messages"] for value in fields["service"]["values"]} == values
    assert SERVICE_NOTE not in fields


@pytest.mark.slow
def test_a_pattern_has_the_highest_level_and_the_newest_example_of_its_messages(patterns):
    answer = patterns(top=1, to=at(300))
    [served] = answer["patterns"]
    assert served["pattern"] == "Served in <*> ms"
    assert served["level"] == "warn"
    assert served["first"] == at(0)
    assert served["example"]["msg"] == "Served in 2 ms"
    assert len(served["trend"]) == 60
    assert [step for step, messages in enumerate(served["trend"]) if messages] == [0, 2, 12, 14]
    assert answer["more_patterns"] is True


@pytest.mark.slow
def test_among_new_patterns_a_rare_error_is_chosen_before_frequent_chatter(patterns):
    [chosen] = patterns(new_since=at(60), top=1)["patterns"]
    assert chosen["level"] == "error"
    assert [pattern["messages"] for pattern in patterns(new_since=at(60))["patterns"]] == [2, 1]


@pytest.mark.parametrize(
    ("params", "advice"),
    [
        ({"q": "service=logs"}, "@service=logs"),
        ({"q": "level>=error"}, "@record(status) >= 500"),
        ({"q": "user=evelyn"}, "in their text"),
        ({"q": "took>100"}, "fast"),
        ({"q": "status=200", "to": at(100)}, "Did you mean http.status?"),
        ({"q": "message=x"}, "Did you mean msg?"),
        ({"q": "job=logs OR none=1"}, "No message has a field none"),
        ({"q": "job=a job=b"}, "job=(a, b)"),
        ({"q": "-job:logs"}, "Try: -"),
        ({"q": "job!=a,b"}, "job!=(a, b)"),
        ({"from": at(10), "to": at(5)}, "ends before it starts"),
    ],
)
def test_a_likely_mistake_gets_its_hint(get, params, advice):
    assert advice in get("messages", **params)["hint"]


@pytest.mark.parametrize(
    "params",
    [
        {"q": "user=eve"},
        {"q": "service=cart"},
        {"q": "level>=error", "to": at(150)},
        {"q": "took>1 OR took=fast"},
        {"q": "took>1 job=logs"},
        {"q": "localhost:8080"},
        {"q": '"job:logs"'},
    ],
)
def test_a_query_that_misses_nothing_gets_no_hint(get, params):
    assert get("messages", **params).get("hint") is None


@pytest.mark.slow
def test_a_field_that_was_seen_outside_the_range_is_still_missing_in_it(get):
    assert "hint" not in get("messages", q="-user=bob")
    assert "No message has a field user" in get("messages", q="-user=bob", to=at(100))["hint"]
    assert "No message has a field user" in get("messages", q="-user=bob", **{"from": at(145)})["hint"]


def test_statistics_of_a_field_without_numbers_say_so(get):
    assert "has a number in the field took" in get("counts", q="login", of="took")["hint"]
