"""Runs `threefold collect` against a real host, and writes journals for it."""

import struct
import subprocess
import time
import uuid

import pytest

from scripts.client import Client
from tests.support.selection.requirements import SHIPPERS
from tests.support.waiting import eventually

REMOTE = "lib/systemd/systemd-journal-remote"
needs_journal = pytest.mark.needs("journalctl", f"shippers/{REMOTE}")


class Run:
    """The options of a collector, and the records that it has stored in the shared log."""

    def __init__(self, url):
        self._url, self._field = url, f"run={uuid.uuid4().hex}"
        self.options = ["--url", url, "--field", self._field]

    def texts(self, query=""):
        with Client(self._url) as reader:
            return [message.text for message in reader.read(f"{self._field} {query}")]

    def wait_for(self, query):
        return eventually(lambda: self.texts(query))


def write_journal(path, *messages, boot="1", behind_s=0, machine="b"):
    """Append errors of the unit billing on the host db-1 to a real journal file."""
    path.parent.mkdir(exist_ok=True)
    export = b""
    for now_us, message in enumerate(messages, time.time_ns() // 1_000 - behind_s * 10**6):
        export += f"__REALTIME_TIMESTAMP={now_us}\n__MONOTONIC_TIMESTAMP={now_us}\n_BOOT_ID={boot * 32}\n".encode()
        export += f"_MACHINE_ID={machine * 32}\n".encode()
        export += b"_SYSTEMD_UNIT=billing.service\n_HOSTNAME=db-1\nPRIORITY=3\n"
        export += b"MESSAGE\n" + struct.pack("<Q", len(message)) + message + b"\n\n"
    environ = {
        "LD_LIBRARY_PATH": ":".join(map(str, [*SHIPPERS.glob("usr/lib/*/systemd"), *SHIPPERS.glob("usr/lib/*")]))
    }
    subprocess.run([SHIPPERS / REMOTE, "--output", path, "-"], input=export, env=environ, check=True)
