"""A collector on real files, with a facade in memory and a clock that the test moves."""

import json
import os
from contextlib import suppress

import pytest

from scripts.client import RefusedError, UnavailableError
from scripts.collector import copy_detection
from scripts.collector.delivery import Delivery
from scripts.collector.file_listing import Name
from scripts.collector.file_source import Files
from scripts.collector.options import Settings
from scripts.collector.plain_or_compressed_reader import OpenFile
from scripts.collector.problem_reports import Reports
from scripts.collector.rotation import Tracker
from scripts.collector.state import State, StateError
from tests.support.facade import MemorySystem
from tests.unit.scripts.collector.tracked import WRITTEN_S


class _State(State):
    def commit(self):
        if self.is_disk_full():
            raise StateError("the disk is full")
        super().commit()


class Machine:
    """Its `fault` is "outage", "lost answer", or None. While `is_disk_full`, the state cannot be saved."""

    def __init__(self, folder):
        self.logs, self._folder = folder / "logs", folder
        self.logs.mkdir()
        self.state_file = folder / "state" / "state.sqlite"
        self.system = MemorySystem()
        self.http = self.system.http()
        self.now_s, self.fault, self.state = 0.0, None, None
        self.is_disk_full = False

    def write(self, data, name="app.log"):
        (path := self.logs / name).parent.mkdir(parents=True, exist_ok=True)
        with path.open("ab") as file:
            file.write(data if isinstance(data, bytes) else data.encode())
        return path

    def start(self, *patterns, tracking=(), **options):
        """Start a collector, after killing the previous one. `tracking` has further arguments of its tracker."""
        self.kill()
        settings = Settings([str(self.logs / pattern) for pattern in patterns or ["*.log"]], **options)
        self.state = _State(self._folder / "state")
        self.state.is_disk_full = lambda: self.is_disk_full
        reports = Reports(self.state, self.clock)
        tracker = Tracker(
            settings.file_patterns(), settings.excluded(), self.state, reports, self.clock, **dict(tracking)
        )
        self._files = Files(tracker, reports, self.clock, node=settings.node())
        sources = {"files": self._files, "reports": reports}
        self.delivery = Delivery(sources, self.state, reports, settings.query(), self.clock)

    def stop(self):
        self.state.finish()
        self.kill()

    def kill(self):
        if self.state:
            self._files.close()
            self.state.close()
        self.state = None

    def clock(self):
        return self.now_s

    def run(self, polls=8, each_s=3.0):
        for _ in range(polls if self.state else 0):
            self.now_s += each_s
            self.delivery.poll()
            with suppress(UnavailableError, StateError):
                while self.delivery.step(self.post):
                    pass

    def post(self, query, body):
        if self.fault == "outage":
            raise UnavailableError(self.fault)
        response = self.http.simulate_post("/v1/collect", query_string=query, body=body)
        if response.status_code != 200:
            raise RefusedError(response.status_code, response.text)
        if self.fault:
            raise UnavailableError(self.fault, may_be_stored=True)
        return response.json

    def messages(self, query="-@service=threefold-collect"):
        headers = {"Accept": "application/x-ndjson"}
        response = self.http.simulate_get("/v1/messages", params={"q": query}, headers=headers)
        return list(map(json.loads, response.content.splitlines()))

    def texts(self, *query):
        return sorted(message["msg"] for message in self.messages(*query))

    def losses(self):
        return self.texts("@service=threefold-collect level=error")

    def reports(self):
        return self.texts("@service=threefold-collect")

    def doubts(self):
        return self.texts("@service=threefold-collect level=warn")


@pytest.fixture
def machine(tmp_path):
    yield (machine := Machine(tmp_path))
    machine.kill()
    machine.system.scheduler.close()


@pytest.fixture
def files_created_apart(monkeypatch):
    """No test can set the birth time of a file. With this, only its order counts, as if seconds lay between steps."""
    monkeypatch.setattr(copy_detection, "TOGETHER_NS", -1)
    monkeypatch.setattr(copy_detection, "COPY_BYTES_PER_S", 1)


@pytest.fixture
def opened(tmp_path):
    """Makes and opens a file. Each has a new inode, even if its name is taken."""
    files = []

    def open_file(name, data, written_s=WRITTEN_S, *, pattern="*", is_matched=True):
        path = tmp_path / name
        path.unlink(missing_ok=True)
        path.write_bytes(data)
        os.utime(path, (written_s, written_s))
        files.append(OpenFile(os.open(path, os.O_RDONLY), Name(str(path), str(path), pattern, is_matched), 0.0))
        return files[-1]

    yield open_file
    for file in files:
        file.close()
