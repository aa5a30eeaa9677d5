"""Real containers of Podman fail, are stopped and are replaced, under the rules of `setup`."""

import json
import os
import shutil
from pathlib import Path

import pytest

from tests.systemd.debian import BareDebian, wait_for
from tests.systemd.scenarios import HOOK, records

# Inside systemd-nspawn, a container can have neither control groups nor a keyring of its own.
SETTINGS = """[containers]
cgroups = "disabled"
netns = "host"
keyring = false
default_sysctls = []
default_ulimits = []
volumes = ["/usr:/usr:ro"]
[engine]
runtime = "crun"
"""
# The images have only links into the machine's /usr, so no registry is needed.
IMAGES = """
echo '{"default": [{"type": "insecureAcceptAnything"}]}' > /etc/containers/policy.json
mkdir -p /srv/image/usr; cp --no-dereference /bin /lib /lib64 /srv/image
for version in 1 2; do echo $version > /srv/image/version; tar -C /srv/image -c . | podman import - shop:$version; done
"""
SERVER = """sh -c 'trap "exit 143" TERM; sleep 1000 & wait'"""
STOPS = f"""
podman run --detach --name stopped --restart=always shop:1 {SERVER}; podman stop stopped
podman run --detach --name stubborn --restart=always shop:1 sleep 1000; podman stop --time 1 stubborn
podman run --detach --name restarted shop:1 sleep 1000; podman restart --time 1 restarted
podman run --detach --name deployed --restart=always shop:1 {SERVER}
podman run --detach --name deployed --restart=always --replace shop:2 {SERVER}
podman run --detach --name finished shop:1 true
"""


@pytest.fixture
def host():
    debian = BareDebian(f"containers{os.getpid()}")
    try:
        debian.boot()
        debian.install()
        shutil.copy(Path(__file__).with_name("receiver.py"), debian.root / "srv")
        (debian.root / "etc/containers").mkdir()
        (debian.root / "etc/containers/containers.conf").write_text(SETTINGS)
        debian.run(f"systemd-run python3 /srv/receiver.py 127.0.0.1; {IMAGES}")
        debian.run(f"echo {HOOK} | threefold setup --yes --notify webhook; : > /srv/notifications")
        yield debian
        debian.run("podman rm --all --force --time 0")  # The shutdown would wait 90 s for them.
    finally:
        debian.remove()


def reported(host):
    """The rule and the kind of each notification about a line of Podman or conmon."""
    lines = host.run("grep -E 'podman|conmon' /srv/notifications", code=None).splitlines()
    return sorted((body["rule"], body["values"].get("record_kind")) for body in map(json.loads, lines))


@pytest.mark.timeout(600)  # A machine boots and is set up, and each of the waits has its own limit.
@pytest.mark.needs("root", "cgroup", "curl", "systemd-nspawn", "dbus-daemon", "podman", "crun")
def test_an_exit_and_a_loop_are_one_notification_each_and_a_stop_or_a_new_image_is_none(host):
    host.run(STOPS)
    host.run("podman run --detach --name loop --restart=always shop:1 sh -c 'sleep 1; exit 1'")
    wait_for(lambda: len(records(host, 'systemd.failed_unit="container loop"')) > 5, "the crash loop")
    host.run("podman rm --force loop")

    # Its notification follows any that the others have caused.
    host.run("podman run --detach --name once shop:1 sh -c 'sleep 1; exit 1'")
    wait_for(lambda: "container once" in host.run("cat /srv/notifications"), "the last notification")

    assert [("failed-units", "container loop failed"), ("failed-units", "container once failed")] == reported(host)

    # No limit on memory works here, so this imitates systemd's line. Only Podman's events have the name.
    scope = f"libpod-{host.run('podman inspect --format {{.Id}} deployed')}.scope"
    text = f"{scope}: A process of this unit has been killed by the OOM killer."
    host.run(f"printf '%s\\n' SYSLOG_IDENTIFIER=systemd UNIT={scope} 'MESSAGE={text}' | logger --journald")
    wait_for(lambda: records(host, 'systemd.failed_unit="container deployed" "OOM killer"'), "the name")
