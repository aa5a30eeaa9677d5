"""Runs the programs of the stack, and passes each line of their output on as it appears."""

import itertools
import os
import shutil
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from common.hostport import split
from tests.support.waiting import eventually

NEEDS = ("django", "gunicorn", "go", "javac", "node", "shippers/usr/sbin/nginx")
HOST = socket.gethostname()


@dataclass(frozen=True)
class Line:
    """A line that a program has written, without its line end."""

    service: str
    process: int  # counts the starts of programs
    scene: str
    stream: str  # stdout or stderr
    time_ns: int
    text: str


class Machine:
    """Has the compiled programs in `folder`, and all their output so far in `lines`."""

    def __init__(self, folder, ways):
        self.folder = shutil.copytree(Path(__file__).with_name("programs"), folder)
        self.lines = []
        self.scene = ""
        self._ways = ways
        self._lock = threading.Lock()
        self._starts = itertools.count()
        subprocess.run(["go", "build", "api.go"], cwd=folder, check=True)
        subprocess.run(
            ["javac", "-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "Billing.java"], cwd=folder, check=True
        )

    def run(self, service, *command, exit_code=0, **options):
        """Run a program to its end."""
        with self._started(service, command, **options) as process:
            process.wait(120)
        assert exit_code == process.returncode, self._last_lines()

    @contextmanager
    def serving(self, service, address, *command, **options):
        """Run a server, which listens at the address during the block, and then gets SIGTERM."""

        def listens():
            with socket.socket() as probe:
                return probe.connect_ex(split(address)) == 0

        with self._started(service, command, **options) as process:
            try:
                eventually(listens, explain=self._last_lines)
                yield
            finally:
                process.terminate()
                process.wait(60)

    @contextmanager
    def _started(self, service, command, *, merged=False, **variables):
        """`merged` means `2>&1`. The environment is minimal, because variables such as LANG change the output."""
        environ = {name: os.environ[name] for name in ("PATH", "TZ") if name in os.environ}
        environ |= {"HOME": str(self.folder), **variables}
        stderr = subprocess.STDOUT if merged else subprocess.PIPE
        number = next(self._starts)

        def pass_on(stream):
            for text in getattr(process, stream):
                line = Line(service, number, self.scene, stream, time.time_ns(), text.decode().removesuffix("\n"))
                with self._lock:
                    self.lines.append(line)
                    for way in self._ways:
                        way.write(line)

        with (
            subprocess.Popen(command, cwd=self.folder, env=environ, stdout=subprocess.PIPE, stderr=stderr) as process,
            ThreadPoolExecutor() as pool,
        ):
            readers = [pool.submit(pass_on, stream) for stream in ("stdout", "stderr") if getattr(process, stream)]
            try:
                yield process
            finally:
                process.kill()
            for reader in readers:
                reader.result()

    def _last_lines(self):
        return "\n".join(line.text for line in self.lines[-30:])
