"""Tests of the OpenAPI document against a running facade."""

import re
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
import urllib3

from facade.openapi import OPERATIONS
from scripts.launcher.background_processes import ROOT
from tests.support.host import running_host
from tests.support.receiver import Receiver

EXAMPLES = 2  # random ones of each operation, beside about 4,000 cases at the borders of the schemas
HOOKS = ROOT / "tests" / "fuzz" / "schemathesis"


@pytest.fixture
def own_host(tmp_path):
    """A host with the destination and the drop that the hooks need, and a topic, so that `topic` counts."""
    with Receiver() as receiver:
        more = f'drop = ["filler"]\n[topics.audit]\n[notify.ops]\nkind = "webhook"\nurl = "{receiver.url}"\n'
        with running_host(tmp_path, more) as running:
            yield running


def test_the_examples_of_bodies_are_accepted(own_host):
    """They are sent in the order of the document, where a rule is made before it is muted."""
    address = f"http://{own_host.settings.facade.address}"
    failure = {"msg": "failed", "fields": {"service": "shop", "method": "POST", "path": "/cart/7", "status": 500}}
    urllib3.request("POST", f"{address}/v1/messages", json=failure, timeout=60)  # A note needs its error.
    answers = {}
    for path, operations in urllib3.request("GET", f"{address}/openapi.json", timeout=60).json()["paths"].items():
        for method, operation in operations.items():
            match operation:
                case {"requestBody": {"content": {"application/json": {"example": example}}}}:
                    target = address + re.sub(r"\{\w+\}", "errors", path)
                    response = urllib3.request(method, target, json=example, timeout=60)
                    assert response.status in (200, 201), (path, response.data)
                    answers[path] = response.json()

    assert {"/v1/messages", "/v1/table", "/v1/searches/{search_name}", "/v1/alerts/{name}"} <= answers.keys()
    assert "preview" == answers["/v1/erasures"]["kind"]  # Trying it out erases nothing.


@pytest.mark.needs("schemathesis")
def test_a_running_facade_answers_as_the_document_says(own_host, tmp_path):
    """All responses to the requests that schemathesis generates, valid and invalid ones, are as documented."""
    found = schemathesis_report(own_host.settings.facade.address, tmp_path / "report.json", EXAMPLES)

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
