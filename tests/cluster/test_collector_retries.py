"""A request of the collector is stored once, although its retry reaches a host of another release."""

from collections import Counter
from contextlib import ExitStack, closing, contextmanager, suppress

import pytest

from scripts.client import UnavailableError
from scripts.collector.delivery import Delivery
from scripts.collector.opening_sources import open_inputs
from scripts.collector.problem_reports import Reports
from scripts.collector.source_settings import plan_of
from scripts.collector.state import State
from scripts.launcher.background_processes import ROOT
from tests.support.cluster.release_host import Host
from tests.support.receiver import Receiver
from tests.support.versions import PREVIOUS, checkout_of

pytestmark = pytest.mark.needs("git")


@pytest.fixture
def host(tmp_path):
    with Receiver() as receiver:
        made = Host(tmp_path, receiver)
        yield made
        if made.running:
            made.running.kill()


def test_each_line_is_stored_once_through_a_rollback_an_upgrade_and_a_power_cut(host, tmp_path):
    logs, recent = [tmp_path / "a.log", tmp_path / "b.log"], tmp_path / "collector/state.recent"
    plan = plan_of({"patterns": list(map(str, logs)), "state": str(recent.parent)})
    written, answers = [], []

    def post(query, body):
        answers.append(host.post(f"/v1/collect?{query}", body))
        return answers[-1]

    def lose_answer(query, body):
        assert post(query, body)["stored"]
        raise UnavailableError("the answer is lost", may_be_stored=True)

    def write_and_send(delivery, post):
        """Write two lines to each file, because the last one may wait for a stack trace."""
        for log in logs * 2:
            written.append(f"order {len(written)} shipped")
            with log.open("a") as file:
                file.write(f"{written[-1]}\n")
        delivery.poll()
        with suppress(UnavailableError):
            while delivery.step(post):
                pass

    @contextmanager
    def collector():
        with ExitStack() as stack:
            state = stack.enter_context(closing(State(recent.parent)))
            reports = Reports(state)
            yield Delivery(open_inputs(plan, state, reports, stack).sources, state, reports, plan.general.query())

    host.start(ROOT, "first")
    with collector() as delivery:
        for checkout in (checkout_of(PREVIOUS, tmp_path), ROOT):
            write_and_send(delivery, post)
            write_and_send(delivery, lose_answer)
            host.running.stop()
            host.start(checkout, checkout.name)
        write_and_send(delivery, post)
        before_cut = recent.read_bytes()
        for _ in range(3):
            write_and_send(delivery, post)
    recent.write_bytes(before_cut)
    host.running.kill()
    host.start(ROOT, "after the cut")
    recovery = len(answers)
    with collector() as delivery:
        write_and_send(delivery, post)

    # A restore may also lose the lines that were left out, so the receipt must cover the host's previous run.
    assert Counter(answers[recovery - 1]["receipt"]) <= Counter(answers[recovery]["receipt"])

    with host.client() as client:
        stored = [message.text for message in client.read("shipped")]
    last_lines = written[-len(logs) :]
    assert sorted(written[: -len(logs)]) == sorted(text for text in stored if text not in last_lines)
