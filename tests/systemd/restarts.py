"""Each command that restarts a host meets a pending edit, and a start that fails, under a real systemd.

After each, the ports, the files and the stored lines must be as the command has said. CI runs `test_restarts.py`.
"""

import itertools
import json
import os
from contextlib import ExitStack

import pytest

from scripts.launcher.background_processes import ROOT
from tests.support.versions import PREVIOUS, RELEASES, checkout_of
from tests.systemd.debian import BareDebian, wait_for
from tests.systemd.network import Port

pytestmark = [
    pytest.mark.alone,
    pytest.mark.timeout(900),  # Machines boot, and each of the waits has its own limit.
    pytest.mark.needs("root", "cgroup", "ip", "curl", "systemd-nspawn", "dbus-daemon"),
]

CONFIG = "/etc/threefold/config.toml"
VARIABLES = "/etc/threefold/environment"
DATA = "/var/lib/threefold"
UNIT = "/etc/systemd/system/threefold.service"
SECRETS = "/etc/threefold/admin-token /etc/threefold/secrets/cluster.secret /etc/threefold/secrets/cluster-ca.key"
CURL = 'curl --silent --show-error --fail -H "Authorization: Bearer $(cat /etc/threefold/admin-token)"'
REVERTED = "running with its earlier settings"
_numbers = itertools.count()


class Host:
    """A machine whose host is edited."""

    def __init__(self, stack, number, checkout=ROOT):
        name = f"restarts{os.getpid()}"
        self.machine = BareDebian(f"{name}-{number}")
        stack.callback(self.machine.remove)
        self.machine.boot(port=Port(name, number))
        self.machine.install(checkout=checkout)
        self.run = self.machine.run

    def refuse_fatal_edits(self):
        """Let the unit refuse the word `fatal`, which stands for any start that fails because of an edit."""
        refusal = f'[Service]\nExecStartPre=sh -c "! grep -s fatal {CONFIG} && test -z $$FATAL"\n'
        self.run(f"mkdir {UNIT}.d; echo '{refusal}' > {UNIT}.d/fail.conf; systemctl daemon-reload")

    def add_drop(self, prefix="canary"):
        """Edit config.toml so that it drops a new word, and return that. With the prefix `fatal`, no start succeeds."""
        word = f"{prefix}{next(_numbers):03}"
        self.run(f"sed -i '/^drop = /d; s/^.storage.$/&\\ndrop = [\"{word}\"]/' {CONFIG}")
        return word

    def stores(self, word):
        answer = self.run(f"{CURL} -H 'Content-Type: text/plain' -d 'probe {word}' 127.0.0.1:5000/v1/messages")
        search = f"{CURL} '127.0.0.1:5000/v1/messages?q=probe+{word}'"
        if json.loads(answer).get("dropped"):
            assert not json.loads(self.run(search))["messages"]
            return False
        # `rotate` splits the cluster, and a read may reach the other side before the two have merged.
        wait_for(lambda: json.loads(self.run(search))["messages"], f"the probe {word}")
        return True

    def ports(self):
        """The addresses of all listening sockets, as the kernel writes them."""
        return sorted(
            self.run("""cat /proc/net/tcp /proc/net/tcp6 | grep ' 0A ' | tr -s ' ' | cut -d ' ' -f 3""").split()
        )

    def files(self):
        names = f"{CONFIG} {UNIT}"
        return self.run(f"sha256sum {names}; stat --format='%a %U' {names}; cat {VARIABLES} 2>/dev/null || true")

    def secrets(self):
        return set(self.run(f"sha256sum {SECRETS} 2>/dev/null || true").splitlines())

    def wait_for_copies(self):
        wait_for(lambda: not self.run(f"cmp {CONFIG} {DATA}/last-good-config.toml", code=None), "the copy")

    def check_applies(self, command):
        """The plan names a pending drop as a loss, and the host then has it. Returns the output."""
        word = self.add_drop()
        assert self.stores(word), "it is only pending"
        word = self.add_drop()

        output = self.run(command)

        assert f"this can lose messages: a new drop in the topic default: {word}" in output
        assert not self.stores(word)
        assert self.stores(word.replace("canary", "other"))
        return output

    def check_reverts(self, command):
        """The host does not start with a pending drop, and then runs as before. Returns the output."""
        self.wait_for_copies()
        ports, files = self.ports(), self.files()
        word = self.add_drop("fatal")

        output = self.run(command, 1)

        assert f"this can lose messages: a new drop in the topic default: {word}" in output
        assert REVERTED in output
        assert self.files() == files
        assert word in self.run(f"cat {CONFIG}.rejected")
        wait_for(lambda: self.ports() == ports, f"the ports {ports}", 30)
        assert self.stores(word)
        return output


@pytest.fixture
def first():
    with ExitStack() as stack:
        host = Host(stack, 1)
        host.stack = stack
        host.refuse_fatal_edits()
        host.run("threefold setup --yes")
        yield host


def code_in(output):
    return next(line for line in output.splitlines() if line.startswith("threefold1-"))


def with_second_host(first):
    second = Host(first.stack, 2)
    second.run(f"threefold setup --join --yes <<< {code_in(first.run('threefold invite host --yes'))}")
    second.refuse_fatal_edits()
    return second


def test_the_commands_of_a_single_host(first):
    assert "edit" not in first.run("threefold rotate --dry-run; threefold setup --restart --dry-run")
    first.check_applies("threefold setup --restart --yes")
    first.check_applies("systemctl stop threefold; threefold setup --yes")
    first.check_reverts("threefold invite collector --yes")
    first.check_applies("threefold invite collector --yes")
    ports = first.ports()
    first.check_applies("threefold invite settings --yes --allow-data-loss")

    # The user has tried the edit with systemctl, so the host is down. This machine lacks that address.
    first.wait_for_copies()
    files = first.files()
    first.run(f"sed -i 's/^address = .*/address = \"10.0.0.9:5000\"/' {CONFIG}; systemctl restart threefold")
    assert REVERTED in first.run("threefold invite settings --yes", 1)
    assert first.files() == files

    first.run(f"printf 'FATAL=1\\nTHREEFOLD_STORAGE__DROP=variable\\n' > {VARIABLES}")
    output = first.run("threefold rotate --yes", 1)
    assert "a new drop in the topic default: variable" in output
    assert REVERTED in output
    assert first.files() == files
    assert first.stores("variable")

    first.run(f"echo '[storage' >> {CONFIG}")
    assert REVERTED in first.run("threefold rotate --yes", 1)
    assert first.files() == files

    word = first.add_drop("fatal")
    assert "it stays down" in first.run("threefold setup --restart --yes", 1)
    assert first.ports() == []
    assert word in first.run(f"cat {CONFIG}")
    first.run(f"cp {DATA}/last-good-config.toml {CONFIG}; threefold setup --restart --yes")
    assert first.stores(word)
    assert first.ports() == ports


def test_a_host_that_still_runs_the_previous_release_is_reverted_to_the_same_ports(tmp_path):
    """The revert restores the copies of the settings which the previous release has kept."""
    with ExitStack() as stack:
        host = Host(stack, 1, checkout_of(PREVIOUS, tmp_path))
        host.refuse_fatal_edits()
        host.run("threefold setup --yes; threefold invite collector --yes")
        host.machine.install()
        host.wait_for_copies()
        ports, files = host.ports(), host.files()
        assert "edit" not in host.run("threefold rotate --dry-run")
        word = host.add_drop("fatal")

        assert REVERTED in host.run("threefold invite settings --yes --allow-data-loss", 1)

        assert host.files() == files
        assert host.ports() == ports
        assert host.stores(word)


def test_a_host_of_the_previous_release_is_upgraded_and_rolled_back(tmp_path):
    """Follows docs/operate/upgrade.md."""
    previous = checkout_of(PREVIOUS, tmp_path)
    with ExitStack() as stack:
        host = Host(stack, 1, previous)
        host.run("touch /srv/app.log; threefold setup --yes /srv/app.log")
        lines = []

        def install(checkout):
            lines.append(f"written {len(lines)}")
            host.run(f"systemctl stop threefold; echo {lines[-1]} >> /srv/app.log")
            host.machine.install(checkout=checkout)
            return host.run("threefold setup --restart --yes")

        def stored():
            found = json.loads(host.run(f"{CURL} '127.0.0.1:5000/v1/messages?q=log.file.path=/srv/app.log'"))
            return sorted(message["msg"] for message in found["messages"])

        def upgrade_and_roll_back():
            ports, files = host.ports(), host.files()
            for checkout in (ROOT, previous):
                assert "edit" not in install(checkout)
                assert (ports, files) == (host.ports(), host.files())
                wait_for(lambda: stored() == lines, "each line once")

        upgrade_and_roll_back()
        host.run("threefold invite collector --yes")
        upgrade_and_roll_back()


def test_a_host_of_0_10_with_tokens_over_plain_http_names_the_variable_that_it_needs(tmp_path):
    with ExitStack() as stack:
        host = Host(stack, 1, checkout_of(RELEASES["0.10.0"], tmp_path))
        host.run("threefold setup --yes; threefold invite collector --yes")
        host.run(f"sed -i 's/^address = .*/address = \"0.0.0.0:5000\"/' {CONFIG}; threefold setup --restart --yes")
        ports = host.ports()
        host.run("systemctl stop threefold")
        host.machine.install(checkout=ROOT)

        assert "THREEFOLD_PLAIN_HTTP=true" in host.run("threefold setup --restart --yes", 1)
        host.run(f"echo THREEFOLD_PLAIN_HTTP=true >> {VARIABLES}; threefold setup --restart --yes")

        assert host.ports() == ports


def test_the_commands_that_take_a_code(first):
    second = with_second_host(first)

    # The second host has an edit of its own, and does not start with the one that it gets.
    second.wait_for_copies()
    ports, files = second.ports(), second.files()
    first.run(f"mv {UNIT}.d/fail.conf /srv; systemctl daemon-reload")
    word = first.add_drop("fatal")
    code = code_in(first.run("threefold invite settings --yes --allow-data-loss"))
    second.run(f"sed -i 's/^address = .*/address = \"0.0.0.0:5000\"/' {CONFIG}")
    output = second.run(f"threefold setup --settings --yes --allow-data-loss <<< {code}", 1)
    assert '[facade] address: "127.0.0.1:5000" -> "0.0.0.0:5000"' in output
    assert REVERTED in output
    assert second.files() == files
    assert second.ports() == ports
    assert second.stores(word)

    word = first.add_drop()
    code = code_in(first.run("threefold invite settings --yes --allow-data-loss"))
    assert word in second.run(f"threefold setup --settings --yes --allow-data-loss <<< {code}")
    assert not second.stores(word)

    second.check_applies(f"threefold rotate --join --yes <<< {code_in(first.run('threefold rotate --yes'))}")
    old_secrets = second.secrets()
    second.check_reverts(f"threefold rotate --join --yes <<< {code_in(first.run('threefold rotate --yes'))}")
    assert second.secrets() == first.secrets()
    assert not second.secrets() & old_secrets


def test_a_lock_out_goes_on_when_the_removal_is_refused(first):
    """Follows docs/operate/stolen-host.md."""
    stolen = with_second_host(first)
    first.run(f"sed -i 's/^.storage.$/&\\nmin_in_sync = 2/' {CONFIG}")
    stolen.run(f"threefold setup --settings --yes <<< {code_in(first.run('threefold invite settings --yes'))}")
    remove = f"threefold cluster remove {stolen.machine.port.address} --force --data {DATA}"
    assert "min_in_sync" in first.run(remove, 1)

    first.run(f"sed -i 's/^min_in_sync = 2/min_in_sync = 1/' {CONFIG}")
    assert "[storage] min_in_sync: 2 -> 1" in first.run("threefold rotate --yes")

    assert "remaining hosts: 10.0.0.1" in first.run(remove)
    assert first.stores("afterwards")
    assert not first.secrets() & stolen.secrets()
