"""`threefold repair` repairs the journal, the segments and the archive of a stopped logging node on this machine.

This module only parses the options. The work is done in `scripts.recovery`.
"""

from collections.abc import Sequence
from pathlib import Path

import click

from common.config import config_option
from common.runtime import cpu_instruction_check


@click.command()
@click.option(
    "--from",
    "folders",
    multiple=True,
    metavar="BACKUP",
    help="Folder of a backup to take messages from; repeat it for several. The last backup is used anyway.",
)
@click.option("--node", type=int, help="Number of the logging node. Default: each stopped one on this machine.")
@click.option("--dry-run", is_flag=True, help="Only show the damage and the loss. Exit with 1 if there is damage.")
@click.option(
    "--quick", is_flag=True, help="Look only for missing objects in the bucket, and download none to check it."
)
@click.option("--without-peers", is_flag=True, help="Give up on messages even if other hosts may have them.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@config_option
def main(
    path: Path, folders: Sequence[str], node: int | None, *, dry_run: bool, quick: bool, without_peers: bool, yes: bool
) -> None:
    """Repair the journal, the segments and the archive of a stopped host.

    It recovers what it can from the damaged files, the bucket, backups and peers. Then it shows what is lost, asks, and
    sets the damaged files aside. It is safe to interrupt and to repeat.
    """
    cpu_instruction_check.check()
    from scripts.recovery import repairing  # noqa: PLC0415 (imports obstore and pyarrow)

    repairing.run(path, folders, node, dry_run=dry_run, quick=quick, without_peers=without_peers, yes=yes)
