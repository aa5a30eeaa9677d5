"""Checks during a scan that its search misses no messages that the user probably meant to find.

For example, `service=shop` misses the messages that name their service in another field. That is an *omission*
(`common.query.hints.missed_match_hints`), about which the facade gives a hint. If the scan proves that there is none,
the facade need not make a second search.
"""

from functools import cache

from common.protocol.requests_and_replies import BaseScan, Read
from common.query.conditions import condition_tree
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.grouping.time_buckets import ALL_MS
from common.query.hints.missed_match_hints import Omission, omissions_of
from common.query.protocol.search import condition_of, encoded_search
from common.query.protocol.summary_requests import Count
from common.query.protocol.tables import Tabulate
from common.query.values.text_normalisation import folded
from nodes.query.evaluation import apply_search_to_batch, filters
from nodes.query.evaluation.time_buckets import Steps
from nodes.query.reducers import query_hint_checks
from nodes.query.shortcut_hooks import shortcut_for
from nodes.query.shortcuts import pruning
from nodes.query.shortcuts.index_lookups import service_and_host_fields
from nodes.query.shortcuts.index_lookups.precomputed_counts import CubeCounter
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import TEXT_COLUMN, PartIndex


@shortcut_for(query_hint_checks.for_omissions)
def _check(request: BaseScan) -> query_hint_checks.AdviceCheck | None:
    check = OmissionCheck(request)
    return None if check.holds is None else check


class OmissionCheck(query_hint_checks.AdviceCheck):
    """Checks the batches and the skipped parts of a scan until one may have an omission. Any thread may call it.

    Of a file it reads only the index, so it never makes a scan decode or fetch more.

    Attributes:
        holds: no term has missed a message so far that it was meant to find; None if nothing is checked.
    """

    def __init__(self, request: BaseScan) -> None:
        """List what the request's search may miss although the user probably meant it.

        An *omission* has a term, what it was meant to find, and perhaps a `pair`. For example, `user=eve` tests a
        field, and misses the messages that only have the pair `user=eve` in their text.
        """
        gets_hints = isinstance(request, Read | Count | Tabulate) and apply_search_to_batch.uses_indexes(request.search)
        self._omissions = omissions_of(condition_of(request.search)) if gets_hints else []
        self.holds = True if self._omissions else None
        self._counter_of = cache(_counter_of)

        # Most parts have no text with `name=`. That fact is cached, and rules out the pairs for every value.
        self._prefixes = {folded(f"{term.subject}=") for term, _, pair in self._omissions if pair}
        self._not_pairs = [omission for omission in self._omissions if not omission.pair]

    def add_part(self, part: PartIndex) -> None:
        """Check all messages of a part, by its index alone."""
        if not self.holds:
            return

        # A term such as `user=eve` may miss a message that has this pair only in its text. If no text of the part has
        # `user=`, only the other types of omission need checking.
        may_have_pairs = any(_may_have_prefix(prefix, part) for prefix in self._prefixes)
        for omission in self._omissions if may_have_pairs else self._not_pairs:
            if self._may_miss(omission, part):
                self.holds = False
                return

    def add(self, batch: Batch, budget: TimeBudget) -> None:
        """Check a batch of stored messages. Only unsealed ones are evaluated; for a file, its index must do."""
        if not self.holds:
            return
        batch = batch.as_stored()
        if batch.index:
            self.add_part(batch.index)
        # Only batches from files allow threads. This file has no index, and its rows must not be read just for a hint.
        elif batch.allows_threads:
            self.holds = False
        else:
            missed = condition_tree.Or(tuple(omission.missed for omission in self._omissions))
            if filters.Evaluator(batch, None, budget, 0).evaluate(missed).true_count:
                self.holds = False

    def _may_miss(self, omission: Omission, part: PartIndex) -> bool:
        """False if the index proves that the term misses no message of a part. The cheaper proofs come first."""
        term, meant, pair = omission
        # A term such as `service=shop` may have meant `@service`. It misses nothing if only that field names services
        # here.
        is_source = not pair and isinstance(meant, condition_tree.Term)
        if is_source and service_and_host_fields.is_named_by(str(term.subject), part):
            return False
        if not pruning.may_match(omission.missed, part):
            return False
        # The index may have a cube, a table of counts by field values, that counts the missed messages exactly.
        missed_counts = self._counter_of(omission).steps(part)
        if missed_counts is None:
            return True
        return bool(missed_counts)


def _may_have_prefix(prefix: str, part: PartIndex) -> bool:
    return not part.is_proven(f"no text has {prefix}", lambda: not part.may_contain(TEXT_COLUMN, prefix))


def _counter_of(omission: Omission) -> CubeCounter:
    """A counter of the messages that an omission's term misses, in one step for all time and without groups."""
    return CubeCounter(encoded_search(omission.missed), Steps(ALL_MS, "").at, ())
