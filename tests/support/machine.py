"""A machine with data folders, on which root and a service account run `threefold`.

Each command is a process, forked from one that has imported the product. The machine has a network namespace of its
own, because a command whose data folder is damaged falls back to the default addresses.
"""

import contextlib
import ctypes
import itertools
import json
import os
import select
import shutil
import signal
import stat
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

import psutil
import urllib3

from scripts.launcher import background_processes
from tests.support.forking import NO_ARROW_THREAD
from tests.support.waiting import eventually

NEEDS = ("root", "ip", "bwrap")  # for the mark `needs`
ROOT_USER, SERVICE_USER = 0, 65_534
LONGEST_S = 120.0  # of a command, a start or a request; each takes about a second on an idle machine
CLONE_NEWNET = 0x40000000  # <sched.h>


class Ended(NamedTuple):
    """The exit code of a command, and all that it has printed."""

    code: int
    text: str


class Command:
    """A running command, whose output goes to a file."""

    def __init__(self, pid, log, read_exit_code):
        self.pid = pid
        self._log = log
        self._read_exit_code = read_exit_code
        self._code = None
        self._descriptor = os.pidfd_open(pid)

    @property
    def text(self):
        return self._log.read_text(errors="replace")

    def has_ended(self, timeout_s=0.0):
        if self._code is None and select.select([self._descriptor], [], [], timeout_s)[0]:
            os.close(self._descriptor)
            self._code = self._read_exit_code()
        return self._code is not None

    def wait(self):
        assert self.has_ended(LONGEST_S), f"a command has not ended: {self.text[-2_000:]}"
        return Ended(self._code, self.text)

    def stop(self):
        if not self.has_ended():
            os.kill(self.pid, signal.SIGTERM)
        return self.wait()

    def kill(self):
        """Send SIGKILL to the command and all its descendants, and wait until they are gone."""
        family = self._signal_all(signal.SIGKILL)
        eventually(lambda: all(map(background_processes.gone, family)))
        return self.wait()

    @contextlib.contextmanager
    def paused(self):
        """The command and its descendants stand still during the block."""
        family = self._signal_all(signal.SIGSTOP)
        try:
            eventually(lambda: all(background_processes.gone(p) or p.status() == psutil.STATUS_STOPPED for p in family))
            yield
        finally:
            self._signal_all(signal.SIGCONT)

    def _signal_all(self, number):
        if self.has_ended():
            return []
        top = psutil.Process(self.pid)
        family = [top, *top.children(recursive=True)]
        for process in family:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.send_signal(number)
        return family


class Machine:
    """See `machine`. Its `folder` and its `other_device` lie on two file systems."""

    def __init__(self, folder, other_device, template):
        self.folder = folder
        self.other_device = other_device
        self._template = template
        self._commands = []
        self._numbers = itertools.count(1)
        (folder / "output").mkdir()

    def start(self, arguments, *, user=ROOT_USER, mounts=(), **variables):
        """Start `threefold` with these arguments. `mounts` are the sources and targets of its own bind mounts."""
        (log := self.folder / f"output/{next(self._numbers):03}-{arguments[0]}.log").touch()
        home = self.directory(f"home-{user}", user)
        environ = {"PATH": os.environ["PATH"], "HOME": home, "TZ": "UTC", "COLUMNS": 200, **variables}
        environ = {name: str(value) for name, value in environ.items()}
        mounts = [(str(source), str(target)) for source, target in mounts]
        pid = self._ask([list(map(str, arguments)), environ, str(home), str(log), user, mounts])
        self._commands.append(Command(pid, log, lambda: self._ask(pid)))
        return self._commands[-1]

    def directory(self, name, user):
        """A private folder of a user, which is made if it is missing."""
        (made := self.folder / name).mkdir(mode=0o700, exist_ok=True)
        os.chown(made, user, user)
        return made

    def kill_all(self):
        for command in self._commands:
            command.kill()

    def _ask(self, request):
        print(json.dumps(request), file=self._template.stdin, flush=True)
        return int(self._template.stdout.readline())


class Host:
    """A data folder with its config.toml, and the `threefold serve` that may run there.

    Attributes:
        data: the data folder.
        mounted_at: the path at which its commands see that folder instead, as in a container; or None.
        hidden: the folders that look empty to them.
        user: who runs the host and its commands, unless a call names another user.
        variables: more environment variables for them.
        serving: its last `threefold serve`.
    """

    def __init__(self, machine, name, *, user=ROOT_USER, port=5_000, bucket=None):
        self.machine = machine
        self.user = user
        self.port = port
        self.data = machine.directory("srv", user) / name
        self.config = machine.folder / f"{name}.toml"
        self.mounted_at = None
        self.hidden = []
        self.variables = {}
        self.serving = None
        self.configure(bucket)

    @property
    def journal(self):
        return self.data / f"journal-{self.port + 2}.sqlite"

    @property
    def segments(self):
        return Path(f"{self.journal}.segments")

    def configure(self, bucket):
        """Write config.toml. `bucket` is the folder of the archive, or None."""
        self.bucket = bucket
        text = '[storage]\nengine = "embedded"\nsegment_records = 50\n[topics.audit]\n'
        if bucket:
            text += f'[archive]\nurl = "{bucket.as_uri()}"\nlocal_gb = 0.00002\n'
        self.config.write_text(text)
        self.config.chmod(0o644)

    def run(self, *arguments, user=None):
        """Run a command with `--data` of this host until it ends."""
        return self._start(arguments, user).wait()

    def must(self, *arguments, user=None):
        """The output of a command that must succeed."""
        code, text = self.run(*arguments, user=user)
        assert 0 == code, text
        return text

    def try_start(self, *options, user=None):
        """True if the host becomes ready; False if it ends instead."""
        self.serving = serving = self._start(("serve", "--port", self.port, *options), user)
        eventually(
            lambda: serving.has_ended() or '"event":"ready"' in serving.text,
            timeout_s=LONGEST_S,
            explain=lambda: f"the host neither serves nor ends: {serving.text[-2_000:]}",
        )
        return not serving.has_ended()

    def start(self, *options, user=None):
        assert self.try_start(*options, user=user), self.serving.text
        return self

    def stop(self):
        return self.serving.stop()

    def request(self, method, path, document=None, **query):
        """The status and the document of a response; the status is 0 if there is none."""
        url = f"http://127.0.0.1:{self.port}{path}"
        try:
            with urllib3.PoolManager(timeout=LONGEST_S, retries=False) as pool:
                response = pool.request(method, url, json=document, fields=query or None)
        except urllib3.exceptions.HTTPError as error:
            return 0, {"message": str(error)}
        return response.status, json.loads(response.data or "{}")

    def post(self, texts, topic="default"):
        """True if the host acknowledges these lines."""
        path = "/v1/messages" if topic == "default" else f"/v1/messages?topic={topic}"  # also for earlier releases
        return self.request("POST", path, [{"msg": text} for text in texts])[0] == 200

    def read(self):
        """The messages of all topics, and the error that has ended the read early, or an empty text."""
        messages = []
        for topic in ("default", "audit"):
            position = {}
            while position is not None:
                status, page = self.request("GET", "/v1/messages", topic=topic, limit=1_000, **position)
                if status != 200:
                    return messages, json.dumps(page)
                messages += page["messages"]
                position = {"after": page["next"]} if page["next"] else None
        return messages, ""

    def texts(self):
        """The sorted texts of all messages, which must be readable."""
        messages, error = self.read()
        assert not error, error
        return sorted(message["msg"] for message in messages)

    def warnings(self):
        """The warnings of the status, as one text."""
        return "\n".join(self.request("GET", "/v1/cluster")[1].get("warnings", ()))

    def _start(self, arguments, user):
        data = () if "--data" in arguments else ("--data", self.mounted_at or self.data)
        mounts = [(self.data, self.mounted_at)] if self.mounted_at else []
        mounts += [(self.machine.directory("empty", self.user), folder) for folder in self.hidden]
        user = self.user if user is None else user
        return self.machine.start(
            [*arguments, *data], user=user, mounts=mounts, THREEFOLD_CONFIG=self.config, **self.variables
        )


@contextlib.contextmanager
def machines():
    """Gives a function `machine(keep=False)`, a context manager for a new Machine. Use them one after the other.

    During the block, this thread and the processes that it starts are in the network namespace of the machines.
    """
    command = [*_with_open_checkout(), sys.executable, "-m", "tests.support.command_template"]
    environ = {name: value for name, value in os.environ.items() if not name.startswith("COVERAGE_")}
    environ |= NO_ARROW_THREAD
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}

    @contextlib.contextmanager
    def machine(*, keep=False):
        # The service account may not enter pytest's folders, and perhaps not $TMPDIR.
        folder = Path(tempfile.mkdtemp(prefix="machine-", dir="/tmp")).resolve()
        folder.chmod(0o755)
        other_device = Path(tempfile.mkdtemp(prefix="machine-", dir="/dev/shm"))
        other_device.chmod(0o1777)
        made = Machine(folder, other_device, template)
        try:
            yield made
        finally:
            made.kill_all()
            if not keep:
                shutil.rmtree(folder)
                shutil.rmtree(other_device)

    with _own_network(), subprocess.Popen(command, cwd=background_processes.ROOT, env=environ, **pipes) as template:
        yield machine


def copy(source, target):
    """`cp -a`: the owners, modes and times stay."""
    subprocess.run(["cp", "-a", "--no-target-directory", source, target], check=True)


def give(path, user):
    """`chown -R`."""
    subprocess.run(["chown", "-R", f"{user}:{user}", path], check=True)


def _with_open_checkout():
    """The prefix of a command line whose processes can read the checkout as any user, even if it lies below /root."""
    root = background_processes.ROOT
    closed = [folder for folder in root.parents if not folder.stat().st_mode & stat.S_IXOTH]
    prefix = ["bwrap", "--cap-add", "ALL", "--dev-bind", "/", "/", "--tmpfs", closed[-1] if closed else root]
    prefix += ["--dir", root]
    for entry in root.iterdir():
        prefix += ["--bind-try", entry, entry]
    return prefix


@contextlib.contextmanager
def _own_network():
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/thread-self/ns/net").open("rb") as outside:
        assert 0 == libc.unshare(CLONE_NEWNET), os.strerror(ctypes.get_errno())
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            assert 0 == libc.setns(outside.fileno(), CLONE_NEWNET), os.strerror(ctypes.get_errno())
