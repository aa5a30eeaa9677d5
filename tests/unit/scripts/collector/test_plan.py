"""The file of --sources, and what the options --drop, --since and --heartbeat store."""

import os
import time
from contextlib import ExitStack, closing, nullcontext, suppress
from datetime import UTC, datetime, timedelta, timezone
from types import SimpleNamespace
from urllib.parse import parse_qs, urlsplit

import pytest

from scripts.client import RefusedError
from scripts.collector import file_source, opening_sources, run
from scripts.collector.delivery import REFUSED_S, REQUEST_BYTES, Delivery
from scripts.collector.heartbeat import Heartbeat
from scripts.collector.options import Settings
from scripts.collector.problem_reports import Reports
from scripts.collector.source_settings import FILE_BYTES, plan_of
from scripts.collector.state import State
from scripts.collector.syslog import Syslog
from tests.unit.scripts.collector.fakes import MemoryState

WEB = '[[source]]\npatterns = ["web*.log"]\ntz = "+02:00"\nfields = { team = "web", k8s.ready = true }\n'
REST = '[[source]]\npatterns = "*.log"\ndrop = ["noise"]\n'


@pytest.fixture
def collect(machine, monkeypatch):
    """Runs the collector with --once, and with a file of sources if it gets one."""
    monkeypatch.setattr(run, "POLL_S", 0.005)
    monkeypatch.setattr(file_source, "PAUSE_S", 0.0)
    monkeypatch.setattr(run._Loop, "_wait_for", lambda _loop, request: request())  # the facade in memory has one thread

    def answer(_method, path, body, _headers, **_):
        return machine.post(urlsplit(path).query, body), None

    def collect(sources="", **flags):
        if sources:
            (machine.logs / "sources.toml").write_text(sources)
            flags["sources"] = str(machine.logs / "sources.toml")
        settings = Settings(state=str(machine.state_file.parent), once=True, **flags)
        return run.collect(SimpleNamespace(urls=["http://logs"], authorities=list, answer=answer, facades=1), settings)

    return collect


def dated(age_s, text, zone=UTC):
    return f"{datetime.fromtimestamp(time.time() - age_s, zone):%Y-%m-%d %H:%M:%S} {text}\n"


@pytest.mark.slow
def test_each_file_gets_the_settings_of_the_first_source_that_matches_it(machine, collect, capsys):
    machine.write("2026-01-01 12:00:00 web noise\n", "web.log")
    machine.write("other\nnoise\n")

    assert 0 == collect(f'tz = "UTC"\nfields.env = "prod"\n{WEB}{REST}')
    assert ["2026-01-01 12:00:00 web noise", "other"] == machine.texts("env=prod")
    assert ["2026-01-01T10"] == [message["time"][:13] for message in machine.messages("team=web k8s.ready=true")]
    assert "2 records stored, 1 dropped" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("second", [REST, '[[source]]\npatterns = "web*.log"'])
def test_a_file_that_one_source_excludes_goes_to_the_next(machine, collect, second):
    machine.write("first\n", "web.log")
    machine.write("second\n", "web-debug.log")

    assert 0 == collect(f'{WEB}exclude = "*debug*"\n{second}')
    assert ["first"] == machine.texts("team=web")
    assert ["first", "second"] == machine.texts()


@pytest.mark.slow
def test_a_move_to_a_file_and_another_order_store_nothing_again(machine, collect):
    machine.write("first\n", "web.log")
    collect(patterns=[str(machine.logs / "*.log")])
    machine.write("second\n", "web.log")
    collect(WEB + REST)
    machine.write("third\n", "web.log")
    collect(REST + WEB)

    assert ["first", "second", "third"] == machine.texts()
    assert ["second"] == machine.texts("team=web")


@pytest.mark.parametrize(("line", "hint"), [('topic = "absent"', "absent"), ('drop = "a OR"', "drop query")])
def test_a_source_that_the_server_refuses_ends_the_start(machine, collect, line, hint):
    machine.write("first\n")

    with pytest.raises(RefusedError, match=f"source 2: .*{hint}") as raised:
        collect(f"{REST}{WEB}{line}\n")
    assert "newer" not in str(raised.value)
    assert not machine.texts()


def test_a_source_that_is_refused_later_does_not_hold_up_the_others(machine):
    def post(query, body):
        return machine.post(query.replace("topic=absent", "") if machine.now_s else query, body)

    def send():
        for _ in range(5):
            delivery.poll()
            with suppress(RefusedError):
                delivery.step(post)

    with closing(State(machine.state_file.parent)) as state:
        reports = Reports(state)
        sources = {query: Syslog([], reports, query=query) for query in ("topic=absent", "topic=default")}
        for query, source in sources.items():
            source._put(query.encode(), "127.0.0.1")
        delivery = Delivery(sources, state, reports, "", machine.clock)
        send()
        assert ["topic=default"] == machine.texts()
        assert delivery.has_refusals
        machine.now_s = REFUSED_S  # the topic exists now
        send()
        for source in sources.values():
            source.close()

    assert ["topic=absent", "topic=default"] == machine.texts()
    assert not delivery.has_refusals


def test_a_collector_that_has_ended_leaves_no_doubt_after_a_reboot(machine, collect, monkeypatch, tmp_path):
    monkeypatch.setattr("scripts.collector.state.BOOT_ID", boot_id := tmp_path / "boot_id")
    for boot in "ab":
        boot_id.write_text(boot)
        collect(patterns=[str(machine.logs / "*.log")])
    assert [] == machine.reports()


def test_an_existing_file_with_brackets_in_its_name_is_collected_by_a_path_with_a_tilde(machine, collect, monkeypatch):
    """As a pattern, its name would match the other file."""
    monkeypatch.setenv("HOME", str(machine.logs))
    machine.write("wanted\n", "app[1].log")
    machine.write("other\n", "app1.log")
    collect(patterns=["~/app[1].log"])

    assert ["wanted"] == machine.texts()


def test_reports_are_not_dropped(machine, collect):
    os.mkfifo(machine.logs / "pipe.log")
    assert 1 == collect(patterns=[str(machine.logs / "*.log")], drop=["cannot"]), "--once fails for unreadable input"

    assert 1 == len(machine.texts("@service=threefold-collect cannot"))


@pytest.mark.slow
def test_since_skips_only_what_the_first_start_finds_to_be_older(machine, collect):
    zone, trace = timezone(timedelta(hours=-5)), "java.io.IOException: no\n\tat a.B.c(B.java:1)\n"
    wanted = [dated(1_800, "ERROR recent", zone) + trace, dated(9_000, "INFO printed later", zone)]
    machine.write(
        "undated\n" + dated(10**9, "INFO ancient", zone) + dated(7_200, "ERROR old", zone) + trace + wanted[0]
    )
    machine.write("in doubt\n", "undated.log")
    flags = {"patterns": [str(machine.logs / "*.log")], "tz": "-05:00"}
    assert 0 == collect(**flags, since="1h")
    machine.write(wanted[1])
    assert 0 == collect(**flags, since="now")

    assert sorted(["in doubt", *map(str.strip, wanted)]) == machine.texts()


@pytest.mark.slow
def test_since_now_skips_undated_files(machine, collect):
    machine.write("old\n")
    collect(patterns=[str(machine.logs / "*.log")], since="now")
    machine.write("new\n")
    collect(patterns=[str(machine.logs / "*.log")], since="now")

    assert ["new"] == machine.texts()


@pytest.mark.slow
def test_since_spares_a_file_that_came_before_its_pattern_was_edited(machine, collect, capsys):
    collect(patterns=[str(machine.logs / "app*.log")], since="now")
    time.sleep(0.02)  # the clock of the files is coarse
    machine.write("wanted\n")
    machine.write("history\n", "other.log")
    collect(patterns=[str(machine.logs / "*.log")], since="now")
    assert "no effect" not in capsys.readouterr().err
    collect(patterns=[str(machine.logs / "*.log")], since="1d")

    assert ["wanted"] == machine.texts()
    assert "no effect" in capsys.readouterr().err


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_windows_is_read(tmp_path, encoding):
    (tmp_path / "s.toml").write_text(f'heartbeat = "1m30s"\nkeep-deleted = "1.5 KiB"\n{WEB}', encoding, newline="\r\n")
    plan = plan_of({"sources": str(tmp_path / "s.toml")})

    assert 1_536 == plan.general.deleted_bytes()
    assert 90 == plan.general.heartbeat_s()
    assert [[f"{tmp_path}/web*.log"]] == [source.file_patterns() for source in plan.sources.values()]


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("", "no source"),
        ('[[source]]\npatterns = ["a\\u0000"]', "NUL"),
        ('[source]\npatterns = ["a"]', "double brackets"),
        ('patterns = ["a"]', "belongs below"),
        (f'{WEB}heartbeat = "1m"', "source 1: heartbeat belongs above"),
        (f'{REST}{WEB}topik = "a"', "source 2: .*did you mean topic"),
        (f'{WEB}docker = "true"', "true or false"),
        (f"{WEB}since = 7", '"1h"'),
        (f"{WEB}topic = web", "line 5"),
        ('[[source]]\ntopic = "a"', "name what to collect"),
        ('[[source]]\nsyslog = "127.0.0.1:5514"\n' * 2, "already taken"),
    ],
)
def test_a_slip_in_the_file_is_named(tmp_path, text, hint):
    (tmp_path / "s.toml").write_text(text)

    with pytest.raises(ValueError, match=hint):
        plan_of({"sources": str(tmp_path / "s.toml")})


def test_a_heartbeat_tells_the_backlog_of_its_moment_and_is_never_repeated(machine):
    source = SimpleNamespace(backlog_bytes=lambda: REQUEST_BYTES + 1, is_starting=lambda: False)
    with closing(State(machine.state_file.parent)) as state:
        heartbeat = Heartbeat(60, "", [source], state, Reports(state), clock=machine.clock)
        for machine.now_s, machine.fault in ((5, None), (30, None), (65, "outage"), (300, "outage"), (400, None)):
            heartbeat.note_step(has_sent=True)
            heartbeat.send_if_due(machine.post)
        machine.now_s = 460
        heartbeat.note_step(has_sent=False)
        heartbeat.send_if_due(machine.post)

    beats = [message["fields"] for message in machine.messages("@service=threefold-heartbeat")]
    assert [5, 400, 0] == [beat["behind_s"] for beat in beats]
    assert REQUEST_BYTES + 1 == beats[0]["backlog_bytes"]
    assert not machine.texts("@service=threefold-collect OR level>=warning")


def test_a_collector_that_restarts_without_catching_up_stays_behind(machine, monkeypatch):
    monkeypatch.setattr("scripts.collector.heartbeat.time", SimpleNamespace(time=machine.clock))
    source = SimpleNamespace(backlog_bytes=lambda: 0, is_starting=lambda: machine.now_s < 600)
    for start_s in (0, 200, 400, 600):
        machine.now_s = start_s
        with closing(State(machine.state_file.parent)) as state:
            heartbeat = Heartbeat(60, "", [source], state, Reports(state), clock=machine.clock)
            machine.now_s += 10
            heartbeat.note_step(has_sent=False)
            heartbeat.send_if_due(machine.post)
            state.commit()

    beats = machine.messages("@service=threefold-heartbeat")
    assert [10, 210, 410, 0] == [beat["fields"]["behind_s"] for beat in beats]


def test_a_source_overrides_flags_which_override_the_top_of_the_file_but_lists_add_up(tmp_path):
    sources = (
        '[[source]]\npatterns = "a"\ntopic = "own"\ndrop = "own"\nexclude = ["x/y", "z"]\n[[source]]\ndocker_dir = "d"'
    )
    (tmp_path / "s.toml").write_text(f'topic = "top"\ntz = "UTC"\ndrop = "top"\nstate = "state"\n{sources}')
    plan = plan_of(
        {"sources": str(tmp_path / "s.toml"), "topic": "flag", "tz": None, "drop": ["flag"], "patterns": ["/b"]}
    )
    first, second, of_flags = plan.sources.values()
    assert ["own", "flag", "flag"] == [source.topic for source in plan.sources.values()]
    assert ["top", "flag", "own"] == first.drop
    assert ["UTC"] == parse_qs(first.query())["tz"]
    assert [f"{tmp_path}/x/y", "z"] == first.exclude
    assert [f"{tmp_path}/d/containers/*/*-json.log*"] == second.file_patterns()
    assert ["/b"] == of_flags.file_patterns()
    assert tmp_path / "state" == plan.general.state_folder()


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ('token = "a"', "FACADE_TOKEN"),
        ('keep_deleted = "1GB"\nkeep-deleted = "2GB"', "twice"),
        ('[[source]]\npath = "a"', "did you mean patterns"),
        (f"{REST}fields.version = 1.10", "a string value"),
        ("[[source]]\npatterns = ['a', 1]", "list of strings"),
        ("source = 1", "double brackets"),
        ("source = [{ journal = true }, 'a']", "double brackets"),
        ("[[source]]\npatterns = ''", "empty"),
        ("[[source]]\nqqq = 1", "the keys are patterns"),
        (f"{REST}fields = ['a=b', 1]", "needs a table"),
        (f"{REST}fields = 'a=b'", "needs a table"),
        (f"{REST}fields.'a=b' = 'c'", "without ="),
        pytest.param("#" * (FILE_BYTES + 1), "cannot be a list of sources", id="a log"),
        ("[[source]]\njournal = true\n" * 2, "already read by"),
    ],
)
def test_further_slips_in_the_file_are_named(tmp_path, monkeypatch, text, hint):
    monkeypatch.setattr("shutil.which", lambda name: name)
    (tmp_path / "s.toml").write_text(text)
    with pytest.raises(ValueError, match=hint):
        plan_of({"sources": str(tmp_path / "s.toml")})


def test_the_journal_and_syslog_get_the_options_of_their_source(tmp_path, monkeypatch):
    journals = {}
    monkeypatch.setattr("shutil.which", lambda name: name)
    monkeypatch.setattr(opening_sources, "time", SimpleNamespace(time=lambda: 10_000, monotonic=lambda: 0))
    monkeypatch.setattr(opening_sources, "Syslog", lambda _addresses, reports, query: Syslog([], reports, query=query))
    monkeypatch.setattr(opening_sources, "open_journals", lambda wanted, *_, **__: nullcontext(journals.update(wanted)))
    (tmp_path / "s.toml").write_text(
        '[[source]]\njournal_dir = "j"\nsince = "1h"\ndrop = "a"\n[[source]]\nsyslog = "[::1]:5514"\ndrop = "b"'
    )
    plan, state = plan_of({"sources": str(tmp_path / "s.toml")}), MemoryState()
    state.folder = tmp_path
    with ExitStack() as stack:
        [listener] = opening_sources.open_inputs(plan, state, Reports(state), stack).listeners
        assert ["b"] == parse_qs(listener.query_for(None))["drop"]
    assert ["a"] == parse_qs(journals[f"{tmp_path}/j"].query)["drop"]
    assert 6_400 * 10**6 == journals[f"{tmp_path}/j"].since_us
    assert [[], [("::1", 5514)]] == [source.addresses() for source in plan.sources.values()]


@pytest.mark.slow
def test_sources_with_different_fields_each_store_their_equal_files(machine, collect, monkeypatch):
    monkeypatch.setattr("scripts.collector.copy_detection.ROTATION_S", 0)
    for name in ("web.log", "app.log"):
        machine.write("2020-01-01T00:00:00.001Z one\n2020-01-01T00:00:00.002Z two\n", name)
    collect(WEB + REST)
    assert 4 == len(machine.texts())


def test_the_budget_and_the_node_reach_the_files(tmp_path, monkeypatch):
    given = {}

    def note(*_, **options):
        given.update(options)
        return SimpleNamespace(since={}, streams={}, close=lambda: None)

    monkeypatch.setattr(opening_sources, "Tracker", note)
    monkeypatch.setattr(opening_sources, "Files", note)
    flags = {"kubernetes": True, "keep_deleted": "5kB", "field": ["collector.host=node-1"], "state": str(tmp_path)}
    with ExitStack() as stack:
        opening_sources.open_inputs(plan_of(flags), state := MemoryState(), Reports(state), stack)
    assert 5_000 == given["deleted_bytes"]
    assert "node-1" == given["node"]


def test_a_file_in_another_encoding_is_refused(tmp_path):
    (tmp_path / "s.toml").write_bytes("# Grüße".encode("latin-1"))
    with pytest.raises(ValueError, match="UTF-8"):
        plan_of({"sources": str(tmp_path / "s.toml")})


def test_a_file_may_have_only_defaults_and_fields_as_on_the_command_line(tmp_path):
    (tmp_path / "s.toml").write_text('field = ["env=prod"]')
    [source] = plan_of({"sources": str(tmp_path / "s.toml"), "patterns": ["/a"]}).sources.values()
    assert ["env=prod"] == source.field


def test_sources_may_read_different_journals_and_files_in_a_folder_that_looks_like_a_pattern(tmp_path, monkeypatch):
    monkeypatch.setattr("shutil.which", lambda name: name)
    (folder := tmp_path / "[1]").mkdir()
    (folder / "a.log").touch()
    (folder / "s.toml").write_text(
        '[[source]]\njournal = true\npatterns = ["a.log", "*.txt"]\n[[source]]\njournal_dir = "j"'
    )
    first, second = plan_of({"sources": str(folder / "s.toml")}).sources.values()
    assert [f"{tmp_path}/[[]1]/a.log", f"{tmp_path}/[[]1]/*.txt"] == first.file_patterns()
    assert f"{folder}/j" == second.journal_folder()
