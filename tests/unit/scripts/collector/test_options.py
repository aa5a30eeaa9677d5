"""Wrong usage ends both command lines with code 2 and an example."""

from types import SimpleNamespace
from urllib.parse import parse_qs

import pytest
from click.testing import CliRunner

from scripts.collector.options import Settings
from scripts.command_line import program
from scripts.launcher.background_processes import ROOT
from scripts.light_cli.program import main


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        ([], "--journal"),
        (["."], "*.log"),
        (["--syslog", "514"], "127.0.0.1:5514"),
        (["--syslog", "[::1]:5514", "--once"], "never ends"),
        (["a.log", "--field", "env", "b.log"], "env=prod"),
        (["a.log", "--topic", ""], "empty"),
        (["a.log", "--drop", " "], "empty"),
        (["a.log", "--since", "yesterday"], "7d"),
        (["a.log", "--heartbeat", "60"], "1m"),
        (["a.log", "--keep-deleted", "5"], "5GB"),
        (["--sources", "absent.toml"], "cannot read"),
    ],
)
def test_wrong_usage(arguments, hint, capsys):
    with pytest.raises(SystemExit) as light:
        main(["collect", *arguments])
    full = CliRunner().invoke(program.main, ["collect", *arguments])

    assert 2 == light.value.code == full.exit_code
    assert hint in capsys.readouterr().err
    assert hint in full.output


def test_settings_have_the_order_and_the_refusals_of_release_0_4_0():
    assert [("127.0.0.1", 5514)] == Settings((), False, None, False, None, ["127.0.0.1:5514"]).addresses()
    with pytest.raises(ValueError, match="name what to collect"):
        Settings()


def test_durations_are_spelled_as_everywhere():
    """The client may not import `common`. To repair this, copy common/text/durations.py to scripts/client."""
    assert (ROOT / "common/text/durations.py").read_text() == (ROOT / "scripts/client/durations.py").read_text()
    assert 7_200 == Settings(["a.log"], since="2 hours").since_s()


@pytest.mark.parametrize(("text", "size"), [("0", 0), ("7B", 7), ("1.5kb", 1_500), ("2GiB", 2**31), ("5 M", 5 * 10**6)])
def test_a_size_is_decimal_or_binary(text, size):
    assert size == Settings(["a.log"], keep_deleted=text).deleted_bytes()


def test_the_state_is_in_the_given_folder_or_else_in_that_of_xdg(monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", "/xdg")
    assert "/xdg/threefold-collect" == str(Settings(["a.log"]).state_folder())
    assert "/given" == str(Settings(["a.log"], state="/given").state_folder())


def test_options_override_the_zone_and_the_name_of_the_machine(monkeypatch):
    monkeypatch.setenv("TZ", ":Asia/Tokyo")
    assert ["Asia/Tokyo"] == parse_qs(Settings(["a.log"]).query())["tz"]
    settings = Settings(["a.log"], tz="UTC", field=["collector.host=a=b"], drop=["x", "y"])
    assert {"tz": ["UTC"], "field.collector.host": ["a=b"], "drop": ["x", "y"]} == parse_qs(settings.source_query())


def test_an_existing_file_is_no_pattern_and_a_relative_exclusion_starts_here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a[1].log").touch()
    settings = Settings(["a[1].log", "b[1].log"], exclude=["x/y", "*/tmp/*", "debug.log"])
    assert [f"{tmp_path}/a[[]1].log", f"{tmp_path}/b[1].log"] == settings.file_patterns()
    assert [f"{tmp_path}/x/y", "*/tmp/*", "debug.log"] == settings.excluded()[:3]


@pytest.mark.parametrize(
    "values", [{"heartbeat": "999ms"}, {"syslog": ["a:0"]}, {"syslog": ["a:65536"]}, {"field": ["=a"]}]
)
def test_a_value_just_beyond_its_limit_is_refused(values):
    with pytest.raises(ValueError, match="such as"):
        Settings(["a.log"], **values)


def test_docker_and_kubernetes_have_their_usual_folders():
    assert ["/var/lib/docker/containers/*/*-json.log*"] == Settings(docker=True).file_patterns()
    assert ["/var/log/pods/*/*/*.log*"] == Settings(kubernetes=True).file_patterns()


def test_only_the_journal_needs_journalctl(monkeypatch):
    monkeypatch.setattr("shutil.which", lambda _name: None)
    assert Settings(["a.log"]).journal_folder() is None
    with pytest.raises(ValueError, match="journalctl"):
        Settings(journal=True)


def test_on_macos_the_collector_says_what_it_needs(monkeypatch, capsys):
    monkeypatch.setattr("scripts.collector.source_settings.sys", SimpleNamespace(platform="darwin"))
    test_wrong_usage([], "needs Linux", capsys)
