"""Tests of docs/examples: the commands, addresses and files in them fit the project, and tools accept what they can."""

import gzip
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from common import VERSION
from common.config import Facade
from common.runtime import memory_budget
from facade.__main__ import SHUTDOWN_GRACE_S
from facade.memory_limits import ServerMemory
from scripts.command_line.admin import keys
from scripts.launcher.background_processes import ROOT
from scripts.serve import command as serve
from tests.support.facade import MemorySystem
from tests.support.servers import respond, serving_http

FOLDER = ROOT / "docs" / "examples"
KUBERNETES = FOLDER / "kubernetes"
UNITS = sorted(FOLDER.glob("*.service"))
DOCKERFILE = (FOLDER / "Dockerfile").read_text()
SERVICES = yaml.safe_load((FOLDER / "compose.yaml").read_text())["services"]
del SERVICES["secrets"]  # It is not a host.
KUSTOMIZATION = yaml.safe_load((KUBERNETES / "kustomization.yaml").read_text())
OBJECTS = [one for name in KUSTOMIZATION["resources"] for one in yaml.safe_load_all((KUBERNETES / name).read_text())]
(WORKLOAD,) = (one for one in OBJECTS if "template" in one.get("spec", {}))
(CONTAINER,) = WORKLOAD["spec"]["template"]["spec"]["containers"]
EXPOSURE = 20  # tenths; the highest that systemd may rate a unit: 1.7 of 10 measured, 9.6 without any restriction


def options_of(command):
    """The options of a command line of `threefold serve`; tests/cluster/test_host_runbooks.py runs them."""
    return serve.main.make_context("serve", command[command.index("serve") + 1 :]).params


def test_the_chart_has_the_version_of_the_project():
    """It is the default tag of the image."""
    chart = yaml.safe_load((FOLDER / "chart" / "Chart.yaml").read_text())

    assert {VERSION} == {chart["version"], chart["appVersion"], KUSTOMIZATION["images"][0]["newTag"]}


def test_the_image_has_the_libraries_that_are_tested():
    """`make lock` writes both locks. The one without Java has every dependency of the project."""
    embedded, full = (
        set(re.findall(r"(?m)^([\w.-]+)==(\S+)", (ROOT / ".ci" / f"requirements{end}.txt").read_text()))
        for end in ("-embedded", "")
    )
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]

    assert embedded < full
    assert {re.match(r"[\w.-]+", text)[0] for text in dependencies} <= dict(embedded).keys()


def test_the_addresses_are_those_of_the_containers():
    """Compose gives each service an address; Kubernetes names a pod of a StatefulSet by its headless service."""
    given = [service["networks"]["threefold"]["ipv4_address"] for service in SERVICES.values()]
    compose = [options_of(service["command"]) for service in SERVICES.values()]
    domain = f"{WORKLOAD['spec']['serviceName']}.{KUSTOMIZATION['namespace']}.svc.cluster.local"
    pods = [f"{WORKLOAD['metadata']['name']}-{number}.{domain}" for number in range(WORKLOAD["spec"]["replicas"])]
    pod = options_of(CONTAINER["args"])

    assert [(host, ",".join(given)) for host in given] == [(one["host"], one["peers"]) for one in compose]
    assert f"$(POD_NAME).{domain}" == pod["host"]
    assert ",".join(pods) == pod["peers"]


def test_the_image_has_every_package_and_no_secret():
    """The context has what is copied and no more; keys and tokens are left out once more after these exceptions."""
    copied = {name for line in re.findall(r"^COPY (?!--)(.*) \S+$", DOCKERFILE, re.MULTILINE) for name in line.split()}
    lines = [line for line in (FOLDER / "Dockerfile.dockerignore").read_text().splitlines() if line[:1] != "#"]
    last_exception = max(index for index, line in enumerate(lines) if line.startswith("!"))

    assert "*" == lines[0]
    assert copied == {line[1:] for line in lines if line.startswith("!")}
    assert {path.parent.name for path in ROOT.glob("*/__init__.py")} - {"tests"} <= copied
    assert {"**/*.key", "**/cluster.secret", "**/tokens.toml"} <= set(lines[last_exception:])


@pytest.mark.slow
@pytest.mark.needs("kubectl")
def test_pods_find_the_secrets_that_the_documented_command_makes(tmp_path):
    """Kustomize puts them into a Secret, which is mounted where `--secrets` points."""
    folder = Path(shutil.copytree(KUBERNETES, tmp_path / "kubernetes", ignore=shutil.ignore_patterns("keys")))
    assert 0 == CliRunner().invoke(keys.main, ["init", str(folder / "keys")]).exit_code
    ended = subprocess.run(["kubectl", "kustomize", str(folder)], check=True, capture_output=True, timeout=60)
    made = {one["kind"]: one for one in yaml.safe_load_all(ended.stdout)}
    pod = made["StatefulSet"]["spec"]["template"]["spec"]
    (volume,) = (one for one in pod["volumes"] if one["name"] == "secrets")
    (mount,) = (one for one in CONTAINER["volumeMounts"] if one["name"] == volume["name"])

    assert {file.name for file in (folder / "keys").iterdir() if file.stem != "cluster-ca"} == made["Secret"][
        "data"
    ].keys()
    assert made["Secret"]["metadata"]["name"] == volume["secret"]["secretName"]
    assert options_of(CONTAINER["args"])["secrets"] == Path(mount["mountPath"])


@pytest.mark.slow
@pytest.mark.needs("logrotate")
def test_logs_are_rotated_while_they_are_written(tmp_path):
    """The example copies and empties each log; the process appends at its begin, and no line is lost or cut."""
    log, state = tmp_path / "node.log", tmp_path / "state"
    rules = (FOLDER / "threefold.logrotate").read_text()
    rules = re.sub(r"^/.+ \{$", f"{tmp_path}/*.log {{", rules, flags=re.MULTILINE).replace("su threefold threefold", "")
    (tmp_path / "rules").write_text(rules)
    with log.open("ab") as output:
        for number in range(3):
            output.write(f"line {number}\n".encode())
            output.flush()
            command = ["logrotate", "--force", "--state", str(state), str(tmp_path / "rules")]
            subprocess.run(command, check=True, capture_output=True, timeout=30)
        output.write(b"last\n")

    assert "last\n" == log.read_text()
    assert "line 2\n" == (tmp_path / "node.log.1").read_text()
    assert b"line 1\n" == gzip.decompress((tmp_path / "node.log.2.gz").read_bytes())


@pytest.mark.slow
@pytest.mark.needs("curl")
@pytest.mark.parametrize(
    ("statuses", "code", "requests"),
    [(["503 Busy", "200 OK"], 0, 2), (["401 Unauthorized"], 22, 1)],
    ids=["busy", "without a token"],
)
def test_curl_repeats_a_batch_only_if_that_can_help(statuses, code, requests):
    """With the same keys; a refusal stays one."""
    bodies = []

    def application(environ, start_response):
        bodies.append(environ["wsgi.input"].read())
        return respond(start_response, statuses[min(len(bodies), len(statuses)) - 1], b"{}")

    with serving_http(application) as server:
        environ = os.environ | {"FACADE_URL": f"http://{server.address}", "FACADE_TOKEN": ""}
        ended = subprocess.run(["sh", FOLDER / "curl.sh"], env=environ, check=False, capture_output=True, timeout=60)

    assert code == ended.returncode, ended.stderr
    assert requests == len(bodies), ended.stderr
    assert 1 == len({*bodies}), ended.stderr


def test_a_stop_has_the_time_that_it_needs():
    """A facade answers what it accepted, which takes as long as the deadline of a request and the time to send."""
    (stop_s,) = re.findall(r"^TimeoutStopSec=(\d+)$", (FOLDER / "threefold.service").read_text(), re.MULTILINE)

    assert float(stop_s) > Facade().deadline_s + SHUTDOWN_GRACE_S


@pytest.fixture
def runnable(tmp_path):
    """Copies of the units whose program is one of this machine."""
    for path in UNITS:
        text = re.sub(r"^ExecStart=\S+", f"ExecStart={sys.executable}", path.read_text(), flags=re.MULTILINE)
        (tmp_path / path.name).write_text(text)
    return [str(tmp_path / path.name) for path in UNITS]


def run(*command):
    """The exit code and the output of a command."""
    ended = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
    return ended.returncode, ended.stdout + ended.stderr


@pytest.mark.slow
@pytest.mark.needs("systemd-analyze")
def test_systemd_accepts_the_units(runnable):
    """It knows every key and every value."""
    assert (0, "") == run("systemd-analyze", "verify", "--man=no", *runnable)


@pytest.mark.slow
@pytest.mark.needs("systemd-analyze")
def test_the_exposure_of_each_unit_is_low(runnable):
    """As systemd rates it, of 100."""
    for path in runnable:
        code, output = run("systemd-analyze", "security", "--offline=yes", f"--threshold={EXPOSURE}", path)
        assert 0 == code, output


@pytest.mark.slow
@pytest.mark.needs("systemd-sysusers")
def test_the_account_can_be_made(tmp_path):
    """It is that of the units, has their folder as its home, and no shell."""
    (tmp_path / "etc").mkdir()
    code, output = run("systemd-sysusers", f"--root={tmp_path}", str(FOLDER / "threefold.sysusers"))
    assert 0 == code, output
    (account,) = (tmp_path / "etc" / "passwd").read_text().splitlines()

    assert "threefold" == account.split(":")[0]
    assert ["/var/lib/threefold", "/usr/sbin/nologin"] == account.split(":")[5:]


def test_the_entry_point_of_the_image_survives_the_line_ends_of_windows(tmp_path):
    """With a carriage return in its first line, the kernel would not find the interpreter."""
    original = (FOLDER / "image" / "threefold").read_bytes()
    (copy := tmp_path / ".venv/bin/threefold").parent.mkdir(parents=True)
    copy.write_bytes(original.replace(b"\n", b"\r\n"))
    for step in re.findall(r"&& (.* \.venv/bin/threefold)", DOCKERFILE):
        subprocess.run(["sh", "-c", step], cwd=tmp_path, check=True, timeout=60)

    assert original == copy.read_bytes()


@pytest.mark.slow
def test_the_smallest_host_stores_the_largest_batch_of_the_recipes_for_vector():
    """Vector would drop it after a 413."""
    recipe = re.search(r"(?s)## Vector.*?```yaml\n(.*?)```", (ROOT / "docs/use/shipping.md").read_text())[1]
    texts = (recipe, (FOLDER / "vector.yaml").read_text())
    batch, of_example = (yaml.safe_load(text)["sinks"]["threefold"]["batch"] for text in texts)
    event = {
        "file": "/var/log/app/a.log",
        "host": "web-1",
        "message": "x" * (batch["max_bytes"] // batch["max_events"]),
    }
    system = MemorySystem()
    system.client.memory = ServerMemory.of(memory_budget.MemoryShares.of(memory_budget.MIN_WORKING_BYTES).server)

    assert batch == of_example
    assert 200 == system.http().simulate_post("/v1/ingest", json=[event] * batch["max_events"]).status_code
