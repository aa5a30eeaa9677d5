"""`threefold backup FOLDER` saves the log of a logging node on this machine, or verifies such a backup.

This module only parses the options. The work is done in `scripts.recovery`.
"""

import os
from pathlib import Path

import click

from common.config import config_option, expanded
from common.runtime import cpu_instruction_check, process_setup


@click.command()
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option("--node", type=int, help="Number of the logging node. Default: the first running one on this machine.")
@click.option("--full", is_flag=True, help="Also copy the archived messages, so that the backup needs no bucket.")
@click.option("--verify", is_flag=True, help="Only check that the backup in FOLDER would restore. It needs no host.")
@config_option
def main(folder: Path, node: int | None, path: Path, *, full: bool = False, verify: bool = False) -> None:
    """Back up the whole log into FOLDER. The node can be running or stopped.

    Run it on the host of a logging node. Running it again updates FOLDER, and copies only new segments. If some files
    are damaged, it saves all the rest, keeps the previous backup, and exits with 1.
    """
    cpu_instruction_check.check()
    from scripts.recovery import backing_up, operator_advice, verifying  # noqa: PLC0415 (they import pyarrow)

    folder = expanded(folder)
    if verify:
        if full or node is not None:
            command = operator_advice.quoted("backup", "--verify", folder)
            raise click.UsageError(f"--verify makes no backup, so run it by itself: {command}")
        verifying.verify(folder, path)
        return

    # After a run with `sudo`, the owner of an existing backup must still be able to update it.
    if os.path.isdir(folder):  # noqa: PTH112
        process_setup.write_as_owner_of(folder)
    backing_up.back_up(folder, node, path, full=full)
