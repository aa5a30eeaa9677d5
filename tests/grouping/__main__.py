"""Replays the recordings, and prints how many planted bugs have exactly one row of their own in Errors.

A bug is merged if it shares a row with another. Otherwise it is missing if one of its triggers has no record in Errors,
and split if its logged lines and events have several rows.
"""

import argparse
import sys
import tempfile
from collections import Counter
from pathlib import Path

from scripts.launcher.background_processes import ROOT
from tests.grouping import recording
from tests.grouping.replay import replay, serving, settings_for
from tests.grouping.score import OWN_ROW, VERDICTS, judge
from tests.support.versions import checkout_of

SHOWN_ROWS = 4
SHOWN_CHARACTERS = 240


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.grouping", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="PROGRAM", help="by default all")
    parser.add_argument("--commit", help="score this commit instead of the working tree")
    parser.add_argument("--recordings", type=Path, default=recording.RECORDINGS, metavar="FOLDER")
    parser.add_argument("--only", choices=["logs", "events"], help="replay nothing else")
    parser.add_argument("-v", action="count", default=0, help="list the failing bugs with their kinds; -vv lists all")
    options = parser.parse_args()

    programs = recording.read(options.recordings)
    if not programs or not set(options.names) <= set(programs):
        parser.error(f"{options.recordings} has recordings of: {', '.join(programs) or 'nothing'}")
    programs = {name: narrowed(programs[name], options.only) for name in options.names or programs}
    with tempfile.TemporaryDirectory() as folder:
        checkout = checkout_of(options.commit, Path(folder)) if options.commit else ROOT
        with serving(Path(folder), checkout, settings_for(programs)) as address:
            listed = replay(address, programs)
    bugs = [bug for name in programs for bug in judge(name, programs[name], listed[name])]

    lines = []
    for bug in bugs:
        if options.v > (bug.verdict == OWN_ROW):
            lines += [*details(bug), ""]
    lines.append(table_row("", ["bugs", *VERDICTS]))
    for name in [*programs, "all"]:
        counts = Counter(bug.verdict for bug in bugs if name in (bug.program, "all"))
        lines.append(table_row(name, [counts.total(), *(counts[verdict] for verdict in VERDICTS)]))
    sys.stdout.write("\n".join(lines) + "\n")


def narrowed(triggers, only):
    if only == "logs":
        return [trigger._replace(envelopes=[]) for trigger in triggers if trigger.log]
    if only == "events":
        return [trigger._replace(log="") for trigger in triggers if trigger.envelopes]
    return triggers


def details(bug):
    others = f" with {', '.join(bug.merged_with)}" if bug.merged_with else ""
    yield f"{bug.program}/{bug.name}: {bug.verdict}{others}; rows: {len(bug.rows)}"
    # Show rows of events and of logged lines alike, even if one sort has many.
    for is_event in (True, False):
        for records in [row for row in bug.rows if row[0].is_event == is_event][:SHOWN_ROWS]:
            events = sum(record.is_event for record in records)
            yield f"  {events} sent, {len(records) - events} logged: {records[0].kind[:SHOWN_CHARACTERS]}"
            yield f"      {records[0].text[:SHOWN_CHARACTERS]!r}"
    if bug.unlisted:
        yield f"  {len(bug.unlisted)} triggers are not in Errors:"
        yield f"      {bug.unlisted[0][:SHOWN_CHARACTERS]!r}"


def table_row(name, cells):
    return f"{name:10}" + "".join(f"{cell:>9}" for cell in cells)


if __name__ == "__main__":
    main()
