"""Steps for scripted schedules of the simulator."""

from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Appended
from nodes.replication.core.state_machine import DEFAULT
from tests.simulation.cluster import NODES, RARE_RETENTION_S, Simulation

ALL = A, B, C = NODES[:3]
HOUR_MS = 3_600_000


def started(seed=1, *, retention_s=RARE_RETENTION_S, **options):
    """Three replicas in sync."""
    simulation = Simulation(seed, retention_s=retention_s, **options)
    simulation.start()
    return simulation


def start_and_wait_for(simulation, nodes, *, last):
    """Start nodes, which must not serve without the node that acknowledged `last`; then start that one, too."""
    for node in nodes:
        node.start()
    simulation.pass_time(DEFAULT.assemble_s - 2.0)
    assert set() == simulation.listed()
    last.start()
    simulation.pass_time(6.0)


def post(simulation, text, *, hours=0, key="", facade=0, arrived_h=0):
    """Store a text that is dated some hours ago, and return its id."""
    message = Message(simulation.new_id(hours * HOUR_MS), text, key=key)
    request = Append(entries=(message,), arrived_ms=simulation.now_ms() - arrived_h * HOUR_MS)
    reply = simulation.ask(request, Appended, facade=facade)
    assert not reply.conflicts
    return reply.stored_as[0] if key else message.id


def on_disks(simulation):
    """The texts on the disk of each node."""
    return [sorted(node.disk.tables.texts) for node in simulation.nodes.values()]


def asking(node, request):
    """Hand a request to a node; the returned list gets the reply."""
    replies = []

    async def work():
        replies.append(await node.service.handle(request))

    node.process.run(lambda: node.process.create_task(work()))
    return replies
