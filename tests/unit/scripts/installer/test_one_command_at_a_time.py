"""Two commands never change one machine at the same time."""

import subprocess
import sys

import pytest

from scripts.launcher.background_processes import ROOT
from scripts.machine.files_programs_systemd import Machine, SetupError
from scripts.machine.setup_plan import SetupPlan

OTHER_COMMAND = """
import pathlib, sys
from scripts.machine import files_programs_systemd, setup_plan
machine = files_programs_systemd.Machine(pathlib.Path(sys.argv[1]))
machine.is_root = lambda: True
setup_plan.SetupPlan(machine, is_dry_run=False).carry_out(is_confirmed=False)
"""


def test_a_second_command_is_refused_until_the_first_is_gone(tmp_path):
    (tmp_path / "run/systemd/system").mkdir(parents=True)
    machine = Machine(tmp_path)
    machine.is_root = lambda: True
    command = [sys.executable, "-c", OTHER_COMMAND, tmp_path]

    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as other:
        assert other.stdout.readline() == "The plan:\n"
        SetupPlan(machine, is_dry_run=True).carry_out(is_confirmed=True)
        invitation = SetupPlan(machine, is_dry_run=False, locks_late=True)

        with pytest.raises(SetupError, match="is running on this machine"):
            SetupPlan(machine, is_dry_run=False)
        with pytest.raises(SetupError, match="is running on this machine"):
            invitation.carry_out(is_confirmed=True)
        other.kill()

    SetupPlan(machine, is_dry_run=False).carry_out(is_confirmed=True)
