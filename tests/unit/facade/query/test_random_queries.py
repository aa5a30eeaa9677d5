"""Random queries over random messages, recent and sealed, agree with a naive evaluator."""

import asyncio
import random
from collections import Counter

import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.protocol.search import Matcher
from facade.query import search_params
from tests.support.facades.random_queries import (
    random_query,
    random_sample,
    spelled,
)
from tests.support.nodes.journals import commit_own, opened, range_of


def all_answers(get, path, cursor, **params):
    """The messages or steps of all pages."""
    items, position = [], ""
    while True:
        answer = get(path, **params, **{cursor: position})
        items += answer[path]
        if not answer.get("more", position := answer["next"]):
            return items


async def fill(journal, messages, erased):
    """Seal two thirds of the messages, and erase one."""
    journal.maintenance.sealing = True
    for start in (0, 100, 200):
        await journal.commit([range_of(messages[start : start + 100], after=start)], None)
        if start < 200:
            await journal.engine.sealer.seal_all()
    await commit_own(journal, await journal.plan_erasure(erased))


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "queries"), [(1, 1), pytest.param(2, 8, marks=pytest.mark.slow)])
def test_every_kind_of_read_agrees_with_a_naive_evaluator(system, get, tmp_path, seed, queries):
    """Pages in both orders, positions, counts, field lists, and the filter of live streams."""
    rng = random.Random(seed)
    samples = [random_sample(rng) for _ in range(300)]
    messages = [Message(m.id, m.text, canonical(m.fields) if m.fields else "") for m in samples]
    with opened(tmp_path / "journal.sqlite") as journal:
        asyncio.run(fill(journal, messages, samples.pop(0).id))
        assert list(tmp_path.rglob("*.parquet"))
        asyncio.run(system.tables.journal.commit([range_of(messages)], None))  # gives the nodes their version vector
        for node in system.nodes.values():
            node.journal = journal
        for _ in range(queries):
            q, holds = random_query(rng)
            journal.scan_s, order = rng.choice((0.0, 60.0)), rng.choice(("asc", "desc"))
            matches = [sample for sample in samples if holds(sample)]
            expected = [sample.id for sample in matches]

            paged = all_answers(get, "messages", "after", q=q, order=order, limit=90)
            assert sorted(expected, reverse=order == "desc") == [message["id"] for message in paged], q
            assert expected == [message["id"] for message in all_answers(get, "messages", "position", q=q)], q
            assert expected == [m.id for m in filter(Matcher(search_params.search({"q": q})).matches, messages[1:])], q

            counted = Counter()
            for step in all_answers(get, "counts", "after", q=q, step="5m", by="@level"):
                groups = step["by"] | {"": step["messages"] - sum(step["by"].values())}
                counted.update({(step["time"], level): count for level, count in groups.items()})
            assert (
                Counter((ids.text_of_ms(ids.time_ms(m.id) // 300_000 * 300_000), m.level) for m in matches) == counted
            )

            journal.scan_s = 60.0
            listed = get("fields", q=q, top=100)["fields"]
            values = {(field["name"], top["value"]): top["messages"] for field in listed for top in field["values"]}
            assert Counter((name, spelled(value)) for m in matches for name, value in m.fields.items()) == values, q
