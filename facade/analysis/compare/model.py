"""What a comparison tests for one group of messages, given the counts of all messages. Pure."""

import enum
from dataclasses import dataclass, field
from typing import NamedTuple

from facade.analysis.compare.statistics import MatchCounts, Split, excess_score, odds, rise_score

FEWEST_MATCHES = 5  # A finding has at least this many matches.
LEAST_RATIO = 1.25  # Among millions of messages, smaller differences are certain but of no interest.
FAR_MORE = 10  # A new value has grown by this factor, and the odds of a symptom exceed the usual ones by it.


class Against(enum.StrEnum):
    """With what the matches in the time range are compared."""

    BOTH = "both"
    OTHERS = "others"
    BEFORE = "before"


class FindingKind(enum.StrEnum):
    """How a group stands out."""

    RISEN = "risen"  # its messages match more often than before, and that rose more than elsewhere
    NEW = "new"  # it hardly occurred before, and its messages match more often than the rest
    HIGHER = "higher"  # its messages match more often than the rest; earlier rates are not compared
    GROWN = "grown"  # it has a larger share of the messages than before; there are no other messages
    SYMPTOM = "symptom"  # it has always occurred mostly in matches, so it describes them


class Trait(NamedTuple):
    """A value of a field or of another dimension. That of `@pattern` is a template, or the key of a kind."""

    field: str
    text: str


Group = tuple[Trait, ...]  # the messages that have all of these values


class Expected(NamedTuple):
    """Factors by which the odds of a group would be higher even if nothing had happened to it.

    Attributes:
        trend: the rise for the other values of its field; 0 stands for that of all other messages together.
        mix: the rise that the changed traffic within the group explains.
    """

    trend: float = 0.0
    mix: float = 1.0


class Shares(NamedTuple):
    """The shares of the matches and of the other messages that a sample has, in both periods."""

    matches: float = 1.0
    others: float = 1.0

    @classmethod
    def fitting(cls, total: MatchCounts, limit: int) -> "Shares":
        """The largest shares with which a sample has at most `limit` messages.

        The matches and the others each get half of the limit, plus whatever the other kind leaves of its half.
        """
        matches, others = total.pooled
        room = max(limit / 2, limit - min(matches, others))
        return cls(room / max(matches, room), room / max(others, room))


@dataclass(frozen=True, slots=True)
class Model:
    """The tests of one comparison. `total` counts the whole sample."""

    against: Against
    total: MatchCounts
    shares: Shares = field(default_factory=Shares)

    def kind_of(self, counts: MatchCounts) -> FindingKind:
        """The way in which a group with these counts could stand out. It decides which test `score` applies."""
        if self.against is Against.BEFORE:
            return FindingKind.GROWN
        if self.against is Against.OTHERS:
            # A time with too few matches for a comparison of rates still tells which values were common and healthy.
            was_healthy = not (self._mostly_matches(counts.earlier) or self.is_new(counts))
            is_symptom = self._mostly_matches(counts.recent) and not was_healthy
            return FindingKind.SYMPTOM if is_symptom else FindingKind.HIGHER
        if self._mostly_matches(counts.recent) and self._mostly_matches(counts.earlier):
            return FindingKind.SYMPTOM
        return FindingKind.NEW if self.is_new(counts) else FindingKind.RISEN

    def messages(self, split: Split) -> float:
        """The number of messages for which some sampled matches and others stand."""
        matches, others = split
        return matches / self.shares.matches + others / self.shares.others

    def is_new(self, counts: MatchCounts) -> bool:
        """True if a group had too few messages before to have a rate of its own."""
        # Its share of all messages must have grown FAR_MORE times. Both shares are multiplied by both totals.
        recent_share = self.messages(counts.recent) * self.messages(self.total.earlier)
        earlier_share = self.messages(counts.earlier) * self.messages(self.total.recent)
        return recent_share > FAR_MORE * earlier_share and counts.earlier_matches < FEWEST_MATCHES

    def score(
        self, kind: FindingKind, counts: MatchCounts, expected: Expected, least_ratio: float = LEAST_RATIO
    ) -> float:
        """The evidence that a group stands out; 0 if it has too few matches, or differs too little."""
        if counts.matches < FEWEST_MATCHES:
            return 0.0
        rest = self.total - counts

        def excess(observed: Split, reference: Split, ratio: float = 1.0) -> float:
            """The evidence that odds are over `ratio` times the reference; 0 unless they exceed it by `least_ratio`."""
            matches, others = observed
            reference_matches, reference_others = reference
            needed_ratio = least_ratio * ratio
            if matches * reference_others < needed_ratio * others * reference_matches:
                return 0.0
            if ratio > LEAST_RATIO:
                # When all rates rise by one factor, the odds of a high one rise by more. So compare the rates too.
                rate = matches * self.messages(reference)
                reference_rate = reference_matches * self.messages(observed)
                if rate < needed_ratio * reference_rate:
                    return 0.0
            return excess_score(observed, reference, ratio)

        # Without a history, the group is compared with the rest of the range.
        if kind is FindingKind.NEW or self.against is Against.OTHERS:
            return excess(counts.recent, rest.recent, expected.mix)

        # A risen group must pass two tests: its odds rose, and they rose by more than those of the rest.
        if kind is FindingKind.RISEN:
            rise_of_rest = odds(rest.recent) / odds(rest.earlier)
            trend = expected.trend or rise_of_rest
            expected_rise = max(expected.mix, trend if rest.earlier_matches else 1)
            against_own_past = excess(counts.recent, counts.earlier, expected_rise)
            if not against_own_past:
                return 0.0
            return min(against_own_past, rise_score(counts, rest, trend / rise_of_rest))

        # For a grown value or a symptom, the test is whether its share of the matches rose.
        among_matches = excess((counts.matches, rest.matches), (counts.earlier_matches, rest.earlier_matches))
        if kind is FindingKind.GROWN:
            return among_matches
        # The share of a symptom also grows when other matches end, so it must have grown among all messages too.
        among_all = excess(
            (counts.matches, self.total.others), (counts.earlier_matches, self.total.earlier_others), expected.mix
        )
        return min(among_matches, among_all)

    def mirrored(self) -> "Model":
        """The model with the two periods exchanged, in which a value that has vanished looks new."""
        return Model(self.against, self.total.mirrored(), self.shares)

    def _mostly_matches(self, split: Split) -> bool:
        """True if a split stands for more matches than others, and its odds are FAR_MORE times the usual ones."""
        matches, others = split
        even_odds = self.shares.matches / self.shares.others  # how equal numbers appear in the sample
        return matches >= others * max(even_odds, FAR_MORE * odds(self.total.pooled))
