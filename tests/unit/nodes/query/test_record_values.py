"""`@record(status)` and its kin are the same at every door, with and without shortcuts, and indexes serve them."""

import os
from collections import Counter
from unittest.mock import patch

import pytest

from common.protocol.log_message import fields_of
from common.query.grouping.group_by_dimensions import RECORD_VALUES
from common.query.protocol.search import Matcher, encoded_search
from common.query.records.derived_record_values import value_of
from common.query.syntax.parser import parse
from nodes.query import shortcut_hooks
from nodes.query.evaluation import derived_record_values
from nodes.query.shortcuts.error_tracking import precompute_for_index
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.support.derived_values import EXAMPLES
from tests.support.nodes.shortcuts import HOUR_S, START_S, compare
from tests.support.nodes.stored_kinds import empty_log, seal_fields, stored_groups
from tests.unit.nodes.query.small_logs import message

SEEDS = range(int(os.environ.get("SHORTCUT_SEEDS", "2")))
ERRORS = "(level>=error OR @record(status) >= 500)"
TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
CHOICES = {
    "status": [200, 502, "503 Busy", "failed", 137, "\x1b[1m500\x1b[0m"],
    "res.statusCode": [200, 500],
    "code": [404, 550],
    "method": ["GET", "send"],
    "env": ["production", "staging", "", "Staging"],
    "collector.environment": ["test"],
    "release": ["shop@1.2", "my-shop", 7],
    "chart": ["shop"],
    "version": ["1.1", "2.4.0"],
    "user": ["-", "ann", 7],
    "user.id": [1, 2],
    "trace_id": [TRACE, TRACE.upper(), "0" * 32, "abc"],
    "traceparent": [f"00-{TRACE}-00f067aa0ba902b7-01", "none"],
    "path": ["/orders/7", "/orders/8?full=1", "/cart", "none"],
    "http.route": ["/orders/{id}"],
    "agent": ["curl/8", "Mozilla/5.0 CriOS/126 Safari/604", "-"],
    "level": ["info", "error"],
    "service": ["shop", "cart"],
}
SEARCHES = [
    ERRORS,
    f"@record(environment) = staging {ERRORS}",
    f"{ERRORS} -@record(environment) = prod*",
    f"{ERRORS} @record(release) = *",
    "@record(status) = *",
    "@record(status) = 5* OR @record(user) = ann",
    "-@record(status) < 500",
    "@record(status) = (404, 503)",
    "-@record(environment) = *",
    "@record(environment) = test",
    '@record(release) ~ "^[0-9]"',
    "@record(release) > 5",
    f'@record(trace) = "{TRACE}"',
    "@record(user) != 1",
    '@record(route) = "/orders/*"',
    "@record(browser) = chrome",
]
TABLES = [
    "stats count(), min(@time) by @record(kind), @record(environment), @record(release)",
    "stats count(@record(environment)), max(@time), count() if (@record(release) = *) by @service",
    "stats count(), count() if (@record(status) >= 500) by @record(environment)",
    "stats distinct(@record(user)), max(@record(status)), last(@record(trace)) by @record(status)",
    "fields @record(user), @record(status) | math @record(status) + 1 as next | sort next, @record(user) | limit 500",
]


def add(log, count):
    """Seal messages that have only some of the fields and values, so that the parts differ from each other."""
    chance = log.chance
    choices = {name: chance.sample(values, chance.randint(1, len(values))) for name, values in CHOICES.items()}
    shares = {name: chance.choice([0, 0, 0.02, 0.5, 1]) for name in CHOICES}
    messages = []
    for _ in range(count):
        fields = {name: chance.choice(values) for name, values in choices.items() if chance.random() < shares[name]}
        messages.append(message("request completed", ms=1_000 * START_S + chance.randrange(3_000 * HOUR_S), **fields))
    log.system.store(messages)
    return messages


def test_columns_have_the_values_of_single_records():
    records = [fields for _, fields, _ in EXAMPLES]
    batch = MessageBatch([message(**fields) for fields in records])
    for spelling in RECORD_VALUES:
        assert derived_record_values.column(batch, spelling).to_pylist() == [
            value_of(spelling, fields) for fields in records
        ]


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_every_door_agrees_with_a_live_stream(seed, monkeypatch):
    if seed % 2:  # Then the stored kinds have some fields only for errors, or not at all.
        monkeypatch.setattr(precompute_for_index, "OPTIONAL_GROUPS", 2)
    with empty_log(seed) as log:
        messages = []
        for _ in range(4):
            messages += add(log, 60)
            log.seal()
        messages += add(log, 20)

        for number, search in enumerate(SEARCHES):
            matches = list(filter(Matcher(encoded_search(parse(search))).matches, messages))
            spelling = log.chance.choice(RECORD_VALUES)
            expected = Counter(value_of(spelling, fields_of(match.fields)) for match in matches)
            for aggregates in ("count()", "count(), min(@time)"):  # Cubes answer the first, stored kinds the second.
                rows = log.ask("/v1/table", {"q": f"{search} | stats {aggregates} by {spelling}"})["rows"]
                assert {row[0]: row[1] for row in rows} == expected, (search, spelling)
            if (seed + number) % 2:
                compare(log.ask, "/v1/messages", {"q": search})
                compare(log.ask, "/v1/patterns", {"q": search, "by": "kind"})
            else:
                compare(log.ask, "/v1/counts", {"q": search, "step": "all", "by": spelling})
                compare(log.ask, "/v1/table", {"q": f"{search} | {TABLES[number % len(TABLES)]}"})
        for spelling in [*RECORD_VALUES][seed % 2 :: 2]:
            compare(log.ask, "/v1/fields", {"name": spelling})


def requests_of_two_environments():
    """Twenty kinds of lines in both environments, and one failed request in each."""
    words = [first + second for first in ("sa", "lo", "mi", "ke") for second in ("ved", "st", "pt", "nd", "rk")]
    request = {"req.method": "GET", "req.url": "/cart", "res.statusCode": 502}
    lines = [*((word, {}) for word in words), ("request completed", request)]
    return [
        message(text, ms=1_000 * START_S, service="shop", env=env, trace_id=f"{index + 1:032x}", **fields)
        for index, (text, fields) in enumerate(lines)
        for env in ("production", "staging")
    ]


def test_indexes_answer_errors_and_rule_out_parts(monkeypatch):
    monkeypatch.setattr(precompute_for_index, "OPTIONAL_GROUPS", 0)
    with empty_log() as log:
        log.system.store(requests_of_two_environments())
        log.seal()
        [groups] = stored_groups(log)
        assert set(groups.values["env"]) == {"production", "staging", True}

        shortcut_hooks.taken.clear()
        with patch.object(
            derived_record_values, "_derive_from_source", side_effect=AssertionError("a column was read")
        ):
            query = f"@record(environment) = staging {ERRORS} | stats count() by @record(kind), @record(environment)"
            assert log.ask("/v1/table", {"q": query})["rows"] == [["GET /cart 502", "staging", 1]]
            for search in ("@record(status) > 502", f'@record(trace) = "{TRACE}"', "@record(user) = *"):
                assert log.ask("/v1/table", {"q": f"{search} | stats count()"})["rows"] == [[0]]
        assert "kind_cells" in shortcut_hooks.taken


def counts_by_environment(log, search=""):
    """Ask for a time too, so that the stored kinds are tried."""
    rows = log.ask("/v1/table", {"q": f"{search} | stats count(), min(@time) by @record(environment)"})["rows"]
    return {environment: count for environment, count, _ in rows}


@pytest.mark.parametrize("other", [None, "production"], ids=["absent", "different"])
def test_a_field_that_the_stored_kinds_omit_counts_only_for_the_messages_that_have_it(monkeypatch, other):
    monkeypatch.setattr(precompute_for_index, "MOST_RECORD_FIELDS", 0)
    with empty_log() as log:
        groups = seal_fields(log, [{"env": "staging"}, {"env": "staging"}, {"env": other} if other else {}])
        assert "env" not in groups.values

        assert counts_by_environment(log) == {"staging": 2, other: 1}


def test_an_environment_that_is_stored_only_for_errors_is_still_found_in_other_messages(monkeypatch):
    monkeypatch.setattr(precompute_for_index, "OPTIONAL_GROUPS", 0)
    with empty_log() as log:
        groups = seal_fields(log, [{"env": "staging"}, {"env": "production"}, {"env": ""}])
        assert groups.values["env"] == [True]

        assert counts_by_environment(log) == {"staging": 1, "production": 1, None: 1}


def test_an_empty_environment_is_not_counted_where_the_stored_kinds_only_know_that_the_field_exists(monkeypatch):
    monkeypatch.setattr(precompute_for_index, "OPTIONAL_GROUPS", 0)
    with empty_log() as log:
        groups = seal_fields(log, [{"env": "staging"}, {"env": "production"}, {"env": ""}])
        assert groups.values["env"] == [True]

        [[count, _]] = log.ask("/v1/table", {"q": "| stats count(@record(environment)), min(@time)"})["rows"]

    assert count == 2


@pytest.mark.parametrize(
    ("search", "expected"),
    [
        ("rt>1 -@record(environment) = staging", {"production": 1}),
        ("-(@record(environment) = staging rt>1)", {"production": 2, "staging": 1}),
    ],
    ids=["beside", "within"],
)
def test_a_limit_on_a_duration_applies_together_with_a_negated_environment(search, expected):
    with empty_log() as log:
        assert seal_fields(log, [{"env": env, "rt": rt} for env in ("staging", "production") for rt in (1, 2)])

        assert counts_by_environment(log, search) == expected
