"""The manual's snippets deliver logs with OpenTelemetry's real SDKs, and our answers to the other signals do no harm.

`.ci/otel` builds the programs. Each logs one warning inside a span, has a metric, and runs until its input is closed.
"""

import os
import shlex
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
import urllib3

from common.error_tracking.error_line_definition import ERRORS
from common.security.tokens import Scope, Token, digest_of
from scripts.client import Client
from scripts.command_line.admin import tokens
from scripts.installer.host.default_alert_rules import RULES
from scripts.launcher.background_processes import ROOT
from tests.support import commands, manual
from tests.support.host import running_host
from tests.support.receiver import Receiver
from tests.support.servers import facade_on
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("otel/app.jar", "node", "java", "django")  # django stands for the extra `test`

PAGE = "docs/use/opentelemetry.md"
TITLE = "# Send logs with OpenTelemetry"
LOGGED = "order 4711 is late"
LONGEST_S = 300  # The Java agent starts slowly on a busy machine.
BUILT = ROOT / "build" / "otel"
TOKENS = [Token(scope.value, (scope,), digest_of(scope.value)) for scope in (Scope.ADMIN, Scope.WRITE)]
ENVIRON = {
    "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    # Spans and logs are exported while the program runs, and metrics when it ends.
    "OTEL_BSP_SCHEDULE_DELAY": "200",
    "OTEL_BLRP_SCHEDULE_DELAY": "200",
    "OTEL_INSTRUMENTATION_METHODS_INCLUDE": "App[checkout]",  # The Java agent makes a span of this method.
    "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",  # saves CPU time
}


@pytest.fixture(scope="module")
def receiver():
    with Receiver() as receiver:
        yield receiver


@pytest.fixture(scope="module")
def url(tmp_path_factory, receiver):
    """A facade that requires tokens, on a host with the rule for errors that `threefold setup` adds."""
    folder = tmp_path_factory.mktemp("otel")
    tokens.write(folder / "tokens.toml", TOKENS)
    config = f'[notify.ops]\nkind = "webhook"\nurl = "{receiver.url}"\n'
    with running_host(folder, config) as host:
        added = commands.run(host, "alerts", "add", "errors", *shlex.split(RULES["new-errors"]), "--notify", "ops")
        assert 0 == added.returncode, added.stderr
        with facade_on("built-in", host.path, THREEFOLD_SECURITY__TOKENS=str(folder / "tokens.toml")) as (address, _):
            with Client(f"http://{address}", "admin") as client:
                eventually(client.is_ready)
            yield f"http://{address}"


@pytest.fixture
def client(url):
    with Client(url, "admin") as client:
        yield client


def snippet(heading):
    """The first shell commands below a heading of the manual, without those that install packages."""
    lines = manual.blocks(PAGE, heading, "sh")[0].splitlines()
    return "\n".join(line for line in lines if not line.startswith(("pip install", "npm install")))


@contextmanager
def launched(language, url, service, output, more_settings=""):
    """Run a language's program as the manual says. It writes to the file `output`, and ends after the `with` block."""
    settings = snippet(TITLE)
    assert "=http://localhost:5000\n" in settings
    settings = settings.replace("http://localhost:5000", url).replace("TOKEN", "write").replace("=shop", f"={service}")
    launcher = "./app" if language == "Go" else snippet(f"## {language}")
    *exports, command = launcher.splitlines()
    script = "\n".join([settings, more_settings, *exports, f"exec {command}"])
    with (
        output.open("wb") as file,
        subprocess.Popen(
            ["bash", "-ec", script], cwd=BUILT, env=ENVIRON, stdin=subprocess.PIPE, stdout=file, stderr=file
        ) as process,
    ):
        try:
            yield
            process.stdin.close()
            assert 0 == process.wait(LONGEST_S), output.read_text()
        finally:
            process.kill()


def declined_kinds(client, service):
    return {items.kind for items in client.sources().declined if items.service == service}


def logged(client, service):
    """The messages with the program's own warning that have arrived through OTLP."""
    return list(client.find({"q": f'resource.service.name={service} "{LOGGED}"'}))


@pytest.mark.parametrize("language", ["Python", "Node.js", "Go", "Java"])
def test_logs_arrive_and_declining_the_rest_causes_no_error_and_no_alert(url, client, receiver, tmp_path, language):
    service = f"shop-{language.lower()}"
    output = tmp_path / "output"
    with launched(language, url, service, output):
        eventually(lambda: logged(client, service), timeout_s=LONGEST_S, explain=output.read_text)
        eventually(lambda: "span" in declined_kinds(client, service), explain=output.read_text)

    assert {"span", "metric point"} == declined_kinds(client, service)
    (message,) = logged(client, service)
    assert LOGGED == message["msg"]
    assert 32 == len(message["fields"]["trace_id"])
    assert [message] == list(client.find({"q": f"@service={service} level=warn late"}))

    # A collector may also bring what the SDK has printed.
    headers = {"Authorization": "Bearer write"}
    body = output.read_bytes() + b"\nthe end\n"
    assert 200 == urllib3.request("POST", f"{url}/v1/ingest?field.service={service}", body=body, headers=headers).status
    errors = client.find_patterns({"q": f"@service={service} ({ERRORS})", "by": "kind"})
    assert [] == errors["patterns"]

    # When a later error has been notified, the rule has seen all that came before it.
    client.send("disk full", service=f"later-{service}", level="error")
    eventually(lambda: any(f"later-{service}" in str(sent) for sent in receiver.notifications))
    notified = {sent["group"]["@service"] for request in receiver.requests for sent in request.notifications}
    assert service not in notified


@pytest.mark.parametrize("language", ["Python", "Node.js", "Go"])  # The Java agent takes 10 s of CPU time to start.
def test_the_variables_turn_the_other_signals_off(url, client, tmp_path, language):
    service = f"quiet-{language.lower()}"
    output = tmp_path / "output"
    with launched(language, url, service, output, snippet("## Traces and metrics")):
        eventually(lambda: logged(client, service), timeout_s=LONGEST_S, explain=output.read_text)

    assert set() == declined_kinds(client, service)


def test_the_go_program_contains_the_manuals_code():
    (shown,) = manual.blocks(PAGE, "## Go", "go")
    imports, _, function = shown.partition("\n)\n")
    program = (Path(__file__).parent / "programs" / "app.go").read_text()

    assert function in program
    assert set(imports.splitlines()) <= set(program.splitlines())
