"""The promises about an archive while quiet topics wait in its spool, which is gone when a simulation is at rest."""

from collections import Counter
from unittest import mock

from common.errors import StoreError
from nodes.storage.archive import manifest, manifest_state, recent_messages_file
from nodes.storage.log import tombstones
from nodes.storage.value_types import ABOVE_ALL
from nodes.storage.write import duplicate_records
from tests.simulation import archive, topics

INTERVAL_S = 20.0  # between uploads; longer than the load, so that full segments cause them
QUIET_SHARES = (0.5, 1.0, 2.0, 8.0)  # above the product's, because no topic of a simulation is really quiet
RESTORES = 3  # of each run


def sized(seed):
    """A context in which the seed decides how much the spool holds."""
    return mock.patch.object(recent_messages_file, "QUIET_SHARE", QUIET_SHARES[seed // 6 % len(QUIET_SHARES)])


def problems(simulation):
    """Restore some earlier states of the bucket that have a spool, and compare them with a simulation at rest."""
    states = [state for state in simulation.store.states if any(name.startswith(manifest.SPOOL) for name in state)]
    for objects in simulation.world.random.sample(states, min(len(states), RESTORES)):
        try:
            tables, _ = archive.restored(simulation, objects)
        except StoreError as error:
            yield f"an archive with a spool cannot be restored: {error}"
        else:
            simulation.store.counts["restored spools"] += bool(manifest_state.head(tables.connection).spool)
            yield from _compare(simulation, tables)


def _compare(simulation, tables):
    head, final = manifest_state.head(tables.connection), simulation.nodes[min(simulation.nodes)].disk.tables
    name, log, texts = f"a restore of manifest {head.number}", final.view(), Counter(tables.texts)
    due = [one.record for one in log.between("", ABOVE_ALL) if one.record.sequence <= head.vector.get(one.origin, 0)]
    # The uploader may have held a repeated message under a later record.
    repeated = duplicate_records.with_several_records(log, [record.id for record in due])
    if lacking := [record.msg for record in due if record.id not in repeated and not texts[record.msg]]:
        yield f"{name} lacks {lacking[:3]}"
    if twice := [record.msg for record in due if record.id not in repeated and texts[record.msg] > 1]:
        yield f"{name} has {twice[:3]} twice"
    erasures = (tombstones.of_origin(log, origin, 0, upto) for origin, upto in head.removals.items())
    erased = {message_id for numbered in erasures for _, message_id in numbered}
    if returned := [entry.msg for entry in tables.messages if entry.id in erased]:
        yield f"{name} brings back {returned[:3]}"
    yield from topics.moved(name, tables, simulation.history)
