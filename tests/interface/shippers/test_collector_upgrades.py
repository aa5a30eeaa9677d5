"""The real collector of each release hands its state to this one, and this one hands its state to the previous one."""

import functools
import itertools
import json
import socket
import threading
import urllib.request
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from common.hostport import split
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support import commands
from tests.support.collecting import FULL, LIGHT, collecting
from tests.support.shippers.collector_runs import Run, needs_journal, write_journal
from tests.support.versions import PREVIOUS, RELEASES, checkout_of

pytestmark = [needs_journal, pytest.mark.filterwarnings("ignore::scripts.client.HintWarning")]
WITH_COLLECTOR = list(RELEASES)[list(RELEASES).index("0.4.0") :]
SOURCES = ("file", "journal", "syslog")
# Each release is killed during a request of one source, while it has sent everything of the others. Only 0.4.0 saves
# requests in a form of its own, so the releases between it and the previous one share the sources among them.
UPGRADES = [
    *itertools.product((WITH_COLLECTOR[0], WITH_COLLECTOR[-1]), (None, *SOURCES)),
    *zip(WITH_COLLECTOR[1:-1], itertools.cycle(SOURCES)),
]


@contextmanager
def losing_answers(url):
    """A proxy that lets the server store each request with lines, but answers 503. Its event marks the first."""
    has_lost = threading.Event()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            request = urllib.request.Request(url + self.path, body, {"Content-Type": "application/json"})
            with urllib.request.urlopen(request) as response:
                answer = response.read()
            has_lines = bool(json.loads(body)["chunks"])
            self.send_response(503 if has_lines else 200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(answer)
            if has_lines:
                has_lost.set()

    with HTTPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{proxy.server_port}", has_lost
        finally:
            proxy.shutdown()


class Machine:
    """A log file, a journal and a syslog address, which collectors of several releases read with one state."""

    def __init__(self, url, folder):
        self._url, self._folder = url, folder
        self._run = Run(url)
        self._log, self._journal = folder / "app.log", folder / "journal/system.journal"
        [self._syslog] = free_addresses(1)
        self._options = [*self._run.options[2:], self._log, "--journal-dir", self._journal.parent]
        self.written = []

    def write(self, *sources, boot="1"):
        for source in sources:
            line = f"entry {len(self.written)} of the {source}"
            self.written.append(line)
            if source == "journal":
                write_journal(self._journal, line.encode(), boot=boot)
            elif source == "syslog":
                with socket.create_connection(split(self._syslog)) as sender:
                    sender.sendall(f"{line}\n".encode())
            else:
                with self._log.open("a") as log:
                    log.write(f"{line}\n")

    def rotate(self):
        self._log.rename(f"{self._log}.1")

    def collect(self, checkout):
        with self._collecting(checkout, self._url, "--once") as collector:
            assert 0 == collector.wait(), collector.log.read_text()

    def kill_during_request(self, checkout, source):
        """Kill a collector that does not know that its request with a new line is stored."""
        with (
            losing_answers(self._url) as (url, has_lost),
            self._collecting(checkout, url, "--syslog", self._syslog),
        ):
            self.write(source)
            assert has_lost.wait(60)

    def stored(self):
        return self._run.texts("-@service=threefold-collect")

    def _collecting(self, checkout, url, *options):
        arguments = ["--url", url, *self._options, *options]
        if checkout == ROOT:
            return collecting(self._folder, *arguments, program=FULL, forked=True)
        return collecting(self._folder, *arguments, program=LIGHT, checkout=checkout)


@pytest.fixture(scope="module")
def checkout_for(tmp_path_factory):
    """A function that returns the files of a commit, and unpacks them only once."""
    folder = tmp_path_factory.mktemp("releases")
    return functools.cache(lambda commit: checkout_of(commit, folder))


@pytest.mark.parametrize(("release", "interrupted"), UPGRADES)
def test_an_upgrade_stores_each_line_once(host, tmp_path, checkout_for, release, interrupted):
    machine, earlier = Machine(commands.url(host), tmp_path), checkout_for(RELEASES[release])
    machine.write("file", "journal")
    machine.collect(earlier)
    if interrupted:
        machine.kill_during_request(earlier, interrupted)

    machine.write("file", "journal")
    machine.rotate()
    machine.write("file", "journal", boot="2")
    machine.collect(ROOT)

    assert sorted(machine.written) == sorted(machine.stored())


@pytest.mark.parametrize("interrupted", [None, *SOURCES])
def test_a_rollback_and_a_second_upgrade_store_each_line_once(host, tmp_path, checkout_for, interrupted):
    machine, previous = Machine(commands.url(host), tmp_path), checkout_for(PREVIOUS)
    for checkout in (previous, ROOT):
        machine.write("file", "journal")
        machine.collect(checkout)
    if interrupted:
        machine.kill_during_request(ROOT, interrupted)

    machine.write("file", "journal")
    machine.rotate()
    for checkout in (previous, ROOT):
        machine.write("file", "journal", boot="2")
        machine.collect(checkout)
        assert sorted(machine.written) == sorted(machine.stored())
