"""`--again`, and the notes about misread files: whole runs of the collector against a facade in memory."""

import gzip
import signal
import socket
import time
from contextlib import closing

import pytest

from common.formats.lines.catalog import FormatCatalog
from scripts.client import UnavailableError
from scripts.collector import parsing_advice
from scripts.collector.state import State
from tests.support.scripts import reread_handover
from tests.support.scripts.reread_handover import lines

host = reread_handover.host  # a fixture

GITEA = "2025/11/24 08:00:00 cmd/web.go:7:listen() [E] port 3000 is in use\n"


@pytest.mark.slow
def test_a_stopped_collector_continues_after_the_second_reading(host):
    host.write(lines(1, 2))
    host.collect("app.log")
    host.write(lines(3))
    assert 0 == host.again("app.log")
    host.write(lines(4))
    assert 0 == host.collect("app.log")
    assert lines(1, 2, 3) == host.texts("reading=2")
    assert lines(1, 2, 4) == host.texts("-reading=2")
    assert not list(host.state.glob("*again*"))


@pytest.mark.slow
def test_a_running_collector_is_not_disturbed(host):
    host.write(lines(1))
    with host.running("app.log") as catch_up:
        catch_up()
        host.write(lines(2))
        assert 0 == host.again("app.log", heartbeat="1s")
        host.write(lines(3, 4))
        catch_up()
    host.write(lines(5))
    host.collect("app.log")
    assert lines(1, 2) == host.texts("reading=2")
    assert lines(1, 3, 4, 5) == host.texts("-reading=2")


def test_a_request_that_was_open_meanwhile_makes_it_skip_nothing(host):
    host.write(lines(1))
    with host.running("app.log") as catch_up:
        host.machine.fault = "lost answer"
        with pytest.raises(UnavailableError):
            catch_up()
    host.machine.fault = None
    host.write(lines(2))
    host.again("app.log")
    host.write(lines(3, 4))
    host.collect("app.log")
    assert lines(1, 3, 4) == host.texts("-reading=2")


@pytest.mark.slow
def test_rotated_copies_are_read_if_the_pattern_matches_them(host):
    path = host.write(lines(1, 2))
    host.collect("app.log")
    host.write(lines(3))
    host.write(gzip.compress(path.read_bytes()), "app.log.1.gz")
    path.unlink()
    host.write(lines(4))
    host.again("app.log*")
    assert lines(1, 2) == host.texts(f"log.file.path={path}* collector.host={socket.gethostname()} -reading=2")
    assert lines(1, 2, 3, 4) == host.texts("reading=2")
    host.collect("app.log")
    assert lines(1, 2) == host.texts("-reading=2")
    host.collect("app.log", again=True, field=["reading=3"])
    assert lines(4) == host.texts("reading=3")


def test_the_equal_output_of_a_later_job_is_not_skipped(host):
    path = host.write("done\n")
    host.again("app.log")
    path.rename(host.logs / "kept")
    host.write("done\n")
    host.collect("app.log")
    assert ["done"] == host.texts("-reading=2")


@pytest.mark.slow
def test_a_reading_into_another_topic_moves_no_position(host):
    host.machine.http = host.machine.system.http(topics=["trial"])
    host.write(lines(1))
    assert 0 == host.again("app.log", topic="trial")
    host.collect("app.log")
    assert lines(1) == host.texts("-reading=2")


def test_a_pattern_chooses_among_the_sources_of_a_file_and_keeps_their_options(host, tmp_path):
    (sources := tmp_path / "sources.toml").write_text("""
        since = "now"
        [[source]]
        syslog = "127.0.0.1:5514"
        [[source]]
        patterns = ["logs/*.log"]
        format = "gitea"
        fields = { team = "git" }
    """)
    host.write(GITEA.replace("3000", "2000"), "forge.log.1")
    host.write(GITEA, "forge.log")
    host.write(lines(1), "other.log")
    assert 0 == host.again("forge.log*", sources=str(sources))
    assert 2 == len(host.texts("reading=2 team=git level=error @service=forge")) == len(host.texts())


def test_an_interrupted_reading_moves_no_position_and_its_repeat_starts_anew(host, capsys):
    def interrupt(answer):
        if answer["stored"]:
            signal.getsignal(signal.SIGINT)(signal.SIGINT, None)

    host.write(lines(1))
    host.write(gzip.compress(b"older\n"), "app.log.1.gz")
    host.write(gzip.compress(b"oldest\n"), "app.log.2.gz")
    host.machine.write("unfinished")
    assert 1 == host.again("app.log*", after_request=interrupt)
    assert "erase nothing" in capsys.readouterr().err
    assert host.texts("reading=2")
    assert not list(host.state.glob("*again*"))
    host.write("\n")
    assert 0 == host.collect("app.log*", again=True, field=["reading=3"])
    assert 3 == len(host.texts("reading=3"))


def test_a_pattern_without_a_file_is_a_failure(host):
    assert 1 == host.again("typo.log")


@pytest.mark.parametrize("flags", [{}, {"once": True, "journal": True}])
def test_wrong_usage_is_refused_with_an_example(host, flags):
    with pytest.raises(ValueError, match="threefold collect --once --again '"):
        host.plan("app.log", again=True, **flags)


def test_undated_backlog_is_dated_by_its_file_and_keeps_its_order(host):
    texts = [f"job=copy step={number} pad={'x' * 20_000}" for number in range(40)]  # two requests
    changed_s = host.write(texts).stat().st_mtime
    host.collect("app.log", since="2h")
    host.write(["job=copy step=later"])
    host.collect("app.log", since="2h")
    *backlog, later = host.machine.messages()
    assert texts == [message["msg"] for message in backlog]
    assert time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(changed_s)) == backlog[-1]["time"] < later["time"]


def write_site_log(host, path):
    (host.logs / path).parent.mkdir(parents=True, exist_ok=True)
    host.write([f"written to {path}"], path)


def test_the_log_of_each_site_is_named_after_the_site(host):
    services = {
        "shop/storage/logs/laravel.log": "shop",
        "a.org/current/var/log/prod.log": "a.org",
        "b/api/storage/logs/x.log": "b-api",
        "c/shared/log/production.log": "c",
        "ann/public_html/wp-content/debug.log": "ann",
        "tool/indexer.log": "indexer",
    }
    for path in services:
        write_site_log(host, path)
    host.collect("**/*.log")
    for path, service in services.items():
        assert [f"written to {path}"] == host.texts(f"@service={service}")


def test_a_site_with_saved_positions_keeps_its_name_in_later_files(host):
    write_site_log(host, "shop/storage/logs/first.log")
    host.collect("**/*.log")
    with closing(State(host.state)) as state:  # as 0.10.0 leaves it
        state.set("unnamed sites", None)
        state.commit()

    for path in ("shop/storage/logs/laravel.log", "blog/storage/logs/laravel.log"):
        write_site_log(host, path)
        host.collect("**/*.log")

    assert ["written to shop/storage/logs/laravel.log"] == host.texts("@service=laravel")
    assert ["written to blog/storage/logs/laravel.log"] == host.texts("@service=blog")


def notes(capsys):
    return [line for line in capsys.readouterr().err.splitlines() if "note: " in line]


def test_misread_files_are_named_once_with_their_remedy(host, capsys):
    host.write("copied 3 files\n", "nightly.log")
    host.write(GITEA * 30, "forge.log")
    host.write(f"{time.gmtime().tm_year + 1}-12-01 08:00:00 INFO early\n", "ahead.log")
    host.write(lines(1, 2), "fine.log")
    host.collect("*.log")
    ahead, forge, nightly = sorted(notes(capsys))
    assert "--tz" in ahead
    assert "--format gitea" in forge
    assert "no readable time" in nightly
    host.write(GITEA * 30, "forge.log")
    host.collect("*.log")
    assert not notes(capsys)


@pytest.mark.parametrize("detects", [False, True])
def test_a_file_with_a_known_name_needs_a_remedy_only_without_detection(host, capsys, detects):
    host.machine.http = host.machine.system.http(formats=FormatCatalog(detects=detects))
    host.write(GITEA, "gitea.log")
    host.collect("*.log")
    assert ([] if detects else [True]) == ["--format gitea" in note for note in notes(capsys)]


def test_of_many_misread_files_only_a_few_are_named(host, capsys):
    for number in range(15):
        host.write(f"copied {number} files\n", f"job{number}.log")
    host.collect("*.log")
    assert parsing_advice.MAX_NAMED + 1 == len(notes(capsys))


def test_the_first_start_and_each_run_with_once_point_to_sources(host, capsys):
    def stop(_answer):
        signal.getsignal(signal.SIGTERM)(signal.SIGTERM, None)

    pointers = []
    for once in (False, False, True):
        host.collect("*.log", once=once, after_request=stop)
        pointers.append(capsys.readouterr().err.count("threefold sources"))
    assert [1, 0, 1] == pointers
