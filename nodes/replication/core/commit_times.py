"""Tracks how long this replica's commits take, which tells it how long to wait for its peers.

A peer commits the same records, usually on the same kind of machine. So while our own commits are slow, a slow peer has
probably not failed. Fencing it would cost a copy of the log, and would not make any write quicker.
"""

from typing import NamedTuple

from nodes.replication.core.effects import Settings

# At a healthy peer, records may wait for this many commits: the running one, one of another origin, and their own.
COMMITS = 3
# On a slow disk they may wait for this many, because each further flush takes as long as a commit: a checkpoint has
# three, and sealing, merging and scrubbing have transactions of their own.
SLOW_COMMITS = 12
# When a slow spell ends, a peer may have just begun its last slow flush, on a disk that is this many times slower.
LAST_FLUSH_FACTOR = 1.3
LAST_FLUSH_S = 5.0  # limit on the wait for that flush; a commit that took longer has probably had several


class _Patience(NamedTuple):
    """The timeout for peers that a slow commit justifies, and the time until which it does."""

    seconds: float = 0.0
    ends_s: float = 0.0


class CommitTimes:
    """The durations of this replica's commits, in seconds.

    Attributes:
        recent_s: rises at once after a slow commit, and falls by at most a tenth with each quicker one.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.recent_s = 0.0
        self._began_s: float | None = None
        self._of_last_commit = self._of_earlier_commit = _Patience()

    def begin(self, now_s: float) -> None:
        self._began_s = now_s

    def finish(self, now_s: float) -> None:
        """Note that the running commit is on disk."""
        commit_s = self.running_s(now_s)
        self._began_s = None
        self.recent_s = max(commit_s, 0.9 * self.recent_s)
        patience_s = self._patience_for(commit_s)
        self._of_last_commit = _Patience(patience_s, now_s + patience_s)
        last_flush_ends_s = now_s + min(LAST_FLUSH_FACTOR * commit_s, LAST_FLUSH_S)
        if last_flush_ends_s > self._of_earlier_commit.ends_s:
            self._of_earlier_commit = _Patience(patience_s, last_flush_ends_s)

    def fail(self) -> None:
        """Note that the running commit has failed. Its duration says nothing about the peers."""
        self._began_s = None

    def running_s(self, now_s: float) -> float:
        """Return for how long a commit has been running, or 0 if none is."""
        return 0.0 if self._began_s is None else now_s - self._began_s

    def patience_s(self, now_s: float) -> float:
        """Return how long a peer may take because our own commits are slow now, or 0 if they are not.

        The running commit counts, and so does the last one until its patience has run out. An earlier one counts only
        until a peer can have finished a flush that is as slow. So after a slow spell, a hung disk is soon noticed.
        """
        patience_s = self._patience_for(self.running_s(now_s))
        for finished in (self._of_last_commit, self._of_earlier_commit):
            if now_s < finished.ends_s:
                patience_s = max(patience_s, finished.seconds)
        return patience_s

    def _patience_for(self, commit_s: float) -> float:
        """Return the timeout for peers that a commit of `commit_s` justifies; 0 if it is quick."""
        if commit_s <= self._settings.slow_commit_s:
            return 0.0
        return min(SLOW_COMMITS * commit_s, self._settings.confirm_ceiling_s)
