"""Rules get the same tallies from a few records, whether Python or Arrow matches them."""

import random

import pytest

from common.query.grouping.group_by_dimensions import RECORD_KEY
from nodes.query import shortcut_hooks
from tests.support.nodes import shortcuts, watched_queries
from tests.support.nodes.matching import watch_of
from tests.support.selection.cases import quick_only
from tests.unit.nodes.query.small_logs import NOW_MS, ORIGINS, Node, message

TEXTS = [*watched_queries.WORDS, *shortcuts.TEXTS, *shortcuts.LINES, "", "web-1  | WARN İstanbul"]
NAMES = ["host", "service", "level", "status", "n", "took", "note", "tags", "unit", "threefold.service", "K"]
NAMES += ["env", "user", "code", "release"]
VALUES = [
    *(0, 3, 50, 503, -1, 2.5, 503.0, 1e21, 1e-7, 2**70, True, False, "", "-", "503", " 503", "1.5s", "2KB", "error"),
    *("h1", "H1", "\x1b[1mh1\x1b[0m", "a\0\1b", "é" * 300, '["x",503]', "192.0.2.1", "sshd.service", "unknown_service"),
    *watched_queries.WORDS,
]
QUERIES = [
    *watched_queries.QUERIES,
    *shortcuts.SEARCHES,
    *("took>1s", "n>1KB", "host=192.0.2.0/24", "note=*", 'note=""', "n=true", "status=503", "-level=*", "@service=*"),
    *("K=*", "istanbul", "2.5", "@error(type)=TypeError", "status>=100 status<600", "threefold.service=h1"),
    *("@record(status) >= 500", "@record(environment) = h1", "-@record(user) = *", "@record(release) = 2.5"),
]
GROUPS = [(), ("host",), ("@service", "@host"), ("@level", "@topic"), ("n", "note"), ("msg",), ("@error(kind)",)]
GROUPS += [("@record(environment)", "@record(status)"), ("@record(user)", "@record(release)")]


def drawn(rng):
    fields = {name: rng.choice(VALUES) for name in rng.sample(NAMES, rng.randrange(6))}
    if rng.random() < 0.3:
        fields |= {
            "method": "GET",
            "path": rng.choice(["/cart/7?a=1", "/", 7]),
            "status": rng.choice([503, "404", 2.5]),
        }
    if rng.random() < 0.3:
        fields[rng.choice(["err", "error", "error.type"])] = rng.choice([*TEXTS, *VALUES])
    text = rng.choice(TEXTS).format(n=rng.randrange(4))
    return message(text, rng.choice(["", "audit"]), NOW_MS - rng.randrange(5_000), **fields)


async def match_both_ways(messages, watches):
    """Check that the results are equal, and return whether the shortcut was taken."""
    node = Node()
    await node.add(messages, ORIGINS[0])
    shortcut_hooks.taken.clear()
    with shortcuts.switched_off(shortcut_hooks.ALL):
        plain = await node.match(*watches)
    with shortcuts.switched_off():
        for watch, expected, result in zip(watches, plain, await node.match(*watches), strict=True):
            assert expected == result, watch
    return "few_records" in shortcut_hooks.taken


@pytest.mark.parametrize("seed", quick_only([0], range(5)))
async def test_the_tallies_equal_the_plain_ones(seed, monkeypatch):
    monkeypatch.setattr("nodes.query.shortcuts.few_records.LONGEST_S", 600)
    rng = random.Random(seed)
    choices = {"by": GROUPS, "step_ms": [0, 1_000], "groups": [2, 1_000], "needs_ids": [True, False]}
    watches = [watch_of(query, **{name: rng.choice(values) for name, values in choices.items()}) for query in QUERIES]
    watches.append(watch_of(by=("@service", RECORD_KEY)))

    assert await match_both_ways([drawn(rng) for _ in range(40)], watches)


@pytest.mark.parametrize("fields", ['{"K":1.50}', '{"K":null}', '{"\u212a":1}'])
async def test_irregular_fields_are_left_to_the_plain_engine(fields):
    assert not await match_both_ways([message()._replace(fields=fields)], [watch_of("K=*", by=("K",))])
