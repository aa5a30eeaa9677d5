"""Builds programs with planted bugs, triggers the bugs, and records the logs and the envelopes of Sentry's SDKs.

    python -m tests.grouping.record [--programs FOLDER] [--recordings FOLDER] [--build FOLDER] [NAME ...]

It needs root, `unshare`, `ip`, and the tools that the programs name. CI only replays the recordings.

To add a program, make a folder with its source and a `program.toml`:

    build = "npm install"           # optional; only this command can reach the network
    start = "node server.js"        # optional; it listens on 127.0.0.1:8000, and is started again after a crash

    [bugs.unknown-customer]         # the true label of all that is logged and sent while this bug is triggered
    request = "POST /orders?customer={}"    # or a shell command: run = 'node job.js "$INPUT"'
    inputs = ["Ann", "Mary Jane Watson", "bo@example.org", "4711", "O'Neill"]
    wait_s = 0.5                    # optional; a trigger is over after so long a silence

The commands run in /srv/shop, with SENTRY_DSN, SENTRY_RELEASE and SENTRY_ENVIRONMENT. Their stdout and stderr are the
log. The second release is the first with each empty line tripled, so leave empty lines between functions.
"""

import argparse
import gzip
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote

from tests.grouping import recording
from tests.grouping.recording import Trigger

PROGRAMS = Path(__file__).parent / "programs"
RELEASES = ("shop@1.4.0", "shop@1.5.0")
SHOP = "/srv/shop"
PORT, SENTRY_PORT = 8000, 9000  # Each program has its own network, so these are free.
LONGEST_S = 90  # for a start or a trigger
FIRST_OUTPUT_S = 10
SILENCE_S = 0.3
BETWEEN_BUGS_S = 1  # more silence, so that late output on a busy machine does not get the next bug's label
KEPT_ITEMS = {"event", "check_in"}  # Their records have ids, by which the replay finds their triggers.


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help="by default all programs")
    parser.add_argument("--programs", type=Path, default=PROGRAMS, metavar="FOLDER")
    parser.add_argument("--recordings", type=Path, default=recording.RECORDINGS, metavar="FOLDER")
    parser.add_argument("--build", type=Path, default=Path(tempfile.gettempdir(), "grouping"), metavar="FOLDER")
    parser.add_argument("--inside", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.inside:
        json.dump(trigger_all(*options.inside), sys.stdout)
        return
    for name in options.names or sorted(path.parent.name for path in options.programs.glob("*/program.toml")):
        triggers = []
        for release in RELEASES:
            triggers += record_release(options.programs / name, options.build.resolve() / name, release)
        recording.write(options.recordings, name, triggers)
        print_summary(name, triggers)


def record_release(source, folder, release):
    """Build a release in a folder, which keeps the libraries for the next time, and return its triggers."""
    shutil.copytree(source, folder, dirs_exist_ok=True, copy_function=shutil.copy)
    if release != RELEASES[0]:
        for path in source.rglob("*"):
            if path.is_file():
                (folder / path.relative_to(source)).write_bytes(path.read_bytes().replace(b"\n\n", b"\n\n\n\n"))
    if build := tomllib.loads((source / "program.toml").read_text()).get("build"):
        command = under_srv(folder, "sh", "-ec", f"cd {SHOP}; {build}")
        subprocess.run(command, env=os.environ | {"SENTRY_RELEASE": release}, check=True)
    namespaces = ("--net", "--uts", "--pid", "--kill-child", "--mount-proc")  # No process outlives the recording.
    isolate = ("unshare", *namespaces, "sh", "-ec", 'ip link set lo up; hostname web-1; exec "$@"', "sh")
    command = under_srv(folder, *isolate, sys.executable, "-m", __spec__.name, "--inside", source.name, release)
    return [Trigger(*values) for values in json.loads(subprocess.check_output(command))]


def under_srv(folder, *command):
    """A command line that runs a command in a mount namespace in which the folder is /srv/shop."""
    script = f'mount -t tmpfs srv /srv; mkdir {SHOP}; mount --bind "$0" {SHOP}; exec "$@"'
    return ["unshare", "--mount", "sh", "-ec", script, folder, *command]


def print_summary(name, triggers):
    """Print how many envelopes each trigger caused. If one has those of the previous, raise `wait_s`."""
    for bug in dict.fromkeys(trigger.bug for trigger in triggers):
        of_bug = [trigger for trigger in triggers if trigger.bug == bug]
        envelopes = " ".join(str(len(trigger.envelopes)) for trigger in of_bug)
        logged = sum(bool(trigger.log) for trigger in of_bug)
        sys.stdout.write(f"{name}/{bug}: {logged} of {len(of_bug)} logged; envelopes: {envelopes}\n")


def trigger_all(name, release):
    """Trigger the bugs of the program in /srv/shop, one after the other, and cut its output between them."""
    plan = tomllib.loads(Path(SHOP, "program.toml").read_text())
    triggers = []
    with closing(Program(plan.get("start"), release)) as program:
        for bug, settings in plan["bugs"].items():
            for value in settings["inputs"]:
                program.ensure_started()
                if "request" in settings:
                    program.request(*settings["request"].replace("{}", quote(value, safe="")).split())
                else:
                    program.spawn(settings["run"], INPUT=value).wait(LONGEST_S)
                program.wait_for_output()
                silence_s = settings.get("wait_s", SILENCE_S)
                if value == settings["inputs"][-1]:
                    silence_s += BETWEEN_BUGS_S
                log, envelopes = program.take_output(silence_s)
                if not log and not envelopes:
                    sys.exit(f"{name}/{bug}: nothing was logged or sent for the input {value!r}")
                triggers.append(Trigger(bug, release, anonymous(log), list(map(anonymous_envelope, envelopes))))
    return triggers


def anonymous(text):
    """Replace this machine's kernel, and its home folder, in which toolchains keep their libraries."""
    text = text.replace(os.uname().release, "6.1.0").replace(os.uname().version, "#1 SMP")
    return re.sub(rf"(?<![\w.-]){re.escape(str(Path.home()))}/", "/home/deploy/", text)


def anonymous_envelope(envelope):
    """Like `anonymous`, but also corrects the lengths of the items."""
    headers, *lines = anonymous(envelope).rstrip("\n").split("\n")
    for index in range(0, len(lines), 2):
        lines[index] = re.sub(r'("length": ?)\d+', rf"\g<1>{len(lines[index + 1].encode())}", lines[index])
    return "\n".join([headers, *lines]) + "\n"


class Program:
    """The processes of a program, their common log, and the server to which their SDK sends."""

    def __init__(self, start, release):
        self._start = start
        self._environ = {
            "PATH": os.environ["PATH"],
            "HOME": SHOP,
            "LANG": "C.UTF-8",
            "TZ": "UTC",
            "SENTRY_DSN": f"http://{'0' * 32}@127.0.0.1:{SENTRY_PORT}/1",
            "SENTRY_RELEASE": release,
            "SENTRY_ENVIRONMENT": "production",
        }
        self._log = Path(SHOP, "output.log")
        self._log.write_bytes(b"")
        self._server = None
        self._sentry = ThreadingHTTPServer(("127.0.0.1", SENTRY_PORT), EnvelopeHandler)
        self._sentry.envelopes = []
        self._taken = self._position()
        threading.Thread(target=self._sentry.serve_forever, daemon=True).start()

    def spawn(self, command, **environ):
        with self._log.open("ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            environ = self._environ | environ
            return subprocess.Popen(["sh", "-c", command], cwd=SHOP, env=environ, start_new_session=True, **streams)

    def ensure_started(self):
        """Start the server unless it runs. What it logs while it starts belongs to no bug."""
        if not self._start or (self._server and self._server.poll() is None):
            return
        self.close()
        self._server = self.spawn(self._start)
        deadline = time.monotonic() + LONGEST_S
        while self._server.poll() is None and time.monotonic() < deadline:
            with suppress(OSError), socket.create_connection(("127.0.0.1", PORT)):
                self.take_output(SILENCE_S)
                return
            time.sleep(0.05)
        sys.exit(f"`{self._start}` does not listen on port {PORT}:\n{self._log.read_text()[-3000:]}")

    def request(self, method, path):
        # A crash may break the connection.
        with suppress(ConnectionError, HTTPException), closing(HTTPConnection("127.0.0.1", PORT, LONGEST_S)) as http:
            http.request(method, path, headers={"Host": "shop.example.com"})
            http.getresponse().read()

    def wait_for_output(self):
        deadline = time.monotonic() + FIRST_OUTPUT_S
        while self._position() == self._taken and time.monotonic() < deadline:
            time.sleep(0.02)

    def take_output(self, silence_s):
        """Wait for a silence, and return the log and the envelopes since the previous call."""
        deadline = time.monotonic() + LONGEST_S
        position = None
        while position != self._position() and time.monotonic() < deadline:
            position = self._position()
            time.sleep(silence_s)
        (first_byte, first_envelope), (end_byte, end_envelope) = self._taken, position
        self._taken = position
        return self._log.read_bytes()[first_byte:end_byte].decode(), self._sentry.envelopes[first_envelope:end_envelope]

    def close(self):
        if self._server:
            with suppress(ProcessLookupError):
                os.killpg(self._server.pid, signal.SIGKILL)
            self._server.wait()

    def _position(self):
        return self._log.stat().st_size, len(self._sentry.envelopes)


class EnvelopeHandler(BaseHTTPRequestHandler):
    """Keeps the envelopes that can become records."""

    def do_POST(self):
        body = self._body()
        if self.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)
        _headers, items = recording.items_of(body.decode())
        if any(headers["type"] in KEPT_ITEMS for headers, _payload in items):
            self.server.envelopes.append(body.decode())
        self.send_response(200)
        self.send_header("Access-Control-Allow-Origin", "*")
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")

    def _body(self):
        if self.headers["Content-Length"]:
            return self.rfile.read(int(self.headers["Content-Length"]))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()
        return body

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    main()
