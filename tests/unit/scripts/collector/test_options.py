"""Wrong usage ends both command lines with code 2 and an example."""

import pytest
from click.testing import CliRunner

from scripts import cli
from scripts.client.__main__ import main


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
