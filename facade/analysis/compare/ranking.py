"""Finds and ranks the field values that are over-represented among the matching messages of a sample.

A *candidate* is a group of messages under test: those with a *single* value of a field, or with a *pair* of values. Its
*odds* are its matches (the messages that the user's search selects) divided by its other messages, and a *score* is the
evidence that these odds are unusually high. The *recent* period is the requested range, and the *earlier* period is the
time before it. A *symptom*, such as `status=500`, describes the matches instead of locating their cause. Testing
thousands of groups would raise false alarms, so each p-value is multiplied by a number of *trials* (a Bonferroni
correction).

`Ranking.findings` screens every value, breaks the most promising ones (the *suspects*) down into pairs, verifies the
best candidates over time, drops those that a better one explains, and merges those that have the same messages. This
module does no I/O. DESIGN.md gives the reasons for each step.
"""

import itertools
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from common.query.grouping.group_by_dimensions import PATTERN
from common.query.reducers.message_templates import Paced
from facade.analysis.compare import statistics
from facade.analysis.compare.findings_to_query_terms import is_measurement, naming_rank
from facade.analysis.compare.sampled_messages import LOW_CARDINALITY, FieldCounts, MessageSample
from facade.analysis.compare.significance import (
    LARGE_RATIO,
    MIN_MATCHES,
    MIN_ODDS_RATIO,
    Against,
    DimensionValue,
    ExpectedRise,
    FindingKind,
    Group,
    Model,
)
from facade.analysis.compare.statistics import (
    THREE_SIGMA,
    TWO_SIGMA,
    MatchCounts,
    Split,
    excess_score,
    odds,
    p_value,
    rise_score,
)

SIGNIFICANCE_LEVEL = 0.01  # This is the chance that a comparison of unchanged data has any finding.
CANDIDATES = 24  # At most this many single values are examined closely, and as many pairs.
CANDIDATES_OF_FIELD = 8  # At most this many of them belong to one field.
SUSPECTS = 16  # This many values are combined with those of other fields, even if chance explains them alone.
BREAKDOWNS = 16  # Suspects are broken down by at most this many fields, and as many more may explain a mix.
SUSPECTS_OF_FIELD = 6  # At most this many suspects belong to one field.
# The trials of an outlier depend on its number of values, because few pairs always differ from both of their values.
OUTLIER_TRIALS = {1: 1.0, 2: 0.25}
CERTAIN_CONTRAST = 60.0  # A group with this pooled contrast cannot have looked ordinary before by chance.
NEW_TRIALS = 4  # Each new value counts as only this many trials. They are few, and likelier causes than others.
NESTED_SHARE = 0.9  # A value lies within another if this share of its messages has both.
NARROW_SHARE = 0.3  # A value can locate a new one only if it has at most this share of all messages.
LINES_OF_FAILURE = 5  # One failure is assumed to log at most this many matches in one service.
OUTCOME_GROWTH = 1.5  # A value can be an outcome of failures if they have raised its share of messages by this factor.
MERGE_OVERLAP = 0.95  # Two findings are merged if each shares this much of its matches and of its messages.
ALTERNATIVE_SHARE = 0.8  # A value with this share of a finding's evidence is an alternative cause.


@dataclass(slots=True)
class Candidate:
    """A group that may stand out.

    Attributes:
        counts: what is tested. Until a new pair is verified, its earlier counts are the rest of its first value.
        score: the evidence that it stands out, from `Model.score`.
        dispersion: how much more its counts vary than those of independent messages. The score is divided by it.
        trials: the Bonferroni factor of its p-value: the number of comparable groups that were tested.
        contrast: the score of its odds against those of the rest, in the recent period.
        pooled_contrast: the same score for both periods together.
        support: evidence beyond `score`, which only affects the order.
        is_symptom: it says what the matches look like, not where they come from. A status code is an example.
        is_new_pair: its two values have not occurred together before.
        aliases: the groups of the findings that were merged into it.
    """

    group: Group
    kind: FindingKind
    counts: MatchCounts
    expected: ExpectedRise
    score: float
    trials: float
    dispersion: float = 1.0
    contrast: float = 0.0
    pooled_contrast: float = 0.0
    support: float = 0.0
    is_symptom: bool = False
    is_new_pair: bool = False
    aliases: tuple[Group, ...] = ()

    @property
    def first_value(self) -> DimensionValue:
        return self.group[0]

    @property
    def adjusted_p_value(self) -> float:
        """The p-value after the corrections for overdispersion and multiple testing."""
        return min(p_value(self.score / self.dispersion) * self.trials, 1.0)

    @property
    def is_significant(self) -> bool:
        return self.adjusted_p_value <= SIGNIFICANCE_LEVEL

    @property
    def evidence(self) -> float:
        return self.score + self.support

    def rescore(self, score: float) -> None:
        """Replace the score. If it falls, the support falls in proportion."""
        self.support *= min(score / self.score, 1)
        self.score = score


class Ranking:
    """Ranks the candidates of one comparison. `has_more` is set if there were too many to examine them all."""

    def __init__(self, model: Model, sample: MessageSample, paced: Paced = iter) -> None:
        self._model = model
        self._sample = sample
        self._fields = sample.fields
        self._paced = paced
        self._singles: dict[DimensionValue, Candidate] = {}
        # Only a field with few values, such as `region`, is used to break a group of messages down further.
        self._few_valued_fields = [
            name for name, field in sample.fields.items() if field.size <= LOW_CARDINALITY and name != PATTERN
        ]
        # The promising values and their pairs, including those that are not significant.
        self._examined: list[Candidate] = []
        # The values, such as one host, at which nearly all messages of a symptom occur.
        self._origins: set[Group] = set()
        self._new_values = 0
        self.has_more = False

    def findings(self) -> list[Candidate]:
        """Return the groups that stand out by more than chance can explain, with the likeliest cause first.

        A group is the messages with a *single* value, such as `region=eu`, or with a *pair* of values. Its p-value is
        multiplied by its `trials`, the number of similar groups that were tested, so fewer trials make it significant
        sooner.
        """
        singles = [candidate for name in self._fields for candidate in self._screen(name)]
        self._singles = {single.first_value: single for single in singles}

        # Three kinds of values are likelier causes than the rest, so they get fewer trials and need less evidence. The
        # first kind is the new values of fields that have few distinct values. Their trials depend on the number of new
        # values, and not on the number of all values.
        new = [single for single in singles if single.kind is FindingKind.NEW]
        self._new_values = len(new)
        for single in new:
            if self._cardinality(single) <= LOW_CARDINALITY:
                single.trials = min(single.trials, NEW_TRIALS * len(new))

        # The other two are values that were ordinary before (outliers), and values at which a symptom is concentrated
        # (origins).
        self._favour_outliers(singles)
        if self._model.against is Against.BOTH:
            self._favour_origins(singles)

        # Take the best single values. Add the pairs that explain more, unless the comparison is only with the earlier
        # period.
        candidates = self._shortlist(singles)
        if self._model.against is not Against.BEFORE:
            candidates = self._with_pairs(candidates)
        if not candidates:
            return []

        # Drop the candidates that rest on a single burst, and then those that a better candidate explains. Finally,
        # merge those that have the same messages.
        verified = self._verified(candidates)
        independent = self._without_confounded(verified)
        return self._merged(independent)

    def _screen(self, name: str) -> Iterator[Candidate]:
        """Yield a scored candidate for each value of the field `name` that has at least MIN_MATCHES matches.

        A value's *odds* are its matches divided by its other messages. It scores only if these are higher than
        expected: if the odds of all other regions have doubled, then a doubling in `region=eu` is not a finding.
        """
        values, distinct_values = self._fields[name]
        model = self._model
        total = model.total

        # Each value is expected to follow the trend of its siblings, the other values of its field. That trend is
        # `rises / falls`, the Mantel-Haenszel odds ratio, to whose two sums each value contributes one term. So sum
        # over all values once, and subtract each value's own terms below.
        weights = {text: statistics.rise_weights(counts) for text, counts in self._paced(values.items())}
        without_field = total - sum(self._paced(values.values()), MatchCounts())
        rises, falls = map(sum, zip(statistics.rise_weights(without_field), *weights.values(), strict=True))

        # A value is extreme if its odds were already over twice those of the rest in the earlier period. It is left out
        # of the baseline, `ordinary`, where it would hide a rise of any other value.
        extreme = {
            text: counts
            for text, counts in self._paced(values.items())
            if excess_score(counts.earlier, (total - counts).earlier, 2) > THREE_SIGMA
        }
        ordinary = total - sum(extreme.values(), MatchCounts())

        # Errors change durations, sizes and texts, so these are outcomes rather than causes.
        is_outcome = is_measurement(name, distinct_values) or (name == PATTERN and model.against is not Against.BEFORE)
        lasting_dispersion, new_dispersion = self._dispersions(model, values)
        for text, counts in self._paced(values.items()):
            if counts.matches < MIN_MATCHES:
                continue

            # Expect the siblings' trend, if they have enough matches to show one.
            own_rise, own_fall = weights[text]
            sibling_rises = rises - own_rise
            sibling_falls = falls - own_fall
            expected = ExpectedRise()
            if min(sibling_rises, sibling_falls) >= MIN_MATCHES:
                expected = ExpectedRise(trend=sibling_rises / sibling_falls)

            # A contrast scores the value's odds against those of `rest`, the ordinary messages without this value.
            kind = model.kind_of(counts)
            rest = ordinary if text in extreme else ordinary - counts
            trials = 2 * len(self._fields) * distinct_values  # The 2 leaves half of the false alarms to the pairs.
            yield Candidate(
                (DimensionValue(name, text),),
                kind,
                counts,
                expected,
                model.score(kind, counts, expected),
                trials=trials,
                dispersion=max(lasting_dispersion, new_dispersion if model.is_new(counts) else 1),
                contrast=excess_score(counts.recent, rest.recent),
                pooled_contrast=excess_score(counts.pooled, rest.pooled),
                is_symptom=kind is FindingKind.SYMPTOM or is_outcome,
            )

    def _dispersions(self, model: Model, values: Mapping[str, MatchCounts]) -> tuple[float, float]:
        """Estimate how much the values of a field fluctuate by chance, as two factors by which scores are divided.

        The first is for values that occur in both periods. The second is for new values, and is judged by the values
        that have vanished: in a field such as a session id, they come and go all the time.
        """
        if model.against is Against.OTHERS:
            return 1.0, 1.0

        # With the two periods exchanged, a vanished value looks new, and can be scored like one.
        mirror = model.mirrored()
        lasting: list[MatchCounts] = []
        vanished_scores: list[float] = []
        for counts in self._paced(values.values()):
            mirrored = counts.mirrored()
            if mirror.is_new(mirrored):
                vanished_scores.append(mirror.score(mirror.kind_of(mirrored), mirrored, ExpectedRise()))
            elif counts.matches + counts.earlier_matches >= 2 * MIN_MATCHES and not model.is_new(counts):
                lasting.append(counts)

        # Score how far each lasting value's change deviates, in either direction, from the median change of its kind.
        deviations = []
        for kind in FindingKind:
            similar = [counts for counts in lasting[:LOW_CARDINALITY] if model.kind_of(counts) is kind]
            if kind is not FindingKind.RISEN:
                # Only their matches can be compared. Equal, huge numbers of others take those out of the test.
                similar = [replace(counts, others=1e9, earlier_others=1e9) for counts in similar]
            changes = sorted(odds(counts.recent) / odds(counts.earlier) for counts in similar)
            for counts in self._paced(similar):
                median_change = changes[len(changes) // 2]
                fall = excess_score(counts.earlier, counts.recent, 1 / median_change)
                rise = excess_score(counts.recent, counts.earlier, median_change)
                deviations.append(fall + rise)

        # One or two values may vanish for a reason. A value surprises more if it occurs only in the shorter period.
        third_highest = sorted([*vanished_scores, 0, 0, 0])[-3]
        imbalance = max(sum(model.total.earlier) / max(sum(model.total.recent), 1), 1)
        return statistics.dispersion_among(deviations), third_highest * imbalance / 2

    def _shortlist(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the best of the significant candidates, at most CANDIDATES of them, with causes before symptoms.

        No field may take more than CANDIDATES_OF_FIELD places. As many places are reserved for symptoms, which are
        values such as `status=500` that describe the matches without locating their cause.
        """
        significant = sorted((candidate for candidate in candidates if candidate.is_significant), key=self._sort_key)
        limited = _limited_per_field(significant, CANDIDATES_OF_FIELD)
        causes = [candidate for candidate in limited if not candidate.is_symptom][: CANDIDATES - CANDIDATES_OF_FIELD]
        symptoms = [candidate for candidate in limited if candidate.is_symptom]
        chosen = (causes + symptoms)[:CANDIDATES]
        if len(chosen) < len(significant):
            self.has_more = True
        return chosen

    def _with_pairs(self, candidates: list[Candidate]) -> list[Candidate]:
        """Return the candidates, extended by the pairs of values that explain the matches better than either value.

        For example, `region=eu version=2` may fail although most of that region and most of that version are healthy.
        Testing all pairs would be too slow, so only the most promising values, the *suspects*, are combined with the
        values of other fields.

        When both periods are compared, this also sets `expected.mix` of each candidate: the factor by which its errors
        would have risen anyway, because traffic has shifted to values that always had many.
        """
        # Choose the suspects. They need not be significant alone.
        priority_by_value: dict[DimensionValue, float] = {}
        for value, single in self._paced(self._singles.items()):
            if priority := self._pair_priority(single):
                priority_by_value[value] = priority
        best_first = sorted(priority_by_value, key=priority_by_value.__getitem__, reverse=True)
        suspects = _limited_per_field([self._singles[value] for value in best_first], SUSPECTS_OF_FIELD)[:SUSPECTS]

        # Choose the fields to combine them with: those with few values, and first those that have a promising value.
        likely_fields = dict.fromkeys([*(value.field for value in best_first), *self._few_valued_fields])
        names = [name for name in likely_fields if name in self._few_valued_fields][:BREAKDOWNS]
        pairs: dict[Group, Candidate] = {}  # A pair may be reached from both of its values, and is kept once.
        for suspect in suspects:
            for name in self._paced(names):
                for text, counts in self._sample.strata(suspect.group, name).items():
                    if text is not None and (pair := self._pair(suspect, DimensionValue(name, text), counts)):
                        pairs[pair.group] = pair

        self._favour_outliers(list(pairs.values()))
        better_pairs = [pair for pair in pairs.values() if self._is_better_than_its_values(pair)]
        self._examined = suspects + better_pairs
        candidates = candidates + self._shortlist(better_pairs)

        if self._model.against is Against.BOTH:
            # A rise may come from a changed mix in any of these fields, or in those whose traffic has shifted most.
            total = self._model.total
            shifted = sorted(
                self._paced(self._few_valued_fields), key=lambda name: -_traffic_shift(self._fields[name], total)
            )
            names = list(dict.fromkeys(names + shifted[:BREAKDOWNS]))
            for candidate in candidates:
                candidate.expected = candidate.expected._replace(mix=self._mix_factor(candidate, names))
        return candidates

    def _pair_priority(self, single: Candidate) -> float | None:
        """Rate how promising a single value is as one half of a pair. Higher is better, and None means to skip it.

        A small rise in `region=eu` may be a large rise in `region=eu version=2`, so any rise counts here, however small
        (`min_ratio=1`).
        """
        # A symptom, such as `status=500`, locates nothing. A value of a field such as a user id needs a clear score.
        if single.is_symptom or (self._cardinality(single) > LOW_CARDINALITY and single.score <= THREE_SIGMA):
            return None
        score = self._model.score(single.kind, single.counts, single.expected, min_ratio=1) / single.dispersion

        # Add a bonus for a new value, and up to half as much for one whose odds are above those of the rest right now.
        if single.kind is FindingKind.NEW:
            score += TWO_SIGMA
        else:
            score += min(single.contrast, TWO_SIGMA) / 2
        if not score:
            return None
        # The more values a field has, the higher its best score is by chance.
        return score - math.log(self._cardinality(single))

    def _pair(self, suspect: Candidate, value: DimensionValue, counts: MatchCounts) -> Candidate | None:
        """Build the candidate for the messages that have both the suspect's value and `value`, from their `counts`.

        Return None if they have too few matches, if both values belong to one field, or if `value` is only a symptom.
        """
        model = self._model
        partner = self._singles.get(value)
        if counts.matches < MIN_MATCHES or not partner or partner.is_symptom:
            return None
        if value.field == suspect.first_value.field:
            return None

        # The value that has a history, or else that of the field with more values, comes first. `trials` counts the
        # similar pairs that could have stood out by chance: each value multiplies it by the number of values that could
        # stand in its place. An origin adds none, because a symptom has already pointed to that very value.
        first, second = sorted((suspect, partner), key=self._specificity, reverse=True)
        trials = 1
        for single in (first, second):
            if single.group not in self._origins:
                trials *= len(self._fields) * self._cardinality(single)
        # The pair inherits the kind and the expected trend of its first value.
        pair = replace(
            first,
            group=first.group + second.group,
            counts=counts,
            trials=trials,
            dispersion=max(first.dispersion, second.dispersion),
        )
        pair.contrast, pair.pooled_contrast = _pair_scores(counts, first.counts, second.counts, model.total)

        # The first value has a past, but never occurred with the second one, so the pair needs another baseline.
        if first.kind is FindingKind.RISEN and model.is_new(counts):
            return self._new_pair(pair, first, second)

        if first.kind is second.kind and sum(counts.pooled) >= NESTED_SHARE * sum(second.counts.pooled):
            # It is only another name for the second value, such as a country within the one service that logs any.
            pair.expected = second.expected
        pair.score = model.score(pair.kind, counts, pair.expected)
        # A pair ranks higher if it stands out more sharply than either value, but by no more than its own score.
        added_contrast = pair.contrast - max(first.contrast, second.contrast)
        pair.support = max(min(added_contrast / 2, pair.score), 0.0)
        return pair

    def _is_better_than_its_values(self, pair: Candidate) -> bool:
        first, second = (self._singles[value] for value in pair.group)
        if pair.kind is not first.kind:  # it tells where a new value has appeared
            return True
        if any(self._has_risen_throughout(single, pair) for single in (first, second)):
            return False
        return pair.evidence >= max(first.score, second.score) + TWO_SIGMA

    def _has_risen_throughout(self, single: Candidate, pair: Candidate) -> bool:
        """Check whether a value stands out without one of its pairs too, and at about the same rate.

        If an endpoint fails on all hosts, naming it with one host would blame that host. The scores cannot tell,
        because the endpoint and its pairs are measured against different rests.
        """
        rest = single.counts - pair.counts
        stands_out = self._model.score(single.kind, rest, single.expected) > THREE_SIGMA * single.dispersion
        return stands_out and excess_score(pair.counts.recent, rest.recent, MIN_ODDS_RATIO) < THREE_SIGMA

    def _favour_outliers(self, candidates: Sequence[Candidate]) -> None:
        """Make it easier to report a group whose error rate was ordinary before, and now stands out against the rest.

        A candidate's p-value is multiplied by its `trials`, the number of groups that could have raised a false alarm
        in its place. An outlier is a false alarm only if it has always stood out, and looked ordinary before by chance.
        Few groups could be like that, so its trials are lowered to their number.

        A group's *contrast* is the evidence that its odds of a match are above those of all other messages.
        """
        small_fields = set(self._few_valued_fields)
        risen = [
            candidate
            for candidate in candidates
            if candidate.kind is FindingKind.RISEN and all(value.field in small_fields for value in candidate.group)
        ]

        # Count the groups that may always have stood out: their contrast over both periods is clear, but not certain.
        borderline = sum(THREE_SIGMA < candidate.pooled_contrast < CERTAIN_CONTRAST for candidate in risen)
        for candidate in self._paced(risen):
            rest = self._model.total - candidate.counts

            # An outlier stands out significantly now. It is favoured only if it did not stand out in the earlier
            # period.
            is_outlier = p_value(candidate.contrast / candidate.dispersion) * candidate.trials <= 2 * SIGNIFICANCE_LEVEL
            if is_outlier and excess_score(candidate.counts.earlier, rest.earlier) < TWO_SIGMA:
                candidate.trials = min(candidate.trials, max(borderline, 1) * OUTLIER_TRIALS[len(candidate.group)])

    def _favour_origins(self, singles: Sequence[Candidate]) -> None:
        """Lower the multiple-testing penalty of values at which a verified symptom is concentrated.

        If a new error occurs at only one host, the error has already singled that host out, so the host counts as one
        trial. Such an *origin* must have nearly all matches of the symptom, but only a small share of the other
        messages.
        """
        # The symptoms are copied, because verifying changes a candidate.
        symptoms = self._shortlist([replace(single) for single in singles if single.is_symptom])
        for symptom, name in itertools.product(self._verified(symptoms[:SUSPECTS_OF_FIELD]), self._few_valued_fields):
            # Break the symptom down by the field's values, and look for one that has nearly all of its matches.
            for text, counts in self._sample.strata(symptom.group, name).items():
                origin = self._singles.get(DimensionValue(name, text)) if text else None
                if not origin or origin.is_symptom:
                    continue
                is_narrow = origin.counts.others <= NARROW_SHARE * self._model.total.others
                if is_narrow and counts.matches >= NESTED_SHARE * symptom.counts.matches:
                    origin.trials = min(origin.trials, 1)
                    self._origins.add(origin.group)

    def _new_pair(self, pair: Candidate, first: Candidate, second: Candidate) -> Candidate | None:
        """Score a pair of values that have not occurred together before, such as a customer and a new version.

        `first` is the value that already occurred in the earlier period, here the customer. The pair has no past of its
        own, so it is compared with that of `first`. Return None if the pair explains no more than its two values do.

        In the result, `support` is extra evidence that affects only the order of the findings, and `trials` is the
        factor by which the p-value is multiplied.
        """
        model = self._model
        if self._cardinality(second) > LOW_CARDINALITY:  # Among so many values, some are always new.
            return None

        pair_messages = sum(pair.counts.recent)
        if second.kind is FindingKind.NEW and pair_messages >= NESTED_SHARE * sum(second.counts.recent):
            # The second value is new, and occurs almost only with the first, like a new version in one service. The
            # pair then says where it has appeared, so it takes over the new value's score. The smaller the first
            # value's share of the traffic, the more that says, and the higher the pair ranks.
            first_messages = sum(first.counts.recent)
            if first_messages > NARROW_SHARE * sum(model.total.recent):
                return None
            support = second.score * pair_messages / first_messages
            return replace(second, group=pair.group, support=support, trials=second.trials / 2)

        # Split the messages by which of the two values they have, and rule out the simpler explanations.
        only_first = first.counts - pair.counts
        only_second = second.counts - pair.counts
        neither = model.total - first.counts - only_second
        if excess_score(only_second.recent, neither.recent, MIN_ODDS_RATIO) > TWO_SIGMA:
            return None  # The second value has high odds everywhere.
        if odds(first.counts.earlier) > LARGE_RATIO * odds(model.total.earlier):
            return None  # The first value has always gone with matches, so it is their effect, not their cause.

        # The pair has no past. In its place, use the past of the first value, plus that value's recent messages outside
        # the pair. Their matches are divided by the general rise, to bring them to the earlier level.
        usual = first.counts + MatchCounts(
            earlier_matches=only_first.matches / (first.expected.trend or 1), earlier_others=only_first.others
        )
        pair.counts = MatchCounts(*pair.counts.recent, *usual.earlier)
        pair.is_new_pair = True
        pair.score = model.score(pair.kind, pair.counts, pair.expected)

        # If the second value is new, only the pairs that contain one of the new values count as trials.
        if second.kind is FindingKind.NEW:
            pair.trials = min(pair.trials, 2 * len(self._fields) * self._cardinality(first) * self._new_values)
        pair.support = second.score
        return pair if pair.score >= first.score else None

    def _mix_factor(self, candidate: Candidate, names: Sequence[str]) -> float:
        """Return the factor by which a changed mix of traffic alone would raise a candidate's odds. It is at least 1.

        If a customer with many errors grows, the odds of its region rise although nothing has happened to the region.
        The candidate is broken down by each field in `names`, and the largest such effect is returned.
        """
        # A new pair is compared with its first value, and any other candidate with all messages.
        baseline_group = (candidate.first_value,) if candidate.is_new_pair else ()
        factor = 1.0
        for name in self._paced(names):
            strata = self._sample.strata(candidate.group, name)
            wholes = self._sample.strata(baseline_group, name)
            # For each value of the field: the candidate's messages with that value, and all messages with it.
            parts = [(strata.get(text, MatchCounts()), whole) for text, whole in wholes.items()]
            if candidate.kind is FindingKind.SYMPTOM:
                # A symptom, such as `status=500`, has hardly any non-matching messages from which its traffic could be
                # measured. So pair its earlier matches with the traffic of all messages.
                symptoms = [replace(whole, earlier_matches=part.earlier_matches) for part, whole in parts]
                factor = max(factor, statistics.mix_factor(symptoms))
            elif candidate.kind is FindingKind.NEW or candidate.is_new_pair:
                # A new value, such as a restarted pod, inherits the odds that its service had. The factor is the odds
                # that it inherits, relative to those that all remaining messages inherit.
                total = sum(wholes.values(), MatchCounts())
                inherited = statistics.inherited_odds(((part.others, whole) for part, whole in parts), total)
                rest = statistics.inherited_odds((((whole - part).others, whole) for part, whole in parts), total)
                margin = MIN_ODDS_RATIO if inherited > MIN_ODDS_RATIO * rest else 1  # The earlier odds are estimates.
                factor = max(factor, margin * inherited / rest)
            else:
                mix = statistics.mix_factor(list(strata.values()))
                if mix > 1:
                    # The general trend comes on top, except for the part of it that the mix elsewhere explains.
                    mix_elsewhere = statistics.mix_factor([whole - part for part, whole in parts])
                    factor = max(factor, mix * max(candidate.expected.trend / mix_elsewhere, 1))

        # A new pair was measured within its first value, so any rise that is expected of that value comes on top.
        if candidate.is_new_pair:
            factor *= max(candidate.expected.trend, self._mix_factor(self._singles[candidate.first_value], names))
        return factor

    def _verified(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Score the candidates again, allowing for matches that come in bursts; return those that stay significant.

        A hundred errors within one second may be a single event, and so are less evidence than a hundred spread out.
        """
        model = self._model

        # A series has (matches, others) for each time step. The largest burst of all messages, in the earlier period if
        # there is one, shows how large a burst can be without meaning anything.
        whole = self._sample.series(())
        usual_burst = statistics.largest_burst([matches for matches, _ in whole.earlier or whole.recent])
        for candidate in self._paced(candidates):
            kind = candidate.kind
            counts = self._sample.counts(candidate.group)
            series = self._sample.series(candidate.group)
            # A new pair keeps the substitute for its past that `_new_pair` has made.
            tested = MatchCounts(*counts.recent, *candidate.counts.earlier) if candidate.is_new_pair else counts

            # Pair the matches of each time step with the number of messages against which they are measured.
            recent = _with_exposure(kind, series.recent, whole.recent)
            earlier = _with_exposure(kind, series.earlier, whole.earlier)

            # The first test leaves out the matches in bursts. Its score is divided by `dispersion`, which says how many
            # times more the remaining counts vary between steps than chance would make them.
            levelled = statistics.without_bursts(recent)
            in_bursts = MatchCounts(matches=counts.matches - sum(matches for matches, _ in levelled))
            model_without_bursts = replace(model, total=model.total - in_bursts)
            score_without_bursts = model_without_bursts.score(kind, tested - in_bursts, candidate.expected)
            dispersion = max(
                statistics.dispersion_in_time(levelled),
                statistics.dispersion_in_time(statistics.without_bursts(earlier)),
            )

            # The second test counts them, but takes all the messages of a usual burst as a single observation.
            burst = max(usual_burst, statistics.dispersion_in_time(earlier), THREE_SIGMA)
            score_with_bursts = model.score(kind, tested, candidate.expected)

            # The better of the two tests counts.
            candidate.rescore(max(score_without_bursts / dispersion, score_with_bursts / burst))
            # The new score is already divided by the variation in time, so do not divide by that part again.
            candidate.dispersion = max(candidate.dispersion / dispersion, 1)
            candidate.counts = counts
        return sorted((candidate for candidate in candidates if candidate.is_significant), key=self._sort_key)

    def _without_confounded(self, candidates: list[Candidate]) -> list[Candidate]:
        """Drop the candidates that stand out only through the messages of a better one.

        If one customer fails, its region stands out too. So accept the best candidate, score the remaining ones again
        without its messages, and repeat. `candidates` are sorted with the best first.
        """
        # If there are no non-matching messages, there are no error rates by which one group could explain another.
        if self._model.against is Against.BEFORE:
            return candidates

        # Symptoms are always kept. The other candidates are accepted one at a time, the best first.
        symptoms = [candidate for candidate in candidates if candidate.is_symptom]
        pending = [candidate for candidate in candidates if not candidate.is_symptom]
        findings: list[Candidate] = []
        while pending:
            # Another candidate may be a better answer than the top one: its cause, a more precise part of it, or a
            # sharper pair. That one is then accepted, and the top one stays pending, to be scored again.
            first, *others = pending
            best = (
                self._cause_of_effect(first, others)
                or self._more_precise_subgroup(first, others)
                or self._better_overlapping_pair(first, others)
            )
            if not best:
                best = self._narrowed(first, findings)
                pending = others
            pending = [candidate for candidate in pending if candidate is not best]

            # Also accept equally good explanations, such as a customer's name beside its id.
            alternatives = [
                other
                for other in pending
                if _is_alternative(other, best) and not self._better_overlapping_pair(other, [best])
            ]
            findings += [best, *alternatives]
            pending = [candidate for candidate in pending if candidate not in alternatives]

            # Score the others again as if the messages of the findings did not exist. The empty group gives the total.
            groups = [(), *(candidate.group for candidate in pending)]
            total, *remainders = self._sample.counts_without(groups, [finding.group for finding in findings])
            model = replace(self._model, total=total)
            for candidate, remainder in zip(pending, remainders, strict=True):
                remaining_score = model.score(model.kind_of(remainder), remainder, candidate.expected)
                candidate.rescore(min(candidate.score, remaining_score))

            # Keep only those that still stand out by three standard deviations.
            pending = [candidate for candidate in pending if candidate.score >= THREE_SIGMA * candidate.dispersion]
            pending.sort(key=self._sort_key)
        return findings + symptoms

    def _merged(self, findings: Sequence[Candidate]) -> list[Candidate]:
        """Merge findings that select nearly the same messages. Keep the best rank and the most informative name."""
        equivalent_findings: list[list[Candidate]] = []
        for finding in self._paced(findings):
            for members in equivalent_findings:
                if self._have_same_messages(members[0].group, finding.group):
                    members.append(finding)
                    break
            else:
                equivalent_findings.append([finding])

        # In each set, prefer a cause to a symptom, and an ordinary field to a pattern or a measurement. Then
        # prefer the field with more values, such as a path to its method. The other members become its aliases.
        merged = []
        for members in equivalent_findings:
            first, *others = sorted(
                members, key=lambda member: (member.is_symptom, naming_rank(member.group), -self._cardinality(member))
            )
            merged.append(replace(first, aliases=tuple(other.group for other in others)))
        return merged

    def _have_same_messages(self, first: Group, second: Group) -> bool:
        """True if two groups select nearly the same messages.

        The earlier period counts too, which distinguishes a provider that now always fails from its error text.
        """
        messages = self._model.messages
        smaller, larger = sorted(map(self._sample.counts, (first, second)), key=lambda counts: counts.matches)
        if smaller.matches < MERGE_OVERLAP * larger.matches:
            return False  # This spares most pairs a pass over their rows.

        # The messages with the values of both groups must make up nearly all matches, and all messages, of each group.
        shared = self._sample.counts(first + second)
        return all(
            shared.matches >= MERGE_OVERLAP * counts.matches
            and messages(shared.pooled) >= MERGE_OVERLAP * messages(counts.pooled)
            for counts in (smaller, larger)
        )

    def _cause_of_effect(self, effect: Candidate, candidates: Sequence[Candidate]) -> Candidate | None:
        """If the group of messages `effect` only results from failures, return their cause among `candidates`, or None.

        For example, `region=eu` fails, and its retries log errors with `attempts=3`. Both groups then have more errors
        (matches of the search). But the region has also lost healthy messages, while `attempts=3` has as many as
        before. That difference identifies the region as the cause.
        """
        if not self._is_effect_of_failures(effect):
            return None
        for possible_cause in candidates:
            if self._is_effect_of_failures(possible_cause):
                continue
            overlap = self._sample.counts(possible_cause.group + effect.group)
            misses_errors_of_effect = overlap.matches < NESTED_SHARE * effect.counts.matches
            if misses_errors_of_effect:
                continue

            # Compare its share of the healthy messages in the two periods, without those of the effect.
            recent, earlier = self._healthy_inside_and_outside(possible_cause.counts - overlap)
            has_lost_healthy_messages = excess_score(earlier, recent, MIN_ODDS_RATIO) > TWO_SIGMA
            if has_lost_healthy_messages:
                return possible_cause
        return None

    def _is_effect_of_failures(self, candidate: Candidate) -> bool:
        """Check whether a candidate has a value such as `attempts=3`, which results from failures but causes none."""
        return any(map(self._has_only_gained_matches, candidate.group))

    def _has_only_gained_matches(self, value: DimensionValue) -> bool:
        """Check whether a value has grown only through extra matches, while its healthy traffic is unchanged.

        That is typical of an outcome of failures, such as `attempts=3`, as opposed to their cause.
        """
        model = self._model
        counts = self._singles[value].counts
        if min(counts.others, counts.earlier_others) < MIN_MATCHES:
            return False

        # The value's share of all messages must have grown clearly.
        recent_share = model.messages(counts.recent) / model.messages(model.total.recent)
        earlier_share = model.messages(counts.earlier) / model.messages(model.total.earlier)

        # Its share of the non-matching messages must not have changed in either direction.
        recent, earlier = self._healthy_inside_and_outside(counts)
        change = excess_score(recent, earlier, MIN_ODDS_RATIO) + excess_score(earlier, recent, MIN_ODDS_RATIO)
        return recent_share >= OUTCOME_GROWTH * earlier_share and change < TWO_SIGMA

    def _healthy_inside_and_outside(self, counts: MatchCounts) -> tuple[Split, Split]:
        """The numbers of non-matching messages inside and outside a group: in the range, and before it."""
        rest = self._model.total - counts
        return (counts.others, rest.others), (counts.earlier_others, rest.earlier_others)

    def _more_precise_subgroup(self, wide: Candidate, candidates: Sequence[Candidate]) -> Candidate | None:
        """Return a group among `candidates` that lies within the group `wide` and locates the errors better, or None.

        For example, `wide` is `service=pay`, and the subgroup is `provider=acme`. Each failed payment logs a line with
        the provider, and a stack trace without it. So the service has more errors (matches of the search), and ranks
        higher. The provider is still the better answer if the service is healthy with all other providers.
        """
        for subgroup in candidates:
            field_name = subgroup.first_value.field

            # Only a field with few values is used to break a group down. One failure is assumed to log at most
            # LINES_OF_FAILURE errors, of which only one needs to have that field.
            has_few_values = field_name in self._few_valued_fields
            could_explain_all_errors = subgroup.counts.matches * LINES_OF_FAILURE >= wide.counts.matches
            if not (has_few_values and could_explain_all_errors):
                continue

            # Enough errors of `wide` must lack that field, as the stack traces do. They are counted under None.
            counts_by_value = self._sample.strata(wide.group, field_name)
            without_field = counts_by_value.get(None, MatchCounts())
            if without_field.matches < MIN_MATCHES:
                continue

            overlap = self._sample.counts(wide.group + subgroup.group)
            lies_within_wide = overlap.matches >= NESTED_SHARE * subgroup.counts.matches
            if not lies_within_wide:
                continue

            with_other_values = wide.counts - without_field - overlap
            fails_far_more_often = excess_score(overlap.recent, with_other_values.recent, LARGE_RATIO) > TWO_SIGMA
            if fails_far_more_often:
                return subgroup
        return None

    def _better_overlapping_pair(self, pair: Candidate, candidates: Sequence[Candidate]) -> Candidate | None:
        """Return a group among `candidates` that explains the errors of `pair` better, or None.

        Both groups must be pairs of values, such as `region=eu version=2`. The better one contains nearly all errors
        (matches of the search) of `pair`, has further ones, and has a far higher error rate. It may have ranked lower
        only because its incident began before the requested range.
        """
        if len(pair.group) == 1:
            return None
        for other in candidates:
            if len(other.group) == 1 or self._is_effect_of_failures(other):
                continue
            fails_far_more_often = excess_score(other.counts.recent, pair.counts.recent, LARGE_RATIO) > THREE_SIGMA
            has_more_errors = other.counts.matches > pair.counts.matches
            if not (fails_far_more_often and has_more_errors):
                continue
            overlap = self._sample.counts(pair.group + other.group)
            if overlap.matches >= NESTED_SHARE * pair.counts.matches:
                return other
        return None

    def _narrowed(self, wide: Candidate, listed: Sequence[Candidate]) -> Candidate:
        """Return the part of a group that accounts for its whole rise, such as one customer of a region.

        Return `wide` itself if there is no such part. Candidates in `listed` are already findings, and are skipped.
        """
        if wide.kind is not FindingKind.RISEN:
            return wide

        # Try the examined groups that have no more matches than `wide`, those with the most evidence first.
        parts = [part for part in self._examined if part.counts.matches <= wide.counts.matches and part not in listed]
        parts.sort(key=lambda part: -part.score - part.contrast)
        for part in parts[:CANDIDATES]:
            if part.kind is not wide.kind or part.score < wide.score / 2:
                continue

            # The part must lie within `wide`, and the rest of `wide` must show no rise without it.
            shared = self._sample.counts(wide.group + part.group)
            rest = wide.counts - shared
            is_nested = shared.matches >= NESTED_SHARE * part.counts.matches
            is_rest_unchanged = self._model.score(wide.kind, rest, wide.expected) < min(THREE_SIGMA, part.score)
            if not (is_nested and is_rest_unchanged):
                continue
            # The part wins if it names the same messages with fewer values, or has clearly higher odds than the rest.
            has_same_messages = shared.others >= NESTED_SHARE * max(wide.counts.others, part.counts.others)
            is_simpler = has_same_messages and len(part.group) < len(wide.group)
            if is_simpler or excess_score(shared.recent, rest.recent) > THREE_SIGMA:
                return part
        return wide

    def _sort_key(self, candidate: Candidate) -> tuple[bool, float, int, Group]:
        """The sort key: causes before symptoms, then the most evidence, then the field with the most values."""
        return candidate.is_symptom, -round(candidate.evidence, 3), -self._cardinality(candidate), candidate.group

    def _specificity(self, single: Candidate) -> tuple[bool, int, Group]:
        """A pair begins with the value that has a history, or else with that of the field with more values."""
        return single.kind is not FindingKind.NEW, self._cardinality(single), single.group

    def _cardinality(self, candidate: Candidate) -> int:
        """The number of distinct values in the field of a candidate's first value."""
        return self._fields[candidate.first_value.field].size


def _is_alternative(candidate: Candidate, best: Candidate) -> bool:
    """True for an equally good explanation, such as the name of a customer beside its id."""
    # Both must have the same number of values, and differ in exactly one of them.
    shared_values = set(candidate.group) & set(best.group)
    differs_in_one_value = len(candidate.group) == len(best.group) == len(shared_values) + 1

    # A candidate that is wider than the best one is not equally good, whatever its evidence. For a new value, a lower
    # `support` means that it is paired with a wider place, such as a region instead of a service.
    locates_less_precisely = candidate.kind is FindingKind.NEW and candidate.support < best.support
    is_wider = locates_less_precisely or candidate.counts.matches > best.counts.matches
    return differs_in_one_value and not is_wider and candidate.evidence >= ALTERNATIVE_SHARE * best.evidence


def _pair_scores(both: MatchCounts, first: MatchCounts, second: MatchCounts, total: MatchCounts) -> tuple[float, float]:
    """Score how much a pair of values raises the odds of a match beyond what each value does alone.

    The arguments are the counts of the messages with both values, with each value, and of all messages. Return the
    score for the recent period (the *contrast*), and that for both periods together.
    """
    only_first = first - both
    only_second = second - both
    neither = total - first - only_second
    # If one value hardly occurs without the other, the pair is only another name for it.
    if min(sum(only_first.recent), sum(only_second.recent)) <= (1 - NESTED_SHARE) * sum(both.recent):
        return 0.0, 0.0
    # If each value is ordinary without the other, the pair is simply compared with the messages that have neither.
    if all(statistics.difference_score(part.pooled, neither.pooled) < TWO_SIGMA for part in (only_first, only_second)):
        return excess_score(both.recent, neither.recent), excess_score(both.pooled, neither.pooled)
    # Otherwise the second value must raise the odds by more with the first one than without it. That is the test of
    # `rise_score`, with "has the second value" in the place of "is recent".
    contrast = rise_score(
        MatchCounts(*both.recent, *only_first.recent), MatchCounts(*only_second.recent, *neither.recent)
    )
    pooled_contrast = rise_score(
        MatchCounts(*both.pooled, *only_first.pooled), MatchCounts(*only_second.pooled, *neither.pooled)
    )
    return contrast, pooled_contrast


def _traffic_shift(field: FieldCounts, total: MatchCounts) -> float:
    """The largest change in a value's share of the other messages."""
    recent = total.others or 1
    earlier = total.earlier_others or 1
    return max(abs(counts.others / recent - counts.earlier_others / earlier) for counts in field.values.values())


def _limited_per_field(candidates: Sequence[Candidate], limit: int) -> list[Candidate]:
    """The first `limit` candidates of each field, in their order. A pair counts for the field of its second value."""
    chosen = []
    seen = Counter[str]()
    for candidate in candidates:
        name = candidate.group[-1].field
        seen[name] += 1
        if seen[name] <= limit:
            chosen.append(candidate)
    return chosen


def _with_exposure(kind: FindingKind, steps: Sequence[Split], totals: Sequence[Split]) -> list[Split]:
    """Pair a group's matches in each time step with the number of messages against which they are measured.

    `steps` has the group's (matches, others) for each step, and `totals` has the same for all messages. Normally
    `steps` is returned unchanged. But a group such as `status=500` has hardly any others, so it has no error rate of
    its own. Its matches are measured against all remaining messages of the step: (5, 0) of a total of (8, 92) becomes
    (5, 95).
    """
    has_rate = kind not in (FindingKind.SYMPTOM, FindingKind.GROWN) and any(others for _, others in steps)
    return [
        (matches, others if has_rate else max(sum(total) - matches, 0))
        for (matches, others), total in zip(steps, totals, strict=True)
    ]
