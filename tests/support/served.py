"""Commands such as `threefold serve` in the foreground, as a user's terminals would run them."""

import json
import random
import subprocess
from contextlib import closing, suppress

import psutil

from common import hostport
from common.errors import PeerError
from common.protocol.requests_and_replies import Ping
from common.rpc.client import SingleTransport
from scripts.client import Client, Error
from scripts.launcher.background_processes import gone, tree
from scripts.launcher.free_ports import free_addresses
from tests.support.forking import templates
from tests.support.http_client import CLIENT_ERRORS, client
from tests.support.waiting import eventually

LONGEST_S = 180  # of any wait; a start takes 3 s on an idle machine


class Foreground:
    """A running command, whose output goes to a file; `options` are those of Popen."""

    def __init__(self, command, log, **options):
        self.log = log
        with log.open("wb") as output:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)

    def events(self, start):
        """The log lines whose event begins with a text."""
        lines = self.log.read_text().split("\n")[:-1]
        parsed = [json.loads(line) for line in lines if line.startswith("{") and f'"event":"{start}' in line]
        return [line for line in parsed if line["event"].startswith(start)]

    def wait_for(self, start):
        """The first log line whose event begins with a text; fails with the log if the command ends without one."""
        eventually(lambda: self.events(start) or self.process.poll() is not None, timeout_s=LONGEST_S)
        assert self.events(start), self.log.read_text()[-4_000:]
        return self.events(start)[0]

    def descendants(self):
        """The processes that the command has started."""
        return self.family()[1:]

    def stop(self):
        """Send SIGTERM, and return the exit code."""
        self.process.terminate()
        return self.wait()

    def wait(self):
        """The exit code, when the command has ended."""
        return self.process.wait(LONGEST_S)

    def kill(self):
        """Send SIGKILL to the command alone, and wait until all its descendants have died with it."""
        family = self.family()
        self.process.kill()
        self.wait()
        eventually(lambda: all(map(gone, family)))

    def family(self):
        """The process that runs the command, and then its descendants."""
        with suppress(psutil.NoSuchProcess):
            return tree(psutil.Process(templates.fork_of(self.process.pid))) if self.process.poll() is None else []
        return []


def free_serve_address():
    """An address for `serve --host`. It has a loopback IP of its own, because `serve` also needs some higher ports."""
    port = hostport.split(free_addresses(1)[0])[1]
    return f"127.{random.randrange(1, 255)}.{random.randrange(255)}.1:{port}"


def answers_without_key(address):
    """True if the node or registry at an address answers a client that has no key."""
    with suppress(PeerError), closing(SingleTransport()) as transport:
        return bool(transport.call(address, Ping(), timeout_s=2.0))
    return False


def status_of(address, token=""):
    """The status of the cluster at a facade; None if it does not answer."""
    with suppress(*CLIENT_ERRORS), client(address) as connection:
        reply = connection.call("GET", "/v1/cluster", headers={"Authorization": f"Bearer {token}"} if token else {})
        return reply.document if reply.status == 200 else None
    return None


def status_over_https(url, token, *, ca_file):
    """The same at an https:// URL, whose certificate is from the CA in a file."""
    with suppress(Error), Client(url, token, ca_file=str(ca_file), retry_s=0) as connection:
        return connection.cluster()
    return None


def wait_until_in_sync(*facades, token="", ask=status_of):
    """Wait until each facade sees exactly these hosts, in sync, and the same order of registries; returns a status."""
    statuses = []

    def sees_all_in_sync(status):
        sizes = {len(status[kind]) for kind in ("registries", "logging_nodes")}
        in_sync = all(node["listed"] and len(node["in_sync"]) == len(facades) for node in status["logging_nodes"])
        return sizes == {len(facades)} and in_sync

    def agrees():
        statuses.clear()
        for facade in facades:
            statuses.append(status := ask(facade, token))
            if not (status and sees_all_in_sync(status)):
                return False  # The others are not asked, because a status is work for every process of the cluster.
        return len({tuple(registry["address"] for registry in status["registries"]) for status in statuses}) == 1

    try:
        eventually(agrees, timeout_s=LONGEST_S)
    except AssertionError as error:
        raise AssertionError([status and status["reason"] for status in statuses]) from error
    return statuses[0]
