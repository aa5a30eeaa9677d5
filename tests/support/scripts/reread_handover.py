"""A host and its lines, for a collector that reads a file again."""

import os
import time
from contextlib import ExitStack, closing, contextmanager
from types import SimpleNamespace

import pytest

from scripts.collector import run
from scripts.collector.delivery import Delivery
from scripts.collector.opening_sources import open_inputs
from scripts.collector.problem_reports import Reports
from scripts.collector.source_settings import plan_of
from scripts.collector.state import State

WRITTEN_S = int(time.time()) - 3_600


def lines(*numbers):
    return [f"2025-11-24T08:00:{number:02}.123Z INFO step {number}" for number in numbers]


class Host:
    """Runs collectors that share a state folder. Its files were written an hour ago, so no run waits for them."""

    def __init__(self, machine):
        self.machine, self.logs, self.texts = machine, machine.logs, machine.texts
        self.state = machine.state_file.parent
        self._writes = 0

    def write(self, text, name="app.log"):
        path = self.machine.write(text if isinstance(text, str | bytes) else "\n".join([*text, ""]), name)
        self._writes += 1
        os.utime(path, (WRITTEN_S + self._writes,) * 2)
        return path

    def plan(self, *patterns, **flags):
        patterns = [str(self.logs / pattern) for pattern in patterns]
        return plan_of({"patterns": patterns, "state": str(self.state), **flags})

    def collect(self, *patterns, after_request=list, **flags):
        def answer(_method, path, body, *_, **__):
            answered = self.machine.post(path.partition("?")[2], body)
            after_request(answered)
            return answered, {}

        return run.collect(
            SimpleNamespace(urls=["http://logs"], authorities=list, facades=1, answer=answer),
            self.plan(*patterns, **{"once": True} | flags),
        )

    def again(self, *patterns, **flags):
        return self.collect(*patterns, again=True, field=["reading=2"], **flags)

    @contextmanager
    def running(self, *patterns, **flags):
        """A regular collector that holds the state. It yields a function that lets it catch up."""
        plan = self.plan(*patterns, **flags)
        with ExitStack() as stack:
            state = stack.enter_context(closing(State(self.state)))
            reports = Reports(state)
            delivery = Delivery(open_inputs(plan, state, reports, stack).sources, state, reports, plan.general.query())

            def catch_up():
                for _ in range(2):
                    delivery.poll()
                    while delivery.step(self.machine.post):
                        pass

            yield catch_up


@pytest.fixture
def host(machine, monkeypatch):
    """Requests are made in the test's own thread, to which the facade in memory belongs."""
    monkeypatch.setattr(run._Loop, "_wait_for", lambda _loop, request: request())
    monkeypatch.setattr(run, "POLL_S", 0.01)
    return Host(machine)
