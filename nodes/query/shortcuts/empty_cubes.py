"""Lets a search skip a part of a file if the precomputed counts in its index (a *cube*) show that nothing matches.

`pruning` tests each term alone. A cube also knows which values occur together, as `status>=500 level=info` needs.
"""

from common.query.conditions import condition_tree
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.search import condition_of
from nodes.query.evaluation.time_buckets import Steps
from nodes.query.reducers.search_pages import PageReducer
from nodes.query.shortcut_hooks import once_per_object, shortcut_for
from nodes.query.shortcuts.index_lookups.precomputed_counts import CubeCounter
from nodes.storage.search_index_exports import PartIndex


@shortcut_for(PageReducer.may_match)
def _skip_part(reducer: PageReducer, part: PartIndex) -> bool | None:
    counter = _counter_of(reducer)
    return False if counter and counter.steps(part) == [] else None


@once_per_object
def _counter_of(reducer: PageReducer) -> CubeCounter | None:
    """None unless the search tests several subjects. For one, its list of values tells as much as a cube."""
    search = reducer.request.search
    subjects = set(condition_tree.subjects(condition_of(search)))
    return CubeCounter(search, Steps(ALL_MS, "").at, ()) if len(subjects) > 1 else None
