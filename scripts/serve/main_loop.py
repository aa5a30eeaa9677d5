"""The main loop of `threefold serve`, which keeps the host's processes running until it is told to stop.

It ends at a signal, or when the host has been removed from its cluster. The *roster* is the list of the cluster's
hosts.
"""

import signal
import time
from collections.abc import Sequence
from pathlib import Path

import structlog

from common.cluster.host_roster import (
    FILE,
    UNSTORED_SIGNAL,
    Roster,
    RosterFile,
)
from common.errors import FatalError
from common.runtime import memory_budget
from common.runtime.idle_memory_release import IdleMemory
from scripts.launcher import cluster_secret
from scripts.launcher.host_removal_watch import RemovalWatch
from scripts.launcher.last_good_copies import LastGoodCopies
from scripts.launcher.local_cluster import Cluster
from scripts.launcher.reload_alert_destinations import NotifyRelay
from scripts.launcher.supervisor import SignalPause, Supervisor

log = structlog.get_logger()

CHECK_S = 0.2  # interval at which the processes and the roster are checked
QUIET_CHECK_S = 1.0  # the same on a single host whose processes run; a signal or the end of one is noticed at once
HAND_OVER_S = 60.0  # how long a removed host waits until another one has all its messages
KEYS_PAUSE_S = 2.0  # before keys that could not be written are tried again


def run_until_stopped(
    cluster: Cluster, supervisor: Supervisor, relay: NotifyRelay, copies: LastGoodCopies, key: bytes | None
) -> None:
    """Keep the processes running until a signal arrives or this host is removed; then stop them in order.

    `key` is the cluster's secret, from which the keys of new hosts are derived; None if there is none.
    """
    # The handlers only record the signal. The loop ends as soon as this list is not empty.
    signals: list[int] = []
    for number in stop_signals():
        signal.signal(number, lambda received, _: signals.append(received))
    roster_file = RosterFile(cluster.folder)
    settings = cluster.settings
    signal.signal(signal.SIGCHLD, lambda *_: None)  # Only a signal with a handler ends the SignalPause.
    roster_with_keys: Roster | None = None  # the last roster for whose hosts the keys were written
    is_starting = True
    budget_mb = memory_budget.budget_bytes(settings) // memory_budget.MIB
    log.info(
        "starting",
        hosts=roster_file.roster.active,
        engine=cluster.engine,
        data=str(cluster.folder),
        budget_mb=budget_mb,
    )

    # UNSTORED_SIGNAL means that the roster file may be out of date, so the watch then asks the other hosts soon.
    removal_watch = RemovalWatch(roster_file, cluster.hosts_client)
    signal.signal(UNSTORED_SIGNAL, lambda *_: removal_watch.doubt())
    pause = SignalPause()
    idle_memory = IdleMemory()
    try:
        while not signals:
            roster = removal_watch.roster()
            # Write the keys again when the list of hosts changes. After a failure, the next iteration retries.
            if key and roster != roster_with_keys:
                are_keys_written = _write_keys(cluster.folder, key, roster)
                if are_keys_written:
                    roster_with_keys = roster
            if roster.is_removed:
                # Wait until another host has our messages. If all others were removed too, this host stays instead.
                may_stop = _hand_over(cluster, supervisor, removal_watch, signals)
                if may_stop:
                    return

            relay.check()  # This passes edits of the alert destinations on to the processes.
            supervisor.check(is_starting=is_starting)  # This restarts the processes that have ended.
            if is_starting and cluster.all_are_ready():
                is_starting = False
                log.info("ready", url=settings.facade.local_url, hosts=len(roster_file.roster.active))
            if not is_starting:
                copies.check()
            idle_memory.check()
            # A single host whose processes all run has little to watch, so it wakes up less often.
            is_quiet = not is_starting and supervisor.all_run and len(roster.hosts) == 1
            pause.wait(QUIET_CHECK_S if is_quiet else CHECK_S)
    finally:
        log.info("stopping")
        supervisor.stop()
        removal_watch.close()
        pause.close()


def stop_signals() -> list[signal.Signals]:
    """The signals that stop this command. SIGHUP is one of them unless it is ignored, as under `nohup`."""
    hangup = [] if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN else [signal.SIGHUP]
    return [signal.SIGTERM, signal.SIGINT, *hangup]


def _write_keys(folder: Path, key: bytes, roster: Roster) -> bool:
    """Derive the keys of all hosts from the cluster's secret `key`, and write them into the data folder.

    If that fails, it logs a warning, pauses and returns False, because the host must keep running. Removed hosts keep
    their keys, because they hand over their last messages after the removal.
    """
    try:
        cluster_secret.write_keys(
            folder / cluster_secret.KEYS,
            key,
            roster.own,
            [*(entry.address for entry in roster.entries), *roster.awaited],
        )
    except FatalError as error:
        log.warning("cannot store the keys of the other hosts", reason=str(error))
        time.sleep(KEYS_PAUSE_S)
        return False
    return True


def _hand_over(cluster: Cluster, supervisor: Supervisor, watch: RemovalWatch, signals: Sequence[int]) -> bool:
    """After this host's removal, stop accepting messages, and wait until a remaining host has all of them.

    Returns True once the messages are safe, so that this host can stop. Returns False if this host must keep running,
    because all others were removed too. `signals` is empty until a stop signal arrives.

    Raises:
        FatalError: no host has them after HAND_OVER_S, or a signal has arrived first.
    """
    log.info("this host was removed from the cluster, and hands over its messages")
    supervisor.pause("facade")
    deadline_s = time.monotonic() + HAND_OVER_S
    while True:
        roster = watch.roster()
        if not roster.is_removed:
            log.warning("this host stays, because all other hosts were removed")
            supervisor.resume("facade")
            return False
        reason_to_wait = cluster.hosts_client(roster).why_not_handed_over(roster)
        if not reason_to_wait:
            break
        if signals or time.monotonic() > deadline_s:
            raise FatalError(
                f"this host was removed, but no other host has confirmed its messages: keep {cluster.folder}. "
                f"To hand them over, delete {FILE} there and join again with --peers"
            )
        supervisor.check()
        time.sleep(CHECK_S)
    log.info("the other hosts have all messages; the data folder can be deleted", data=str(cluster.folder))
    return True
