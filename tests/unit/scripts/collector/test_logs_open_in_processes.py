"""`setup` names the log files that running processes have open."""

import os

import pytest

from scripts.collector.discovery.logs_open_in_processes import find_open_logs
from scripts.machine.files_programs_systemd import Machine
from scripts.machine.service_installation import TEMPORARY
from tests.support.scripts import setup_machine
from tests.support.scripts.setup_machine import run

machine = setup_machine.machine
DATED = "2025-11-24 08:00:00 ERROR no cart\n"
APPEND = os.O_WRONLY | os.O_APPEND


def hold(machine, path, text=DATED, *, flags=APPEND, number=3, pid=7, parent=1, command="node app.js"):
    """Let a process have a file open."""
    machine.add(
        {
            path: text,
            f"/proc/{pid}/cmdline": command.replace(" ", "\0") + "\0",
            f"/proc/{pid}/status": f"Name:\tx\nPPid:\t{parent}\n",
            f"/proc/{pid}/fdinfo/{number}": f"pos:\t0\nflags:\t0{flags:o}\n",
        }
    )
    machine.path(f"/proc/{pid}/fd").mkdir(exist_ok=True)
    machine.path(f"/proc/{pid}/fd/{number}").symlink_to(machine.path(path))


@pytest.mark.parametrize(
    ("path", "text", "options"),
    [
        ("/data/shop/app.log", "paid\n", {}),
        ("/data/shop/app.log", "\0" * 9_000 + "paid\n", {}),
        ("/data/shop/logs/current", "paid\n", {"flags": os.O_RDWR}),
        ("/data/shop/events.txt", DATED, {}),
        ("/data/shop/console", "paid\n", {"number": 2}),
        ("/data/shop/app.log", "paid\n", {"command": "sudo -u threefold node app.js"}),
        ("/data/shop/app.ndjson", '{"level":30,"time":1763971200000,"msg":"paid"}\n', {"number": 1}),
        ("/data/pg/log/postgresql.csv", DATED, {}),
        ("/home/ann/nohup.out", "paid\n", {"number": 1}),
    ],
)
def test_an_open_log_is_named_but_not_collected(machine, path, text, options):
    hold(machine, path, text, **options)

    output = run("--dry-run")

    assert f"not collected unless you run `threefold setup --add {path}`" in output
    assert f'patterns = ["{path}"]' not in output


@pytest.mark.parametrize(
    ("path", "text", "options"),
    [
        pytest.param("/data/leveldb/000003.log", "ab\x01" + DATED * 500, {}, id="LevelDB"),
        pytest.param("/data/kafka/00000000000000000000.log", "\0" * 11 + "\x50\0\x02" + DATED * 500, {}, id="Kafka"),
        pytest.param("/data/redis/appendonly.aof.1.incr.aof", f"*3\r\n$3\r\nSET\r\n{DATED}", {}, id="Redis"),
        pytest.param("/data/db/wal/1.log", DATED, {}, id="a write-ahead log in text"),
        pytest.param("/data/shop/orders.csv", f"id,note\n7,{DATED}", {}, id="a table"),
        pytest.param("/data/shop/orders.ndjson", '{"order":1763971200000}\n', {"number": 1}, id="JSON without times"),
        pytest.param("/data/shop/catalog", "shoes\n", {}, id="no log"),
        pytest.param("/data/shop/state.json", DATED, {"flags": os.O_RDWR}, id="not appended"),
        pytest.param("/data/shop/app.log", DATED, {"flags": os.O_RDONLY}, id="only read"),
        pytest.param("/data/shop/a\x1b[2J.log", DATED, {}, id="a command to the terminal"),
        pytest.param("/data/a.log", DATED, {"command": "/opt/t/bin/python /opt/t/bin/threefold serve"}, id="ours"),
        pytest.param("/data/a.log", DATED, {"command": "python -P -m scripts.cli serve"}, id="ours in a checkout"),
    ],
)
def test_other_open_files_are_not_named(machine, path, text, options):
    hold(machine, path, text, **options)
    hold(machine, "/data/control.log", pid=9)

    assert ["/data/control.log"] == find_open_logs(machine)


def test_the_logs_of_our_nodes_are_not_named(machine):
    hold(machine, "/data/logs/serve.log", command="threefold serve")
    hold(machine, "/data/logs/map.log", pid=8, parent=7, command="java Member")

    assert [] == find_open_logs(machine)


def test_an_open_log_that_is_collected_is_not_offered(machine):
    hold(machine, "/var/log/shop/app.log")

    assert "--add" not in run("--dry-run")


def test_a_log_in_a_temporary_folder_is_not_offered_because_the_collector_cannot_see_it(machine):
    log = f"{TEMPORARY[0]}shop.log"
    hold(machine, log)

    output = run("--dry-run")

    assert "temporary folder" in output
    assert log in output
    assert "--add" not in output


class ThisProcess(Machine):
    """The real machine, on which only the test's own process is listed."""

    def glob(self, pattern):
        return super().glob(pattern.replace("[0-9]*", str(os.getpid())))


def test_the_real_proc_shows_an_open_log_until_it_is_deleted(tmp_path):
    log = tmp_path.resolve() / "app.log"
    with log.open("a") as file:
        print(DATED, file=file, flush=True)
        assert str(log) in find_open_logs(ThisProcess())

        log.unlink()
        log.write_text(DATED)
        assert str(log) not in find_open_logs(ThisProcess())
