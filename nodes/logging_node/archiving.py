"""Runs the archiver of a logging node, which moves history to object storage, and decides which node uploads.

A node is *in doubt* if its data folder may be a copy of another one, and then it only reads the archive. obstore and
pyarrow are imported only if an archive is configured.
"""

import asyncio
import contextlib
import importlib
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

import structlog

from common import ids
from common.config import Archive
from common.errors import PeerError
from common.protocol.replication import Member
from common.protocol.requests_and_replies import Ping, State, Status
from common.rpc.client import Network
from nodes.logging_node.service import LoggingNode
from nodes.replication.io_runtime import Replicator
from nodes.storage.journal import SqliteJournal
from nodes.topics.retention import GB

if TYPE_CHECKING:
    from nodes.storage.archive import ArchiveLimits, Bucket

log = structlog.get_logger()

CONFIRM_S = 10.0  # wait for the peers to confirm the records that are to be uploaded
PING_S = 2.0  # A peer that does not answer in this time is asked again in the next round.


async def bucket_of(settings: Archive, doubt: str = "") -> "Bucket | None":
    """Return the archive's bucket, or None if there is no archive. A `doubt` is a reason to make it read-only."""
    if not settings.url:
        return None
    await asyncio.to_thread(importlib.import_module, "nodes.storage.archive")
    from nodes.storage.archive import Bucket  # noqa: PLC0415

    if doubt:
        log.warning("the archive is only read", reason=doubt)
    return Bucket(settings.url.rstrip("/"), doubt)


async def run(
    settings: Archive,
    bucket: "Bucket",
    journal: SqliteJournal,
    replicator: Replicator,
    node: LoggingNode,
    *,
    peers: Sequence[str],
    network: Network | None = None,
) -> None:
    """Keep the node in step with the configured archive until cancelled."""
    from nodes.storage.archive import ArchiveLimits  # noqa: PLC0415

    limits = ArchiveLimits(local_bytes=int(settings.local_gb * GB), interval_s=60 * settings.interval_minutes)
    await run_archiver(limits, bucket, journal, replicator, node, peers=peers, network=network)


async def run_archiver(
    limits: "ArchiveLimits",
    bucket: "Bucket",
    journal: SqliteJournal,
    replicator: Replicator,
    node: LoggingNode,
    *,
    peers: Sequence[str],
    network: Network | None = None,
    now_ms: Callable[[], int] = ids.now_ms,
) -> None:
    """Run a node's archiver on the clock of the event loop, until cancelled.

    The uploader is the in-sync node with the lowest address, apart from those *in doubt*: their data folder may be a
    copy of another one, so they only read the archive. Without a `network`, no peer is asked whether it is in doubt.
    """
    from nodes.storage.archive import Archiver, ArchiveRole  # noqa: PLC0415

    def is_in_sync() -> bool:
        return node.state() is State.READY

    in_doubt: dict[Member, bool] = {}

    def is_uploader() -> bool:
        """Check whether this node is the one that uploads: the in-sync node with the lowest address.

        Nodes whose data folder may be a copy of another one (`in_doubt`) are passed over.
        """
        listed = replicator.core.in_sync.listed
        lowest_address = min((member.address for member in listed if not in_doubt.get(member)), default="")
        return is_in_sync() and lowest_address == replicator.core.replica.own

    async def may_upload(vector: Mapping[int, int]) -> bool:
        """Check whether this node is the uploader, and all replicas confirm the records to upload within CONFIRM_S.

        `vector` names those records, by the last sequence number from each origin.
        """
        if network:
            await _update_doubts(in_doubt, replicator, network)
        if is_uploader():
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(replicator.wait_until_stable(dict(vector)), CONFIRM_S)
                # The in-sync set may have changed during the wait.
                return is_uploader()
        return False

    def has_all_peers() -> bool:
        return {member.address for member in replicator.core.in_sync.listed}.issuperset(peers)

    role = ArchiveRole(is_in_sync, may_upload, has_all_peers)
    archiver = Archiver(journal, bucket, limits, role, clock=asyncio.get_running_loop().time, now_ms=now_ms)
    node.use_archive(archiver)
    await archiver.run()


async def _update_doubts(in_doubt: dict[Member, bool], replicator: Replicator, network: Network) -> None:
    """Update `in_doubt` for the listed peers whose addresses sort before this node's, by pinging the new ones.

    A doubt lasts as long as its process, and a restarted node is a different member, so one answer from each is enough.
    """
    earlier = {member for member in replicator.core.in_sync.listed if member.address < replicator.core.replica.own}
    for member in in_doubt.keys() - earlier:
        del in_doubt[member]
    for member in earlier - in_doubt.keys():
        with contextlib.suppress(PeerError):
            reply = await network.call(member.address, Ping(), timeout_s=PING_S)
            if isinstance(reply, Status) and reply.state is State.READY:
                in_doubt[member] = reply.is_in_doubt
