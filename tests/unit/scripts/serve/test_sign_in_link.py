"""Which hosts let other accounts only send, and where their sign-in link is printed."""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from common import config
from common.security.tokens import LINK_DIGEST, digest_of, mask_printed
from scripts.launcher.background_processes import ROOT
from scripts.serve import sign_in_link


@pytest.mark.parametrize(
    ("tables", "is_insecure", "expected"),
    [
        ({}, False, True),
        ({}, True, False),
        ({"security": {"tokens": "tokens.toml"}}, False, False),
    ],
)
def test_a_host_without_tokens_is_for_its_owner_unless_it_is_insecure(tables, is_insecure, expected):
    assert expected == sign_in_link.is_for_owner_only(config.check(tables), is_insecure=is_insecure)


def test_the_facade_gets_only_the_hash_and_a_collected_link_is_masked(capsys):
    environ = sign_in_link.announce("http://127.0.0.1:5000/")

    printed = capsys.readouterr().out
    (secret,) = re.findall(r"http://127.0.0.1:5000/#FACADE_TOKEN=(\S+)", printed)
    assert {LINK_DIGEST: digest_of(secret)} == environ
    assert secret.encode() not in mask_printed(printed.encode())


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "has_link"), [(0o600, True), (0o644, False)])
def test_the_link_is_not_written_to_a_file_that_others_can_read(mode, has_link):
    script = "from scripts.serve.sign_in_link import announce; announce('http://localhost')"
    with tempfile.NamedTemporaryFile(dir="/tmp") as output:
        Path(output.name).chmod(mode)
        subprocess.run([sys.executable, "-c", script], stdout=output, cwd=ROOT, check=True)
        printed = Path(output.name).read_text()

    assert "Other accounts" in printed
    assert has_link == ("FACADE_TOKEN" in printed)
