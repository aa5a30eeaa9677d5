"""Tests of the commands for keys and tokens in docs/hardening.md."""

import re

import pytest

from common.config import load
from common.keyring import OPERATOR, Keyring
from facade.auth.tokens import Tokens
from scripts.launcher.ports import write_config
from scripts.launcher.processes import ROOT
from tests.support.processes import run_program


@pytest.mark.slow
def test_the_documented_commands_for_keys_and_tokens_work(tmp_path):
    """The commands run, and the documented lines of config.toml find the files that they make."""
    config = tmp_path / "config.toml"
    text = (ROOT / "docs" / "hardening.md").read_text()
    write_config(config, more="[security]\n" + "\n".join(re.findall(r'`((?:keys|tokens) = "\w+(?:\.toml)?")`', text)))
    commands = re.findall(r"^threefold ((?:keys|tokens) [^#\n]*)", text, re.MULTILINE)
    for line in commands:
        ended = run_program("scripts.cli", *line.split(), "--config", str(config))
        assert 0 == ended.returncode, f"{line}\n{ended.stdout}{ended.stderr}"

    settings = load(config)
    assert 6 == len(commands)
    assert Keyring(config.parent / settings.security.keys, OPERATOR).has_key_of(settings.facade.address)
    assert Tokens(config.parent / settings.security.tokens).find("not a token") is None
