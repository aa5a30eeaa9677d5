"""A seeded property test: whatever happens to a journal, each kind of read equals that of a plain list."""

import pytest

from nodes.storage.log.dividing_scans import portions
from nodes.storage.value_types import ABOVE_ALL, SegmentLimits
from tests.support.selection.cases import quick_only
from tests.support.storage.model import NOW_MS, SIZES, Model


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_every_read_equals_that_of_a_list(seed):
    """With odd texts, mixed field types, overlapping segments, sets of runs and repeated records."""
    model = Model(seed, SIZES)
    await model.append_history()
    await model.compact()
    names = ["append", "back_date", "seal"] * 2 + ["repeat", "erase", "expire", "merge", "rewrite", "restart"]
    names += ["append_packed", "settle", "decide", "merge_all", "compact"]
    for _ in range(2):
        for name in model.rng.sample(names, len(names)):
            await model.do(name)
        await model.compare()
    assert (await model.journal.size()).sealed_messages
    assert model.sets


@pytest.mark.parametrize("names", quick_only([300], [300, 1_000]))
async def test_many_field_names_need_few_columns(names):
    """The rare ones share the overflow column, also after a merge."""
    model = Model(0, SegmentLimits())
    for half in (range(5), range(5, 10)):
        keys = range(names // 10)
        await model.commit([model.new_record(NOW_MS + n, **{f"f{n}_{k}": k for k in keys}) for n in half])
        await model.seal()
    await model.merge()
    await model.compare()

    (batch,) = await model.journal.engine.in_background(lambda log: list(next(portions(log, "", ABOVE_ALL)).batches))
    assert len(batch.columns) <= 100
    assert len(batch.names()) >= names
    assert [None] * 9 + ["7"] == batch.field("f9_7").to_pylist()
