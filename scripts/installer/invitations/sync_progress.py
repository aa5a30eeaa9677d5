"""Waits until a new host has copied the cluster's log, and shows the progress to the user of `setup --join`."""

import math
import os
import sys
from contextlib import suppress
from pathlib import Path

from rich.progress import DownloadColumn, Progress

from common.cluster.host_roster import ports_of
from scripts.client.errors import UnavailableError
from scripts.machine.files_programs_systemd import Machine, SetupError
from scripts.machine.setup_plan import say
from scripts.shared.local_systemd_service import UNIT, LocalHost

STALLED_S = 300  # A copy may take any time, but not this long without a further byte.
REPORT_S = 30  # A pipe gets a line at this interval, in place of the bar.


def wait_until_in_sync(machine: Machine, host: LocalHost, address: str) -> None:
    """Poll each second until another host confirms that the new host at `address` is in sync, and show the progress.

    Raises SetupError if the host stops, or its data folder does not grow for STALLED_S.
    """
    own_node = ports_of(address).node
    copied = 0
    total = 0
    grown_s = 0.0  # when the log last grew
    reported_s = 0.0
    reason = "the host does not answer"
    columns = (*Progress.get_default_columns(), DownloadColumn())
    is_terminal = sys.stdout.isatty()
    with Progress(*columns, transient=True, disable=not is_terminal) as bar, host.client() as client:
        task = bar.add_task("copying the log", total=None)
        for waited_s in machine.polls(math.inf):
            if waited_s - grown_s >= STALLED_S:
                break
            machine.check_running(UNIT)
            with suppress(UnavailableError):
                status = client.cluster()
                nodes = {node["address"]: node for node in status["logging_nodes"]}
                own_status = nodes.pop(own_node, {})
                # A host that is cut off serves alone, so only the word of another one counts.
                if own_status.get("listed") and any(own_node in node["in_sync"] for node in nodes.values()):
                    return
                # The largest journal among the other hosts estimates how much there is to copy.
                total = max((node["journal_bytes"] for node in nodes.values()), default=0)
                reason = own_status.get("reason") or status["reason"]
            # Progress is the growth of the local log.
            size = _log_bytes(machine.path(host.data))
            if size > copied:
                copied = size
                grown_s = waited_s
            bar.update(task, completed=min(copied, total), total=total or None)
            machine.sleep(1)
            if not is_terminal and waited_s - reported_s >= REPORT_S:
                reported_s = waited_s
                say(f"  {copied / 1e6:,.0f} of about {total / 1e6:,.0f} MB are copied")
    raise SetupError(f"this host is not in sync, and has copied nothing for {STALLED_S} s: {reason}. It keeps trying.")


def _log_bytes(data_folder: Path) -> int:
    """Return the total size of the files in the data folder, without those that only reserve disk space.

    This measures the progress of the copy, because the node reports no messages until it has copied the last file.
    """
    size = 0
    for folder, _, names in os.walk(data_folder):
        for name in names:
            if not name.startswith("reserve-"):
                with suppress(FileNotFoundError):
                    size += Path(folder, name).stat().st_size
    return size
