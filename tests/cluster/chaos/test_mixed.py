"""A short form of the mixed workload of `make torture`."""

import json

import pytest

from tests.support.processes import run_program

EXPECTED = (
    *("erasures", "refused erasures", "bulk erasures", "keyed retries", "counts", "reads by id", "pages by position"),
    *("outage", "expired in default", "expired in debug", "restore", "notifications", "compacted alerts"),
    *("saved searches", "marks", "events", "sets of runs", "damage-database", "backup", "restore of a backup"),
    *("source maps", "notes", "long entries"),
)


@pytest.mark.alone
def test_history_that_moves_breaks_no_promise(tmp_path):
    """Clients write, read and erase while history moves to a slow bucket and expires, the bucket fails, and nodes die.

    Every answer is right, alerts count every match, the nodes agree, also a repaired one, and both the bucket and a
    backup restore the log without the erased messages.
    """
    report = tmp_path / "report.json"
    ended = run_program(
        "tests.chaos.mixed", "--seconds", "30", "--slowness", "3", "--report", str(report), timeout_s=500
    )
    assert 0 == ended.returncode, ended.stdout + ended.stderr
    tally = json.loads(report.read_text())["tally"]

    assert [] == [name for name in EXPECTED if not tally.get(name)]
