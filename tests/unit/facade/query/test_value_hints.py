"""Hints about values that cannot be read."""

import asyncio
import random

import pytest

from nodes.storage.value_types import SegmentLimits
from tests.unit.facade.query.conftest import BEGIN_MS


@pytest.fixture
def get_values(shared_get):
    values = [("a", 700), ("a", " 800 "), ("b", "250ms"), ("b", 900), ("c", "10.0.0.1"), ("c", "\x9b"), ("d", [1, 2])]
    return shared_get([{"_msg": f"took {value}", "app": app, "v": value} for app, value in values])


@pytest.mark.parametrize(
    ("q", "example"),
    [
        *(("app=b v>100", '"250ms"'), ("app=b -v>100", "v>1s"), ("app=b v<1s", '"900"')),
        *(('app=b | extract "took <t>" | t>100', '"250ms"'), ("app=c v=10.0.0.0/8", r'"\u009b"')),
        *(("app=a v>100", ""), ("app=b (v>100 OR v>1s)", ""), ("app=b v>100 v!=250ms", ""), ("v=1 v=2", "")),
    ],
)
def test_an_unreadable_value_is_named_beside_the_matches_unless_the_query_leaves_it_out(get_values, q, example):
    for route in ("messages", "counts"):
        answer = get_values(route, q=q)
        assert answer[route]
        assert example in answer["hint"] if example else "hint" not in answer


@pytest.mark.slow
def test_the_page_that_passes_an_unreadable_value_has_the_hint(get_values):
    first = get_values("messages", q="v>100 app~a|b", limit=2)

    assert "hint" not in first
    assert "250ms" in get_values("messages", q="v>100 app~a|b", limit=1, after=first["next"])["hint"]
    assert "250ms" in get_values("messages", q="v>100 app~a|b", limit=2, order="desc")["hint"]


def test_a_sum_ignores_blanks_and_names_what_it_leaves_out(get_values):
    answer = get_values("counts", q="app=a OR app=b", of="v", step="all")

    assert answer["counts"][0]["stats"]["sum"] == 2_400
    assert "250ms" in answer["hint"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "q",
    [
        "app=b v>100 | stats count()",
        "app=b | stats count() if (v>100) as n",
        "app=b | math 1 as k | where k>0 v>100 | stats count()",
        "app=b | stats count() by v | stats count() if (v>100)",
        "| stats count() by app, v | where app=b v>100 | stats count()",
    ],
)
def test_a_table_names_an_unreadable_value(get_values, q):
    answer = get_values("table", q=q)

    assert answer["rows"] == [[1]]
    assert "250ms" in answer["hint"]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 3, 4, 5, 8, 9, 11])
@pytest.mark.shortcuts
def test_one_unreadable_value_is_named_in_any_tier_and_readable_ones_need_no_second_search(system, store, get, seed):
    chance, journal = random.Random(seed), system.tables.journal
    spell, bound = [(int, "9000"), (" {} ".format, "0"), ("{}ms".format, "9s")][seed % 3]
    journal.maintenance.sealing = True
    for tier, indexed_rows in enumerate([10**6, 1, None]):
        values = [
            spell(number % chance.choice([3, 2_000][: 1 + seed % 2])) for number in range(2_400 if tier == 1 else 9)
        ]
        if tier == seed // 3:
            values[chance.randrange(len(values))] = "n/a"
        store([{"_msg": f"took {value}", "v": value} for value in values], begin_ms=BEGIN_MS + tier * 60_000)
        if indexed_rows:
            journal.engine.sizes = SegmentLimits(indexed_rows=indexed_rows)
            asyncio.run(journal.engine.sealer.seal_all())
    asked = [("table", {"q": f"| stats count() if (v>{bound})"})]
    for q in (f"v>{bound}", f'| extract "took <t>" | t>{bound}'):
        asked += [("counts", {"q": q, "step": "all"}), ("table", {"q": f"{q} | stats count()"})]
    if bound != "9s":
        asked += [("counts", {"of": "v"}), ("counts", {"q": '| extract "took <t>"', "of": "t"})]

    for route, parameters in asked:
        for _ in range(2):  # the second time, indexes remember what was readable
            attempts = len(system.attempts())
            assert ("n/a" in get(route, **parameters).get("hint", "")) == (seed < 9), parameters
        assert seed < 9 or route == "table" or len(system.attempts()) == attempts + 1
