"""`threefold restore SOURCE`: makes the journal of a logging node on this machine from a backup or an archive."""

import asyncio
import shlex
import sqlite3
from contextlib import closing
from pathlib import Path

import click

from common import config, ids, process, processor
from common.cluster.ids import are_of_different_families
from common.cluster.roster import RosterFile
from common.config import config_option, expanded
from common.errors import FatalError, StoreError
from common.files import write_flushed
from common.protocol.notifications import RESTORE_MARKER
from nodes.storage.maintenance import backup
from scripts.launcher.cluster import Cluster


@click.command()
@click.argument("source")
@click.option("--node", default=1, show_default=True, help="Number of the logging node that gets the backup.")
@click.option("--merge", is_flag=True, help="Add the messages to a running cluster that SOURCE does not come from.")
@config_option
def main(source: str, node: int, path: Path, *, merge: bool = False) -> None:
    """Restore SOURCE at a stopped, wiped logging node on this machine.

    SOURCE is the folder of a backup, or the URL of an archive, such as s3://logs/production. The other nodes copy the
    restored journal when they start. Messages that they still have are kept.
    """
    with closing(Cluster(path)) as cluster:
        journal, settings = cluster.journal(node).resolve(), cluster.settings
    hosts = RosterFile.of(settings, path.parent)
    try:
        if journal.exists() and backup.manifest_of(journal).vector:
            wipe = f"threefold cluster wipe --data {shlex.quote(str(cluster.folder))}"
            raise FatalError(
                f"{journal} has messages, which {source} may lack: save them in a new folder with `threefold backup`, "
                f"then stop the nodes, and remove them with `{wipe}`"
            )
        if "://" in source:
            _restore_archive(source, journal, settings)
        else:
            _restore_backup(expanded(source), journal, settings.hazelcast.cluster_name)
        # The configured archive is this cluster's own, even if it has got a new id after the loss of all disks.
        if (merge or source.rstrip("/") == settings.archive.url.rstrip("/")) and backup.cluster_id_of(journal).family:
            backup.make_cluster_id_provisional(journal)
        restored = backup.cluster_id_of(journal)
        if not merge:
            write_flushed(cluster.folder / RESTORE_MARKER, b"")
    except (StoreError, OSError, sqlite3.Error) as error:
        raise FatalError(f"cannot restore {source} to {journal}: {error}") from error
    if hosts and are_of_different_families(restored.family, hosts.roster.cluster_id):
        click.echo(
            f"warning: {source} is of another cluster (id {restored.text}, not {hosts.roster.cluster_id}): "
            "hosts that still have their journals will refuse this one, "
            "unless you wipe it before its first start and restore with --merge",
            err=True,
        )
    if settings.security.tokens or not hosts:  # a host that has not started yet may get tokens from --secrets
        click.echo(
            f"note: tokens that were revoked after {source} was last written may be valid again: "
            "after the start, look for them in `threefold tokens list --cluster`, and remove them again",
            err=True,
        )
    if not settings.serve.host:
        click.echo(f"note: `threefold serve` finds this journal with --data {journal.parent}", err=True)


def _restore_backup(folder: Path, journal: Path, name: str) -> None:
    if not (folder / backup.DATABASE).is_file():
        raise FatalError(f"{folder} has no {backup.DATABASE}: expected a folder made by `threefold backup FOLDER`")
    if (theirs := backup.manifest_of(folder / backup.DATABASE).cluster) != name:
        raise FatalError(f"{folder} is a backup of cluster {theirs!r}, but hazelcast-cluster-name is {name!r}")
    manifest = backup.restore(folder, journal)
    click.echo(f"restored {manifest.messages:,} messages to {journal}; now start all nodes")
    if manifest.archived:
        click.echo(f"{manifest.archived:,} of them are in the archive, so [archive] url must stay as it was")
    elif manifest.needs_archive:
        click.echo("the cluster's own records are in the archive, so [archive] url must stay as it was")


def _restore_archive(url: str, journal: Path, settings: config.Config) -> None:
    processor.check()
    from nodes.storage.archive import Bucket, restore_journal  # noqa: PLC0415 (imports obstore and pyarrow)

    url = config.check({"archive": {"url": url}}).archive.url
    manifest, head = asyncio.run(restore_journal(Bucket(url), settings.hazelcast.cluster_name, journal))
    click.echo(f"restored {manifest.messages:,} messages to {journal}; now start all nodes")
    if head.until_ms:
        click.echo(f"the archive is complete up to {ids.text_of_ms(head.until_ms)}; later messages may be missing")
    else:
        click.echo("the archive never had the whole log: its first upload was not finished")
    click.echo("warning: the restored cluster will change this archive; for a drill, restore a copy of it", err=True)
    if settings.archive.url.rstrip("/") != url.rstrip("/"):
        click.echo(f'warning: the messages stay in the archive, so set [archive] url = "{url}" on all hosts', err=True)


if __name__ == "__main__":
    process.entry("restore", main)(**process.HELP)
