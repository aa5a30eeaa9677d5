"""The stories of `growing` and `lock_out` on this machine's own programs, so that CI needs no debootstrap."""

import os
from contextlib import ExitStack

import pytest

from scripts.client.connection import ANSWER_S
from tests.systemd.debian import BareDebian
from tests.systemd.lock_out import Theft


@pytest.mark.alone
@pytest.mark.timeout(1_500)  # Five machines boot, and each of the waits has its own limit.
@pytest.mark.needs("root", "cgroup", "ip", "curl", "systemd-nspawn", "dbus-daemon")
def test_one_host_grows_to_three_that_survive_the_loss_of_two_and_lock_out_a_stolen_one():
    """No line is lost or doubled. The survivor is once the founder, and once a host that has replaced another."""
    with ExitStack() as stack:
        story = Theft(BareDebian, f"grow{os.getpid()}", stack)
        story.grow()
        durations_s = [story.cut_off_all_but(story.hosts[0])]
        story.replace(story.hosts[1])
        durations_s.append(story.cut_off_all_but(story.hosts[-1]))

        story.remove_the_first_host()
        story.rotate()
        story.check_that_the_old_machine_is_refused()
        story.rotate_the_admin_token()
        story.check_lines()

    # A busy machine may delay some commands, but none may wait for a timeout. `make systemd` allows 4 s for each.
    assert min(durations_s) < 4
    assert max(durations_s) < ANSWER_S
