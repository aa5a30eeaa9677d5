"""Runs the cases of a scenario on a new cluster of some version."""

import contextlib
import gzip
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from urllib.parse import quote

import urllib3
from click.testing import CliRunner

from common import config
from common.errors import FatalError
from scripts.command_line import program as cli
from scripts.command_line.commands.lazy_command_table import CLIENT_COMMANDS
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import write_config
from tests.replay.answers import masked, parsed
from tests.replay.scenario import FOLDER, RESTART, read_cases
from tests.support.clusters import up_until_killed
from tests.support.forking import ForkedCluster
from tests.support.receiver import Receiver
from tests.support.versions import checkout_of
from tests.support.waiting import eventually

TIMEOUT_S = 180  # of a request or a command; above the launcher's own limit
POLL_S = 0.2  # each request for the status queries every process
HEADERS = ("Content-Type", "Content-Encoding", "Idempotent-Replayed", "Link", "Location", "WWW-Authenticate")
ADMIN = {"Authorization": "Bearer admin"}  # a facade without tokens ignores it
_SETTINGS = ("THREEFOLD_", "FACADE_", "OTEL_")  # variables of the caller that would change the answers
_CLIENT_COMMANDS = set(CLIENT_COMMANDS)


def play(scenario, folder, checkout=ROOT, *, upgrades=False):
    """The masked answers by case name, of the release in `checkout`. Its data goes into `folder`.

    If it `upgrades`, today's code takes over the data at a restart.
    """
    shutil.copytree(FOLDER / scenario, folder, dirs_exist_ok=True)
    settings = (folder / "settings.toml").read_text() if (folder / "settings.toml").exists() else ""
    answers = {}
    with Receiver() as receiver, contextlib.ExitStack() as cluster:
        settings = settings.replace("${receiver}", receiver.url)
        write_config(folder / "config.toml", nodes=1, more=f'[storage]\nengine = "embedded"\n{settings}')
        player = Player(folder, receiver)
        cluster.enter_context(player.running(checkout))
        for case in read_cases(scenario):
            if case.line == RESTART:
                cluster.close()
                cluster.enter_context(player.running(ROOT if upgrades else checkout))
                answers[case.name] = {}
            else:
                answers[case.name] = player.answer(case)
    return answers


def release_checkout(commit, folder):
    """A release without its config.toml, so that a program that ignores THREEFOLD_CONFIG reaches no other cluster."""
    checkout = checkout_of(commit, folder)
    (checkout / "config.toml").unlink()
    return checkout


class Player:
    """A user of the cluster whose config.toml is in `folder`, and the owner of its webhook."""

    def __init__(self, folder, receiver):
        self._folder = folder
        self._receiver = receiver
        self._checkout = ROOT
        self._url = f"http://{config.load(folder / 'config.toml', {}).facade.address}"
        self._pool = urllib3.PoolManager(timeout=TIMEOUT_S, retries=False)
        self._unmasked = {}
        self._messages = {}
        self._seen_notifications = set()
        self._environ = {name: value for name, value in os.environ.items() if not name.startswith(_SETTINGS)} | {
            "FACADE_URL": self._url,
            "PYTHONUTF8": "1",
            "THREEFOLD_CONFIG": str(folder / "config.toml"),
            "XDG_STATE_HOME": str(folder / "state"),
            "no_proxy": "*",
        }

    @contextlib.contextmanager
    def running(self, checkout):
        """Run the cluster during the block. It and the commands use the programs of `checkout`."""
        self._checkout = checkout
        self._environ["PYTHONPATH"] = str(checkout)
        prefix = () if checkout == ROOT else ("env", f"--chdir={checkout}")
        cluster = ForkedCluster(self._folder / "config.toml", environ=self._environ, within=lambda _spec: prefix)
        with up_until_killed(cluster), self._pool:
            eventually(self._has_full_status, timeout_s=TIMEOUT_S, pause=lambda: time.sleep(POLL_S))
            yield
            if checkout != ROOT:
                cluster.down()  # as before an upgrade

    def answer(self, case):
        """The masked answer to a case. Unless it is a GET, that includes what it has stored and erased."""
        try:
            line, body = self._expanded(case.line), self._expanded(case.body)
        except LookupError as error:  # only the cases that depend on a changed answer fail
            return {"missing in an earlier answer": str(error)}
        if line.startswith("notifications "):
            _, rule, count = line.split()
            return masked(self._notifications(rule, int(count)))
        answer = self._request(case, line, body) if line[0].isupper() else self._command(case, line, body)
        self._unmasked[case.name] = answer
        return masked(answer if line.startswith("GET ") else answer | self._changes())

    def _notifications(self, rule, count):
        """The next bodies that the webhook gets from a rule, sorted by group. A repeated one counts once."""

        def unseen():
            by_id = {body["id"]: body for body in self._receiver.notifications if body["rule"] == rule}
            return [body for key, body in by_id.items() if key not in self._seen_notifications]

        eventually(lambda: len(unseen()) >= count, timeout_s=TIMEOUT_S)
        bodies = sorted(unseen()[:count], key=lambda body: json.dumps(body["group"]))
        self._seen_notifications.update(body["id"] for body in bodies)
        return {"notifications": [body | {"id": "<id>"} for body in bodies]}

    def _has_full_status(self):
        """True once the processes have registered, so that the status has the same properties in each run."""
        status = self._pool.request("GET", f"{self._url}/v1/cluster", headers=ADMIN).json()
        return all(status.get(name, True) for name in ("facades", "logging_nodes", "messages_nodes", "traffic"))

    def _expanded(self, text):
        """Replace each `${case.path}` by that part of an earlier answer."""

        def lookup(match):
            value = self._unmasked
            for step in match[1].split("."):
                value = value[int(step) if isinstance(value, list) else step]
            return str(value)

        return re.sub(r"\$\{([\w.-]+)\}", lookup, text)

    def _request(self, case, line, body):
        method, target = line.split(" ", 1)
        headers = ({"Content-Type": "application/json"} if body else {}) | case.headers
        content = gzip.compress(body.encode()) if headers.get("Content-Encoding") == "gzip" else body.encode()
        url = self._url + quote(target, safe="/?&=%:,")
        with self._pool.request(method, url, body=content or None, headers=headers, preload_content=False) as response:
            is_stream = response.headers.get("Content-Type", "").startswith("text/event-stream")
            text = _first_event(response) if is_stream else response.read().decode()
        if "ndjson" in response.headers.get("Content-Type", ""):
            text = re.sub(r"(?m)^\n", "", text)  # keep-alives
        kept = {name: response.headers[name] for name in HEADERS if name in response.headers}
        return {"status": response.status, **kept, **parsed(text, case.only)}

    def _command(self, case, line, stdin):
        """Today's client runs in this process, which is much cheaper, unless it reads a pipe."""
        _program, *arguments = shlex.split(line)
        command = next((word for word in arguments if word in cli.main.commands), "")
        if self._checkout == ROOT and not stdin and command in _CLIENT_COMMANDS:
            code, output = self._run_client(arguments)
        else:
            code, output = self._run_program(arguments, stdin)
        return {"exit": code, **parsed(output.replace(str(self._folder), "<folder>"), case.only)}

    def _run_client(self, arguments):
        with contextlib.chdir(self._folder):
            ended = CliRunner().invoke(cli.main, arguments, env=dict.fromkeys(os.environ) | self._environ)
        if not isinstance(ended.exception, FatalError | SystemExit | None):
            raise ended.exception
        return ended.exit_code, ended.stdout_bytes.decode()

    def _run_program(self, arguments, stdin):
        options = {"cwd": self._folder, "env": self._environ, "capture_output": True, "timeout": TIMEOUT_S}
        command = [sys.executable, "-m", "scripts.cli", *arguments]
        ended = subprocess.run(command, input=stdin.encode(), check=False, **options)
        sys.stderr.write(ended.stderr.decode())  # pytest shows it with a failure
        return ended.returncode, ended.stdout.decode()

    def _changes(self):
        """The messages that were stored, and the texts that were erased, since the last call."""
        headers = ADMIN | {"Accept": "application/x-ndjson"}
        response = self._pool.request("GET", f"{self._url}/v1/messages", headers=headers)
        assert response.status == 200, response.data
        lines = response.data.replace(bytes(self._folder), b"<folder>").splitlines()  # in the paths of collected files
        before, self._messages = self._messages, {}
        for message in map(json.loads, filter(None, lines)):
            self._messages[message["id"]] = {name: message[name] for name in message if name not in ("id", "node")}
        return {
            "stored": [message for key, message in self._messages.items() if key not in before],
            "erased": [message["msg"] for key, message in before.items() if key not in self._messages],
        }


def _first_event(response):
    """The lines of the first event that has data."""
    received = b""
    for chunk in response.read_chunked():
        received += chunk
        if event := re.search(rb"(?m)^(?:\w+: .*\n)*data: .*\n(?=\n)", received):
            return event[0].decode()
        if len(re.findall(rb"(?m)^:", received)) > 3:  # only keep-alives arrive, each after 10 s
            break
    return ""
