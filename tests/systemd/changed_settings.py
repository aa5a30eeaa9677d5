"""Three hosts under a real systemd get an edit from one of them, while numbered lines flow."""

import os
from contextlib import ExitStack

import pytest

from tests.systemd.debian import BareDebian, wait_for
from tests.systemd.growing import Story

CONFIG = "/etc/threefold/config.toml"
EDIT = f"""
sed -i 's/^.storage.$/&\\nmask_keys = ["pin"]/' {CONFIG}
printf '[notify.pager]\\nkind = "webhook"\\nurl_file = "secrets/pager-url"\\n' >> {CONFIG}
sed 's/$/pager/' /etc/threefold/secrets/ops-url > /etc/threefold/secrets/pager-url
sed -i 's/$/new/' /etc/threefold/secrets/ops-url
"""
# This makes one host fail with settings that work on the others.
REFUSE_THE_EDIT = f"""
mkdir -p /etc/systemd/system/threefold.service.d
printf '[Service]\\nExecStartPre=sh -c "! grep pager {CONFIG}"\\n' > /etc/systemd/system/threefold.service.d/fail.conf
"""
KILL_AFTER_THE_WRITE = f"""
echo $code | threefold setup --settings --yes > /dev/null &
until grep -q pager {CONFIG}; do kill -0 $!; sleep 0.05; done
kill -KILL $!
"""


def invite(host):
    return host.run("code=$(threefold invite settings --yes); echo $code").splitlines()[-1]


def take(host, code, exit_code=0):
    return host.run(f"echo {code} | threefold setup --settings --yes", exit_code)


def status(host):
    return host.run("FACADE_TOKEN=$(cat /etc/threefold/admin-token) threefold status -o json", code=None)


@pytest.mark.alone
@pytest.mark.timeout(1_500)  # Four machines boot, and each of the waits has its own limit.
@pytest.mark.needs("root", "cgroup", "ip", "curl", "systemd-nspawn", "dbus-daemon")
def test_one_edit_reaches_all_hosts_and_a_mistake_stops_none():
    with ExitStack() as stack:
        story = Story(BareDebian, f"set{os.getpid()}", stack)
        story.grow()
        first, second, third = story.hosts

        # No check of the file can know that this machine lacks the address.
        first.run(f"cp -p {CONFIG} /srv/good.toml; sed -i 's/^address = .*/address = \"10.0.0.9:5000\"/' {CONFIG}")
        assert "running with its earlier settings" in first.run("threefold invite settings --yes", 1)
        first.run(f"cp -p /srv/good.toml {CONFIG}")

        first.run(EDIT)
        code = invite(first)
        output = take(second, code)
        for key in ("[storage] mask_keys", "[notify.ops] url"):
            assert any(key in line and third.port.address in line for line in output.splitlines()), output
        assert ":9000" not in output

        before = third.run(f"cat {CONFIG} /etc/threefold/secrets/ops-url")
        third.run(REFUSE_THE_EDIT)
        third.run(f"code={code}; {KILL_AFTER_THE_WRITE}")
        assert "running with its earlier settings" in take(third, code, 1)
        assert third.run(f"cat {CONFIG} /etc/threefold/secrets/ops-url") == before

        third.run("rm /etc/systemd/system/threefold.service.d/fail.conf; systemctl daemon-reload")
        take(third, code)
        wait_for(lambda: "[notify" not in status(first) and "mask_keys" not in status(first), "the warnings to end")
        for host in story.hosts:
            as_admin = "export FACADE_TOKEN=$(cat /etc/threefold/admin-token)"
            stored = host.run(f"{as_admin}; threefold send 'card{host.name} pin=4711'; threefold read card{host.name}")
            assert "pin=" in stored
            assert "pin=4711" not in stored
        assert "already has" in take(third, invite(second))
        story.check_lines()
