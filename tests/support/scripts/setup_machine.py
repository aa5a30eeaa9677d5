"""An imitated machine on which `threefold setup` runs."""

import os
import time
import tomllib
from pathlib import Path
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from scripts.client import Client
from scripts.installer import collector_service
from scripts.installer.host import setup_command as setup
from scripts.machine import service_installation
from scripts.machine.files_programs_systemd import UNITS, Machine, SetupError
from scripts.machine.service_installation import PROGRAM, Installation
from scripts.machine.setup_plan import LOCK
from scripts.shared import local_systemd_service

HOOK = "https://chat.example/SECRET-hook"
EVERYTHING = "--yes --notify slack --backup /mnt/disk"
ALONE = "--yes --collector https://logs.example"
IN_OPT = Installation(PROGRAM, "/usr/bin/python3", "/opt/threefold/lib", is_copyable=True)
IN_HOME = IN_OPT._replace(program="/home/ann/venv/bin/threefold", packages="/home/ann/venv/lib")
LOG = {f"{setup.DATA}/serve.toml": '[serve]\nhost = "127.0.0.1:7000"\n'}
RSYSLOG = {"/run/systemd/units/invocation:rsyslog.service": ""}
SNAP = "/var/snap/docker/common/var-lib-docker"


class FakeMachine(Machine):
    """Records the commands, and imitates what the setup needs of them."""

    def __init__(self, root):
        super().__init__(root)
        self.commands = []
        self.rules = []
        self.notified = "ops"
        self.journal = "the last lines"
        self.dead_unit = None
        self.stopped_units = set()
        self.started_s = time.monotonic() + 3_600  # of the units, so by default after each edit
        self.installation = IN_OPT
        self.client = MagicMock(Client)
        self.client.__enter__.return_value = self.client
        self.client.__exit__.return_value = False
        self.client.alerts = lambda: [{"name": name, "notify": [self.notified]} for name in self.rules]
        self.add({"/run/systemd/system": "", PROGRAM: "", IN_HOME.program: "", "/var/log/nginx/access.log": ""})

    def add(self, files):
        for name, text in files.items():
            self.write(name, text, 0o755)
        for folder, _, _ in os.walk(self.path("/")):
            Path(folder).chmod(0o755)

    def files(self):
        return {name: self.read(name) for name in self.glob("/**/*") if name != LOCK}

    def is_root(self):
        return True

    def sleep(self, seconds):
        pass

    def run(self, *command, with_stderr=False, **_):
        self.commands.append(" ".join(command))
        match command[1:]:
            case ("cat", unit):
                if not self.has(f"{UNITS}/{unit}"):
                    raise SetupError("no such unit")
                return self.read(f"{UNITS}/{unit}")
            case ("show", "--property=ExecMainStartTimestampMonotonic", *_):
                return str(round(self.started_s * 1e6))
            case ("show", "--property=ActiveState", _, unit):
                return "inactive" if unit in self.stopped_units else "active"
            case ("show", *_, unit):
                return "auto-restart" if unit == self.dead_unit else "running"
            case ("enable", _, setup.UNIT) if not self.has(setup.DATA + "/serve.toml"):
                self.write(f"{setup.DATA}/serve.toml", '[serve]\nhost = "127.0.0.1:5000"\n')
            case ("keys" | "tokens", *_):
                self.write(f"{setup.SECRETS}/tokens.toml", "")
                return f"SECRET-{len(self.commands)}"
            case ("alerts", "add", name, *_):
                self.rules.append(name)
        return self.journal if command[0] == "journalctl" or with_stderr else ""


@pytest.fixture
def machine(tmp_path, monkeypatch):
    machine = FakeMachine(tmp_path)
    monkeypatch.delenv("FACADE_TOKEN", raising=False)
    monkeypatch.setattr("os.fsync", lambda _: None)
    monkeypatch.setattr("scripts.machine.files_programs_systemd.Machine", lambda: machine)
    monkeypatch.setattr(setup, "Machine", lambda: machine)
    monkeypatch.setattr(setup, "is_free", lambda address: not address.endswith(":6002"))
    monkeypatch.setattr(service_installation, "running_installation", lambda: machine.installation)
    for module in (local_systemd_service, collector_service):
        monkeypatch.setattr(module, "Client", lambda *_, **__: machine.client)
    return machine


def run(arguments, code=0, typed=HOOK):
    result = CliRunner().invoke(setup.main, arguments, input=f"{typed}\n", catch_exceptions=False)
    assert code == result.exit_code, result.output
    return result.output


def toml(machine, name):
    return tomllib.loads(machine.read(name))


ORDERS = "".join(f"2027-01-01 10:00:0{n},41{n} ERROR order {n} failed\n" for n in range(6))


VISITS = "".join(f'[01/Jan/2027:10:00:0{n} +0000] "GET /{path}" 200\n' for n, path in enumerate("abcdef"))
