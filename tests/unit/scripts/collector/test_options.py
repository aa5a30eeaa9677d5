"""Wrong usage ends both command lines with code 2 and an example."""

import pytest
from click.testing import CliRunner

from scripts import cli
from scripts.client.__main__ import main
from scripts.client.collector.options import Settings
from scripts.launcher.processes import ROOT


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        ([], "--journal"),
        (["."], "*.log"),
        (["--syslog", "514"], "127.0.0.1:5514"),
        (["--syslog", "[::1]:5514", "--once"], "no end"),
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
    full = CliRunner().invoke(cli.main, ["collect", *arguments])

    assert 2 == light.value.code == full.exit_code
    assert hint in capsys.readouterr().err
    assert hint in full.output


def test_settings_have_the_order_and_the_refusals_of_release_0_4_0():
    assert [("127.0.0.1", 5514)] == Settings((), False, None, False, None, ["127.0.0.1:5514"]).addresses()
    with pytest.raises(ValueError, match="name what to collect"):
        Settings()


def test_durations_are_spelled_as_everywhere():
    """The client may not import `common`. To repair this, copy common/durations.py to scripts/client."""
    assert (ROOT / "common/durations.py").read_text() == (ROOT / "scripts/client/durations.py").read_text()
    assert 7_200 == Settings(["a.log"], since="2 hours").since_s()
