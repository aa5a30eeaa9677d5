"""Saves the retention limits of release 0.3.0 or earlier, which `nodes.topics.migrations.earlier_limits` imports."""

import contextlib
import json
from pathlib import Path

import tomli

from common.cluster.host_roster import Roster, ports_of
from common.cluster.settings_comparison import LIMIT_KEYS
from common.config.data_folder_lookup import CONFIG, EARLIER_LIMITS, STARTED_WITH
from common.errors import FatalError
from common.file_helpers import write_private


def keep_earlier_limits(folder: Path, roster: Roster) -> None:
    """After an upgrade from 0.3.0 or earlier, save the retention limits of that release for the logging node.

    Today a limit applies only once all hosts agree. In those releases, each host applied its own limits to the whole
    cluster. So the limits in the old serve.toml were in force, and can stand in for those of the other hosts until
    these answer. Call this before `write_config` replaces that file. If it fails, the status asks for a confirmation
    instead.
    """
    with contextlib.suppress(OSError, ValueError, KeyError, FatalError):
        text = (folder / CONFIG).read_text("utf-8")
        tables = tomli.loads(text)
        storage = tables["storage"]
        # Only those releases wrote every default, such as `hot_messages`, and no line that names the source file.
        if STARTED_WITH in text or "hot_messages" not in storage:
            return

        # Save the limits of each topic ("" is the default topic) as those of every other node.
        default = {key: storage[key] for key in LIMIT_KEYS}
        topics = {"": default, **tables.get("topics", {})}
        this_node = ports_of(roster.own).node
        peers = [node for node in roster.nodes if node != this_node]
        if peers:
            write_private(folder / EARLIER_LIMITS, json.dumps(dict.fromkeys(peers, topics)))
