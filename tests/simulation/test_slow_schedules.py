"""Slow is no failure: a request that makes progress succeeds, and its work is done once. One that hangs still ends."""

import asyncio

import pytest

from common.errors import Cause
from common.protocol.requests_and_replies import Code, Page
from common.query.protocol.tables import Tabulate, Tabulated
from nodes.query.query_engine import Scanner
from tests.simulation.cluster import POLICY, Node
from tests.support.simulation.archive_steps import READ, slow_down
from tests.support.simulation.steps import A, B, C, on_disks, started

LONG_S = 3 * POLICY.deadline_s


def single_node():
    simulation = started()
    simulation.each(Node.kill, B, C)
    assert simulation.until(lambda: simulation.listed() == {A}, 10.0)
    return simulation


def outcome_of(simulation, request, expect):
    """The reply that a facade gets, or its error; None if it still waits after twice LONG_S."""
    outcomes = []

    async def ask():
        outcomes.extend(await asyncio.gather(simulation.facades[0].ask(request, expect), return_exceptions=True))

    simulation.facades[0].begin(ask(), lambda: None)
    simulation.until(lambda: outcomes, 2 * LONG_S)
    return outcomes[0] if outcomes else None


def slow_tables(monkeypatch):
    """Let each table take LONG_S; the returned list gets an item for each computation."""
    computations = []

    async def table(_scanner, request):
        computations.append(request.job)
        await asyncio.sleep(LONG_S)
        return [Tabulated(rows=b"[[1]]")]

    monkeypatch.setattr(Scanner, "table", table)
    return computations


@pytest.mark.slow
def test_a_read_outlasts_the_deadline_and_is_done_once():
    simulation = started()
    events = slow_down(simulation, "read", LONG_S)

    assert isinstance(outcome_of(simulation, READ, Page), Page)
    assert ["began", "ended"] == events


def test_a_post_to_the_only_node_waits_for_its_slow_disk_and_is_stored_once():
    simulation = single_node()
    simulation.nodes[A].disk.slow_s = 4.0
    stored = sum(simulation.nodes[A].core.replica.vector.values())

    assert simulation.written("slow", within_s=5.0)
    assert stored + 1 == sum(simulation.nodes[A].core.replica.vector.values())


@pytest.mark.slow
def test_a_post_to_the_only_node_ends_at_the_deadline_if_its_disk_hangs():
    simulation = single_node()
    simulation.nodes[A].disk.slow_s = 1_000.0
    simulation.facades[0].write("hung")
    simulation.pass_time(POLICY.deadline_s + 1)

    assert ["info"] == [write.outcome for write in simulation.history.writes if write.text == "hung"]


@pytest.mark.slow
def test_the_only_node_goes_on_serving_between_short_standstills():
    """Each of them would end before a registry could confirm that the node is still in sync."""
    simulation = single_node()
    core = simulation.nodes[A].core
    core.stood_still(0.5, core.replica.now_s)
    assert "" == core.why_not_writable()

    core.stood_still(2.0, core.replica.now_s)
    assert "stood still" in core.why_not_writable()
    assert "registry" in core.why_stuck(core.replica.now_s + 2.0)


@pytest.mark.sampled
@pytest.mark.parametrize("hung", [A, B, C])
def test_a_post_leaves_a_node_whose_disk_hangs(hung):
    simulation = started()
    simulation.nodes[hung].disk.slow_s = 1_000.0

    assert simulation.written("elsewhere", within_s=2.0)
    assert 2 == sum("elsewhere" in texts for texts in on_disks(simulation))


@pytest.mark.slow
def test_a_table_is_pending_like_any_read(monkeypatch):
    computations = slow_tables(monkeypatch)
    table = outcome_of(started(), Tabulate(plan="", job=7, ticket=7), Tabulated)

    assert b"[[1]]" == table.rows
    assert [7] == computations


@pytest.mark.slow
def test_a_client_that_polls_for_its_table_gets_no_pages_until_it_is_computed(monkeypatch):
    """A facade of 0.4.0 does so, with a new ticket for each request."""
    computations = slow_tables(monkeypatch)
    simulation = started()
    replies = [simulation.reply_of(A, Tabulate(plan="", job=7))]
    while not replies[-1].pages and len(replies) < 100:
        replies.append(simulation.reply_of(A, Tabulate(plan="", job=7, ticket=100 + len(replies), run=replies[-1].run)))

    assert b"[[1]]" == replies[-1].rows
    assert [7] == computations


@pytest.mark.slow
def test_questions_without_a_job_do_not_share_a_computation(monkeypatch):
    computations = slow_tables(monkeypatch)
    simulation = started()
    for plan in ("a", "a", "b"):
        simulation.reply_of(A, Tabulate(plan=plan))

    assert [0, 0] == computations


@pytest.mark.slow
def test_a_read_that_waits_for_the_bucket_claims_no_progress():
    """So its client gives up at the deadline while the bucket is away."""
    simulation = started()
    journal = simulation.nodes[A].disk.tables.journal

    async def read(*_, **__):
        with journal.engine.stalls.download():
            await asyncio.sleep(LONG_S)

    journal.read = read
    reply = simulation.reply_of(A, READ)

    assert Code.PENDING is reply.code
    assert reply.cause != Cause.PROGRESS
    assert "bucket" in reply.reason
