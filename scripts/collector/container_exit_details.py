"""Adds local facts about containers to their journal entries, so that a server can report their failures.

The kernel, systemd and Docker know a container only by its id. Docker logs an exit status only since version 29.3,
and only when it restarts the container. Podman does not log whether somebody stopped the container. All of this is in
their state files, so their sockets are not needed. The files describe only the last exit, so an older entry gets just
the name.

The fields are named `collector.container.*`. They are facts, and only the server judges them.
"""

import json
import os
import pwd
import re
import sqlite3
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from datetime import datetime
from functools import lru_cache
from pathlib import Path
from typing import Any

from .options import DOCKER_FOLDER

PODMAN_FOLDER = "/var/lib/containers/storage"
ROOTLESS_PODMAN_FOLDER = ".local/share/containers/storage"  # in the user's home
SAVE_S = 3.0  # Docker logs an exit before it saves it. We wait for the save until the entry is this old.
POLL_S = 0.02  # Docker restarts a container after 0.1 s, and then forgets its status.
LOGGED_WITHIN_S = 60  # The exit time that Docker saves is within this many seconds of its log line.
DATABASE_WAIT_S = 1.0  # for Podman's lock on its database
DATABASE_STEPS = 100_000  # A user owns that database, so the work of a query is limited.
REMEMBERED = 1_000  # limit on the names of containers, and on the stops, that are kept in memory

# Within a JSON string each quote is escaped, so the text of a message cannot match.
_REPORTING_PROGRAM = re.compile(rb'"SYSLOG_IDENTIFIER" ?: ?"(?:docker\.)?(dockerd|podman|kernel|systemd)"')
_CONTAINER_IN_DOCKERD_LINE = re.compile(r" container=([0-9a-f]{64})\b")
_CONTAINER_IN_CGROUP = re.compile(r"(?:^|[/ ])(docker|libpod)[-/]([0-9a-f]{64})\b")
_PODMAN_RUN_STATES = (3, 4, 6, 8)  # running, stopped, exited and stopping, as Podman numbers them
_ERRORS = (OSError, ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError, sqlite3.Error)

Facts = dict[str, Any]


class ContainerFacts:
    """Adds a container's name and exit details to the journal entries about it. It must see the entries in order.

    Args:
        docker_folders: the folders with Docker's data, apart from the usual one.
        podman_name: finds the name of a Podman container by its id; "" if there is none.
        podman_folder: the storage of the containers that root runs.
    """

    def __init__(
        self,
        docker_folders: Sequence[str],
        podman_name: Callable[[str], str],
        podman_folder: str = PODMAN_FOLDER,
        clock: Callable[[], float] = time.time,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._docker_folders = [*map(os.path.expanduser, docker_folders), DOCKER_FOLDER]
        self._podman_name = lru_cache(REMEMBERED)(podman_name)
        self._podman_folder = podman_folder
        self._clock = clock
        self._sleep = sleep
        # When the machine or Docker shuts down, the engines' files do not say that the containers were stopped.
        self._stopping_containers: set[str] = set()  # the containers whose scopes systemd is stopping
        self._stopping_daemon: object = None  # the boot and the process of a dockerd that is shutting down

    def added_to(self, entry: bytes) -> bytes:
        """Return a journal entry (JSON) with any `collector.container.*` fields that apply to it added."""
        # Check the raw bytes for a program that reports on containers, so that other entries need no decoding.
        match = _REPORTING_PROGRAM.search(entry)
        if not match:
            return entry
        program = match[1]
        with suppress(*_ERRORS):  # The entry must be stored in any case.
            fields = json.loads(entry)
            if program == b"dockerd":
                facts = self._handle_docker_entry(fields)
            elif program == b"podman":
                facts = self._handle_podman_entry(fields)
            else:
                facts = self._handle_system_entry(fields)
            if facts:
                container_fields = {f"collector.container.{name}": value for name, value in facts.items()}
                return json.dumps(fields | container_fields, ensure_ascii=False).encode()
        return entry

    def _handle_system_entry(self, fields: dict[str, Any]) -> Facts:
        """Return {"name": NAME} if a journal entry of the kernel or systemd may report a container's failure, else {}.

        Such an entry mentions an OOM kill or a failed unit. As a side effect, systemd's "Stopping" and "Started"
        entries update `_stopping_containers`, so that the exit of a container that is stopped on purpose does not count
        as a crash.
        """
        text = fields["MESSAGE"]

        # The container's id is in the name of systemd's unit, or in the cgroup that the kernel's OOM killer logs.
        unit = fields.get("USER_UNIT") or fields.get("UNIT") or ""
        cgroup = unit or text.rpartition("task_memcg=")[2]
        match = _CONTAINER_IN_CGROUP.search(cgroup)
        if not match:
            return {}
        engine, container_id = match.groups()

        # systemd logs "Stopping …" before a deliberate stop. The set is cleared when full, to bound its memory.
        if text.startswith("Stopping "):
            if len(self._stopping_containers) >= REMEMBERED:
                self._stopping_containers.clear()
            self._stopping_containers.add(container_id)
        elif text.startswith("Started "):
            self._stopping_containers.discard(container_id)
        elif "oom" in text.lower() or "Failed with result" in text:
            name = self._name_of(engine, container_id)
            return {"name": name} if name else {}
        return {}

    def _name_of(self, engine: str, container_id: str) -> str:
        """Look up a container's name. `engine` is the prefix of its cgroup, which is "libpod" for Podman."""
        if engine == "libpod":
            return self._podman_name(container_id)
        return _container_name(self._read_docker_file(container_id))

    def _handle_docker_entry(self, fields: dict[str, Any]) -> Facts:
        """Describe the container whose exit or restart dockerd reports in a journal entry. Other entries give {}.

        An example is {"name": "web", "stopped": False, "restarted": True, "exit_status": 137, "oom_killed": True}.
        Facts that cannot be determined are left out. Docker logs an exit before it saves the details, so this may wait
        up to SAVE_S for the container's state file.
        """
        text = fields["MESSAGE"]

        # Remember which dockerd process is shutting down, because the exits that it logs afterwards are not crashes.
        daemon = (fields.get("_BOOT_ID"), fields.get("_PID"))
        if "Processing signal 'terminated'" in text or "Processing signal 'interrupt'" in text:
            self._stopping_daemon = daemon

        # dockerd logs a container's exit as the containerd event "/tasks/delete".
        is_exit = " topic=/tasks/delete" in text
        match = _CONTAINER_IN_DOCKERD_LINE.search(text)
        is_restart = 'msg="restarting container"' in text
        if not match or not (is_exit or is_restart):
            return {}

        container_id = match[1]
        saved_config = self._read_docker_file(container_id)
        facts: Facts = {"name": _container_name(saved_config)}
        if daemon == self._stopping_daemon or container_id in self._stopping_containers:
            return facts | {"stopped": True}
        # A line about a restart gets only the name. So does the exit of a container that was started with `run --rm`,
        # because it would be a matter of luck whether its files are still there.
        if not is_exit or self._read_docker_file(container_id, "hostconfig.json").get("AutoRemove"):
            return facts

        exit_facts = self._wait_for_docker_exit(container_id, saved_config, logged_s=_entry_time_s(fields))
        # Without a status, the container may already be running again. Docker 29.3 and later, which use this wording,
        # log the status in a separate entry about the restart. The exit is then reported by that entry.
        if "exit_status" not in exit_facts and "received task-delete event" in text:
            return facts
        return facts | exit_facts

    def _wait_for_docker_exit(self, container_id: str, saved_config: dict[str, Any], logged_s: float) -> Facts:
        """Wait until Docker has saved the exit that it logged at `logged_s`, and return how the container exited.

        Returns {} if the exit is still not saved SAVE_S after it was logged. An entry that is dated in the future is
        not waited for.
        """
        while not _has_saved_exit(saved_config["State"], logged_s):
            age_s = self._clock() - logged_s
            if age_s < 0 or age_s >= SAVE_S:
                return {}
            self._sleep(POLL_S)
            saved_config = self._read_docker_file(container_id)
        return _docker_exit_facts(saved_config, logged_s)

    def _read_docker_file(self, container_id: str, name: str = "config.v2.json") -> dict[str, Any]:
        """Read the JSON file `name` that Docker keeps for a container. Raises OSError if the container was removed."""
        paths = [Path(folder, "containers", container_id, name) for folder in self._docker_folders]
        # If no Docker folder has the file, take the first path, so that reading it raises the error.
        path = next((path for path in paths if os.path.isfile(path)), paths[0])
        settings: dict[str, Any] = json.loads(path.read_bytes())
        return settings

    def _handle_podman_entry(self, fields: dict[str, Any]) -> Facts:
        """For a journal entry in which Podman logs a non-zero exit, say whether the container was stopped on purpose.

        The result is {"stopped": True} or {"stopped": False}. It is {} for any other entry, or if Podman's database
        already describes a later run of the container.
        """
        if fields.get("PODMAN_EVENT") != "died" or fields.get("PODMAN_EXIT_CODE", "0") == "0":
            return {}
        container_id = fields["PODMAN_ID"]
        if container_id in self._stopping_containers:  # systemd has logged that it is stopping this container.
            return {"stopped": True}

        folder = self._podman_storage(user_id=int(fields["_UID"]))
        state = _podman_state(folder / "db.sql", container_id)
        # Podman sets "stoppedByUser" before the exit, and clears it when it prepares the next start. So the flag
        # describes this exit only if the container has not been prepared or started again since.
        logged_s = _entry_time_s(fields)
        is_same_run = _epoch_seconds(state["startedTime"]) <= logged_s and state["state"] in _PODMAN_RUN_STATES
        return {"stopped": bool(state.get("stoppedByUser"))} if is_same_run else {}

    def _podman_storage(self, user_id: int) -> Path:
        """Return the folder with a user's Podman containers: the system's for root, and else one in the home folder."""
        if user_id == 0:
            return Path(self._podman_folder)
        return Path(pwd.getpwuid(user_id).pw_dir, ROOTLESS_PODMAN_FOLDER)


def _has_saved_exit(state: dict[str, Any], logged_s: float) -> bool:
    """Check whether Docker has updated a container's `state` since the exit that it logged at `logged_s`.

    It has if the container is stopped, is restarting, or was started again after that time.
    """
    return not state["Running"] or state["Restarting"] or _epoch_seconds(state["StartedAt"]) > logged_s


def _docker_exit_facts(saved_config: dict[str, Any], logged_s: float) -> Facts:
    """Return how a container exited, according to Docker's `saved_config`.

    Returns no facts if it describes a different exit than the one that was logged at `logged_s`.

    The facts are "stopped" (on purpose), "restarted", "exit_status" and "oom_killed". Only the first two can be known
    if the container is already running again.
    """
    state = saved_config["State"]
    if abs(logged_s - _epoch_seconds(state["FinishedAt"])) > LOGGED_WITHIN_S:
        return {}
    if state["Running"] and not state["Restarting"]:
        # The new run has overwritten the exit status. A RestartCount above 0 still shows that Docker's restart policy
        # has started the container, because any other start resets that count.
        return {"stopped": False, "restarted": True} if saved_config["RestartCount"] else {}

    # The container was started again after the logged exit, so the saved status belongs to a later exit.
    if _epoch_seconds(state["StartedAt"]) > logged_s:
        return {}
    return {
        "stopped": saved_config["HasBeenManuallyStopped"] and not state["Restarting"],
        "restarted": state["Restarting"],
        "exit_status": state["ExitCode"],
        "oom_killed": state["OOMKilled"],
    }


def _podman_state(database: Path, container_id: str) -> dict[str, Any]:
    """Read the state of a container from Podman's SQLite database.

    Raises one of _ERRORS if the container is unknown, or if this Podman uses BoltDB instead.
    """
    if not database.is_file():
        raise FileNotFoundError(database)
    uri = f"{database.absolute().as_uri()}?mode=ro"
    with closing(sqlite3.connect(uri, timeout=DATABASE_WAIT_S, uri=True)) as connection:
        # Abort the query after this many steps, because the database belongs to a user and could make it endless.
        connection.set_progress_handler(lambda: True, DATABASE_STEPS)
        row = connection.execute("SELECT JSON FROM ContainerState WHERE ID = ?", [container_id]).fetchone()
    state: dict[str, Any] = json.loads(row[0])  # An unknown container has no row, which raises TypeError.
    return state


def _container_name(saved_config: dict[str, Any]) -> str:
    """Return a container's name, such as "web", which Docker saves as "/web"."""
    return str(saved_config["Name"]).removeprefix("/")


def _entry_time_s(fields: dict[str, Any]) -> float:
    return int(fields["__REALTIME_TIMESTAMP"]) / 10**6


def _epoch_seconds(time_text: str) -> float:
    return datetime.fromisoformat(time_text).timestamp()
