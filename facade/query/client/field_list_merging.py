"""Merges the nodes' replies to a `Survey`, the request that lists fields and their most frequent values.

Field lists and comparisons use it.
"""

from collections import defaultdict

from common.query.protocol.summary_requests import Surveyed
from common.query.reducers.counts_by_value import Summary
from facade.query.client.parallel_scans import Merger


class FieldMerger(Merger[Surveyed]):
    """The number of messages, and a summary of the values of each field."""

    def __init__(self) -> None:
        self.messages = 0
        self.fields: dict[str, Summary] = defaultdict(Summary)
        self.truncated: list[set[str]] = []  # the names in each reply that has left others out

    def add(self, reply: Surveyed) -> None:
        """Add a reply's counts. If it had too many fields to list them all, note in `truncated` which it listed."""
        self.messages += reply.messages
        for name, summary in reply.fields:
            summary.add_to(self.fields[name])
        if reply.has_more:
            self.truncated.append({name for name, _ in reply.fields})
