"""Each shortcut gives the answers of the plain engine, on small random logs. Each needs a question that takes it.

`SHORTCUT_SEEDS=20` compares more logs than CI does.
"""

import asyncio
import os
import weakref
from collections import Counter
from itertools import cycle

import pytest

from common.analysis.changes import time_series_query_stages
from nodes.query import shortcut_hooks, shortcuts
from nodes.storage.value_types import ABOVE_ALL
from tests.support.nodes.shortcuts import (
    SEARCHES,
    START_S,
    compare,
    random_log,
    switched_off,
)
from tests.unit.nodes.query.small_logs import message

SEEDS = range(int(os.environ.get("SHORTCUT_SEEDS", "2")))

QUESTIONS = [
    *(("/v1/messages", {"q": q, "limit": 12, "order": order}) for q, order in zip(SEARCHES, cycle(["asc", "desc"]))),
    ("/v1/messages", {"q": SEARCHES[0], "order": "desc"}),
    ("/v1/messages", {"q": "level=error -service=cart -service=shop"}),
    ("/v1/counts", {"step": "1h"}),
    ("/v1/counts", {"step": "30m", "by": "@level", "q": "-service=shop"}),
    ("/v1/counts", {"step": "1h", "by": "@service", "q": "n>3 OR n<1"}),
    ("/v1/counts", {"step": "1h", "by": "service", "of": "took"}),
    ("/v1/counts", {"step": "7m", "q": 'took | extract "from <ip> port" | ip=*.1 OR ip=*.2'}),
    ("/v1/counts", {"step": "10m", "q": "disk"}),
    ("/v1/fields", {}),
    ("/v1/fields", {"q": "disk"}),
    ("/v1/fields", {"q": "47113"}),
    ("/v1/fields", {"q": '"47113"'}),
    ("/v1/patterns", {"q": "-full"}),
    ("/v1/table", {"q": time_series_query_stages.stages("service, level", 60 * 86_400_000, 0), "step": "60d"}),
    ("/v1/table", {"q": "level=error | stats max(@time) by @record(kind)"}),
    ("/v1/table", {"q": "| stats count(), count() if (level=error) by service", "step": "1h"}),
    ("/v1/table", {"q": "| stats p50(took), first(n), distinct(n) by service"}),
    ("/v1/table", {"q": "| stats count(), p50(took), sum(n) by service"}),
    ("/v1/table", {"q": "| stats count(), stddev(n), sum(took), last(n) by ref"}),
    ("/v1/table", {"q": "n>2 | stats avg(n), max(absent) by @level, @service"}),
    ("/v1/table", {"q": "| stats count() by @error(kind), @error(message), @record(kind)"}),
    ("/v1/table", {"q": '| extract "from <ip> port" | stats count() by ip'}),
    ("/v1/table", {"q": "service=* | sort -n | limit 4 | fields n, msg"}),
    ("/v1/table", {"q": "took=* | sort n | limit 1 | fields n"}),
    ("/v1/table", {"q": "| fields n, service | sort n | limit 3"}),
    ("/v1/table", {"q": "| sort n, -@time | limit 2 | fields n, @time"}),  # The newest rows win a tie.
    ("/v1/table", {"q": "n>=3 | sort n, -@time | limit 2 | fields n, @time"}),
    ("/loki/api/v1/query_range", {"query": 'sum by (app, zone) (count_over_time({app=~".+"}[30m]))'}),
    ("/loki/api/v1/query_range", {"query": 'sum by (service_name) (bytes_over_time({app=~".+"}[30m]))'}),
    ("/loki/api/v1/query_range", {"query": '{app="web"} |= "paid" != "/3" | json | took!=2'}),
]


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_no_shortcut_changes_an_answer_when_it_is_repeated_or_after_removals(seed):
    questions = QUESTIONS[seed % 2 :: 2]
    with random_log(seed) as log:
        log.fill()
        for question in questions:
            assert compare(log.ask, *question) == log.ask(*question), f"{question} is wrong when it is asked again"

        log.erase(log.stored[-10])
        log.expire(minutes=5)
        log.add(10, hour=0)  # late records
        log.seal()
        if seed % 2:
            log.merge()
        for question in questions:
            compare(log.ask, *question, log.chance.choice([(-30, 240), (30, 150), (0, 90)]))
        position = compare(log.watch)[0].next
        log.add(3, hour=2)
        compare(log.watch, position)


def test_a_word_finds_no_piece_of_a_number_or_a_boolean():
    values = [True, False, 1e30, -2.5, "true false 1e+30 -2.5 cart"]
    with random_log(0) as log:
        log.system.store([message("x", ms=1_000 * START_S, value=value) for value in values])
        log.seal()
        for word in ("RUE", "als", "e+3", "-2.", "cart"):
            assert 1 == len(compare(log.ask, "/v1/messages", {"q": f'"{word}"'})["messages"]), word


def test_the_indexes_of_a_snapshot_are_freed_without_the_garbage_collector():
    def first_index(snapshot):
        segment = next(snapshot.overlapping("", ABOVE_ALL))
        return weakref.ref(snapshot.reader(segment).indexes[0])

    with random_log(0) as log:
        log.add(5, hour=0)
        log.seal()
        index = asyncio.run(log.journal.engine.in_background(first_index))
        assert index() is None


@pytest.mark.slow
def test_each_shortcut_is_taken_and_relies_on_no_other():
    """A shortcut runs alone for the first question that takes it, and then for every fourth one."""
    uses = Counter()
    with random_log(0) as log:
        log.fill()
        for question in QUESTIONS:
            shortcut_hooks.taken.clear()
            plain = compare(log.ask, *question)
            for name in list(shortcut_hooks.taken):
                uses[name] += 1
                if uses[name] % 4 == 1:
                    with switched_off(*set(shortcuts.NAMES) - {name}):
                        assert log.ask(*question) == plain, (question, name)
        position = compare(log.watch)[0].next
        log.add(3, hour=2)
        compare(log.watch, position)

    untaken = set(shortcuts.NAMES) - set(uses) - set(shortcut_hooks.taken)
    assert not untaken, f"no question takes {untaken}; add one to QUESTIONS, or lower a threshold in SMALL_INPUTS"
