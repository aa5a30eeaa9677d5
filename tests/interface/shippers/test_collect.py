"""`threefold collect` with real nginx, rsyslog, logger and journalctl."""

import os
import shlex
import socket
import subprocess
from contextlib import suppress

import pytest

from common.hostport import split
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support import commands
from tests.support.collecting import FULL, collecting, command
from tests.support.selection.requirements import SHIPPERS
from tests.support.shippers.collector_runs import Run, needs_journal, write_journal
from tests.support.shippers.daemons import daemon
from tests.support.waiting import eventually

pytestmark = pytest.mark.filterwarnings("ignore::scripts.client.HintWarning")  # before the first record arrives


@pytest.fixture
def run(host):
    return Run(commands.url(host))


@needs_journal
@pytest.mark.needs("logger", "shippers/usr/sbin/nginx", "shippers/usr/sbin/rsyslogd")
def test_a_machine_is_searchable_by_service_after_one_command(run, tmp_path):
    web, syslog = free_addresses(2)
    port, logs = str(split(syslog)[1]), tmp_path / "nginx"
    logs.mkdir()
    folders = "".join(f"{kind}_temp_path tmp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (logs / "conf").write_text(f"""
        daemon off; master_process off; pid pid; error_log error.log; events {{}}
        http {{ {folders} access_log access.log; access_log syslog:server={syslog},tag=edge;
                server {{ listen {web}; root {logs}; }} }}""")
    (tmp_path / "conf").write_text(f"""
        module(load="imuxsock" SysSock.Use="off")
        input(type="imuxsock" socket="{tmp_path}/s")
        if $programname != "relayed" then stop
        action(type="omfile" file="{tmp_path}/messages")
        action(type="omfwd" target="127.0.0.1" port="{port}" protocol="udp")
        action(type="omfwd" target="127.0.0.1" port="{port}" protocol="tcp")
        action(type="omfwd" target="127.0.0.1" port="{port}" protocol="tcp" tcp_framing="octet-counted"
               template="RSYSLOG_SyslogProtocol23Format")""")
    write_journal(tmp_path / "journal/a.journal", b"card declined")
    sources = [f"{logs}/*.log", tmp_path / "messages", "--journal-dir", tmp_path / "journal", "--syslog", syslog]
    modules = next(SHIPPERS.glob("usr/lib/*/rsyslog"))

    def visit():
        with suppress(ConnectionRefusedError), socket.create_connection(split(web)) as connection:
            connection.sendall(b"GET /missing HTTP/1.0\r\n\r\n")
            return connection.recv(4_096)

    with (
        collecting(tmp_path, *run.options, *sources, program=FULL) as collector,
        daemon("nginx", "-p", logs, "-c", "conf", "-e", "error.log"),
        daemon("rsyslogd", "-n", "-f", tmp_path / "conf", "-i", "NONE", "-M", modules),
    ):
        eventually(visit)
        eventually((tmp_path / "s").exists)
        subprocess.run(["logger", "-u", tmp_path / "s", "-i", "-t", "relayed", "hello"], check=True)
        logger = ["logger", "-n", "127.0.0.1", "-P", port, "-t", "backup", "-p", "user.err"]
        for options in (["-d", "a\nb"], ["-d", "--rfc3164", "c"], ["-T", "d"], ["-T", "--octet-count", "e\nf"]):
            subprocess.run([*logger, *options], check=True)
        eventually(lambda: len(run.texts()) >= 12)
        assert 0 == collector.stop()

    expected = {
        f"@service=nginx status=404 @host={socket.gethostname()}": 1,
        "@service=nginx level=error failed": 1,
        "@service=edge status=404": 1,
        "@service=relayed hello": 4,
        "@service=backup level=error": 4,
        "@service=billing @host=db-1 level=error": 1,
        "@host=*": 12,
    }
    assert expected == {query: len(run.texts(query)) for query in expected}, "\n".join(run.texts())


@needs_journal
def test_the_journal_is_stored_once_and_its_losses_are_reported(run, tmp_path):
    """Entries may be of earlier boots, binary or huge. After a vacuum, the first entry that is left is not skipped."""
    journal = tmp_path / "journal/a.journal"
    options = [*run.options, "--journal-dir", journal.parent]
    texts = ["first\n  second", "\x1b[31mred", "long" * 5_000, "followed", "while down", "after the vacuum"]
    write_journal(journal, *map(str.encode, texts[:3]))
    with collecting(tmp_path, *options):
        run.wait_for("first")
        write_journal(journal, b"followed", boot="2")
        run.wait_for("followed")
    write_journal(journal, b"while down", boot="2")
    with collecting(tmp_path, *options, "--once") as collector:
        assert 0 == collector.wait()
    write_journal(journal, b"vacuumed", boot="2")
    journal.unlink()
    write_journal(journal, b"after the vacuum", b"huge " * 200_000, b"last", boot="3")
    with collecting(tmp_path, *options):
        run.wait_for("last")
        run.wait_for("@service=threefold-collect cut")

    *whole, huge, last = run.texts("@service=billing")
    assert texts == whole
    assert "huge huge" == huge[:9]
    assert "last" == last
    assert 1 == len(run.texts("@service=threefold-collect level=warning vacuumed"))


@needs_journal
def test_boots_with_different_clocks_are_followed_side_by_side(run, tmp_path):
    """One cursor would skip the entries of the machine whose clock is behind."""
    ahead, behind = tmp_path / "journal/remote-a.journal", tmp_path / "journal/remote-b.journal"
    options = [*run.options, "--journal-dir", ahead.parent, "--since", "1h"]
    write_journal(ahead, b"ancient", behind_s=7_200)
    write_journal(ahead, b"one")
    with collecting(tmp_path, *options):
        run.wait_for("one")
        write_journal(behind, b"two", boot="2", behind_s=7_200)
        write_journal(ahead, b"three")
        run.wait_for("two")
        run.wait_for("three")
    write_journal(behind, b"four", boot="2", behind_s=7_200)
    with collecting(tmp_path, *options, "--once") as collector:
        assert 0 == collector.wait()

    assert ["four", "one", "three", "two"] == sorted(run.texts("@service=billing"))


@needs_journal
@pytest.mark.needs("root", "mount")
def test_the_whole_boot_of_this_machine_is_read_in_any_environment(run, tmp_path):
    """The initrd has a machine id of its own. So has a container with the same boot, but also its own folder."""
    own, container = (tmp_path / "log/journal" / (digit * 32) / "system.journal" for digit in "bc")
    (tmp_path / "log/journal").mkdir(parents=True)
    write_journal(own, b"in the initrd", machine="a")
    write_journal(own, b"in the system")
    write_journal(container, b"in a container", machine="c")
    (tmp_path / "machine-id").write_text("b" * 32)
    collect = shlex.join(map(str, command(tmp_path, *run.options, "--journal", "--once")))
    mounts = "mount --bind log /var/log; mount --bind machine-id /etc/machine-id; mount -t tmpfs none /run"
    environ = os.environ | {"PYTHONPATH": str(ROOT), "SYSTEMD_COLORS": "1"}
    script = f"{mounts}; {collect}; {collect}"
    subprocess.run(["unshare", "--mount", "sh", "-ec", script], cwd=tmp_path, env=environ, check=True)

    assert ["in the initrd", "in the system"] == run.texts()


def test_a_collector_recognises_its_log_at_another_url(run, tmp_path):
    (file := tmp_path / "app.log").write_text("paid\n")
    for name in ("127.0.0.1", "localhost"):
        options = [option.replace("127.0.0.1", name) for option in run.options]
        done = subprocess.run(command(tmp_path, "--once", file, *options), capture_output=True, text=True, check=True)
        assert "warning" not in done.stderr
    assert ["paid"] == run.texts()


def test_sigterm_stores_the_queue_of_syslog(run, tmp_path):
    """Also past a URL that has no such route, and one that does not answer."""
    address, absent = free_addresses(2)
    urls = ["--url", absent, "--url", f"{run.options[1]}/wrong"]
    with collecting(tmp_path, *run.options, *urls, "--syslog", address) as collector:
        with socket.create_connection(split(address)) as sender:
            sender.sendall(b"<14>shop: same\n" * 100)
        assert 0 == collector.stop()

    assert 100 == len(run.texts())


@pytest.mark.parametrize(("suffix", "options", "hint"), [("/wrong", [], "404"), ("", ["--topic", "typo"], "typo")])
def test_a_refusal_at_the_start_ends_it(host, tmp_path, suffix, options, hint):
    arguments = command(tmp_path, "--url", commands.url(host) + suffix, tmp_path / "*.log", *options)
    ended = subprocess.run(arguments, cwd=ROOT, capture_output=True, text=True, check=False, timeout=60)

    assert 1 == ended.returncode
    assert hint in ended.stderr.splitlines()[-1]


@pytest.mark.needs("root", "mount")
def test_nothing_is_sent_while_the_state_cannot_be_saved(run, tmp_path):
    (tmp_path / "app.log").write_text("".join(f"{number} {'x' * 1_000}\n" for number in range(200)))
    (tmp_path / "state").mkdir()
    collect = shlex.join(map(str, command(tmp_path, *run.options, "app.log", "--once")))
    script = f"mount -t tmpfs -o size=2m none state && head -c 2000000 /dev/zero >state/filler && exec {collect}"
    options = {"cwd": tmp_path, "env": os.environ | {"PYTHONPATH": str(ROOT)}, "stderr": subprocess.PIPE}
    with subprocess.Popen(["unshare", "--mount", "sh", "-c", script], **options) as collector:
        assert any(b"disk is full" in line for line in collector.stderr)
        assert [] == run.texts()
        os.truncate(f"/proc/{collector.pid}/cwd/state/filler", 0)
        assert 0 == collector.wait()

    assert 200 == len(run.texts())
