"""The command line client, run on a real cluster."""

import json
import subprocess
import sys

from click.testing import CliRunner

from common.errors import FatalError
from scripts import cli
from scripts.launcher.processes import ROOT


def command(cluster, *arguments):
    """The command line of the client, with the URL of the facade unless one is given first."""
    given = [] if "--url" in arguments[:1] else ["--url", url(cluster)]
    return [sys.executable, "-m", "scripts.cli", *given, *arguments]


def url(cluster):
    """The URL of the facade."""
    return f"http://{cluster.settings.facade.address}"


def run(cluster, *arguments, stdin=None):
    """Run the client until it ends: in this process, which is much cheaper, unless it has an input."""
    if stdin:
        return subprocess.run(
            command(cluster, *arguments), cwd=ROOT, input=stdin, capture_output=True, text=True, check=False, timeout=60
        )
    ended = CliRunner().invoke(cli.main, command(cluster, *arguments)[3:], prog_name="threefold")
    error = f"threefold: {ended.exception}\n" if isinstance(ended.exception, FatalError) else ""
    return subprocess.CompletedProcess(arguments, ended.exit_code, ended.stdout, ended.stderr + error)


def objects(printed):
    """The JSON objects in the lines of an output."""
    return [json.loads(line) for line in printed.splitlines()]
