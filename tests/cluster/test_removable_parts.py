"""Each adapter, MCP and Iceberg can be deleted: its folder, its tests and its line of wiring, and nothing else."""

import re
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from facade.feature_wiring import ADAPTERS
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import write_config
from tests.support.cluster.release_host import Host
from tests.support.processes import LONGEST_RUN_S
from tests.support.receiver import Receiver
from tests.support.sentry import crash

# What is deleted for each part. The first path is its code.
PARTS = {
    "sentry": (
        *("facade/sentry", "tests/unit/facade/sentry", "tests/cluster/sentry"),
        *("tests/interface/sentry", "tests/interface/page/sentry"),
    ),
    "loki": (
        *("facade/loki", "tests/unit/facade/loki", "tests/cluster/loki", "tests/interface/loki"),
        "tests/support/logql_questions.py",
    ),
    "otlp": ("facade/otlp", "tests/unit/facade/otlp", "tests/interface/otel"),
    "elasticsearch": ("facade/elasticsearch", "tests/unit/facade/elasticsearch"),
    "mcp": (
        *("scripts/mcp_server", "tests/unit/scripts/mcp_server", "tests/interface/commands/mcp_server"),
        # These compare MCP's answers with those of the other interfaces.
        *("tests/unit/facade/query/test_one_grammar.py", "tests/unit/scripts/command_line/test_same_rows.py"),
        "tests/interface/page/test_same_errors.py",
    ),
    "iceberg": (
        *("scripts/iceberg", "tests/unit/scripts/iceberg", "tests/cluster/iceberg"),
        *("tests/support/lake.py", "tests/bench/iceberg.py"),
    ),
}
SOURCES = ("common", "facade", "nodes", "registry", "scripts", "tests", "docs", ".ci")
CRASH = "@error(type) = KeyError"
SCRIPT_PARTS = ("mcp", "iceberg")  # The others are adapters.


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
def checkout(tmp_path_factory):
    """A copy of the checkout. All parts share it, because compiling the code takes longer than running it."""
    folder = tmp_path_factory.mktemp("checkout")
    for name in SOURCES:
        shutil.copytree(ROOT / name, folder / name, symlinks=True, ignore=shutil.ignore_patterns("node_modules"))
    for path in filter(lambda path: path.is_file() and path.name != ".git", ROOT.iterdir()):
        shutil.copy2(path, folder)
    for name in (".venv", ".git", "build"):
        (folder / name).symlink_to(ROOT / name)
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
        yield folder


@pytest.fixture(scope="module")
def stored(checkout, tmp_path_factory):
    """A stopped host, in which the whole product has stored a record through each adapter."""
    with Receiver() as receiver:
        host = Host(tmp_path_factory.mktemp("host"), receiver)
        try:
            host.start(checkout, "whole")
            with host.client() as client:
                dsn = urlsplit(client.add_dsn("shop")["dsn"])
            requests = writes(dsn)
            assert len(ADAPTERS) == len(requests.keys() & PARTS), "each adapter must be in PARTS and in `writes`"
            for path, body, _ in requests.values():
                host.call("POST", path, body)
            records = {query: found(host, query) for _, _, query in requests.values()}
            assert [1] * len(requests) == list(map(len, records.values()))
            page = page_of_error(host)
            assert 0 == host.running.stop()
            yield SimpleNamespace(host=host, key=dsn.username, requests=requests, records=records, page=page)
        finally:
            host.running.kill()


@contextmanager
def deleted(parts, checkout, aside):
    """Remove parts from the checkout, and put them back afterwards. They wait in the folder `aside`."""
    wiring = checkout / "facade/feature_wiring.py"
    whole = wiring.read_text()
    paths = [checkout / name for part in parts for name in PARTS[part]]
    try:
        wiring.write_text(re.sub(rf'    _adapter\("({"|".join(parts)})"\),\n', "", whole))
        for number, path in enumerate(paths):
            path.rename(aside / f"deleted-{number}")
        yield
    finally:
        for number, path in enumerate(paths):
            if not path.exists():
                (aside / f"deleted-{number}").rename(path)
        wiring.write_text(whole)


@pytest.fixture
def part(request, checkout, tmp_path):
    """The name of an adapter, which is missing from the checkout during the test. So are MCP and Iceberg."""
    with deleted([request.param, *SCRIPT_PARTS], checkout, tmp_path):
        yield request.param


def run_in(checkout, *command):
    """Run a command in a checkout, and return its output. It must succeed."""
    ended = subprocess.run(
        command, cwd=checkout, capture_output=True, text=True, timeout=4 * LONGEST_RUN_S, check=False
    )
    assert 0 == ended.returncode, ended.stdout[-4_000:] + ended.stderr[-4_000:]
    return ended.stdout


@pytest.mark.parametrize("part", [name for name in PARTS if name not in SCRIPT_PARTS], indirect=True)
def test_the_product_works_without_a_part(checkout, stored, part):
    """The host starts, and finds all records."""
    host = stored.host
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


def test_the_launcher_and_the_commands_work_without_the_parts(checkout, tmp_path):
    """What works without all parts needs none of them, so one run is enough."""
    write_config(config := tmp_path / "config.toml", nodes=1, more='[storage]\nengine = "embedded"\n')
    run = partial(run_in, checkout, "env", f"THREEFOLD_CONFIG={config}")
    with deleted(list(PARTS), checkout, tmp_path):
        try:
            run("scripts/launch.sh", "--server", "waitress")
            run("scripts/threefold", "send", "fan broken")
            assert "fan broken" in run("scripts/threefold", "read", "--contains", "FAN")
            assert "fan broken" in run("scripts/threefold", "cluster", "received")
            run("sh", "-c", "scripts/threefold status || [ $? = 3 ]")  # 3: not safe
        finally:
            run("scripts/kill.sh", "-y")


def test_the_other_tests_can_be_collected_without_the_parts(checkout, tmp_path):
    """They also import the modules that the commands above do not need, such as those for Hazelcast."""
    with deleted(list(PARTS), checkout, tmp_path):
        collect = ("-m", "pytest", "-qq", "-p", "no:cacheprovider", "--collect-only", "tests")
        assert "tests/cluster/test_removable_parts.py" in run_in(checkout, sys.executable, *collect)


@pytest.mark.parametrize("name", PARTS)
def test_the_tests_of_other_parts_do_not_import_a_part(name):
    """The test above deletes these tests too, so it cannot notice that."""
    modules = "|".join(path.removesuffix(".py").replace("/", r"(?:\.| import .*\b)") for path in PARTS[name])
    others = [ROOT / path for other in PARTS.keys() - {name} for path in PARTS[other]]
    files = [file for path in others for file in ([path] if path.is_file() else path.rglob("*.py"))]

    assert files
    assert [] == [file for file in files if re.search(rf"^\s*(?:from|import) (?:{modules})\b", file.read_text(), re.M)]
