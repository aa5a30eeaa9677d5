"""One host grows to three, and every client survives the loss of any two. A fourth machine only sends."""

import itertools
import json
import shutil
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from tests.systemd.debian import wait_for
from tests.systemd.network import Port

AS_COLLECTOR = "export $(grep -v ^FACADE_URL /etc/threefold/collect.env)"
WRITER = """systemd-run --unit=writer bash -c 'for ((n = 0; ; n++)); do
    echo numbered-$HOSTNAME-$n >> /srv/app.log; sleep 1; done'"""
JOB_LINES = 20
JOB = f"""
import logging, sys, threefold
logging.getLogger().addHandler(threefold.Handler())
for n in range({JOB_LINES}):
    logging.warning("numbered-%s-%d", sys.argv[1], n)
"""
# Each alert needs a new kind of error, and numbers make no new kind.
ERRORS = ("the warehouse is on fire", "payments were declined", "nobody answers the doorbell", "mail bounces")


def grow_and_fail(kind, name):
    """Run the whole story in containers of the class `kind`. Returns how long a command took after each cut."""
    with ExitStack() as stack:
        story = Story(kind, name, stack)
        story.grow()
        durations_s = [story.cut_off_all_but(host) for host in reversed(story.hosts)]
        story.replace(story.hosts[0])
        durations_s.append(story.cut_off_all_but(story.hosts[-1]))
        story.check_lines()
        return durations_s


class Story:
    """The machines, and the numbered lines that the log must have."""

    def __init__(self, kind, name, stack):
        self._kind = kind
        self._name = name
        self._stack = stack
        self._numbers = itertools.count(1)
        self._errors = iter(ERRORS)
        self._expected = []
        self.hosts = [self._machine() for _ in range(3)]
        self.sender = self._machine(is_light=True)

    def grow(self):
        first, second, third = self.hosts
        receiver = self.sender.port.address
        shutil.copy(Path(__file__).with_name("receiver.py"), self.sender.root / "srv")
        (self.sender.root / "srv/job.py").write_text(JOB)
        self.sender.run(f"systemd-run python3 /srv/receiver.py {receiver}")

        first.run(f"echo http://{receiver}:9000/ | threefold setup --yes --notify webhook /srv/app.log")
        self._join(second, first, "host")
        self._join(third, first, "host")
        self._token = first.run("cat /etc/threefold/admin-token")
        self._await_safe()
        self._join(self.sender, second, "collector")

    def cut_off_all_but(self, survivor):
        """Check each kind of client while the other hosts are silent. Returns the seconds that a command takes."""
        silent = [host for host in self.hosts if host is not survivor]
        for host in silent:
            host.port.cut_off()

        self._run_job(silent, survivor)
        line = f"numbered-command-{len(self._expected)}"
        began_s = time.monotonic()
        self._client([*silent, survivor], f"threefold send {line}")
        took_s = time.monotonic() - began_s
        self._expected.append(line)

        # This line passes the sender's collector, the survivor's rules and its destination.
        error = next(self._errors)
        self.sender.run(f"echo 'ERROR {error}' >> /srv/app.log")
        wait_for(lambda: error in self.sender.run("cat /srv/notifications"), f"an alert from {survivor.name}")

        for host in silent:
            host.port.reconnect()
        self._run_job(silent, survivor)
        self._await_safe()
        return took_s

    def replace(self, dead):
        """Destroy a host, and let a new machine take its place. That becomes the last of `hosts`."""
        self.hosts.remove(dead)
        self._stop_writer(dead)
        self._await_lines()  # What its collector has not sent yet would die with the machine.
        dead.port.cut_off()
        address = dead.port.address
        dead.remove()

        new = self._machine()
        self._join(new, self.hosts[-1], f"host --replace {address}")
        self.hosts.append(new)
        self._await_safe()
        known = "journalctl --unit=threefold-collect"
        wait_for(lambda: new.port.address in self.sender.run(known), "the sender's collector to learn of the new host")

    def check_lines(self):
        for machine in (*self.hosts, self.sender):
            self._stop_writer(machine)
        self._await_lines()
        for host in self.hosts:
            stored = self._stored(host)
            assert not Counter(self._expected) - stored, "lost"
            assert not stored - Counter(self._expected), f"doubled: {stored - Counter(self._expected)}"

    def _machine(self, *, is_light=False):
        number = next(self._numbers)
        machine = self._kind(f"{self._name}-{number}")
        machine.remove()
        self._stack.callback(machine.remove)
        machine.boot(port=Port(self._name, number))
        machine.install(is_light=is_light)
        machine.run(WRITER)
        return machine

    def _join(self, machine, inviter, arguments):
        code = inviter.run(f"code=$(threefold invite {arguments} --yes); echo $code").splitlines()[-1]
        machine.run(f"echo {code} | threefold setup --join --yes /srv/app.log")

    def _client(self, hosts, command):
        """Run a command on the sender, with the token and the CA that it got by joining."""
        urls = ",".join(f"https://{host.port.address}:5443" for host in hosts)
        return self.sender.run(f"{AS_COLLECTOR}; FACADE_URL={urls} {command}")

    def _run_job(self, silent, survivor):
        name = f"job{len(self._expected)}"
        output = self._client([*silent, survivor], f"/opt/threefold/bin/python /srv/job.py {name}")
        assert "not stored" not in output, output
        self._expected += [f"numbered-{name}-{n}" for n in range(JOB_LINES)]

    def _stop_writer(self, machine):
        self._expected += machine.run("systemctl stop writer; grep ^numbered /srv/app.log").splitlines()

    def _stored(self, host):
        output = host.run(f"FACADE_TOKEN={self._token} threefold read numbered --all -o ndjson 2>/dev/null")
        texts = (json.loads(line)["msg"] for line in output.splitlines())
        return Counter(text for text in texts if text.startswith("numbered"))

    def _await_lines(self):
        wait_for(lambda: self._stored(self.hosts[0]).keys() >= set(self._expected), "all numbered lines")

    def _await_safe(self):
        status = f"curl --silent --header 'Authorization: Bearer {self._token}' 127.0.0.1:5000/v1/cluster || echo {{}}"
        wait_for(lambda: all(json.loads(host.run(status)).get("safe") for host in self.hosts), "a safe cluster")
