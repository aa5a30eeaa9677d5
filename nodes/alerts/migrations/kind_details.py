"""Keeps a rule for new kinds quiet while its evaluator and the logging node that answers it run different releases.

Release 0.10.0 knows kinds without their details. Its evaluator would take each known kind with a detail for a new one.
"""

from msgspec.structs import replace

from common.alerts.evaluator_protocol import MatchTally, Watch, Watched
from common.query.error_tracking import kind_details
from common.query.error_tracking.exception_dimensions import AFTER_DOUBTFUL_NAME, AROUND_QUOTE, BEFORE_SIGNATURE
from common.query.grouping.group_by_dimensions import RECORD_KEY


def as_asked(watch: Watch, result: Watched) -> Watched:
    """Say that the kinds in a result have their details, or remove these if the evaluator does not know of them."""
    if watch.by[-1:] != (RECORD_KEY,):
        return result
    if watch.knows_details:
        return replace(result, tallies=tuple(replace(tally, has_details=True) for tally in result.tallies))
    return replace(result, tallies=tuple(map(_without_details, result.tallies)))


def _without_details(tally: MatchTally) -> MatchTally:
    if not (tally.group and (whole_key := tally.group[-1])):
        return tally
    key, separator, quote = whole_key.partition(AROUND_QUOTE)
    halves = []
    for half in key.split(BEFORE_SIGNATURE):
        bare, details = kind_details.split(half)
        halves.append(bare + AFTER_DOUBTFUL_NAME if details.endswith(AFTER_DOUBTFUL_NAME) else bare)
    return replace(tally, group=(*tally.group[:-1], BEFORE_SIGNATURE.join(halves) + separator + quote))
