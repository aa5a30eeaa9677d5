"""Turns the single journal cursor of release 0.4.0 into a position in each boot.

That needs the journal's list of boots, which may be unavailable when the state is opened. So `saved_values` saves the
cursor as the journal's start, and the reader calls this module at its first pass.
"""

from ..journalctl import Cursor


def positions_at(cursor: str, unfinished_boots: set[str], latest_boot: str) -> list[tuple[str, str, int]]:
    """Return the boot, the cursor and the rank of each position.

    Release 0.4.0 had read all boots up to the cursor in journalctl's order, so they all continue from there. Only the
    latest boot is read from its start, unless it has the cursor: its clock may be behind the cursor's, and entries
    would then be skipped.
    """
    # The rank 1 continues after the cursor's entry, and 0 starts at the first entry from there.
    own_boot = Cursor.parse(cursor).boot
    other_boots = unfinished_boots - {own_boot, latest_boot}
    return [(own_boot, cursor, 1), *((boot, cursor, 0) for boot in other_boots)]
