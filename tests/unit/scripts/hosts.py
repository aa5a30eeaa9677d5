"""Stand-ins for what `threefold serve` starts and asks: its processes, and the other hosts."""

import re
import signal
from itertools import takewhile

from click.testing import CliRunner
from msgspec.structs import replace
from structlog.testing import capture_logs

from common import config
from common.cluster.host_roster import Roster, ports_of
from common.cluster.process_cluster_id import with_hosts
from common.errors import FatalError, UnreachableError
from common.protocol.admin import Report
from common.protocol.cluster_identity import Certainty, Identified, Identify, Profile
from common.protocol.requests_and_replies import State
from common.protocol.roster_exchange import HostEntry, HostsShared, ShareHosts
from common.runtime import process_setup
from scripts.command_line import program
from scripts.launcher.host_membership import HostsClient
from tests.support.waiting import ManualClock


def founded(own, *hosts):
    """The roster of a host of a new cluster."""
    return Roster(own).merged(map(HostEntry, hosts))


class Peers:
    """A transport to running hosts that form one cluster, and are in sync. It keeps the `shared` rosters."""

    def __init__(self, *hosts):
        nodes = tuple(ports_of(host).node for host in hosts)
        self.rosters = {ports_of(host).registry: founded(host, *hosts) for host in hosts}
        self.replies = dict.fromkeys(nodes, Report(service="logging-service", state=State.READY, in_sync=nodes))
        self.profiles, self.invited, self.shared = {}, (), []
        self.clock = clock = ManualClock()
        self.client = HostsClient(
            self, "logs", clock=clock, sleep=lambda s: setattr(clock, "now_s", clock.now_s + 8 * s)
        )

    def call(self, address, request, *, timeout_s):
        del timeout_s
        if isinstance(request, Identify) and address in self.profiles:
            return Identified(profile=self.profiles[address])
        if address in self.replies:
            return self.replies[address]
        if not isinstance(request, ShareHosts) or address not in self.rosters:
            raise UnreachableError(address, "no connection")
        self.shared.append(request)
        self.rosters[address] = self.rosters[address].merged(request.hosts)
        return HostsShared(hosts=self.rosters[address].entries, invited=self.invited)

    def with_id(self, cluster_id, certainty=Certainty.FINAL):
        """Let the hosts tell a cluster id, which a new host needs in order to join them."""
        for roster in self.rosters.values():
            profile = Profile(name="logs", cluster_id=cluster_id, certainty=certainty)
            self.profiles[ports_of(roster.own).node] = with_hosts(profile, roster)
        return self

    def change(self, host, **fields):
        self.replies[ports_of(host).node] = replace(self.replies[ports_of(host).node], **fields)

    def remove(self, name, *, force=False, min_in_sync=1):
        return self.client.remove(next(iter(self.rosters.values())), name, force=force, min_in_sync=min_in_sync)


class FakeProcess:
    """Runs until a test gives it an exit `status`."""

    pid = 0

    def __init__(self, name, events):
        self.status = None
        self._name = name
        self._events = events

    def poll(self):
        return self.status

    def terminate(self):
        self._events.append(f"stop {self._name}")

    def wait(self, _timeout_s=None):
        return 0


class FakeForks:
    """Notes each start and stop in `events`, and keeps the latest process of each program."""

    def __init__(self):
        self.events = []
        self.processes = {}

    def start(self, arguments, environ):
        self.environ = environ
        name = " ".join(takewhile(lambda word: not word.startswith("-"), arguments))
        self.events.append(f"start {name}")
        self.processes[name] = FakeProcess(name, self.events)
        return self.processes[name]

    def close(self):
        pass


class Host:
    """A configuration and a data folder, on which `threefold serve` runs stand-ins for its processes.

    Attributes:
        data: the value of `--data`; a test may set it to None.
        peers: the other hosts.
        logged: the log lines of the last command.
        meanwhile: functions that each run in one pause of the running host. SIGTERM arrives in the next pause.
    """

    def __init__(self, folder):
        self.folder, self.data = folder, folder / "data"
        (folder / "config.toml").write_text('[storage]\nengine = "embedded"')
        self.forks, self.peers = FakeForks(), Peers()
        self.signal_handlers, self.meanwhile, self.is_ready = {}, [], True

    def wait(self, _timeout_s):
        if self.meanwhile:
            self.meanwhile.pop(0)()
        else:
            self.signal_handlers[signal.SIGTERM](signal.SIGTERM, None)

    def run(self, *arguments, **security):
        """The output of a command, or its error."""
        environ = {config.variable_of("security", key): str(value) for key, value in security.items()}
        environ |= {"THREEFOLD_CONFIG": str(self.folder / "config.toml"), "XDG_STATE_HOME": str(self.folder)}
        if self.data:
            arguments += ("--data", self.data)
        with capture_logs() as self.logged:
            result = CliRunner().invoke(program.main, [*map(str, arguments)], env=environ)
        if isinstance(result.exception, FatalError):
            return str(result.exception)
        assert 0 == result.exit_code, result
        return result.stdout

    def start(self, *options, **security):
        """The tokens that a start prints."""
        return re.findall("(?m)^FACADE_TOKEN=(.+)$", self.run("serve", *options, **security))

    def tokens(self):
        """What its facade would check; None if it is open."""
        return process_setup.tokens_of(config.load(self.data / "serve.toml"), self.data)

    def has_on_disk(self, secret):
        return any(secret in file.read_text() for file in self.data.iterdir() if file.is_file())
