"""Three hosts of `threefold serve` on loopback addresses of their own, and the means to slow them down."""

import contextlib
import itertools
import os
import random
import subprocess
import sys
from pathlib import Path

import psutil

from common import hostport
from scripts.launcher.background_processes import gone
from scripts.launcher.free_ports import free_addresses
from tests.support.cgroups import ControlGroup
from tests.support.served import Foreground, wait_until_in_sync
from tests.support.waiting import eventually

MEMORY_MB = {"embedded": 1_024, "hazelcast": 2_048}  # the limit of a host that can be throttled, by engine
ALL_CORES = os.cpu_count()


class Quota(ControlGroup):
    """A control group whose share of the processor can change."""

    def set_cores(self, cores):
        self._quota_us = int(cores * 100_000)
        self.limit_cores()


class Host:
    """One host, which can be started again from another checkout."""

    def __init__(self, site, number, address, checkout):
        self.address, self.checkout = address, checkout
        self.url = f"http://{address}"
        self.data = site.folder / f"host{number}"
        self.quota = None
        self._site = site
        self._flush_file = site.folder / f"host{number}.flush"
        self._starts = []

    def start(self):
        peers = ",".join(host.address for host in self._site.hosts)
        arguments = ("serve", "--host", self.address, "--peers", peers, "--data", str(self.data))
        command = self._site.threefold(
            f"{self.data.name}.{len(self._starts)}",
            arguments,
            self.checkout,
            environ=self._site.preload | {"FLUSH_MS_FILE": str(self._flush_file), "THREEFOLD_INSECURE": "true"},
            preexec_fn=self.quota and self.quota.enter,
        )
        self._starts.append(command)

    def stop(self):
        self._starts[-1].stop()

    @property
    def is_running(self):
        return self._starts[-1].process.poll() is None

    def processes(self):
        return processes_of(self._starts[-1])

    def logging_node(self):
        (node,) = (process for process in self.processes() if "logging" in process.cmdline())
        return node

    def cpu_s(self):
        """The processor time that the running processes of the host have used."""
        return sum(sum(process.cpu_times()[:2]) for process in self.processes())

    def delay_flushes(self, seconds):
        draft = self._flush_file.with_suffix(".draft")
        draft.write_text(str(int(1_000 * seconds)))
        draft.replace(self._flush_file)  # a flush must never read an empty file

    def in_sync_sets(self):
        """The changes of the in-sync set that the logging node has logged since the host's last start."""
        return self._starts[-1].events("in-sync set")

    def is_in(self, in_sync_set):
        return hostport.split(self.address)[0] in {hostport.split(node)[0] for node in in_sync_set["listed"]}


class Site(contextlib.ExitStack):
    """A host for each checkout. All that was started is killed at the end of the `with` block."""

    def __init__(self, folder, checkouts, engine="embedded"):
        super().__init__()
        self.folder = folder
        self.preload = {}
        self._engine = engine
        self._fences_at_death = {}
        network = f"127.{random.randrange(1, 255)}.{random.randrange(255)}"
        port = hostport.split(free_addresses(1)[0])[1]
        self.hosts = [
            Host(self, number, f"{network}.{number}:{port}", checkout) for number, checkout in enumerate(checkouts, 1)
        ]

    def twin(self):
        """Another site with the same checkouts, which has not been started."""
        folder = self.folder / "twin"
        folder.mkdir()
        return Site(folder, [host.checkout for host in self.hosts], self._engine)

    def start(self, *, storage="", with_quotas=False, with_slow_disks=False):
        """Start the hosts at full speed, and wait until they are in sync. `storage` has more keys for that table."""
        (self.folder / "config.toml").write_text(f'[storage]\nengine = "{self._engine}"\n{storage}\n')
        if with_slow_disks:
            library = self.folder / "slow_flush.so"
            source = Path(__file__).with_name("slow_flush.c")
            subprocess.run(["cc", "-shared", "-fPIC", source, "-o", library, "-ldl"], check=True)
            self.preload = {"LD_PRELOAD": str(library)}
        for host in self.hosts:
            if with_quotas:
                host.quota = self.enter_context(Quota(cores=ALL_CORES, memory_mb=MEMORY_MB[self._engine]))
            host.start()
        self.wait_until_in_sync()

    def threefold(self, name, arguments, checkout, *, environ=None, **options):
        """Start a command of a checkout, with its output in the file `name`.log."""
        inherited = {key: value for key, value in os.environ.items() if not key.startswith(("FACADE_", "THREEFOLD_"))}
        settings = {"THREEFOLD_CONFIG": str(self.folder / "config.toml"), "XDG_STATE_HOME": str(self.folder / "state")}
        command = Foreground(
            [sys.executable, "-m", "scripts.cli", *arguments],
            self.folder / f"{name}.log",
            cwd=checkout,
            env=inherited | settings | {"no_proxy": "*"} | (environ or {}),
            **options,
        )
        self.callback(command.process.wait)
        self.callback(lambda: kill(processes_of(command)))
        return command

    @property
    def running(self):
        return [host for host in self.hosts if host.is_running]

    def wait_until_in_sync(self):
        wait_until_in_sync(*(host.address for host in self.hosts))

    def set_cores(self, cores):
        for host in self.hosts:
            host.quota.set_cores(cores)

    def delay_flushes(self, seconds):
        for host in self.hosts:
            host.delay_flushes(seconds)

    def kill(self, *hosts):
        """Kill all processes of these hosts at once."""
        self._fences_at_death |= {host: self._fences_of(host) for host in hosts}
        processes = [process for host in hosts for process in host.processes()]
        send_kill(processes)
        for host in hosts:
            if host.quota:  # a throttled process would take seconds to die, and keep its sockets open meanwhile
                host.quota.set_cores(ALL_CORES)
        eventually(lambda: all(map(gone, processes)))

    def kill_all_but_one(self):
        """Leave one host running. If one is out of sync, that is the survivor, because it is the worst case."""
        running = self.running
        sets = [change for host in running for change in host.in_sync_sets() if change["phase"] == "ready"]
        newest = max(sets, key=lambda change: change["term"])
        survivor = min(running, key=lambda host: host.is_in(newest))
        self.kill(*(host for host in running if host is not survivor))

    def fences(self):
        """How often a live node has lost its place in the in-sync set, since the hosts started."""
        return sum(self._fences_at_death.get(host, self._fences_of(host)) for host in self.hosts)

    def _fences_of(self, host):
        changes = {peer: list(itertools.pairwise(peer.in_sync_sets())) for peer in self.hosts}
        noticed = sum((old["phase"], new["phase"]) == ("ready", "joining") for old, new in changes[host])
        # A node may not know yet that it is fenced, so the logs of its peers count, too. A peer that is itself out of
        # sync may log an empty set.
        removed = [
            sum(host.is_in(old) and not host.is_in(new) and new["phase"] == "ready" for old, new in log)
            for log in changes.values()
        ]
        return max(noticed, *removed)


def processes_of(command):
    if command.process.poll() is not None:
        return []
    return [psutil.Process(command.process.pid), *command.descendants()]


def send_kill(processes):
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()


def kill(processes):
    send_kill(processes)
    eventually(lambda: all(map(gone, processes)))
