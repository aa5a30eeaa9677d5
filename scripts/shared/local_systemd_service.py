"""Represents the host that runs on this machine as a systemd service, for `threefold setup` and related commands.

It knows the service's paths, talks to it with the admin token, and waits until it is in sync with its cluster.
"""

import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any

from common import config
from common.cluster import host_roster
from scripts.client import Client, connection
from scripts.client.errors import RefusedError, UnavailableError
from scripts.client.incomplete_answers import IncompleteAnswers, is_from_isolated_host
from scripts.machine.files_programs_systemd import SETTINGS, Machine, SetupError
from scripts.machine.setup_plan import say
from scripts.shared.certificate_pinning import pinned_context

UNIT = "threefold.service"
ACCOUNT = "/usr/lib/sysusers.d/threefold.conf"
DATA = "/var/lib/threefold"
CONFIG = f"{SETTINGS}/config.toml"
SECRETS = f"{SETTINGS}/secrets"
NOTIFY_URL = f"{SECRETS}/ops-url"
ADMIN_TOKEN = connection.ADMIN_TOKEN
ROTATION_ADVICE = (
    "For a new admin token, run `sudo threefold rotate --admin-token`. "
    "If you have done that on another host, run `sudo threefold rotate --join` here."
)

WAIT_S = 180  # for the host and the first line; a first start with the map downloads a jar
SILENT_S = 15  # After this time, a wait shows what the service has logged.
PEERS_S = 8  # A host that has just started may not see its peers yet. After this time, they count as down.


class LocalHost:
    """The host of UNIT, or the one that `setup` is about to make. `program` runs its commands.

    Attributes:
        flags: the options of `serve` in the unit, without their dashes.
        served: the file with the settings of its last start.
    """

    def __init__(self, machine: Machine, program: str) -> None:
        self._machine = machine
        self.program = program
        command = machine.command_of(UNIT)
        self.has_unit = command is not None
        self.flags = dict(re.findall(r"""--(data|secrets|config|host|port)[ =]+["']?([^\s"']+)""", command or ""))
        self.data: str = self.flags.get("data", DATA)
        self.served = f"{self.data}/serve.toml"
        self._incomplete = IncompleteAnswers()

    @property
    def may_be_incomplete(self) -> bool:
        """True once the host has told one of these clients that its log may be incomplete."""
        return bool(self._incomplete.reasons)

    def roster(self) -> host_roster.Roster | None:
        """The hosts of its cluster; None before its first start."""
        if not self._machine.has(f"{self.data}/{host_roster.FILE}"):
            return None
        return host_roster.read_roster(self._machine.path(self.data))

    def has_log(self) -> bool:
        return any(not file.endswith("/lost+found") for file in self._machine.glob(f"{self.data}/*"))

    def has_peers(self) -> bool:
        hosts = self.roster()
        return hosts is not None and any(address != hosts.own for address in hosts.active)

    def client(self, token: str = "") -> Client:
        """Return a client for this host, by default with the admin token."""
        settings = self.load(self.served)
        trusted = pinned_context(settings, self._machine.path(self.data))
        client = Client(
            settings.facade.local_url, token or self.token(), ca_file=trusted, retry_s=1, proxy_loopback=False
        )
        client.on_incomplete(self._incomplete.note)
        return client

    def answers(self) -> bool:
        """True if this host serves a request with the admin token. Raises RefusedError if it refuses that."""
        with _unless_unavailable(), self.client() as client:
            return bool(client.position())
        return False

    def threefold(self, *arguments: str) -> str:
        """The output of a command on this host, with the admin token."""
        variables = {"FACADE_TOKEN": self.token(), config.CONFIG_FILE: CONFIG}
        return self._machine.run(self.program, *arguments, "--data", self.data, variables=variables)

    def token(self) -> str:
        """The admin token. A host that was set up by hand has no file for it."""
        return self._machine.read(ADMIN_TOKEN).strip() or os.environ.get("FACADE_TOKEN", "")

    def load(self, name: str) -> config.Config:
        return config.load(self._machine.path(name), {})

    def wait_until_in_sync(self) -> None:
        """Wait until this host serves, and is in sync with all others that do. Raises Error after WAIT_S."""
        polls_for_peers = self._machine.polls(PEERS_S)

        def is_in_sync() -> bool:
            # The host writes this file (serve.toml) when it starts, so it has not got that far yet.
            if not self._machine.has(self.served):
                return False
            status = self._first_status()
            address = host_roster.ports_of(self.load(self.served).serve.host).node
            nodes = status["logging_nodes"]

            # This host's node must serve, and every serving node must list it as in sync.
            ready = {node["address"]: node for node in nodes if _is_serving(node)}
            if address not in ready or any(address not in node["in_sync"] for node in ready.values()):
                return False

            # Give the nodes that do not serve yet up to PEERS_S to come up.
            if len(ready) < len(nodes) and next(polls_for_peers, None) is not None:
                return False

            # A cluster that is meant to have only one copy is never "safe", which needs no remark.
            if not status["safe"] and not status["one_copy"]:
                say(f"  the cluster is not safe: {status['reason']}")
            return True

        self.wait(UNIT, is_in_sync, "the host is not in sync")

    def show_warnings(self) -> None:
        """Print the warnings of the status, such as those about settings in which the hosts differ."""
        with self.client() as client:
            for warning in client.cluster().get("warnings", ()):
                say(f"  warning: {warning}")

    def _first_status(self) -> dict[str, Any]:
        """Return the status of a host that may only just have started. Raises like the client."""
        with self.client() as client:
            try:
                return client.cluster()
            except RefusedError as error:
                if error.status != HTTPStatus.UNAUTHORIZED:
                    raise

            # A host with a new data folder refuses our token until it has read the cluster's tokens from the log.
            # A status request does not wait for that, but any other request does. So make one, and then try again.
            client.position()
            return client.cluster()

    def check_peers(self) -> None:
        """Raise SetupError unless all hosts are in sync within PEERS_S.

        "Safe" would ask too much: two hosts never are, nor are hosts in the middle of a rolling change of a setting.
        """
        for _ in self._machine.polls(PEERS_S):
            with self.client() as client:
                nodes = client.cluster()["logging_nodes"]
            missing = [node["address"] for node in nodes if not _is_serving(node)]
            if not missing:
                return
            self._machine.sleep(1)
        raise SetupError(
            f"this host is running, but it is not in sync with {', '.join(missing)}, so do not stop another host yet. "
            "`sudo threefold status` shows the reason."
        )

    def wait(self, unit: str, is_done: Callable[[], bool], failure: str) -> None:
        """Poll `is_done` once a second while checking that the systemd `unit` still runs.

        `failure` describes the state until then, such as "the host is not in sync". It is printed with the unit's log
        after SILENT_S, and raised as SetupError after WAIT_S. If the host refuses the token, this raises RefusedError.
        """
        is_silent = True
        for waited_s in self._machine.polls(WAIT_S):
            if is_silent and waited_s >= SILENT_S:
                is_silent = False
                say(f"  waiting for up to {WAIT_S} s; so far {failure}. {self._machine.journal_of(unit)}")
            self._machine.sleep(1)
            self._machine.check_running(unit)
            with _unless_unavailable():
                if is_done():
                    return
        raise SetupError(f"after {WAIT_S} s, {failure}. {self._machine.journal_of(unit)}")


@contextmanager
def _unless_unavailable() -> Iterator[None]:
    """Ignore that the host does not answer. If it has restarted alone and refuses the token, raise RefusedError."""
    try:
        yield
    except UnavailableError as error:
        if is_from_isolated_host(error):
            raise RefusedError(HTTPStatus.SERVICE_UNAVAILABLE, str(error).rpartition("503: ")[2]) from error


def _is_serving(node: dict[str, Any]) -> bool:
    return bool(node["state"] == "ready" and node["listed"])
