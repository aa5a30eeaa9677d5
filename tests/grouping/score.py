"""Compares the rows of Errors with the planted bugs."""

from collections import defaultdict
from typing import NamedTuple

from tests.grouping.replay import Listed

OWN_ROW = "own row"
VERDICTS = (OWN_ROW, "merged", "split", "missing")


class Bug(NamedTuple):
    """How Errors shows a planted bug."""

    program: str
    name: str
    rows: list[list[Listed]]  # its records in each of its rows
    merged_with: list[str]
    unlisted: list[str]  # the output of each trigger that has no record in Errors

    @property
    def verdict(self):
        """The worst of its faults. A merge is the worst, because it hides another bug."""
        if self.merged_with:
            return "merged"
        if self.unlisted:
            return "missing"
        return "split" if len(self.rows) > 1 else OWN_ROW


def judge(program, triggers, listed):
    """A `Bug` for each bug of a program, from its triggers and their records in Errors."""
    bugs_by_row = defaultdict(set)
    rows_by_bug = {trigger.bug: defaultdict(list) for trigger in triggers}
    for record in listed:
        name = triggers[record.trigger].bug
        bugs_by_row[record.row].add(name)
        rows_by_bug[name][record.row].append(record)

    seen = {record.trigger for record in listed}
    unseen = [trigger for number, trigger in enumerate(triggers) if number not in seen]
    bugs = []
    for name, rows in rows_by_bug.items():
        others = {other for row in rows for other in bugs_by_row[row]} - {name}
        unlisted = [trigger.log or trigger.envelopes[0] for trigger in unseen if trigger.bug == name]
        bugs.append(Bug(program, name, list(rows.values()), sorted(others), unlisted))
    return bugs
