"""Ranks the values that stand out in a sample of messages. Pure; DESIGN.md has the reasons."""

import itertools
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from common.query.dimensions import PATTERN
from common.query.reducers.templates import Paced
from facade.compare import statistics
from facade.compare.model import (
    FAR_MORE,
    FEWEST_MATCHES,
    LEAST_RATIO,
    Against,
    Expected,
    FindingKind,
    Group,
    Model,
    Trait,
)
from facade.compare.sample import FEW_VALUES, FieldCounts, MessageSample
from facade.compare.statistics import CLEAR, NOTABLE, MatchCounts, Split, excess_score, odds, p_value, rise_score
from facade.compare.terms import is_measurement

FALSE_ALARMS = 0.01  # the chance that a comparison of unchanged data names anything
CANDIDATES = 24  # limit on the single values that are examined closely, and on the pairs
CANDIDATES_OF_FIELD = 8
SUSPECTS = 16  # values that are combined with those of other fields, even if chance explains them alone
BREAKDOWNS = 16  # limit on the fields by which suspects are broken down, and on those that may explain a mix
SUSPECTS_OF_FIELD = 6
OUTLIER_TRIALS = {1: 1.0, 2: 0.25}  # by the length of a group: few pairs differ from both of their values for good
OBVIOUS = 60.0  # a group with this standing cannot have looked ordinary before by chance
NEW_TRIALS = 4  # for each new value. They are few, and likelier causes than others
NESTED = 0.9  # a value lies within another if this share of its messages has both
NARROW = 0.3  # limit on the share of all messages that a value may have to locate a new one
RIVAL = 0.8  # a value with this share of the evidence of a finding may as well be the cause


@dataclass(slots=True)
class Candidate:
    """A group that may stand out.

    Attributes:
        counts: what is tested. Until a new pair is verified, its earlier counts are the rest of its first value.
        trials: the number of groups that had as good a chance, by which its p-value is multiplied.
        contrast, standing: the scores of its odds against those of the rest: in the range, and in both periods.
        support: evidence beyond `score`, which only affects the order.
        describes: it says what the matches look like, not where they come from.
    """

    group: Group
    kind: FindingKind
    counts: MatchCounts
    expected: Expected
    score: float
    trials: float
    dispersion: float = 1.0
    contrast: float = 0.0
    standing: float = 0.0
    support: float = 0.0
    describes: bool = False
    is_new_pair: bool = False

    @property
    def chance(self) -> float:
        """An estimate of the probability that unchanged data has such a finding."""
        return min(p_value(self.score / self.dispersion) * self.trials, 1.0)

    @property
    def is_significant(self) -> bool:
        return self.chance <= FALSE_ALARMS

    @property
    def evidence(self) -> float:
        return self.score + self.support

    def rescore(self, score: float) -> None:
        self.score, self.support = score, self.support * min(score / self.score, 1)


class Ranking:
    """One comparison. `has_more` becomes true if there are too many candidates to examine."""

    def __init__(self, model: Model, sample: MessageSample, paced: Paced = iter) -> None:
        self._model, self._sample, self._fields, self._paced = model, sample, sample.fields, paced
        self._singles: dict[Trait, Candidate] = {}
        self._small = [name for name, field in sample.fields.items() if field.size <= FEW_VALUES and name != PATTERN]
        self._examined: list[Candidate] = []  # the suspects and their pairs, even if chance explains them
        self._origins: set[Group] = set()
        self._new_values = 0
        self.has_more = False

    def findings(self) -> list[Candidate]:
        """The groups that chance does not explain. The likeliest cause is the first."""
        singles = [candidate for name in self._fields for candidate in self._screen(name)]
        self._singles = {candidate.group[0]: candidate for candidate in singles}
        new = [single for single in singles if single.kind is FindingKind.NEW]
        self._new_values = len(new)
        for single in new:
            if self._size(single) <= FEW_VALUES:
                single.trials = min(single.trials, NEW_TRIALS * len(new))
        self._favour_outliers(singles)
        if self._model.against is Against.BOTH:
            self._favour_origins(singles)
        candidates = self._shortlist(singles)
        if self._model.against is not Against.BEFORE:
            candidates = self._broken_down(candidates)
        return self._without_echoes(self._verified(candidates)) if candidates else []

    def _screen(self, name: str) -> Iterator[Candidate]:
        """Test each value of a field that has enough matches."""
        (values, size), model, total = self._fields[name], self._model, self._model.total
        weights = {text: statistics.rise_weights(counts) for text, counts in self._paced(values.items())}
        absent = statistics.rise_weights(total - sum(self._paced(values.values()), MatchCounts()))
        rises, falls = map(sum, zip(absent, *weights.values(), strict=True))
        # A large value that has always had high odds would make all others look ordinary.
        extreme = {
            text: counts
            for text, counts in self._paced(values.items())
            if excess_score(counts.earlier, (total - counts).earlier, 2) > CLEAR
        }
        ordinary = total - sum(extreme.values(), MatchCounts())
        is_outcome = is_measurement(name, size) or (name == PATTERN and model.against is not Against.BEFORE)
        dispersion, turnover = self._noise(model, values)
        for text, counts in self._paced(values.items()):
            if counts.matches < FEWEST_MATCHES:
                continue
            siblings = rises - weights[text][0], falls - weights[text][1]
            expected = Expected(siblings[0] / siblings[1] if min(siblings) >= FEWEST_MATCHES else 0.0)
            kind, rest = model.kind_of(counts), ordinary if text in extreme else ordinary - counts
            yield Candidate(
                (Trait(name, text),),
                kind,
                counts,
                expected,
                model.score(kind, counts, expected),
                trials=2 * len(self._fields) * size,  # pairs get the other half of the false alarms
                dispersion=max(dispersion, turnover if model.is_new(counts) else 1),
                contrast=excess_score(counts.recent, rest.recent),
                standing=excess_score(counts.pooled, rest.pooled),
                describes=kind is FindingKind.SYMPTOM or is_outcome,
            )

    def _noise(self, model: Model, values: Mapping[str, MatchCounts]) -> tuple[float, float]:
        """The dispersion of a field's lasting values, and that of its new ones, as those that have vanished show it."""
        if model.against is Against.OTHERS:
            return 1.0, 1.0
        mirror, lasting, vanished = model.mirrored(), list[MatchCounts](), list[float]()
        for counts in self._paced(values.values()):
            if mirror.is_new(mirrored := counts.mirrored()):
                vanished.append(mirror.score(mirror.kind_of(mirrored), mirrored, Expected()))
            elif counts.pooled[0] >= 2 * FEWEST_MATCHES and not model.is_new(counts):
                lasting.append(counts)
        scores = []
        for kind in FindingKind:
            similar = [counts for counts in lasting[:FEW_VALUES] if model.kind_of(counts) is kind]
            if kind is not FindingKind.RISEN:  # only their matches can be compared
                similar = [replace(counts, others=1e9, earlier_others=1e9) for counts in similar]
            ratios = sorted(odds(counts.recent) / odds(counts.earlier) for counts in similar)
            for counts in self._paced(similar):
                usual = ratios[len(ratios) // 2]
                fall = excess_score(counts.earlier, counts.recent, 1 / usual)
                scores.append(fall + excess_score(counts.recent, counts.earlier, usual))
        # One or two values may vanish for a reason. A value surprises more if it occurs only in the shorter period.
        third = sorted([*vanished, 0, 0, 0])[-3]
        imbalance = max(sum(model.total.earlier) / max(sum(model.total.recent), 1), 1)
        return statistics.dispersion_among(scores), third * imbalance / 2

    def _shortlist(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """The best significant candidates. No field may crowd out the others, and causes leave room for symptoms."""
        significant = sorted((candidate for candidate in candidates if candidate.is_significant), key=self._order)
        varied = _varied(significant, CANDIDATES_OF_FIELD)
        causes = [candidate for candidate in varied if not candidate.describes][: CANDIDATES - CANDIDATES_OF_FIELD]
        chosen = [*causes, *(candidate for candidate in varied if candidate.describes)][:CANDIDATES]
        self.has_more |= len(chosen) < len(significant)
        return chosen

    def _broken_down(self, candidates: list[Candidate]) -> list[Candidate]:
        """The candidates and the pairs that are better than them, each with what the mix of traffic explains."""
        leads = {value: lead for value, single in self._paced(self._singles.items()) if (lead := self._lead(single))}
        causes = [self._singles[value] for value in sorted(leads, key=leads.__getitem__, reverse=True)]
        suspects = _varied(causes, SUSPECTS_OF_FIELD)[:SUSPECTS]
        likely = dict.fromkeys([*(cause.group[0].field for cause in causes), *self._small])
        names = [name for name in likely if name in self._small][:BREAKDOWNS]
        pairs = {
            pair.group: pair
            for suspect in suspects
            for name in self._paced(names)
            for text, counts in self._sample.strata(suspect.group, name).items()
            if text is not None and (pair := self._pair(suspect, Trait(name, text), counts))
        }
        self._favour_outliers(list(pairs.values()))
        better = list(filter(self._is_better_than_its_values, pairs.values()))
        self._examined = suspects + better
        candidates = candidates + self._shortlist(better)
        if self._model.against is Against.BOTH:
            shifted = sorted(self._paced(self._small), key=lambda name: -_shift(self._fields[name], self._model.total))
            names = list(dict.fromkeys(names + shifted[:BREAKDOWNS]))
            for candidate in candidates:
                candidate.expected = candidate.expected._replace(mix=self._mix(candidate, names))
        return candidates

    def _lead(self, single: Candidate) -> float | None:
        """How promising the pairs of a value are, if at all. A small rise of a value may be a large one of a pair."""
        if single.describes or (self._size(single) > FEW_VALUES and single.score <= CLEAR):
            return None
        score = self._model.score(single.kind, single.counts, single.expected, 1) / single.dispersion
        score += NOTABLE if single.kind is FindingKind.NEW else min(single.contrast, NOTABLE) / 2
        return score - math.log(self._size(single)) if score else None

    def _pair(self, suspect: Candidate, value: Trait, counts: MatchCounts) -> Candidate | None:
        """A suspect together with a value of another field, if both may be causes."""
        model, partner = self._model, self._singles.get(value)
        if counts.matches < FEWEST_MATCHES or not partner or partner.describes or value.field == suspect.group[0].field:
            return None
        first, second = sorted((suspect, partner), key=self._specificity, reverse=True)
        pair = replace(
            first,
            group=first.group + second.group,
            counts=counts,
            trials=math.prod(
                len(self._fields) * self._size(single)
                for single in (first, second)
                if single.group not in self._origins
            ),
            dispersion=max(first.dispersion, second.dispersion),
        )
        pair.contrast, pair.standing = _pair_scores(counts, first.counts, second.counts, model.total)
        if first.kind is FindingKind.RISEN and model.is_new(counts):
            return self._new_pair(pair, first, second)
        pair.score = model.score(pair.kind, counts, pair.expected)
        pair.support = max(min((pair.contrast - max(first.contrast, second.contrast)) / 2, pair.score), 0.0)
        return pair

    def _is_better_than_its_values(self, pair: Candidate) -> bool:
        first, second = (self._singles[value] for value in pair.group)
        if pair.kind is not first.kind:  # it tells where a new value has appeared
            return True
        return pair.evidence >= max(first.score, second.score) + NOTABLE

    def _favour_outliers(self, candidates: Sequence[Candidate]) -> None:
        """Lower the trials of groups that were ordinary and now stand out, to those that might always have done so."""
        small = set(self._small)
        risen = [
            candidate
            for candidate in candidates
            if candidate.kind is FindingKind.RISEN and dict(candidate.group).keys() <= small
        ]
        doubtful = sum(CLEAR < candidate.standing < OBVIOUS for candidate in risen)
        for candidate in self._paced(risen):
            rest = self._model.total - candidate.counts
            is_outlier = p_value(candidate.contrast / candidate.dispersion) * candidate.trials <= 2 * FALSE_ALARMS
            if is_outlier and excess_score(candidate.counts.earlier, rest.earlier) < NOTABLE:
                candidate.trials = min(candidate.trials, max(doubtful, 1) * OUTLIER_TRIALS[len(candidate.group)])

    def _favour_origins(self, singles: Sequence[Candidate]) -> None:
        """A narrow value that has nearly all matches of a symptom, such as a new error, is no further trial."""
        symptoms = self._shortlist([replace(single) for single in singles if single.describes])
        for symptom, name in itertools.product(self._verified(symptoms[:SUSPECTS_OF_FIELD]), self._small):
            for text, counts in self._sample.strata(symptom.group, name).items():
                origin = self._singles.get(Trait(name, text)) if text else None
                is_narrow = (
                    origin and not origin.describes and origin.counts.others <= NARROW * self._model.total.others
                )
                if origin and is_narrow and counts.matches >= NESTED * symptom.counts.matches:
                    origin.trials = min(origin.trials, 1)
                    self._origins.add(origin.group)

    def _new_pair(self, pair: Candidate, first: Candidate, second: Candidate) -> Candidate | None:
        """As `_pair`, for values that have not occurred together before, such as a customer and a new version."""
        model, size = self._model, sum(pair.counts.recent)
        if self._size(second) > FEW_VALUES:  # among so many values, some are always new
            return None
        if second.kind is FindingKind.NEW and size >= NESTED * sum(second.counts.recent):
            # The narrowest value that contains a new one tells where it has appeared. That is no further trial.
            support = second.score * size / sum(first.counts.recent)
            is_narrow = sum(first.counts.recent) <= NARROW * sum(model.total.recent)
            return replace(second, group=pair.group, support=support, trials=second.trials / 2) if is_narrow else None
        only_first, only_second = first.counts - pair.counts, second.counts - pair.counts
        if excess_score(only_second.recent, (model.total - first.counts - only_second).recent, LEAST_RATIO) > NOTABLE:
            return None  # the second value has high odds everywhere
        if odds(first.counts.earlier) > FAR_MORE * odds(model.total.earlier):
            return None  # the first is probably a consequence of matching
        usual = first.counts + MatchCounts(0, 0, only_first.matches / (first.expected.trend or 1), only_first.others)
        pair.counts, pair.is_new_pair = MatchCounts(*pair.counts.recent, *usual.earlier), True
        pair.score = model.score(pair.kind, pair.counts, pair.expected)
        if second.kind is FindingKind.NEW:
            pair.trials = min(pair.trials, 2 * len(self._fields) * self._size(first) * self._new_values)
        pair.support = second.score
        return pair if pair.score >= first.score else None

    def _mix(self, candidate: Candidate, names: Sequence[str]) -> float:
        """The highest factor by which the values of any one field make a candidate's odds higher."""
        factor = 1.0
        for name in self._paced(names):
            strata = self._sample.strata(candidate.group, name)
            wholes = self._sample.strata(candidate.group[:1] if candidate.is_new_pair else (), name)
            own = [(strata.get(text, MatchCounts()), whole) for text, whole in wholes.items()]
            if candidate.kind is FindingKind.SYMPTOM:
                symptoms = [replace(whole, earlier_matches=part.earlier_matches) for part, whole in own]
                factor = max(factor, statistics.mix_factor(symptoms))
            elif candidate.kind is FindingKind.NEW or candidate.is_new_pair:
                # A new value, such as a restarted pod, inherits the odds that its service had.
                total = sum(wholes.values(), MatchCounts())
                inherited = statistics.inherited_odds(((part.others, whole) for part, whole in own), total)
                rest = statistics.inherited_odds((((whole - part).others, whole) for part, whole in own), total)
                margin = LEAST_RATIO if inherited > LEAST_RATIO * rest else 1  # the earlier odds are estimates
                factor = max(factor, margin * inherited / rest)
            elif (mix := statistics.mix_factor(list(strata.values()))) > 1:
                elsewhere = statistics.mix_factor([whole - part for part, whole in own])
                factor = max(factor, mix * max(candidate.expected.trend / elsewhere, 1))
        if candidate.is_new_pair:
            factor *= max(candidate.expected.trend, self._mix(self._singles[candidate.group[0]], names))
        return factor

    def _verified(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Test the candidates again, with the bursts in which their matches come."""
        model, whole = self._model, self._sample.series(())
        usual_burst = statistics.largest_burst([matches for matches, _ in whole.earlier or whole.recent])
        for candidate in self._paced(candidates):
            kind = candidate.kind
            counts, series = self._sample.counts(candidate.group), self._sample.series(candidate.group)
            tested = MatchCounts(*counts.recent, *candidate.counts.earlier) if candidate.is_new_pair else counts
            recent, earlier = (_exposed(kind, *steps) for steps in zip(series, whole, strict=True))
            levelled = statistics.without_bursts(recent)
            in_bursts = MatchCounts(counts.matches - sum(matches for matches, _ in levelled))
            lasting = replace(model, total=model.total - in_bursts).score(kind, tested - in_bursts, candidate.expected)
            dispersion = max(map(statistics.dispersion_in_time, (levelled, statistics.without_bursts(earlier))))
            # Bursts count too, but all the messages of a usual one are a single observation.
            burst = max(usual_burst, statistics.dispersion_in_time(earlier), CLEAR)
            score = max(lasting / dispersion, model.score(kind, tested, candidate.expected) / burst)
            candidate.rescore(score)
            candidate.dispersion = max(candidate.dispersion / dispersion, 1)  # the score has the other part already
            candidate.counts = counts
        return sorted((candidate for candidate in candidates if candidate.is_significant), key=self._order)

    def _without_echoes(self, candidates: list[Candidate]) -> list[Candidate]:
        """Drop the candidates that stand out only by the messages of a better one, such as the region of a customer."""
        if self._model.against is Against.BEFORE:
            return candidates
        findings, pending = list[Candidate](), [candidate for candidate in candidates if not candidate.describes]
        while pending:
            best = self._narrowed(pending[0], findings)
            pending = [candidate for candidate in pending[1:] if candidate is not best]
            rivals = [candidate for candidate in pending if _is_rival(candidate, best)]
            findings += [best, *rivals]
            pending = [candidate for candidate in pending if candidate not in rivals]
            groups = [(), *(candidate.group for candidate in pending)]
            whole, *remainders = self._sample.counts_without(groups, [finding.group for finding in findings])
            model = replace(self._model, total=whole)
            for candidate, rest in zip(pending, remainders, strict=True):
                candidate.rescore(min(candidate.score, model.score(model.kind_of(rest), rest, candidate.expected)))
            pending = sorted((rest for rest in pending if rest.score >= CLEAR * rest.dispersion), key=self._order)
        return [*findings, *(candidate for candidate in candidates if candidate.describes)]

    def _narrowed(self, wide: Candidate, listed: Sequence[Candidate]) -> Candidate:
        """The part of a group in which its rise lies, such as one customer of a region; or else the group."""
        if wide.kind is not FindingKind.RISEN:
            return wide
        parts = [part for part in self._examined if part.counts.matches <= wide.counts.matches and part not in listed]
        for part in sorted(parts, key=lambda part: -part.score - part.contrast)[:CANDIDATES]:
            if part.kind is wide.kind and part.score >= wide.score / 2:
                shared = self._sample.counts(wide.group + part.group)
                rest, is_nested = wide.counts - shared, shared.matches >= NESTED * part.counts.matches
                is_calm = self._model.score(wide.kind, rest, wide.expected) < min(CLEAR, part.score)
                is_simpler = len(part.group) < len(wide.group) and shared.others >= NESTED * max(
                    wide.counts.others, part.counts.others
                )
                if is_nested and is_calm and (is_simpler or excess_score(shared.recent, rest.recent) > CLEAR):
                    return part
        return wide

    def _order(self, candidate: Candidate) -> tuple[bool, float, int, Group]:
        return candidate.describes, -round(candidate.evidence, 3), -self._size(candidate), candidate.group

    def _specificity(self, single: Candidate) -> tuple[bool, int, Group]:
        """A pair begins with the value that has a history, or else with that of the field with more values."""
        return single.kind is not FindingKind.NEW, self._size(single), single.group

    def _size(self, candidate: Candidate) -> int:
        return self._fields[candidate.group[0].field].size


def _is_rival(candidate: Candidate, best: Candidate) -> bool:
    """True for an equally good explanation, such as the name of a customer beside its id."""
    is_alike = len(candidate.group) == len(best.group) == len({*candidate.group} & {*best.group}) + 1
    is_wider = candidate.kind is FindingKind.NEW and candidate.support < best.support
    is_wider |= candidate.counts.matches > best.counts.matches
    return is_alike and not is_wider and candidate.evidence >= RIVAL * best.evidence


def _pair_scores(both: MatchCounts, first: MatchCounts, second: MatchCounts, total: MatchCounts) -> tuple[float, float]:
    """The contrast and the standing of a pair: beyond what its values predict, unless both are ordinary elsewhere."""
    only_first, only_second = first - both, second - both
    neither = total - first - only_second
    if min(sum(only_first.recent), sum(only_second.recent)) <= (1 - NESTED) * sum(both.recent):
        return 0.0, 0.0
    if all(statistics.difference_score(part.pooled, neither.pooled) < NOTABLE for part in (only_first, only_second)):
        return excess_score(both.recent, neither.recent), excess_score(both.pooled, neither.pooled)
    return (
        rise_score(MatchCounts(*both.recent, *only_first.recent), MatchCounts(*only_second.recent, *neither.recent)),
        rise_score(MatchCounts(*both.pooled, *only_first.pooled), MatchCounts(*only_second.pooled, *neither.pooled)),
    )


def _shift(field: FieldCounts, total: MatchCounts) -> float:
    """The largest change in a value's share of the other messages."""
    recent, earlier = total.others or 1, total.earlier_others or 1
    return max(abs(counts.others / recent - counts.earlier_others / earlier) for counts in field.values.values())


def _varied(candidates: Sequence[Candidate], limit: int) -> list[Candidate]:
    """The first `limit` candidates of each field, in their order."""
    chosen, seen = [], Counter[str]()
    for candidate in candidates:
        seen[candidate.group[-1].field] += 1
        if seen[candidate.group[-1].field] <= limit:
            chosen.append(candidate)
    return chosen


def _exposed(kind: FindingKind, steps: Sequence[Split], totals: Sequence[Split]) -> list[Split]:
    """A group's matches in each step: beside its own others if it has a rate, or else beside all."""
    has_rate = kind not in (FindingKind.SYMPTOM, FindingKind.GROWN) and any(others for _, others in steps)
    return [
        (matches, others if has_rate else max(sum(total) - matches, 0))
        for (matches, others), total in zip(steps, totals, strict=True)
    ]
