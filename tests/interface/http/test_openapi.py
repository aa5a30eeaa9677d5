"""Tests of the OpenAPI document against a running facade."""

import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from facade.api.openapi import OPERATIONS
from scripts.launcher.processes import ROOT
from tests.support.host import running_host
from tests.support.receiver import Receiver

EXAMPLES = 4  # random ones of each operation, beside about 1,500 cases at the borders of the schemas
HOOKS = ROOT / "tests" / "fuzz" / "schemathesis"


@pytest.fixture(scope="module")
def module_host(tmp_path_factory):
    """A host with the destination and the drop that the hooks need, and a topic, so that `topic` counts."""
    with Receiver() as receiver:
        more = f'drop = ["filler"]\n[topics.audit]\n[notify.ops]\nkind = "webhook"\nurl = "{receiver.url}"\n'
        with running_host(tmp_path_factory.mktemp("module"), more) as running:
            yield running


def test_a_running_facade_answers_as_the_document_says(module_host, tmp_path):
    """All responses to the requests that schemathesis generates, valid and invalid ones, are as documented."""
    found = schemathesis_report(module_host.settings.facade.address, tmp_path / "report.json", EXAMPLES)

    assert found["complete"]
    operations = sum(map(len, OPERATIONS.values())) - 1  # it leaves out the description itself
    assert {operations} == {found["operations"][name] for name in ("total", "selected", "tested")}
    assert found["test_cases"]["generated"] > 1_000
    assert [] == found["failures"]


def schemathesis_report(address, report, examples):
    """What schemathesis reports about a facade."""
    command = [str(Path(sys.executable).with_name("schemathesis")), "--config-file", str(HOOKS / "schemathesis.toml")]
    run = subprocess.run(
        [
            *(*command, "run", f"http://{address}/openapi.json", "--no-color"),
            *("-n", str(examples), "--report", "json", "--report-json-path", str(report)),
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert report.exists(), run.stdout + run.stderr
    assert 0 == run.returncode, "\n".join(line[:300] for line in run.stdout.splitlines())
    return msgspec.json.decode(report.read_bytes())
