"""The story of `lock_out`, on this machine's own programs."""

import os
from contextlib import ExitStack

import pytest

from tests.systemd.debian import BareDebian
from tests.systemd.lock_out import Theft


@pytest.mark.alone
@pytest.mark.timeout(1_500)  # Four machines boot, and each of the waits has its own limit.
@pytest.mark.needs("root", "cgroup", "ip", "curl", "systemd-nspawn", "dbus-daemon")
def test_a_stolen_host_is_locked_out_and_no_line_is_lost_or_doubled():
    with ExitStack() as stack:
        story = Theft(BareDebian, f"theft{os.getpid()}", stack)
        story.grow()
        story.remove_the_first_host()
        story.rotate()
        story.check_that_the_old_machine_is_refused()
        story.rotate_the_admin_token()
        story.check_lines()
