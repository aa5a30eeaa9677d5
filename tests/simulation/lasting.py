"""Random restarts during a partial cut that lasts: some nodes do not reach each other, but registries and facades.

Nodes also stay down for longer than the others wait for them, so that one with old data may found a set. When all run
again, and the cut is still there, the cluster must serve, and reads must be complete if the log of any node is.
"""

from contextlib import suppress
from functools import partial

from common.errors import UnavailableError
from common.protocol.requests_and_replies import Page, Read
from nodes.replication.core.state_machine import DEFAULT
from tests.chaos.checker import WriteOutcome
from tests.simulation.cluster import POLICY
from tests.simulation.world import both_ways

BEGINS_S = (0.2, 3.0)  # when the cut begins, after the start of the load
SHORT_DOWN_S = (0.2, 4.0)
LONG_DOWN_S = (DEFAULT.assemble_s + 1.0, DEFAULT.assemble_s + 6.0)
SETTLE_S = DEFAULT.assemble_s + 8.0  # from the last start until the right nodes serve; a registry starts for 3 s


def plan_cut(run):
    """Soon cut one node off from one peer or from all, in both directions or in one. Only `Run.heal` ends that."""
    chance = run.world.random
    one, *others = chance.sample(list(run.nodes), len(run.nodes))
    others = others if chance.randrange(3) else others[:1]
    ways = both_ways(one, *others)
    if chance.randrange(4) == 0:
        ways = ways[chance.randrange(2) :: 2]

    def cut():
        run.fault(f"a lasting cut of {ways}")
        run.network.cut(ways)

    run.has_lasting_cut = True
    run.later(BEGINS_S, cut)


def restart_and_judge(run):
    """Kill all nodes, start them at random times, and return the promises that are broken while the cut lasts."""
    simulation, chance, nodes = run.simulation, run.world.random, list(run.nodes.values())
    simulation.until(lambda: run.idle() and all(node.runs for node in nodes), POLICY.deadline_s + max(SHORT_DOWN_S))
    run.excuse(run.apart)  # a node with old data serves while the others are down
    early = chance.sample(nodes, chance.randint(1, len(nodes)))
    if chance.randrange(2):  # it is hardest when those with old data start first
        early = [node for node in nodes if not node.ready] or early
    down_s = 0.0
    for node in nodes:
        node.kill()
        seconds = run.later(SHORT_DOWN_S if node in early else LONG_DOWN_S, partial(_start, node))
        run.fault(f"kill {node.address} for {seconds:.2f} s")
        down_s = max(down_s, seconds)
    meanwhile = (partial(_restart, run, early[0]), partial(_restart, run, run.registries[0]), partial(_write, run))
    for event in meanwhile:
        if chance.randrange(3) == 0:
            run.later((0.0, down_s), event)
    simulation.pass_time(down_s + SETTLE_S)
    return _problems(run)


def _start(host):
    if not host.runs:
        host.start()


def _restart(run, host):
    run.fault(f"restart {host.address}")
    host.kill()
    run.later((0.1, 1.0), partial(_start, host))


def _write(run):
    run.fault("a write")
    run.simulation.facades[0].write("during the restarts")


def _problems(run):
    simulation = run.simulation
    acknowledged = {write.text for write in simulation.history.writes if write.outcome is WriteOutcome.OK}
    shown = _read(simulation)
    if shown is None:  # a facade that has seen more than the listed nodes have needs this long to reset its session
        shown = _read(simulation)
    if shown is None:
        return [f"no read during a lasting cut: {simulation.describe()}"]
    keyed = {text for text, answers in simulation.history.keyed.items() if WriteOutcome.OK in (a[-1] for a in answers)}
    complete = [address for address, node in run.nodes.items() if acknowledged | keyed <= _texts(node)]
    if complete and not acknowledged <= shown:
        return [f"a read lacks acknowledged messages, although {complete} have all: {simulation.describe()}"]
    return []


def _read(simulation):
    """The texts that a read shows, or None. It stays out of the history, because it may lack some for good reasons."""
    facade, pages = simulation.facades[0], []

    async def read_pages():
        with suppress(UnavailableError):
            while not pages or pages[-1].next is not None:
                pages.append(await facade.ask(Read(after=pages[-1].next if pages else "", limit=1_000), Page))

    has_ended = []
    facade.begin(read_pages(), partial(has_ended.append, True))
    simulation.until(lambda: has_ended, 3 * POLICY.deadline_s)
    if not pages or pages[-1].next is not None:
        return None
    return {entry.msg for page in pages for entry in page.entries}


def _texts(node):
    """The texts on a disk; none if it has lost a segment."""
    return set() if node.simulation.has_damage() else set(node.disk.tables.texts)
