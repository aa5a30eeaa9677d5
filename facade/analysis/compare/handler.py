"""`GET /v1/compare`: the field values and patterns that are over-represented in a selection.

The *matches* are the messages in the time range that the search selects. They are compared with the *others*, the
remaining messages of the range, and with the time before the range. `facade.analysis.compare` does the statistics.
"""

from typing import Annotated, Literal, NamedTuple

import falcon
import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from common import ids
from common.client.progress_deadlines import LONGEST_QUESTION_S
from common.errors import OverloadError, RequestError
from common.formats.lines.catalog import FormatCatalog
from common.protocol.requests_and_replies import Page, Read
from common.telemetry.metrics import Timing
from facade.analysis.compare import cluster_queries
from facade.analysis.compare import findings_to_query_terms as terms
from facade.analysis.compare.cluster_queries import ClusterSource, Period
from facade.analysis.compare.onset import healthy_until
from facade.analysis.compare.ranking import Candidate, Ranking
from facade.analysis.compare.significance import MIN_MATCHES, MIN_ODDS_RATIO, Against, Model, SamplingRates
from facade.analysis.compare.statistics import THREE_SIGMA, MatchCounts, excess_score
from facade.api import query_string
from facade.client.client import Client
from facade.query import search_params
from facade.query.advisor import query_checks, suggestions
from facade.query.advisor.findings import members_of
from facade.query.advisor.query_checks import SearchOutcome
from facade.query.client.parallel_scans import DividedScan
from facade.query.handler_dependencies import QueryServices
from facade.query.schema import Advised

OWN_PARAMETERS = ("against", "top", "by", "bookkeeping")
PARAMETERS = (*OWN_PARAMETERS, "from", "to", *search_params.SEARCH)
TOP = 10  # A response has at most this many findings by default.
EARLIER_LENGTHS = 3  # The time before is this many times as long as the range. A longer one adds little certainty.
MIN_EARLIER_MS = 600_000
ONSET_LENGTHS = 4  # The beginning of a rise is looked for this many times as far back as the time before reaches.
ONSET_STEPS = 240  # That search divides the time into this many steps.
NOTED_GAP = 0.25  # A note explains the gap between the two periods if it is at least this share of the range.
DEFAULT_RANGE_MS = 3_600_000  # Without a query and a start, the range is the newest quarter of the log, up to this.
MIN_EARLIER = 20  # The time before is used only if it has this many messages; after a steep rise, this many matches.

Reference = Literal["both", "others"]
_Share = Annotated[float, Meta(ge=0, le=1)]


class ComparedPeriod(Struct, frozen=True, rename={"since": "from"}):
    """A time range that was examined."""

    since: Annotated[str, Meta(description="Its start")]
    to: Annotated[str, Meta(description="Its end, which is excluded")]
    matches: Annotated[int, Meta(description="Number of messages that match the search")]
    others: Annotated[int, Meta(description="Number of other messages")]


class Finding(Struct, frozen=True):
    """A value or a pattern that is over-represented among the matches in the range."""

    field: Annotated[str, Meta(description="A field, or a dimension such as `@pattern`")]
    value: Annotated[str, Meta(description="Its value")]
    within: Annotated[dict[str, str], Meta(description="Another field and its value, if the finding is limited to it")]
    query: Annotated[str, Meta(description="The terms that select its messages; add them to the search")]
    kind: Annotated[str, Meta(description="How it stands out: risen, new, higher, grown or symptom")]
    matches: Annotated[int, Meta(description="Number of its matches in the range")]
    share: Annotated[_Share, Meta(description="Its share of the matches in the range")]
    share_others: Annotated[_Share | None, Meta(description="Its share of the other messages in the range, if any")]
    share_before: Annotated[_Share | None, Meta(description="Its share of the matches in the time before, if any")]
    rate: Annotated[_Share, Meta(description="The share of its messages in the range that match")]
    rate_before: Annotated[_Share | None, Meta(description="The same in the time before, if it had messages")]
    aliases: Annotated[list[str], Meta(description="The terms of other findings that cover nearly the same messages")]
    title: Annotated[str, Meta(description="With `by=kind`: the finding in words")] | UnsetType = UNSET
    alias_titles: Annotated[list[str], Meta(description="With `by=kind`: the aliases in words")] | UnsetType = UNSET


class Comparison(Advised, frozen=True):
    """What is different about the matches in a time range."""

    findings: Annotated[list[Finding], Meta(description="At most `top`, the likeliest cause first")]
    against: Annotated[str, Meta(description="What the matches were compared with: others, before or both")]
    range: Annotated[ComparedPeriod | None, Meta(description="Null if it has no messages")]
    before: Annotated[ComparedPeriod | None, Meta(description="The time before the range, if it was examined")]
    more_findings: Annotated[bool, Meta(description="Weaker findings or candidates were left out")]
    approximate: Annotated[bool, Meta(description="A limit has left something out; `notes` says what")]
    notes: Annotated[list[str], Meta(description="What was left out or assumed, in sentences for people")]


class CompareQuestion(NamedTuple):
    """What a client asks: the selection, whether the time before counts, and the limit on the findings."""

    messages: search_params.Query
    uses_history: bool
    top: int
    by_kind: bool = False
    with_bookkeeping: bool = True


@suggestions.corrects_errors
def compare_messages(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `GET /v1/compare`: wait until a comparison may run, run it, and respond with the findings."""
    client = services.client
    context = request.context
    has_topics = services.has_topics
    question = parse(request.params, has_topics=has_topics, formats=services.formats)
    source = ClusterSource(client, question.messages.search, context.timing, context.must_end, has_topics=has_topics)
    if not client.comparisons.acquire(LONGEST_QUESTION_S):
        raise OverloadError("too many comparisons are running; try again in a few seconds")
    try:
        answer = compare(client, question, source, context.timing)
    finally:
        client.comparisons.release()
    advice = query_checks.for_search(
        services, question.messages, SearchOutcome(source.total.matches > 0), context.must_end
    )
    response.data = msgspec.json.encode(replace(answer, **members_of(advice)))


def parse(
    parameters: query_string.Parameters, *, has_topics: bool = False, formats: FormatCatalog | None = None
) -> CompareQuestion:
    """Validate the query parameters of `GET /v1/compare`, and return them as a question. Raises RequestError."""
    query_string.refuse_unknown(parameters, PARAMETERS)
    options = search_params.options(parameters)
    selection = {name: value for name, value in parameters.items() if name not in OWN_PARAMETERS}
    query = search_params.parse(selection, has_topics=has_topics, formats=formats)
    against = options.get("against", "both")
    if against not in ("both", "others"):
        raise RequestError(f"against must be both or others, not {against[:40]!r}")
    if against == "others" and not query.search:
        raise RequestError("without a query there are no other messages; add one, such as level>=error")
    by = options.get("by") or "pattern"
    if by not in ("pattern", "kind"):
        raise RequestError(f"for a comparison, by must be pattern or kind, not {by[:40]!r}")
    bookkeeping = query_string.flag(options, "bookkeeping", default=True)
    top = query_string.number(options, "top", TOP)
    return CompareQuestion(query, against == "both", top, by_kind=by == "kind", with_bookkeeping=bookkeeping)


def compare(client: Client, question: CompareQuestion, source: ClusterSource, timing: Timing) -> Comparison:
    """Run a comparison: count the messages, rank the candidates of a sample, and count the best ones exactly.

    The result's notes explain whatever has limited the comparison. Raises UnavailableError or CostlyQueryError.
    """
    # Count the *matches*, which the search selects, and the *others*, in the requested range and in the time before it.
    # These totals decide whether the matches are compared with the others, with the time before, or with both.
    periods, notes = _measure(client, question, source, timing)
    against = _against(source.total, source.sampling_rates())

    # Even if its rates are not compared, the time before shows which values used to be healthy. Drop it only if it has
    # too few messages for that as well.
    if against is Against.OTHERS and source.total.earlier_others < MIN_EARLIER:
        source.forget_earlier()

    total = source.total
    sampling_rates = SamplingRates()
    findings: list[Finding] = []
    has_more = False
    if total.matches < MIN_MATCHES:
        notes.append(f"A comparison needs at least {MIN_MATCHES} matches in the range, not {total.matches}.")
    elif against is Against.OTHERS and not total.others:
        notes.append("There are no other messages and too few earlier ones; add a query, or choose a later start.")
    else:
        # Candidates are found in a sample. The best ones are then counted exactly.
        sample, sampling_rates = source.sample(
            against, by_kind=question.by_kind, with_bookkeeping=question.with_bookkeeping
        )
        ranking = Ranking(Model(against, sample.total, sampling_rates), sample, source.paced)
        candidates = ranking.findings()
        has_more = ranking.has_more or len(candidates) > question.top
        best = candidates[: question.top]
        # If the source has shortened a period, even the totals must be counted again.
        has_other_periods = source.periods != periods[: len(source.periods)]
        if candidates or has_other_periods:
            total, findings = _count_exactly(source, against, best, with_titles=question.by_kind)

        # Explain a comparison that is narrower than the user asked for, or a rise without any finding.
        if against is Against.OTHERS and question.uses_history:
            reason = "There are too few matches before the range" if question.messages.after else "There is no start"
            notes.append(f"{reason}, so the matches were compared only with the other messages.")
        elif against is Against.BOTH and not findings and _has_risen(total):
            notes.append("Matches have become more frequent, but with no value clearly more than with the rest.")

    # The first period is the range, and the second one, if there is one, is the time before it.
    examined = [
        ComparedPeriod(ids.text_of_ms(period.from_ms), ids.text_of_ms(period.to_ms), int(matches), int(others))
        for period, (matches, others) in zip(source.periods, (total.recent, total.earlier), strict=False)
    ]

    # Note each way in which the examined messages differ from what the user may expect.
    is_shortened = source.periods[:1] != periods[:1]
    if is_shortened:
        notes.append(f"Only the messages since {examined[0].since} were examined, because the range has too many.")
    if periods and not (question.messages.after or question.messages.search):
        notes.append(f"Without a query and a start, the messages since {examined[0].since} are the selection.")
    is_sampled = sampling_rates.matches < 1
    if is_sampled:
        notes.append(
            "The numbers are exact, but rare values may be missed: "
            f"{sampling_rates.matches:.1%} of the matches were searched."
        )
    return Comparison(
        findings=findings,
        against=against.value,
        range=examined[0] if examined else None,
        before=examined[1] if len(examined) > 1 else None,
        more_findings=has_more,
        approximate=is_shortened or is_sampled or source.is_partial,
        notes=[*notes, *source.notes()],
    )


def _measure(
    client: Client, question: CompareQuestion, source: ClusterSource, timing: Timing
) -> tuple[list[Period], list[str]]:
    """Choose the periods, and let `source` count their messages. Return them with any note about that choice."""
    periods = _periods(client, question, timing)
    source.measure(periods)
    healthy_ms = _healthy_until(source) if question.messages.search else None
    if healthy_ms is None:
        return periods, []
    recent = periods[0]
    periods = _with_time_before(client, recent, healthy_ms, timing)
    source.measure(periods)
    if recent.from_ms - healthy_ms < NOTED_GAP * recent.length_ms:
        return periods, []
    return periods, [f"The matches rose soon after {ids.text_of_ms(healthy_ms)}, so the time before ends there."]


def _count_exactly(
    source: ClusterSource, against: Against, candidates: list[Candidate], *, with_titles: bool
) -> tuple[MatchCounts, list[Finding]]:
    """Count all messages, and those of each candidate, on the nodes. Return the total and the findings."""
    all_messages = ()  # This group has no value that limits it.
    total, *exact_counts = source.exact([all_messages, *(candidate.group for candidate in candidates)])
    model = Model(against, total)
    findings = [
        _finding(candidate, counts, model, source.terms)
        for candidate, counts in zip(candidates, exact_counts, strict=True)
    ]
    if with_titles:
        findings = list(map(_with_titles, findings, candidates))
    return total, findings


def _periods(client: Client, question: CompareQuestion, timing: Timing) -> list[Period]:
    """The range and then the time before it, each trimmed to the times of its first and its last message.

    The list is empty if the range has no messages. It lacks the time before if that has none, or is not wanted.
    """
    query = question.messages
    recent = _occupied_period(client, query.after, query.before, timing)
    if recent is None:
        return []
    if not (query.after or query.search):
        # Everything would be selected and nothing left to compare with, so select the newest quarter.
        quarter_ms = max(recent.length_ms // 4, 1)
        recent = recent._replace(from_ms=recent.to_ms - min(quarter_ms, DEFAULT_RANGE_MS))
    if not question.uses_history:
        return [recent]
    return _with_time_before(client, recent, recent.from_ms, timing)


def _with_time_before(client: Client, recent: Period, until_ms: int, timing: Timing) -> list[Period]:
    """The range `recent`, and then the time before it if there are messages before `until_ms`.

    That time ends with the last of these. It reaches back a multiple of the range's length, but not beyond the first.
    """
    history = _occupied_period(client, "", ids.first_id(until_ms), timing)
    if history is None:
        return [recent]
    length_ms = max(EARLIER_LENGTHS * recent.length_ms, MIN_EARLIER_MS)
    earlier = history._replace(from_ms=max(history.from_ms, history.to_ms - length_ms))
    return [recent, earlier]


def _healthy_until(source: ClusterSource) -> int | None:
    """If the matches had already risen when the range began, return a time shortly before that rise."""
    if not source.total.earlier_others or source.total.matches < MIN_MATCHES:
        return None
    recent, earlier = source.periods
    # In a busy log, look back over only about as many messages as one period may have.
    lengths = min(ONSET_LENGTHS, cluster_queries.MAX_MESSAGES / max(sum(source.total.earlier), 1))
    searched = Period(max(earlier.to_ms - int(lengths * earlier.length_ms), 0), recent.to_ms)
    steps = source.timeline(searched, max(searched.length_ms // ONSET_STEPS, 1))
    return healthy_until(steps, recent.from_ms)


def _occupied_period(client: Client, after: str, before: str, timing: Timing) -> Period | None:
    """Return the period from the first to the last message between two ids, or None if there is no message."""
    times_ms = []
    for newest_first in (False, True):
        request = Read(after=after, before=before, limit=1, newest_first=newest_first)
        with DividedScan(client, request, Page, timing, wanted=1) as scan:
            entry = next((entry for page in scan for entry in page.entries), None)
        if entry is None:
            return None
        times_ms.append(ids.time_ms(entry.id))
    first_ms, last_ms = times_ms
    return Period(first_ms, min(last_ms + 1, ids.HIGHEST_MS))


def _against(total: MatchCounts, sampling_rates: SamplingRates) -> Against:
    """Choose the baseline for the matches: the other messages, the earlier period, or both.

    The earlier period is used only if a sample at these rates would contain enough of its messages.
    """
    earlier_matches = total.earlier_matches * sampling_rates.matches
    earlier_others = total.earlier_others * sampling_rates.others
    if earlier_matches + earlier_others < MIN_EARLIER:
        return Against.OTHERS

    # The matches have risen from almost none, as in a new outage, so their earlier rates would be mere noise.
    if earlier_matches < MIN_EARLIER and _has_risen(total):
        return Against.OTHERS

    # If the search selects all messages of a period, there are no others, and only the time before is left.
    if total.others and total.earlier_others:
        return Against.BOTH
    return Against.BEFORE


def _has_risen(total: MatchCounts) -> bool:
    return excess_score(total.recent, total.earlier, MIN_ODDS_RATIO) > THREE_SIGMA


def _finding(candidate: Candidate, counts: MatchCounts, model: Model, query_terms: terms.Terms) -> Finding:
    """Build the API's description of a candidate from its exact counts."""
    first, *narrowing = candidate.group  # Further values limit the finding, such as one path within one service.
    total = model.total

    # A single value is classified again by its exact counts. A pair keeps its kind, which the ranking has derived from
    # its two values and not from its own counts.
    kind = candidate.kind if narrowing else model.kind_of(counts)
    return Finding(
        field=terms.dimension_of(first),
        value=terms.shown(first),
        within={terms.dimension_of(value): terms.shown(value) for value in narrowing},
        query=query_terms.query(candidate.group),
        kind=kind.value,
        matches=int(counts.matches),
        # A *share* is the group's part of all matches (or others). A *rate* is the part of the group that matches.
        share=_share(counts.matches, total.matches) or 0.0,
        share_others=_share(counts.others, total.others),
        share_before=_share(counts.earlier_matches, total.earlier_matches),
        rate=_share(counts.matches, sum(counts.recent)) or 0.0,
        rate_before=_share(counts.earlier_matches, sum(counts.earlier)),
        aliases=[query_terms.query(group) for group in candidate.aliases],
    )


def _with_titles(finding: Finding, candidate: Candidate) -> Finding:
    return replace(finding, title=terms.title(candidate.group), alias_titles=list(map(terms.title, candidate.aliases)))


def _share(part: float, whole: float) -> float | None:
    """The ratio, at most 1 and with four significant digits; None if `whole` is 0."""
    return float(f"{min(part / whole, 1):.4g}") if whole else None
