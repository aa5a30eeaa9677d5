"""Lets a command say that its answers may be incomplete: once on stderr, and by its exit code."""

import sys

from .errors import UnavailableError
from .printing import escaped

DEGRADED = 3  # the exit code for that, and for a cluster that is not safe


class IncompleteAnswers:
    """Collects the reasons that a client reports while one command runs."""

    def __init__(self) -> None:
        self.reasons: set[str] = set()

    def note(self, reason: str) -> None:
        if reason not in self.reasons:
            self.reasons.add(reason)
            sys.stderr.write(f"warning: {escaped(reason, sys.stderr)}\n")


def is_from_isolated_host(error: UnavailableError) -> bool:
    """True if a host has refused the token because it has restarted alone. Waiting ends that only if a peer returns."""
    return error.problem_type == "urn:problem-type:threefold:isolated-host"
