"""Tests of scripts.client.collector.delivery: each request is stored once, whatever happens to its answer."""

import json

import pytest

from scripts.client import RefusedError, UnavailableError

FIRST, SECOND, THIRD = (f"2026-01-01T00:00:0{number}Z INFO line {number}" for number in (1, 2, 3))


def leave_unconfirmed(machine, fault="lost answer"):
    """Let the collector send two lines without getting an answer.

    That request stores only FIRST, because a stack trace could still continue SECOND.
    """
    machine.write(f"{FIRST}\n{SECOND}\n")
    machine.start()
    machine.fault = fault
    machine.run()
    machine.fault = None
    assert machine.delivery.is_sending


def attempted_body(machine):
    """The body of the collector's next request, which does not reach the facade."""
    bodies = []

    def post(_query, body):
        bodies.append(json.loads(body))
        raise UnavailableError("outage")

    with pytest.raises(UnavailableError):
        machine.delivery.step(post)
    return bodies[0]


@pytest.mark.parametrize("fault", ["lost answer", "outage"])
@pytest.mark.parametrize("end", ["kill", "stop"])
def test_the_next_run_repeats_an_unconfirmed_request_unchanged(machine, fault, end):
    """It has the same key and the same lines, although the log has grown."""
    leave_unconfirmed(machine, fault)
    unconfirmed = attempted_body(machine)
    getattr(machine, end)()
    machine.write(f"{THIRD}\n")

    machine.start()

    assert unconfirmed == attempted_body(machine)
    machine.run()
    assert [FIRST, SECOND, THIRD] == machine.texts()


def test_an_unconfirmed_request_is_stored_although_its_file_is_gone_at_the_restart(machine):
    leave_unconfirmed(machine, "outage")
    machine.kill()
    (machine.logs / "app.log").unlink()

    machine.start()
    machine.run()

    assert [FIRST] == machine.texts()


def test_the_next_run_does_not_repeat_a_confirmed_request(machine):
    leave_unconfirmed(machine)
    machine.run()

    machine.start()

    assert not machine.delivery.is_sending


def test_an_answer_of_another_server_confirms_nothing(machine):
    leave_unconfirmed(machine, "outage")

    with pytest.raises(UnavailableError, match="Threefold"):
        machine.delivery.step(lambda _query, _body: {"status": "ok"})

    machine.run()
    assert [FIRST, SECOND] == machine.texts()


@pytest.mark.parametrize(
    "status", [400, 401, pytest.param(403, marks=pytest.mark.slow), pytest.param(404, marks=pytest.mark.slow)]
)
def test_a_refused_request_is_kept(machine, status):
    def refuse(_query, _body):
        raise RefusedError(status, "refused")

    leave_unconfirmed(machine, "outage")

    with pytest.raises(RefusedError):
        machine.delivery.step(refuse)

    machine.run()
    assert [FIRST, SECOND] == machine.texts()


@pytest.mark.parametrize(("hours", "doubts"), [(22, 0), (24, 1)])
def test_a_request_that_outlives_its_key_is_reported_as_a_possible_duplicate(machine, hours, doubts):
    """After a restart, the collector cannot know whether the previous run has stored it."""
    leave_unconfirmed(machine, "outage")
    machine.now_s += hours * 3_600

    machine.start()
    machine.run()

    assert doubts == len(machine.doubts())
