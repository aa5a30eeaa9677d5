"""Tracks how long this replica's commits take, which tells it how long to wait for its peers.

A peer commits the same records, usually on the same kind of machine. So while our own commits are slow, a slow peer has
probably not failed. Fencing it would cost a copy of the log, and would not make any write quicker.
"""

from nodes.replication.core.effects import Settings

# At a healthy peer, records may wait for this many commits: the running one, one of another origin, and their own.
COMMITS = 3
# On a slow disk they may wait for this many, because each further flush takes as long as a commit: a checkpoint has
# three, and sealing has its own transactions.
SLOW_COMMITS = 8
LONGEST_FLUSH_S = 4.0  # A commit that took longer has probably waited for several flushes.


class CommitTimes:
    """The durations of this replica's commits, in seconds.

    Attributes:
        recent_s: rises at once after a slow commit, and falls by at most a tenth with each quicker one.
        last_s: the duration of the last commit.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.recent_s = self.last_s = 0.0
        self._began_s: float | None = None
        self._earlier_s = self._earlier_counts_until_s = 0.0

    def begin(self, now_s: float) -> None:
        self._began_s = now_s

    def finish(self, now_s: float) -> None:
        """Note that the running commit is on disk."""
        self.last_s = self.running_s(now_s)
        self._began_s = None
        self.recent_s = max(self.last_s, 0.9 * self.recent_s)
        counts_until_s = now_s + min(self.last_s, LONGEST_FLUSH_S)
        if counts_until_s > self._earlier_counts_until_s:
            self._earlier_s, self._earlier_counts_until_s = self.last_s, counts_until_s

    def fail(self) -> None:
        """Note that the running commit has failed. Its duration says nothing about the peers."""
        self._began_s = None

    def running_s(self, now_s: float) -> float:
        """Return for how long a commit has been running, or 0 if none is."""
        return 0.0 if self._began_s is None else now_s - self._began_s

    def patience_s(self, now_s: float) -> float:
        """Return how long a peer may take because our own commits are slow now, or 0 if they are not.

        The running commit and the last one count. An earlier one counts only for as long again as it took, in which
        time a peer can finish its own last slow flush. So after a slow spell, a hung disk is soon noticed again.
        """
        earlier_s = self._earlier_s if now_s < self._earlier_counts_until_s else 0.0
        return self.patience_after(max(self.running_s(now_s), self.last_s, earlier_s))

    def patience_after(self, commit_s: float) -> float:
        """Return how long one replica may take if a commit of another one has taken `commit_s`; 0 if that is quick."""
        if commit_s <= self._settings.slow_commit_s:
            return 0.0
        return min(SLOW_COMMITS * commit_s, self._settings.confirm_ceiling_s)
