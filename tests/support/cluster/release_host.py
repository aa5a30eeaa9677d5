"""One host with a token, which can be started from the checkout of any release."""

import json
import os
import subprocess
import sys
from contextlib import closing
from sqlite3 import connect

import urllib3

from scripts.client import Client
from tests.support.commands import threefold
from tests.support.forking import templates
from tests.support.history import WAIT_S
from tests.support.served import Foreground, free_serve_address, wait_until_in_sync

CONFIG = """
[storage]
engine = "embedded"
segment_records = 500
[facade]
deadline_s = 60
[topics.audit]
[notify.ops]
kind = "webhook"
url = "{url}"
"""


class Host:
    """`threefold serve` with keys and tokens, from any checkout, on one data folder."""

    def __init__(self, folder, receiver):
        self.folder, self.receiver, self.running = folder, receiver, None
        self.address, self.data = free_serve_address(), folder / "data"
        (folder / "config.toml").write_text(CONFIG.format(url=receiver.url))
        self._environ = {"THREEFOLD_CONFIG": str(folder / "config.toml"), "XDG_STATE_HOME": str(folder / "state")}
        self.token = self.run("keys", "init", folder / "secrets").strip()

    def start(self, checkout, label):
        options = "--host", self.address, "--data", self.data, "--secrets", self.folder / "secrets"
        command = [*templates.python_m_in(checkout), "scripts.cli", "serve", *options]
        self.running = Foreground(command, self.folder / f"{label}.log", cwd=checkout, env=os.environ | self._environ)
        self.running.wait_for("ready")
        wait_until_in_sync(self.address, token=self.token)

    def run(self, *arguments):
        ended = threefold(*arguments, **self._environ)
        assert 0 == ended.returncode, ended.stderr
        return ended.stdout

    def run_python(self, checkout, *arguments):
        """Run Python with the code of a checkout, and return its output."""
        command = [sys.executable, *arguments]
        return subprocess.check_output(command, cwd=checkout, env=os.environ | self._environ, text=True)

    def journal(self):
        return closing(connect(next(self.data.glob("journal-*.sqlite"))))

    def journal_lines_with(self, text):
        """Count the rows of the journal that contain a text."""
        with self.journal() as journal:
            return sum(text in line for line in journal.iterdump())

    def client(self):
        return Client(f"http://{self.address}", self.token)

    def request(self, method, path, document=None, *, token="", **query):
        headers = {"Authorization": f"Bearer {token or self.token}"}
        url = f"http://{self.address}{path}"
        return urllib3.request(method, url, json=document, fields=query or None, headers=headers, timeout=WAIT_S)

    def post(self, path, body):
        """The document of a POST of JSON in bytes, which must succeed."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        response = urllib3.request("POST", f"http://{self.address}{path}", body=body, headers=headers, timeout=WAIT_S)
        assert response.status < 300, response.data
        return response.json()

    def call(self, method, path, document=None, **query):
        """The document of a request that must succeed."""
        response = self.request(method, path, document, **query)
        assert response.status < 300, response.data
        return json.loads(response.data or "{}")

    def notifications(self, rule):
        """Those of a rule, without repeated ones."""
        sent = (notification for request in self.receiver.requests[:] for notification in request.notifications)
        return list(
            {notification["id"]: notification for notification in sent if notification["rule"] == rule}.values()
        )

    def reported(self, rule):
        return sum(notification["count"] for notification in self.notifications(rule))
