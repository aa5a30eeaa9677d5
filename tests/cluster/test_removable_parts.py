"""Each adapter, MCP and Iceberg can be deleted: its folder, its tests and its line of wiring, and nothing else."""

import shutil
import subprocess
import sys
import time
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from scripts.launcher.background_processes import ROOT
from tests.cluster.test_rollback import Host
from tests.support.processes import LONGEST_RUN_S
from tests.support.receiver import Receiver
from tests.support.sentry import crash

# What is deleted for each part. The first path is its code.
PARTS = {
    "sentry": (
        *("facade/sentry", "tests/unit/facade/sentry", "tests/cluster/sentry"),
        *("tests/interface/sentry", "tests/interface/page/sentry"),
    ),
    "loki": ("facade/loki", "tests/unit/facade/loki", "tests/cluster/loki", "tests/interface/loki"),
    "otlp": ("facade/otlp", "tests/unit/facade/otlp", "tests/interface/otel"),
    "elasticsearch": ("facade/elasticsearch", "tests/unit/facade/elasticsearch"),
    "mcp": ("scripts/mcp_server", "tests/unit/scripts/mcp_server", "tests/interface/commands/mcp_server"),
    "iceberg": (
        *("scripts/iceberg", "tests/unit/scripts/iceberg", "tests/cluster/iceberg"),
        *("tests/support/lake.py", "tests/bench/iceberg.py"),
    ),
}
SOURCES = ("common", "facade", "nodes", "registry", "scripts", "tests", "docs", ".ci")
CRASH = "@error(type) = KeyError"
WALK = "tests/cluster/interface/test_walk.py::test_the_walk_through_prints_what_the_page_shows[default]"


def writes(dsn):
    """For each adapter: the path and the body of a request that stores one record, and a query that finds it."""
    pushed = {"stream": {"app": "shop"}, "values": [[str(time.time_ns()), '{"msg":"paid","order":7}']]}
    exported = {"scopeLogs": [{"logRecords": [{"body": {"stringValue": "exported"}, "severityText": "WARN"}]}]}
    return {
        "sentry": (f"/api{dsn.path}/store/?sentry_key={dsn.username}", crash()[1], CRASH),
        "loki": ("/loki/api/v1/push", {"streams": [pushed]}, "app=shop order=7"),
        "otlp": ("/v1/logs", {"resourceLogs": [exported]}, "exported level=warn"),
        "elasticsearch": ("/elastic/audit-log/_doc", {"message": "indexed"}, "indexed _index=audit-log"),
    }


def found(host, query):
    return host.call("GET", "/v1/messages", q=query)["messages"]


def page_of_error(host):
    (event,) = found(host, CRASH)
    return host.call("GET", "/v1/error", at=event["id"])["occurrence"]


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """A stopped host, in which the whole product has stored a record through each adapter."""
    with Receiver() as receiver:
        host = Host(tmp_path_factory.mktemp("host"), receiver)
        try:
            host.start(ROOT, "whole")
            with host.client() as client:
                dsn = urlsplit(client.add_dsn("shop")["dsn"])
            requests = writes(dsn)
            for path, body, _ in requests.values():
                host.call("POST", path, body)
            records = {query: found(host, query) for _, _, query in requests.values()}
            assert [1] * len(requests) == list(map(len, records.values()))
            page = page_of_error(host)
            assert 0 == host.running.stop()
            yield SimpleNamespace(host=host, key=dsn.username, requests=requests, records=records, page=page)
        finally:
            host.running.kill()


def copy_without(part, folder):
    """Copy the checkout with its bytecode, and delete a part."""
    for name in SOURCES:
        shutil.copytree(ROOT / name, folder / name, symlinks=True, ignore=shutil.ignore_patterns("node_modules"))
    for path in filter(lambda path: path.is_file() and path.name != ".git", ROOT.iterdir()):
        shutil.copy2(path, folder)
    for name in (".venv", ".git", "build"):
        (folder / name).symlink_to(ROOT / name)

    for path in (folder / name for name in PARTS[part]):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    wiring = folder / "facade/feature_wiring.py"
    wiring.write_text(wiring.read_text().replace(f'    _adapter("{part}"),\n', ""))


def run_tests(checkout, *arguments):
    """Run pytest in a checkout, and return its output. It must succeed."""
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *arguments]
    ended = subprocess.run(
        command, cwd=checkout, capture_output=True, text=True, timeout=4 * LONGEST_RUN_S, check=False
    )
    assert 0 == ended.returncode, ended.stdout[-4_000:] + ended.stderr[-4_000:]
    return ended.stdout


@pytest.mark.needs("curl", "java")
@pytest.mark.parametrize("part", PARTS)
def test_the_product_works_without_a_part(stored, tmp_path, part):
    """The host starts and finds all records, the other tests can be collected, and the walk passes."""
    checkout, host = tmp_path / "checkout", stored.host
    copy_without(part, checkout)

    host.start(checkout, part)
    try:
        assert stored.records == {query: found(host, query) for query in stored.records}
        assert stored.page == page_of_error(host)
        assert 401 == host.request("GET", "/v1/messages", token=stored.key).status, "a DSN key is never a token"
        for adapter, (path, _, _) in stored.requests.items():
            is_routed = host.request("OPTIONS", path).status != 404
            assert is_routed == (adapter != part), adapter
    finally:
        assert 0 == host.running.stop()

    run_tests(checkout, "--collect-only", "tests")
    assert "1 passed" in run_tests(checkout, f"--basetemp={tmp_path / 'walk'}", WALK)
