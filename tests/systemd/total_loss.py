"""All hosts are lost, and the manual's recipe rebuilds the cluster at other addresses.

There are two hosts, because a third would only repeat the steps of the second. A further machine only sends.
"""

import json
import os
import shutil
import subprocess
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.manual import blocks
from tests.systemd.debian import BareDebian, wait_for
from tests.systemd.network import Port

PAGE = "docs/operate/backup.md"
AS_ADMIN = "export FACADE_TOKEN=$(cat /etc/threefold/admin-token)"


def commands(block):
    """The lines of a block, without comments, for a root that is asked nothing."""
    lines = [line.partition("#")[0].removeprefix("sudo ").strip() for line in block.splitlines()]
    return [f"{line} --yes" if line.startswith(("threefold setup", "threefold invite")) else line for line in lines]


def join(machine, inviter, block, options=""):
    invite, accept = commands(block)
    code = inviter.run(f"code=$({invite}); echo $code").splitlines()[-1]
    machine.run(f"echo {code} | {accept} {options}")


def stored(host):
    output = host.run(f"{AS_ADMIN}; threefold read numbered --all -o ndjson 2>/dev/null")
    texts = (json.loads(line)["msg"] for line in output.splitlines())
    return Counter(text for text in texts if text.startswith("numbered"))


@pytest.mark.timeout(2_400)  # Five machines boot and are set up.
def test_the_recipe_brings_back_the_log_and_every_collector():
    restore, _with_https, start = blocks(PAGE, "### On a new machine", "sh")
    add_host, add_collector, retire = blocks(PAGE, "### When all machines are lost", "sh")
    network = f"lost{os.getpid()}"
    expected = Counter()

    def write(machine, name):
        machine.run(f"echo numbered-{name} >> /srv/app.log")
        expected[f"numbered-{name}"] = 1

    with ExitStack() as stack:

        def boot(number, *, is_light=False):
            machine = BareDebian(f"{network}-{number}")
            stack.callback(machine.remove)
            machine.boot(port=Port(network, number))
            machine.install(is_light=is_light)
            machine.run("systemctl set-environment THREEFOLD_STORAGE__ENGINE=embedded")
            return machine

        old_first, old_second, sender = boot(1), boot(2), boot(3, is_light=True)
        shutil.copy(Path(__file__).with_name("receiver.py"), sender.root / "srv")
        sender.run("systemd-run python3 /srv/receiver.py 10.0.0.3")
        old_first.run("echo http://10.0.0.3:9000/ | threefold setup --yes --notify webhook")
        join(old_second, old_first, add_host, "--backup /backups /srv/app.log")
        join(sender, old_first, add_collector, "/srv/app.log")
        write(old_second, "old-host")
        write(sender, "before")
        wait_for(lambda: stored(old_second) == expected, "the lines before the loss")

        # A new data folder knows such a token only once it has read the log.
        token = old_second.run(f"{AS_ADMIN}; threefold tokens add second-admin --scope admin --cluster 2>/dev/null")
        old_second.run(f"echo {token} > /etc/threefold/admin-token; systemctl start threefold-backup")

        first = boot(4)
        subprocess.run(["cp", "--archive", old_second.root / "backups", first.root], check=True)
        old_first.remove()
        old_second.remove()
        write(sender, "meanwhile")

        first.run("\n".join(commands(restore + start)))
        second = boot(5)
        join(second, first, add_host)
        join(sender, first, add_collector)
        first.run("\n".join([AS_ADMIN, *commands(retire.replace("old-1", old_second.name))]))

        # The first machine's collector fails over to the new host.
        first.run("systemctl stop threefold")
        write(first, "new-host")
        write(sender, "after")
        wait_for(lambda: stored(second) >= expected, "the lines after the recovery")
        assert expected == stored(second)
        for machine in (first, sender):
            targets = machine.run("journalctl --unit=threefold-collect --output=cat | grep 'sending to' | tail -1")
            for address in ("10.0.0.1:", "10.0.0.2:", "127.0.0.1:5443"):
                assert address not in targets
