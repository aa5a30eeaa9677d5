"""`threefold backup FOLDER`: copies the journal and the segments of a logging node on this machine."""

import sqlite3
from contextlib import closing
from pathlib import Path

import click

from common import process
from common.config import config_option, expanded
from common.errors import FatalError, StoreError
from nodes.storage.maintenance import backup
from scripts.launcher.cluster import Cluster


@click.command()
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option("--node", type=int, help="Number of the logging node. Default: the first running one on this machine.")
@config_option
def main(folder: Path, node: int | None, path: Path) -> None:
    """Back up the whole log into FOLDER. The node can be running or stopped.

    Run it on the host of a logging node. Running it again updates FOLDER, and copies only new segments.
    """
    with closing(Cluster(path)) as cluster:
        numbers = range(1, len(cluster.settings.service_ips.logging_service) + 1) if node is None else [node]
        ready = {cluster.journal(number).resolve() for number in numbers if cluster.is_ready(number)}
        distinct_files = dict.fromkeys(cluster.journal(number).resolve() for number in numbers)
        journals = [file for file in distinct_files if file.is_file()]
    if not journals:
        raise FatalError(f"there is no journal in {cluster.folder}: run this on the host of a logging node")

    # A node that is ready has the whole log. If none is, the journal with the most records lacks the fewest.
    candidates = [file for file in journals if file in ready]
    if not candidates:
        candidates = sorted(journals, key=_records, reverse=True)
    failures = []
    for journal in candidates:  # The first one that can be copied is enough.
        try:
            manifest, copied = backup.back_up(journal, expanded(folder))
        except FatalError as error:  # the lock of the folder
            raise FatalError(f"another backup is writing to {folder}") from error
        except (StoreError, OSError, sqlite3.Error) as error:
            failures.append(f"cannot back up {journal}: {error}")
            continue
        if journal not in ready:
            failures.append(f"the node of {journal} is not serving, so other nodes may have later messages")
        for warning in failures:
            click.echo(f"warning: {warning}", err=True)
        segments = f"{copied:,} of {len(manifest.segments):,} segments were new"
        click.echo(f"backed up {manifest.messages:,} messages from {journal} to {folder}; {segments}")
        if manifest.archived:
            click.echo(f"{manifest.archived:,} of them are only referred to: their texts are in the archive")
        return
    raise FatalError(failures[0])


def _records(journal: Path) -> int:
    """How many records a journal has received; -1 if it cannot be read."""
    try:
        return sum(backup.manifest_of(journal).vector.values())
    except (StoreError, sqlite3.Error):
        return -1


if __name__ == "__main__":
    process.entry("backup", main)(**process.HELP)
