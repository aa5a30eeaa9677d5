"""Applies a whole search to a batch of messages: first its condition on the stored values, and then its stages.

In `status>=500 | extract "took <ms>ms" | where ms>100`, the condition is `status>=500`, and the rest are stages.
"""

import math
from collections.abc import Iterable
from functools import lru_cache

import pyarrow as pa

from common.protocol.search import Search
from common.query.conditions import condition_tree, required_substrings
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.labels.loki_labels import may_read_text
from common.query.protocol.search import CACHED_SEARCHES, condition_of, search_cost, staged_of, stages_of
from common.query.stages.where import Where
from nodes.query.evaluation import group_by_dimensions
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.batch_after_stages import StagedBatch
from nodes.query.evaluation.filters import FOLDED_SLICES, Evaluator
from nodes.query.resources.scan_time_limits import UNLIMITED_COST, ScanLimits
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex

# Work on an index has no time budget, so it is bounded instead.
MOST_WORDS = 200  # A search with more words uses no index. A term counts as at least one word.


def matching(batch: Batch, search: Search, limits: ScanLimits | None = None) -> pa.Array:
    """Whether the search finds each message, as booleans without nulls; raises OverrunError beyond the limits."""
    if isinstance(batch, StagedBatch):  # A staged batch is the result of this search, which the scan has already run.
        return batch.mask
    limits = limits or ScanLimits(math.inf)
    return staged(batch, search, limits).mask if stages_of(search) else meeting_condition(batch, search, limits)


def staged(batch: Batch, search: Search, limits: ScanLimits) -> StagedBatch:
    """A batch after the conditions and stages of a search; raises OverrunError beyond the limits."""
    return after_stages(batch, meeting_condition(batch, search, limits), search, limits.budget)


@hook
def meeting_condition(batch: Batch, search: Search, limits: ScanLimits) -> pa.Array:
    """Return a mask of the messages that meet a search's condition, without running its stages."""
    limits.start_batch(len(batch))

    # A costly search has many terms, so it pays to cache the case-folded texts from one term to the next.
    kept_slices = FOLDED_SLICES if search_cost(search) > UNLIMITED_COST else 0
    index = batch.index if uses_indexes(search) else None

    # Likewise, decoded texts are kept only if more than one term or stage will read them.
    evaluator = Evaluator(batch, index, limits.budget, kept_slices, keeps_texts=_text_readers(search) > 1)
    return evaluator.evaluate(bare_condition(search))


def after_stages(batch: Batch, mask: pa.Array, search: Search, budget: TimeBudget) -> StagedBatch:
    """Run a search's stages on the messages that `mask` selects, and return the batch as they leave it."""
    rows = BatchRows(batch, mask, budget, uses_index=False)
    for stage in stages_of(search):
        if len(rows):
            stage.apply(rows)
    return rows.batch


@lru_cache(maxsize=CACHED_SEARCHES)
def bare_condition(search: Search) -> condition_tree.Condition:
    """The condition before the stages, without each And around it that has only one operand."""
    condition = condition_of(search)
    while isinstance(condition, condition_tree.And) and len(condition.operands) == 1:
        [condition] = condition.operands
    return condition


def reads_texts(search: Search) -> bool:
    """True if a search reads the texts of messages, which are most of a segment."""
    return _text_readers(search) > 0


@hook
def may_match(_search: Search, _part: PartIndex, /) -> bool:
    """False if a search need not read a part of a file."""
    return True


@lru_cache(maxsize=CACHED_SEARCHES)
def uses_indexes(search: Search) -> bool:
    """False if a search has too many words to use indexes."""
    return _count_words(term for term, _ in condition_tree.terms(condition_of(search))) <= MOST_WORDS


@lru_cache(maxsize=CACHED_SEARCHES)
def index_cost(search: Search) -> int:
    """The work of `may_match`, in look-ups of one word. A term is tested once, however often it occurs."""
    if not uses_indexes(search):
        return 1
    return max(1, _count_words({term for term, _ in condition_tree.terms(condition_of(search))}))


def _count_words(terms: Iterable[condition_tree.Term]) -> int:
    return sum(
        max(1, len(list(required_substrings.required_by(term))))
        for term in terms
        if not isinstance(term, condition_tree.HasElement)
    )


@lru_cache(maxsize=CACHED_SEARCHES)
def _text_readers(search: Search) -> int:
    """Estimate how many terms and stages of a search read the texts. Callers only tell apart 0, 1 and more."""
    query = staged_of(search)

    # A test for a JSON number reads only fields. The terms of `where` stages are among `query.conditions`.
    tested = [
        term.subject
        for term, _ in condition_tree.terms(query.conditions)
        if not isinstance(term, condition_tree.IsNumber)
    ]
    read = [subject for stage in query.stages if not isinstance(stage, Where) for subject in stage.reads()]

    # A derived value such as `@pattern` needs the texts too, which makes the result at least 1.
    computed = group_by_dimensions.reads_texts([subject for subject in read if isinstance(subject, str)])
    return max(sum(map(may_read_text, tested + read)), computed)
