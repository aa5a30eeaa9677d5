"""Disk faults: a lost, torn, damaged, failing or full disk of one node."""

import contextlib
import shutil
import sqlite3
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

import psutil

from common.errors import FatalError
from nodes.storage import recovery
from nodes.storage.db.disk_reserve import reserve_of
from nodes.storage.db.locking_and_opening import segments_of
from scripts.launcher import background_processes
from tests.chaos.faults.stage import DEAD_S, NODES, stopped
from tests.support.clusters import quiet
from tests.support.nodes.journals import is_whole
from tests.support.processes import run_command
from tests.support.waiting import eventually

WIPED_S = 5.0  # between the loss of one disk and the death of all nodes
SAFE_S = 2.0  # this long after its acknowledgement a message is on the disk of every live node
FULL_S = 6.0  # how long a disk stays full
ROOM_BYTES = 65_536  # free space on a "full" disk
TORN_BYTES = 3_000  # cut from the end of the newest file: less than one commit of messages
GONE_S = 60.0  # timeout for a node to end after its disk fails


def wipe(stage):
    """Delete the journal of a node under load; after the node has ended, kill the others and restart all.

    Raises:
        FatalError: the node did not end by itself, or did not log why.
    """
    victim = stage.chance.choice(NODES)
    node = stage.node(victim)
    stage.recorder.mark("wipe")
    stage.recorder.excuse(SAFE_S)  # messages that only the deleted journal had
    with stopped([node]):  # else it may write a segment into the folder that is being removed
        recovery.remove(stage.cluster.journal(victim))
    _await_end(stage, victim, node)
    time.sleep(WIPED_S)
    stage.recorder.mark("kill")
    stage.cluster.kill({*NODES} - {victim})
    time.sleep(DEAD_S)
    stage.cluster.start(NODES, quiet)


def torn(stage):
    """Kill a node and truncate its write-ahead log, as a power cut before a flush does; then restart it."""
    victim = stage.chance.choice(NODES)
    stage.recorder.mark("kill")
    stage.cluster.kill([victim])
    newest = Path(f"{stage.cluster.journal(victim)}-wal")
    with newest.open("r+b") as file:
        file.truncate(max(0, newest.stat().st_size - TORN_BYTES))
    stage.cluster.start([victim], quiet)


def flipped(stage):
    """Kill a node and change bytes of its journal; it must refuse to start, and catch up after its journal is deleted.

    Raises:
        FatalError: the node started with the damaged journal.
    """
    victim = stage.chance.choice(NODES)
    stage.recorder.mark("kill")
    stage.cluster.kill([victim])
    path = stage.cluster.journal(victim)
    with contextlib.closing(sqlite3.connect(path)) as connection:  # so that all data is in one file
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    # All messages may be sealed, so the checksummed schema is changed, too.
    path.write_bytes(
        path.read_bytes().replace(b"payload", b"PAYLOAD").replace(b"fingerprint TEXT", b"fingerprint text")
    )
    try:
        stage.cluster.start([victim], quiet)
    except FatalError as error:
        if "is damaged" not in str(error):
            raise
    else:
        raise FatalError(f"logging node {victim} started with a damaged journal")
    stage.cluster.wipe([victim])
    stage.cluster.start([victim], quiet)


def segments(stage):
    """Delete one segment of a serving node and overwrite another one; the node must rebuild both from its peers."""
    journal = stage.cluster.journal(number := stage.chance.choice(NODES)).resolve()
    folder = segments_of(journal)
    eventually(lambda: len(recovery.manifest_of(journal).segments) > 1)
    stage.recorder.mark("damage")
    with stopped([stage.node(number)]):
        deleted, overwritten = sorted(folder.glob("*.parquet"))[:2]
        deleted.unlink()
        overwritten.write_bytes(b"garbage")
    eventually(lambda: is_whole(journal))


def failing(stage):
    """Let every flush of a node fail with EIO; after the node has logged why and ended, restart it.

    Raises:
        FatalError: the node did not end by itself, or did not log why.
    """
    victim = stage.chance.choice(NODES)
    node = stage.node(victim)
    stage.recorder.mark("fail")
    with _injected(node.pid):
        _await_end(stage, victim, node)
    stage.cluster.start([victim], quiet)


def full(stage):
    """Fill the disk of a node for FULL_S, then free the space; the node must recover without a restart."""
    victim = stage.chance.choice(NODES)
    small = stage.cluster.folder / "small"
    small.mkdir()
    run_command("mount", "-t", "tmpfs", "-o", "size=1G", "small", str(small))
    stage.cleanup.callback(run_command, "umount", str(small))
    stage.recorder.mark("stop")
    background_processes.end([stage.node(victim)], psutil.Process.terminate)
    _move(stage.cluster.journal(victim), small)
    stage.cluster.start([victim], quiet)
    reserve_of(stage.cluster.journal(victim)).unlink()  # it would last for the whole fault
    used_bytes = shutil.disk_usage(small).used
    stage.recorder.mark("full")
    run_command("mount", "-o", f"remount,size={used_bytes + ROOM_BYTES}", str(small))
    time.sleep(FULL_S)
    stage.recorder.mark("space")
    run_command("mount", "-o", "remount,size=1G", str(small))
    time.sleep(DEAD_S)


def _await_end(stage, number, node):
    """Wait until a node whose disk failed has ended by itself.

    Raises:
        FatalError: it runs after GONE_S, or its last log line does not name the journal.
    """
    ends = time.monotonic() + GONE_S
    while not background_processes.gone(node):
        if time.monotonic() > ends:
            raise FatalError(f"logging node {number} still runs, although its disk fails")
        time.sleep(background_processes.POLL_S)
    last = stage.cluster.last_line(f"logging-{number}")
    if "the journal cannot be used any more" not in last:
        raise FatalError(f"logging node {number} did not log why it ended; its last line: {last}")


@contextmanager
def _injected(pid):
    """Make every flush of a process fail while the block runs, by strace."""
    command = ["strace", "-f", "-q", "-p", str(pid), "-e", "trace=fsync,fdatasync", "-o", "/dev/null"]
    with subprocess.Popen(
        [*command, "-e", "inject=fsync,fdatasync:error=EIO"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as tracer:
        try:
            yield
        finally:
            tracer.kill()  # strace may ignore SIGTERM after the traced process has ended


def _files(journal):
    """The files of a journal: the database and SQLite's files beside it."""
    return list(journal.parent.glob(f"{journal.name}*"))


def _move(journal, folder):
    """Move a journal to another folder and leave a symbolic link."""
    for file in _files(journal):
        shutil.move(file, folder / file.name)
    journal.symlink_to(folder / journal.name)
