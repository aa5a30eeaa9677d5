"""Turns the summary of a step of `GET /v1/counts` into its groups, their statistics and the rest."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from common import ids
from common.protocol.summaries import SentSummary
from common.query.dimensions import PATTERN, VALUE_CHARACTERS, characters_of, key_of, values_of
from common.query.reducers.summaries import REST, Summary
from common.query.reducers.templates import Paced
from facade.api.schema import Bin, CountedGroup, CountedRest, CountedStep


class Listing(NamedTuple):
    """How a client wants the groups of each step.

    Attributes:
        form: the parameter that names the groups, "by" or "group"; "" for none.
        dimensions: those in the keys of the summaries; none if the keys are plain values.
        top: limit on the groups.
        percentiles: as they were given; none without statistics.
    """

    form: str
    dimensions: Sequence[str]
    top: int
    percentiles: Sequence[str]

    @property
    def merges(self) -> bool:
        """True if the steps must pass `merge_similar`."""
        return PATTERN in self.dimensions

    @property
    def unlisted(self) -> tuple[str, ...]:
        """The keys that form no group. With `by`, those are an absent and an empty value, as for a field."""
        return (key_of([None]), key_of([""])) if self.form == "by" and self.dimensions else ()


def merge_similar(
    summaries: Collection[Summary],
    dimensions: Sequence[str],
    patterns_of: Callable[[set[str]], Mapping[str, str]],
    paced: Paced,
) -> None:
    """Replace the forms in the groups of all steps by their patterns."""
    values = {key: values_of(key) for summary in summaries for key in paced(summary.values.counts)}
    places = [place for place, name in enumerate(dimensions) if name == PATTERN]
    patterns = patterns_of({group[places[0]] or "" for group in values.values()})
    keys = {
        key: key_of(patterns[value or ""] if place in places else value for place, value in enumerate(group))
        for key, group in paced(values.items())
    }
    for summary in paced(summaries):
        summary.values.is_approximate |= summary.values.has_more  # a dropped value may belong to a listed group
        summary.rename(keys)


def step_of(listing: Listing, begin_ms: int, summary: Summary, *, is_partial: bool = False) -> CountedStep:
    """A step as clients get it; `is_partial` means that other responses have more of it. Consumes the summary."""
    summary.drop(listing.unlisted)
    summary.keep(listing.top)
    tally = summary.values
    statistics = {key: numbers.statistics(listing.percentiles) for key, numbers in summary.numbers.items()}
    inexact = {name for numbers in summary.numbers.values() for name in numbers.approximate(listing.percentiles)}
    values: dict[str, list[str | None]] = {key: values_of(key) if listing.dimensions else [key] for key in tally.counts}
    lengths = [characters_of(name) for name in listing.dimensions] or [VALUE_CHARACTERS]
    is_truncated = any(
        len(value or "") == length for group in values.values() for value, length in zip(group, lengths, strict=True)
    )
    step = CountedStep(
        ids.text_of_ms(begin_ms),
        summary.messages,
        more_values=tally.has_more or UNSET,
        approximate=tally.is_approximate or is_truncated or (is_partial and tally.has_more) or UNSET,
        approximate_percentiles=any(numbers.is_sketched for numbers in summary.numbers.values()) or UNSET,
        approximate_stats=[name for name in statistics.get("", ()) if name in inexact] or UNSET,
        stats=statistics.get("", UNSET),
        rest=_rest(summary, statistics) if listing.form else UNSET,
        distribution=[Bin(*members) for members in summary.histogram.to_bins()] if summary.histogram else UNSET,
    )
    if listing.form == "group":
        groups = [CountedGroup(values[key], count, statistics.get(key, UNSET)) for key, count in tally.counts.items()]
        return replace(step, groups=groups)
    if listing.form == "by":
        names = {key: str(value) for key, (value,) in values.items()}
        stats_by = {name: statistics[key] for key, name in names.items() if key in statistics}
        by = {name: tally.counts[key] for key, name in names.items()}
        return replace(step, by=by, stats_by=stats_by if listing.percentiles else UNSET)
    return step


def plain_step_of(listing: Listing, begin_ms: int, sent: SentSummary) -> CountedStep | None:
    """A quick `step_of` for a whole step that only lists all values of a field; None for any other."""
    if listing.dimensions or listing.percentiles or sent.has_more or len(sent.values) > listing.top:
        return None
    by = dict(sent.values)
    is_approximate = sent.is_approximate or VALUE_CHARACTERS in map(len, by)
    return CountedStep(ids.text_of_ms(begin_ms), sent.messages, by, approximate=is_approximate or UNSET)


def _rest(summary: Summary, statistics: Mapping[str, dict[str, float]]) -> CountedRest | UnsetType:
    """The messages in no listed group."""
    messages = summary.messages - summary.values.counts.total()
    if not (messages and (summary.values.has_more or statistics)):
        return UNSET
    return CountedRest(messages, statistics.get(REST, UNSET))
