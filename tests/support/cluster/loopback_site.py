"""Several hosts of `threefold serve` on loopback."""

import os
import random
import sys
from functools import partial

import pytest

from common import hostport
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.commands import threefold
from tests.support.forking import templates
from tests.support.processes import run_program
from tests.support.served import Foreground


class Loopback:
    """Hosts 1, 2 … at addresses in 127.0.0.0/8, which share a configuration file."""

    def __init__(self, folder):
        self.folder, self.started = folder, []
        self.network = f"127.{random.randrange(1, 255)}.{random.randrange(255)}"
        self._port = hostport.split(free_addresses(1)[0])[1]
        self.config = folder / "config.toml"
        self.config.write_text('[storage]\nengine = "embedded"\nassemble_s = 3\n')

    def address(self, number):
        return f"{self.network}.{number}:{self._port}"

    def data(self, number):
        return ("--data", str(self.folder / f"host{number}"))

    def serve(self, number, *arguments, forked=True):
        python_m = templates.python_m() if forked else [sys.executable, "-m"]
        command = [*python_m, "scripts.cli", "serve", "--host", self.address(number), *arguments]
        environ = os.environ | {"THREEFOLD_CONFIG": str(self.config)}
        self.started.append(Foreground(command, self.folder / f"{len(self.started)}.log", cwd=ROOT, env=environ))
        return self.started[-1]

    def run(self, *arguments, **environ):
        """Run a command to its end. Only `serve` gets a process of its own, because it handles signals."""
        run = partial(run_program, "scripts.cli") if arguments[0] == "serve" else threefold
        return run(*arguments, THREEFOLD_CONFIG=str(self.config), **environ)


@pytest.fixture
def site(tmp_path):
    """Loopback hosts, which are killed afterwards."""
    made = Loopback(tmp_path)
    yield made
    for host in made.started:
        host.kill()
