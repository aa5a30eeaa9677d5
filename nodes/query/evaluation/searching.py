"""Applies a whole search to a batch: its condition on the stored messages, and then its stages."""

import math
from functools import lru_cache

import pyarrow as pa

from common.protocol.search import Search, condition_of, search_cost, staged_of, stages_of
from common.query import tree
from common.query.cost import TimeBudget
from common.query.labels import may_read_text
from common.query.stages.where import Where
from nodes.query.evaluation import dimensions
from nodes.query.evaluation.filters import FOLDED_SLICES, Evaluator
from nodes.query.evaluation.rows import BatchRows
from nodes.query.evaluation.staged import StagedBatch
from nodes.query.resources.limits import UNLIMITED_COST, ScanLimits
from nodes.query.shortcuts import pruning
from nodes.storage.batch import Batch


def matching(batch: Batch, search: Search, limits: ScanLimits | None = None) -> pa.Array:
    """Whether the search finds each message, as booleans without nulls; raises OverrunError beyond the limits."""
    if isinstance(batch, StagedBatch):  # the scan has searched it
        return batch.mask
    limits = limits or ScanLimits(math.inf)
    return staged(batch, search, limits).mask if stages_of(search) else _matching_stored(batch, search, limits)


def staged(batch: Batch, search: Search, limits: ScanLimits) -> StagedBatch:
    """A batch after the conditions and stages of a search; raises OverrunError beyond the limits."""
    return after_stages(batch, _matching_stored(batch, search, limits), search, limits.budget)


def after_stages(batch: Batch, mask: pa.Array, search: Search, budget: TimeBudget) -> StagedBatch:
    """Like `staged`, given the messages that meet the conditions before the stages."""
    rows = BatchRows(batch, mask, budget, uses_index=False)
    for stage in stages_of(search):
        if len(rows):
            stage.apply(rows)
    return rows.batch


def reads_texts(search: Search) -> bool:
    """True if a search reads the texts of messages, which are most of a segment."""
    return _text_readers(search) > 0


@lru_cache(maxsize=256)
def required_fields(search: Search) -> list[str]:
    """The fields that each match has."""
    return sorted(_required_by(condition_of(search)))


def _required_by(condition: tree.Condition) -> set[str]:
    match condition:
        case tree.And(operands):
            return set().union(*map(_required_by, operands))
        case tree.Or(operands):
            return set.intersection(*map(_required_by, operands)) if operands else set()
        case tree.Not():
            return set()
    return {condition.subject} if isinstance(condition.subject, str) else set()


def _matching_stored(batch: Batch, search: Search, limits: ScanLimits) -> pa.Array:
    limits.start_batch(len(batch))
    kept_slices = FOLDED_SLICES if search_cost(search) > UNLIMITED_COST else 0
    index = batch.index if pruning.uses_indexes(search) else None
    evaluator = Evaluator(batch, index, limits.budget, kept_slices, keeps_texts=_text_readers(search) > 1)
    return evaluator.evaluate(condition_of(search))


@lru_cache(maxsize=256)
def _text_readers(search: Search) -> int:
    """How many terms and stages of a search read the texts."""
    query = staged_of(search)
    tested = [term.subject for term, _ in tree.terms(query.conditions) if not isinstance(term, tree.IsNumber)]
    read = [subject for stage in query.stages if not isinstance(stage, Where) for subject in stage.reads()]
    computed = dimensions.reads_texts([subject for subject in read if isinstance(subject, str)])
    return max(sum(map(may_read_text, tested + read)), computed)
