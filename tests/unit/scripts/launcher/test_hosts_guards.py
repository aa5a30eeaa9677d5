"""A host leaves its cluster only if one and the same other host is ready, undamaged and in sync with it."""

import pytest

from common.cluster.host_roster import ports_of
from common.protocol.admin import Report
from common.protocol.requests_and_replies import State
from scripts.launcher.host_membership import why_needed_by

LEAVING, FIRST, SECOND = HOSTS = [f"127.0.0.{number}:5000" for number in (1, 2, 3)]


def report(in_sync=HOSTS, *, state=State.READY, term=5, **fields):
    nodes = tuple(ports_of(host).node for host in in_sync)
    return Report(service="logging-service", state=state, term=term, in_sync=nodes, **fields)


@pytest.mark.parametrize(
    ("reports", "leaves"),
    [
        ({LEAVING: report(), FIRST: report()}, "freely"),
        ({FIRST: report()}, "by force"),
        ({LEAVING: report(), FIRST: report(term=4)}, "by force"),
        ({LEAVING: report(), FIRST: report(term=6)}, "by force"),
        ({LEAVING: report([LEAVING, SECOND]), FIRST: report()}, "by force"),
        ({LEAVING: report(), FIRST: report([FIRST, SECOND])}, "by force"),
        ({LEAVING: report(), FIRST: report(damaged_segments=1), SECOND: report(term=4)}, "by force"),
        ({LEAVING: report(), FIRST: report(damaged_segments=1), SECOND: report(state=State.JOINING)}, "never"),
        ({LEAVING: report()}, "never"),
    ],
)
def test_a_host_that_may_have_the_only_copy_is_needed(reports, leaves):
    assert (leaves != "freely") == bool(why_needed_by(reports, LEAVING))
    assert (leaves == "never") == bool(why_needed_by(reports, LEAVING, force=True))
