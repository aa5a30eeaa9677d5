"""Checks during a scan that its comparisons can read all values.

`took>5` silently misses a message with `took=fast`, because that value is *unreadable* as a number. A facade warns of
this with an example, for which it needs a second search. It skips that search if the scan reports that there is none.
"""

from collections import Counter
from collections.abc import Iterator

from common.protocol.requests_and_replies import BaseScan, Read
from common.query.conditions import condition_tree
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.hints.unparsable_values import lenient, unreadable_tests
from common.query.pipelines.pipeline_plans import on_messages
from common.query.protocol.search import staged_of
from common.query.protocol.summary_requests import Count
from common.query.protocol.tables import Tabulate, decoded_plan
from common.query.stages.extract import Extract
from common.query.stages.where import Where
from common.query.values.text_normalisation import composed
from nodes.query.evaluation import filters
from nodes.query.evaluation.batch_after_stages import StagedBatch
from nodes.query.reducers import query_hint_checks
from nodes.query.shortcut_hooks import shortcut_for
from nodes.query.shortcuts import pruning
from nodes.query.shortcuts.index_lookups import pruning_by_column_type
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex


@shortcut_for(query_hint_checks.for_readability)
def _check(request: BaseScan) -> query_hint_checks.AdviceCheck | None:
    check = ReadabilityCheck(request)
    return None if check.holds is None else check


class ReadabilityCheck(query_hint_checks.AdviceCheck):
    """Looks at the batches and the skipped parts of a scan, in any thread, until a value may be unreadable.

    Attributes:
        holds: all values that the request compares or sums up were readable so far; None if there are none.
    """

    def __init__(self, request: BaseScan) -> None:
        """Collect the comparisons of a request, and a test for the values that each cannot parse.

        `took>5` cannot read `took=fast`, for example. `holds` starts as True, or as False if this check cannot judge
        the request, or as None if the request compares nothing.
        """
        staged = staged_of(request.search)
        # Each pair has a term that finds unreadable values, and the full condition under which such a value counts.
        self._tests: set[tuple[condition_tree.Unreadable, condition_tree.Condition]] = set()
        for condition in _conditions(request):
            self._tests.update(unreadable_tests(condition).items())
        for stage in staged.stages:
            self._tests.update(stage.unreadable_tests().items())

        # These are the messages that the search may miss only because it cannot read one of their values. The lenient
        # form of a condition lets such values pass.
        has_unreadable_value = condition_tree.Or(tuple(unreadable_tests(staged.condition).values()))
        self._missed_as_unreadable = condition_tree.And((has_unreadable_value, lenient(staged.condition)))

        writes_by_field = Counter(name for stage in staged.stages for name in stage.writes())
        can_tell = (
            isinstance(request, Read | Count | Tabulate)
            and all(isinstance(stage, Extract | Where) for stage in staged.stages)
            and max(writes_by_field.values(), default=1) == 1  # otherwise a stage may replace an unreadable value
            and not any(
                isinstance(term, condition_tree.Unreadable) for term, _ in condition_tree.terms(staged.conditions)
            )
        )
        self.holds = can_tell if self._tests else None  # False makes the facade run its own search.

    def add_part(self, part: PartIndex) -> None:
        """Note a part that its index has ruled out, maybe because its values are unreadable."""
        if self.holds and pruning.may_match(self._missed_as_unreadable, part):
            self.holds = False

    def add(self, batch: Batch, budget: TimeBudget) -> None:
        """Note a batch, after the stages of the search."""
        if self.holds and any(_has_unreadable(batch, term, test, budget) for term, test in self._tests):
            self.holds = False


def _conditions(request: BaseScan) -> Iterator[condition_tree.Condition]:
    """Yield the conditions that a request applies to messages. A statistic counts as a comparison of its field."""
    staged = staged_of(request.search)
    yield from (staged.condition, *(condition for stage in staged.stages for condition in stage.conditions()))
    if isinstance(request, Count) and request.of:
        # The bound does not matter. Any comparison makes the check look for values that are not numbers.
        yield condition_tree.Compare(composed(request.of), ">", "0")
    if isinstance(request, Tabulate):
        for stage in on_messages(decoded_plan(request.plan).stages):
            yield from stage.conditions()


def _has_unreadable(
    batch: Batch, term: condition_tree.Unreadable, test: condition_tree.Condition, budget: TimeBudget
) -> bool:
    """Check whether a batch has a value that a comparison cannot parse, in a message where that matters.

    `term` finds such values, and `test` is the full condition under which one matters. A whole part without any is
    noted in its index, so that later scans can skip this check.
    """
    # Check the values that stages have extracted first, and then the stored ones.
    if isinstance(batch, StagedBatch):
        extracted = filters.Evaluator(batch.stored, None, budget, 0, fields=batch)
        if term.subject in batch.extracted and extracted.evaluate(test, batch.extracted[str(term.subject)]).true_count:
            return True
        batch = batch.stored
    if batch.index and not pruning.may_match(term, batch.index):
        return False
    evaluator = filters.Evaluator(batch, batch.index, budget, 0)
    if (unreadable := evaluator.evaluate(term)).true_count:
        return bool(evaluator.evaluate(test, unreadable).true_count)
    if batch.index and batch.is_whole_part:
        pruning_by_column_type.confirm_readable(term, batch.index)
    return False
