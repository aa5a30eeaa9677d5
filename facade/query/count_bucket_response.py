"""Converts the internal `Summary` of one time step of `GET /v1/counts` into the step of the JSON response.

That means choosing the groups to list, computing their statistics, and adding up the remaining messages as `rest`.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from common import ids
from common.query.grouping.group_by_dimensions import PATTERN, VALUE_CHARACTERS, characters_of, key_of, values_of
from common.query.protocol.partial_count_encoding import SentSummary
from common.query.reducers.counts_by_value import REST, Summary
from common.query.reducers.message_templates import Paced
from facade.query.schema import Bin, CountedGroup, CountedRest, CountedStep


class Listing(NamedTuple):
    """How a client wants the groups of each step.

    Attributes:
        form: the parameter that names the groups, "by" or "group"; "" for none.
        dimensions: the dimensions whose values are encoded in each key of a summary; empty if a key is a plain value.
        top: the most groups that a step lists.
        percentiles: the percentages as the client wrote them, such as "99.9"; empty if it wants no statistics.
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
    """Merge the groups whose texts belong to the same pattern, in all steps. This changes the summaries in place.

    For the dimension @pattern, the nodes group by the *form* of a text (the text with its numbers and ids masked),
    which is finer than a pattern. `patterns_of` maps forms to their patterns. `paced` lets other requests run
    meanwhile.
    """
    # A group's key encodes its values, one for each dimension. Collect the forms, and look up their patterns.
    values_by_key = {key: values_of(key) for summary in summaries for key in paced(summary.values.counts)}
    pattern_indexes = [index for index, name in enumerate(dimensions) if name == PATTERN]
    forms = {values[pattern_indexes[0]] or "" for values in values_by_key.values()}
    pattern_by_form = patterns_of(forms)

    # Map each key to one with the pattern in place of the form. Groups that get the same new key are merged.
    new_keys = {}
    for key, values in paced(values_by_key.items()):
        new_keys[key] = key_of(
            pattern_by_form[value or ""] if index in pattern_indexes else value for index, value in enumerate(values)
        )
    for summary in paced(summaries):
        # A node has dropped rare forms, and one of them may belong to a listed pattern, whose count is then too low.
        if summary.values.has_more:
            summary.values.is_approximate = True
        summary.rename(new_keys)


def step_of(listing: Listing, begin_ms: int, summary: Summary, *, is_partial: bool = False) -> CountedStep:
    """Build one step of the response, with its top groups, statistics and accuracy flags. This modifies `summary`.

    `begin_ms` is the start of the step. `is_partial` means that another response has the rest of this step.
    """
    # Keep the `top` groups. `unlisted` are the keys of a missing or an empty value, which form no group with `by`.
    summary.drop(listing.unlisted)
    summary.keep(listing.top)
    tally = summary.values

    # There are statistics under the key of each group, under "" for the whole step, and under REST for the rest.
    statistics = {key: numbers.statistics(listing.percentiles) for key, numbers in summary.numbers.items()}
    inexact = {name for numbers in summary.numbers.values() for name in numbers.approximate(listing.percentiles)}
    inexact_statistics = [name for name in statistics.get("", ()) if name in inexact]
    has_sketches = any(numbers.is_sketched for numbers in summary.numbers.values())

    # A group's key is its plain value, or with `dimensions` it encodes one value for each of them.
    values_by_key: dict[str, list[str | None]]
    if listing.dimensions:
        values_by_key = {key: values_of(key) for key in tally.counts}
        length_limits = [characters_of(name) for name in listing.dimensions]
    else:
        values_by_key = {key: [key] for key in tally.counts}
        length_limits = [VALUE_CHARACTERS]
    # A value that is as long as the limit may have been truncated, so its group may stand for several values.
    is_truncated = any(
        len(value or "") == limit
        for values in values_by_key.values()
        for value, limit in zip(values, length_limits, strict=True)
    )
    # A client adds up the parts of a step, and a value that is listed in one part may be left out of another.
    is_approximate = tally.is_approximate or is_truncated or (is_partial and tally.has_more)

    # `or UNSET` leaves a false or empty value out of the JSON.
    step = CountedStep(
        ids.text_of_ms(begin_ms),
        summary.messages,
        more_values=tally.has_more or UNSET,
        approximate=is_approximate or UNSET,
        approximate_percentiles=has_sketches or UNSET,
        approximate_stats=inexact_statistics or UNSET,
        stats=statistics.get("", UNSET),
        rest=_rest(summary, statistics) if listing.form else UNSET,
        distribution=[Bin(*members) for members in summary.histogram.to_bins()] if summary.histogram else UNSET,
    )

    # Add the groups in the form that the request has asked for: a list for `group`, or a map by value for `by`.
    if listing.form == "group":
        groups = [
            CountedGroup(values_by_key[key], count, statistics.get(key, UNSET)) for key, count in tally.counts.items()
        ]
        return replace(step, groups=groups)
    if listing.form == "by":
        names = {key: str(value) for key, (value,) in values_by_key.items()}
        by = {name: tally.counts[key] for key, name in names.items()}
        if not listing.percentiles:
            return replace(step, by=by)
        stats_by = {name: statistics[key] for key, name in names.items() if key in statistics}
        return replace(step, by=by, stats_by=stats_by)
    return step


def plain_step_of(listing: Listing, begin_ms: int, sent: SentSummary) -> CountedStep | None:
    """Convert a node's summary of a complete step directly, if it is simple enough to skip `step_of`; else None.

    Simple means grouped by a plain field, without statistics, and with no values left out.
    """
    if listing.dimensions or listing.percentiles or sent.has_more or len(sent.values) > listing.top:
        return None
    by = dict(sent.values)

    # A value that is as long as the limit may have been truncated, so its group may stand for several values.
    is_approximate = sent.is_approximate or VALUE_CHARACTERS in map(len, by)
    return CountedStep(ids.text_of_ms(begin_ms), sent.messages, by, approximate=is_approximate or UNSET)


def _rest(summary: Summary, statistics: Mapping[str, dict[str, float]]) -> CountedRest | UnsetType:
    """Return the count and the statistics of the messages that are in no listed group.

    Return UNSET, which omits `rest` from the response, if there are no such messages, or if no group was left out and
    no statistics were asked for.
    """
    messages = summary.messages - summary.values.counts.total()
    if not (messages and (summary.values.has_more or statistics)):
        return UNSET
    return CountedRest(messages, statistics.get(REST, UNSET))
