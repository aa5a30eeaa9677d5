"""`python -m tests.stack` plays the scenes, and keeps the host running until Ctrl-C."""

import signal
import sys
import tempfile
import threading
from contextlib import suppress
from pathlib import Path

import click

from tests.stack.machine import NEEDS
from tests.stack.staging import running_stack
from tests.stack.ways import ALL_WAYS
from tests.support.selection.requirements import is_missing


@click.command(help=__doc__)
def main():
    if missing := [name for name in NEEDS if is_missing(name)]:
        sys.exit(f"the stack needs {', '.join(missing)}; .ci/run installs what tests need")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), tempfile.TemporaryDirectory() as folder, running_stack(Path(folder)) as stack:
        click.echo(f"The logs are at {stack.url}/?q=way%3Ddocker, and their files are in {folder}.")
        click.echo(f"Each line is stored once for each way: {', '.join(ALL_WAYS)}. Try:")
        click.echo(f"  scripts/threefold --url {stack.url} read 'way=docker level>=error'")
        threading.Event().wait()


if __name__ == "__main__":
    main()
