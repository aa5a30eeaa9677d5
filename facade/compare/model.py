"""What a comparison tests for one group of messages, given the counts of all messages. Pure."""

import enum
from dataclasses import dataclass, field
from typing import NamedTuple

from facade.compare.statistics import MatchCounts, Split, excess_score, odds, rise_score

FEWEST_MATCHES = 5  # of a finding
LEAST_RATIO = 1.25  # among millions of messages, smaller differences are certain but of no interest
FAR_MORE = 10  # the factor by which a new value has grown, and by which the odds of a symptom exceed the usual ones


class Against(enum.StrEnum):
    """With what the matches in the time range are compared."""

    BOTH = "both"
    OTHERS = "others"
    BEFORE = "before"


class FindingKind(enum.StrEnum):
    """How a group stands out."""

    RISEN = "risen"  # its messages match more often than before, and that rose more than elsewhere
    NEW = "new"  # it hardly occurred before, and its messages match more often than the rest
    HIGHER = "higher"  # its messages match more often than the rest; the time before is not considered
    GROWN = "grown"  # it has a larger share of the messages than before; there are no other messages
    SYMPTOM = "symptom"  # it occurs mostly in matches, so it describes them


class Trait(NamedTuple):
    """A value of a field or of another dimension. That of `@pattern` is a template."""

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
        """Each kind gets half of a limit, and what the other kind leaves of its half."""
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
        if self.against is Against.BEFORE:
            return FindingKind.GROWN
        if self.against is Against.OTHERS:
            return FindingKind.SYMPTOM if self._mostly_matches(counts.recent) else FindingKind.HIGHER
        if self._mostly_matches(counts.recent) and self._mostly_matches(counts.earlier):
            return FindingKind.SYMPTOM
        return FindingKind.NEW if self.is_new(counts) else FindingKind.RISEN

    def messages(self, split: Split) -> float:
        """The number of messages for which some sampled matches and others stand."""
        return split[0] / self.shares.matches + split[1] / self.shares.others

    def is_new(self, counts: MatchCounts) -> bool:
        """True if a group had too few messages before to have a rate of its own."""
        size, total = self.messages, self.total
        growth = size(counts.recent) * size(total.earlier), size(counts.earlier) * size(total.recent)
        return growth[0] > FAR_MORE * growth[1] and counts.earlier_matches < FEWEST_MATCHES

    def score(
        self, kind: FindingKind, counts: MatchCounts, expected: Expected, least_ratio: float = LEAST_RATIO
    ) -> float:
        """The evidence that a group stands out; 0 if it has too few matches, or differs too little."""
        if counts.matches < FEWEST_MATCHES:
            return 0.0
        rest = self.total - counts

        def excess(observed: Split, reference: Split, ratio: float = 1.0) -> float:
            is_large = observed[0] * reference[1] >= least_ratio * ratio * observed[1] * reference[0]
            if ratio > LEAST_RATIO:  # when all rates rise by one factor, the odds of a high one rise by more
                rates = observed[0] * self.messages(reference), reference[0] * self.messages(observed)
                is_large &= rates[0] >= least_ratio * ratio * rates[1]
            return excess_score(observed, reference, ratio) if is_large else 0.0

        if kind is FindingKind.NEW or self.against is Against.OTHERS:
            return excess(counts.recent, rest.recent, expected.mix)
        if kind is FindingKind.RISEN:
            overall = odds(rest.recent) / odds(rest.earlier)
            trend = expected.trend or overall
            own = excess(counts.recent, counts.earlier, max(expected.mix, trend if rest.earlier_matches else 1))
            return own and min(own, rise_score(counts, rest, trend / overall))
        share = excess((counts.matches, rest.matches), (counts.earlier_matches, rest.earlier_matches))
        if kind is FindingKind.GROWN:
            return share
        # The share of a symptom also grows when other matches end, so it must have grown among all messages too.
        among_all = (counts.matches, self.total.others), (counts.earlier_matches, self.total.earlier_others)
        return min(share, excess(*among_all, expected.mix))

    def mirrored(self) -> "Model":
        return Model(self.against, self.total.mirrored(), self.shares)

    def _mostly_matches(self, split: Split) -> bool:
        return split[0] >= split[1] * max(self.shares.matches / self.shares.others, FAR_MORE * odds(self.total.pooled))
