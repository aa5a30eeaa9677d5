"""`python -m tests.systemd.debian --help`: a Debian with nginx and PostgreSQL, in systemd-nspawn.

Each container is an overlay on one Debian from debootstrap, and has only loopback or a port of a private network.
/wheels has the project's wheels of the last `build` and their dependencies, where pip finds them.
"""

import compileall
import json
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import time
import uuid
from contextlib import suppress
from pathlib import Path

import click
import psutil

from scripts.client.program import SERVER_PACKAGES
from scripts.launcher.background_processes import ROOT, gone
from scripts.machine import service_installation
from tests.support.installation import install_client
from tests.systemd.network import NUMBERS, Port

FOLDER = (ROOT / "build" / "systemd").resolve()
BASE = FOLDER / "debian"
WHEELS = FOLDER / "wheels"
PACKAGES = "systemd,systemd-sysv,dbus,sudo,curl,procps,ca-certificates,python3-venv,rsyslog,logrotate,nginx,postgresql"
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8"}
WAIT_S = 180


class Debian:
    """A container. Its files last from the first `boot` until `remove`."""

    def __init__(self, name):
        self.name = name
        self.folder = FOLDER / "machines" / name
        self.root = self.folder / "root"
        self._init = None

    @property
    def port(self):
        """Its place in a private network, or None."""
        file = self.folder / "port"
        return Port(*json.loads(file.read_text())) if file.exists() else None

    def boot(self, beside=None, port=None):
        """Start systemd, and wait for all services.

        With `beside`, share the network of that container. A `port` also serves the later boots.
        """
        if not self.root.is_mount():
            self._create()
        if port:
            (self.folder / "port").write_text(json.dumps(port))
        network = "--private-network"
        if beside:
            network = f"--network-namespace-path=/proc/{beside.init().pid}/ns/net"
        elif self.port:
            self.port.create()
            network = f"--network-namespace-path={self.port.namespace}"
        options = ["--boot", "--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", network]
        command = ["systemd-nspawn", f"--directory={self.root}", f"--machine={self.name}", *options]
        command += [f"--bind-ro={WHEELS}:/wheels", "--console=read-only"]
        command += [f"--bind-ro={sysconfig.get_path('purelib')}:/dependencies"]
        # Without a control group for each container, their systemds would manage each other's services.
        script = 'for group in $GROUPS_TO_JOIN; do mkdir -p $group && echo $$ > $group/cgroup.procs; done; exec "$@"'
        environ = ENVIRONMENT | {"GROUPS_TO_JOIN": " ".join(self._control_groups())}
        with (self.folder / "console").open("w") as console:
            streams = {"stdin": subprocess.DEVNULL, "stdout": console, "stderr": console}
            subprocess.run(["setsid", "--fork", "sh", "-c", script, "sh", *command], env=environ, check=True, **streams)
        wait_for(self.init, f"systemd; see {self.folder}/console", 60)
        wait_for(lambda: self.run("systemctl is-system-running", code=None) in ("running", "degraded"), "the boot")

    def install(self, *, is_light=False, checkout=ROOT):
        """Copy the code of a checkout to /opt/threefold, and link its dependencies. That is much faster than pip."""
        self.run(f"python3 -m venv --clear --without-pip {service_installation.FOLDER}")
        [packages] = self.root.glob("opt/threefold/lib/*/site-packages")
        install_client(packages, is_light=is_light, checkout=checkout)
        if is_light:
            (packages / "urllib3").symlink_to("/dependencies/urllib3")
        else:
            (packages / "dependencies.pth").write_text("/dependencies\n")
            for name in SERVER_PACKAGES:
                compileall.compile_dir(checkout / name, quiet=1)  # The services may not write bytecode.
                shutil.copytree(checkout / name, packages / name)
        compileall.compile_dir(packages / "threefold", quiet=1)
        (self.root / service_installation.PROGRAM.lstrip("/")).write_text(service_installation.LAUNCHER)
        self.run(
            f"chmod +x {service_installation.PROGRAM}; "
            f"ln --symbolic --force {service_installation.PROGRAM} {service_installation.LINK}"
        )

    def run(self, script, code=0):
        """The output of a shell script that runs as root. It must exit with `code`, unless that is None."""
        streams = {"input": "", "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        ended = subprocess.run(self.shell(script), env=ENVIRONMENT, text=True, check=False, **streams)
        assert code in (None, ended.returncode), ended.stdout
        return ended.stdout.strip()

    def shell(self, script):
        init = self.init()
        assert init, f"the container {self.name} does not run"
        return ["nsenter", f"--target={init.pid}", "--all", "--root", "--wd", "bash", "-ec", script]

    def init(self):
        """The process of the container's systemd; None if it does not run."""
        if not self._init or gone(self._init):  # A search reads the command lines of all processes.
            self._init, nspawn = None, self._nspawn()
            with suppress(psutil.NoSuchProcess):
                self._init = nspawn and next((child for child in nspawn.children() if child.name() == "systemd"), None)
        return self._init

    def shut_down(self):
        if nspawn := self._nspawn():
            nspawn.send_signal(signal.SIGTERM)  # It asks systemd for an orderly shutdown.
            wait_for(lambda: not self._nspawn(), "the shutdown")

    def remove(self):
        self.shut_down()
        if self.port:
            self.port.remove()
        if self.root.is_mount():
            subprocess.run(["umount", "--recursive", self.root], check=True)
        shutil.rmtree(self.folder, ignore_errors=True)
        for group in self._control_groups():
            for folder, _, _ in os.walk(group, topdown=False):
                with suppress(OSError):
                    Path(folder).rmdir()

    def _create(self):
        for folder in (self.root, WHEELS):
            folder.mkdir(parents=True, exist_ok=True)
        self._mount_root()
        (self.root / "etc/hostname").write_text(f"{self.name}\n")
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost {self.name}\n")
        (self.root / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /wheels\n")

    def _mount_root(self):
        self._overlay(BASE, self.root)

    def _overlay(self, lower, target):
        for name in ("upper", "work"):
            (self.folder / name).mkdir(exist_ok=True)
        layers = f"lowerdir={lower},upperdir={self.folder}/upper,workdir={self.folder}/work"
        subprocess.run(["mount", "--types=overlay", f"--options={layers}", "overlay", target], check=True)

    def _nspawn(self):
        processes = psutil.process_iter(["cmdline"])
        return next((p for p in processes if f"--directory={self.root}" in (p.info["cmdline"] or ())), None)

    def _control_groups(self):
        """A group below that of this process, in each hierarchy that systemd uses."""
        is_hybrid = Path("/sys/fs/cgroup/systemd").exists()
        mounts = {"name=systemd": "/systemd", "": "/unified"} if is_hybrid else {"": ""}
        rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
        return [f"/sys/fs/cgroup{mounts[kind]}{path}/threefold-{self.name}" for _, kind, path in rows if kind in mounts]


class BareDebian(Debian):
    """A container that needs no `build`. It has this machine's /usr, but none of its services or data."""

    def _mount_root(self):
        subprocess.run(["mount", "--types=tmpfs", "--options=mode=755", "tmpfs", self.root], check=True)
        for name in ("usr", "etc/pam.d", "etc/systemd/system", "opt", "srv", "var/log/journal"):
            (self.root / name).mkdir(parents=True)
        self._overlay("/usr", self.root / "usr")
        for name in ("bin", "sbin", "lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")
        # Without this file, systemd would take the boot for the first, and enable every installed service.
        (self.root / "etc/machine-id").write_text(f"{uuid.uuid4().hex}\n")
        (self.root / "etc/pam.d/runuser").write_text("auth sufficient pam_rootok.so\nsession required pam_permit.so\n")
        for name in ("nsswitch.conf", "os-release"):
            shutil.copy(f"/etc/{name}", self.root / "etc" / name)


def wait_for(condition, subject, timeout_s=WAIT_S):
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, f"waited {timeout_s} s for {subject}"
        time.sleep(1)


@click.group()
def main():
    """Boot containers with a real systemd. Needs root."""


@main.command()
def build():
    """Make the Debian unless it exists, and the wheels of this checkout."""
    if not BASE.exists():
        shutil.rmtree(partial := FOLDER / "partial", ignore_errors=True)
        partial.mkdir(parents=True)
        subprocess.run(["debootstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm", partial], check=True)
        partial.rename(BASE)
    lock = ROOT / ".ci/requirements-embedded.txt"
    downloaded = WHEELS / lock.name
    if not downloaded.exists() or downloaded.read_text() != lock.read_text():
        options = ["--quiet", "--no-deps", "--python-version=3.11", f"--dest={WHEELS}", f"--requirement={lock}"]
        subprocess.run([sys.executable, "-m", "pip", "download", *options], check=True)
        shutil.copy(lock, downloaded)
    for wheel in WHEELS.glob("threefold*.whl"):
        wheel.unlink()
    for project in (ROOT, ROOT / "scripts/client"):
        subprocess.run(
            [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", WHEELS], cwd=project, check=True
        )


@main.command()
@click.argument("name")
@click.option("--beside", metavar="NAME", help="Share the network of this container.")
@click.option(
    "--network",
    type=(str, click.IntRange(NUMBERS[0], NUMBERS[-1])),
    metavar="NAME N",
    help="Take the address 10.0.0.N in the private network of this name.",
)
def boot(name, beside, network):
    """Boot a fresh copy, in place of an earlier one with this NAME."""
    Debian(name).remove()
    Debian(name).boot(beside and Debian(beside), network and Port(*network))


@main.command()
@click.argument("name")
@click.option("--light", is_flag=True, help="Install only the light client.")
def install(name, light):
    """Install the code of this checkout as `threefold`, in place of an earlier copy."""
    Debian(name).install(is_light=light)


@main.command()
@click.argument("name")
def cut(name):
    """Cut a container off from its private network, silently."""
    Debian(name).port.cut_off()


@main.command()
@click.argument("name")
def reconnect(name):
    """End a cut."""
    Debian(name).port.reconnect()


@main.command()
@click.argument("name")
@click.argument("script")
def run(name, script):
    """Run a shell script in a container, as root."""
    sys.exit(subprocess.run(Debian(name).shell(script), env=ENVIRONMENT, check=False).returncode)


@main.command()
@click.argument("name")
def reboot(name):
    """Shut a container down, and boot it with the same files."""
    Debian(name).shut_down()
    Debian(name).boot()


@main.command()
@click.argument("name")
def stop(name):
    """Shut a container down, and delete its files."""
    Debian(name).remove()


if __name__ == "__main__":
    main()
