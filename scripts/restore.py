"""`threefold restore FOLDER`: makes the journal of a logging node on this machine from a backup."""

import sqlite3
from contextlib import closing
from pathlib import Path

import click

from common import process
from common.config import config_option, expanded
from common.errors import FatalError, StoreError
from nodes.storage import backup
from scripts.cluster import Cluster


@click.command()
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option("--node", default=1, show_default=True, help="Number of the logging node that gets the backup.")
@config_option
def main(folder: Path, node: int, path: Path) -> None:
    """Restore the backup in FOLDER at a stopped, wiped logging node on this machine.

    The other nodes copy it when they start. Messages that they still have are kept.
    """
    folder = expanded(folder)
    with closing(Cluster(path)) as cluster:
        journal, name = cluster.journal(node).resolve(), cluster.settings.hazelcast.cluster_name
    if not (folder / backup.DATABASE).is_file():
        raise FatalError(f"{folder} has no {backup.DATABASE}: expected a folder made by `threefold backup FOLDER`")
    try:
        if journal.exists() and backup.manifest_of(journal).vector:
            raise FatalError(f"{journal} has messages: stop the nodes, and remove them with `threefold cluster wipe`")
        if (theirs := backup.manifest_of(folder / backup.DATABASE).cluster) != name:
            raise FatalError(f"{folder} is a backup of cluster {theirs!r}, but hazelcast-cluster-name is {name!r}")
        manifest = backup.restore(folder, journal)
    except (StoreError, OSError, sqlite3.Error) as error:
        raise FatalError(f"cannot restore {folder} to {journal}: {error}") from error
    click.echo(f"restored {manifest.messages:,} messages to {journal}; now start all nodes")


if __name__ == "__main__":
    process.entry("restore", main)(**process.HELP)
