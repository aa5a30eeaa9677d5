"""What a trial is asked to do, and the figures that it has measured."""

import statistics
from dataclasses import dataclass
from pathlib import Path

NOISE = 1.25  # the factor by which two runs of the same code may differ


@dataclass(frozen=True)
class Options:
    """The options of the command, which describes them. `other` is the checkout of the other commit."""

    seconds: float = 60.0
    cores: float | None = None
    flush_s: float = 2.0
    min_in_sync: int = 1
    kill_two: bool = False
    other: Path | None = None


class Result:
    """The figures of one run.

    Attributes:
        misses: a sentence for each requirement that the run has missed.
        tolerances: for each figure that must be no worse than that of the other commit, a difference that is too small
            to matter.
    """

    def __init__(self):
        self.figures = {}
        self.misses = []
        self.tolerances = {}

    def note(self, name, value):
        self.figures[name] = round(value, 2) if isinstance(value, float) else value

    def at_most(self, name, value, limit):
        self.note(name, value)
        if value > limit:
            self.misses.append(f"{name} is above {limit:g}")

    def at_least(self, name, value, limit):
        self.note(name, value)
        if value < limit:
            self.misses.append(f"{name} is below {limit:g}")

    def no_worse(self, name, value, tolerance):
        self.note(name, value)
        self.tolerances[name] = tolerance

    def __str__(self):
        figures = " ".join(f"{name}={value}" for name, value in self.figures.items())
        return f"{figures}: {'MISSED: ' + '; '.join(self.misses) if self.misses else 'ok'}"


def regressions(current, other):
    """A sentence for each compared figure whose median is worse in the current results than in the other ones."""
    sentences = []
    for name, tolerance in current[0].tolerances.items():
        ours = [result.figures[name] for result in current if name in result.figures]
        theirs = [result.figures[name] for result in other if name in result.figures]
        if theirs and statistics.median(ours) > NOISE * statistics.median(theirs) + tolerance:
            sentences.append(f"{name} has risen from {statistics.median(theirs):g} to {statistics.median(ours):g}")
    return sentences
