"""Takes the kind of each row from the stored kinds (`kinds`), whatever the search is.

The groups also tell which texts have a duration, so the patterns of Changes read no others.
"""

import functools
from collections.abc import Callable
from typing import cast

import pyarrow as pa
import pyarrow.compute as pc

from common.query import tree
from common.query.arrow.columns import constant
from common.query.dimensions import RECORD_KEY
from common.query.kinds import keys
from common.query.schema import column_name
from common.query.stages.extract import FirstMatch
from common.query.tree import Builtin
from nodes.query.evaluation import record_kinds
from nodes.query.evaluation.filters import Evaluator
from nodes.query.evaluation.rows import BatchRows
from nodes.query.hooks import once_per_object, shortcut_for
from nodes.query.shortcuts.extract_shapes import matches_among
from nodes.query.shortcuts.kinds import layout
from nodes.query.shortcuts.kinds.selection import GroupReader, GroupTests, NotStoredError
from nodes.storage.batch import Batch


@shortcut_for(record_kinds.of_batch)
def _kinds(batch: Batch, mask: pa.Array, spell: Callable[[str], str] = keys.spelled) -> pa.Array | None:
    stored = batch.as_stored()
    if not (stored.index and stored.file_rows and (groups := layout.read_groups(stored.index))):
        return None
    used = layout.read_codes(stored.index, groups, stored.file_rows).filter(mask).dictionary_encode()
    all_keys = cast("list[str]", groups.values[RECORD_KEY])
    kinds = pa.array([spell(all_keys[code]) for code in used.dictionary.to_pylist()], pa.string())
    return kinds.dictionary_encode().take(used.indices)


@shortcut_for(BatchRows.compute_from_text)
def _durations(rows: BatchRows, function: object) -> pa.Array | None:
    stored = rows.batch.stored
    if not (isinstance(function, FirstMatch) and (place := layout.place_of(function.stage))):
        return None
    if not (stored.index and stored.file_rows and (groups := layout.read_groups(stored.index))):
        return None
    if place.field not in groups.values or rows.batch.written_field(column_name(Builtin.TEXT)):
        return None
    fits = pa.array([value is not None for value in groups.values[place.field]], pa.bool_())
    wanted = pc.and_(rows.batch.mask, fits.take(layout.read_codes(stored.index, groups, stored.file_rows)))
    return matches_among(rows, function, wanted)


@shortcut_for(Evaluator.evaluate)
def _by_group(evaluator: Evaluator, condition: tree.Condition, wanted: pa.Array | None = None) -> pa.Array | None:
    """Test a condition on kinds once for each group. Of an And, the other terms are tested on the rows that remain."""
    batch = evaluator.batch
    if not (batch.index and batch.file_rows and (divided := _divided(condition))):
        return None
    if not (groups := layout.read_groups(batch.index)):
        return None
    on_groups, others = divided
    try:
        results = GroupReader(batch.index, groups, _tests_of(evaluator)).meeting(on_groups)
    except NotStoredError:
        return None
    if not any(results):
        return constant(len(batch), value=False)
    mask = pa.array(results, pa.bool_()).take(layout.read_codes(batch.index, groups, batch.file_rows))
    return pc.and_(mask, evaluator.evaluate(others, mask if wanted is None else pc.and_(mask, wanted)))


@functools.lru_cache(maxsize=256)
def _divided(condition: tree.Condition) -> tuple[tree.And, tree.And] | None:
    """The operands that test only kinds and services, and the others; None unless the former test a kind."""
    operands = condition.operands if isinstance(condition, tree.And) else (condition,)
    subjects = {Builtin.RECORD_KIND, Builtin.SERVICE}
    on_groups = tree.And(tuple(operand for operand in operands if subjects.issuperset(tree.subjects(operand))))
    if Builtin.RECORD_KIND not in tree.subjects(on_groups):
        return None
    return on_groups, tree.And(tuple(operand for operand in operands if operand not in on_groups.operands))


@once_per_object
def _tests_of(_evaluator: Evaluator) -> GroupTests:
    return GroupTests()
