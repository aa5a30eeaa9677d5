"""`threefold restore SOURCE` rebuilds the journal of a logging node on this machine from a backup or an archive.

This module only parses the options. The work is done in `scripts.recovery`.
"""

from contextlib import closing
from pathlib import Path

import click

from common.config import config_option
from common.runtime import cpu_instruction_check, process_setup
from scripts.launcher.local_cluster import Cluster


@click.command()
@click.argument("source")
@click.option("--node", default=1, show_default=True, help="Number of the logging node that gets the backup.")
@click.option("--replace", is_flag=True, help="Set the current log aside, and keep erased messages erased.")
@click.option("--partial", is_flag=True, help="Restore what can be read of a partial or damaged SOURCE.")
@click.option("--without-archive", is_flag=True, help="Restore a full backup as it is, without asking the bucket.")
@click.option("--merge", is_flag=True, help="Add the messages to a running cluster that SOURCE does not come from.")
@config_option
def main(source: str, node: int, path: Path, **flags: bool) -> None:
    """Restore SOURCE at a stopped logging node on this machine.

    SOURCE is the folder of a backup, or the URL of an archive, such as s3://logs/production. Without --replace, the
    node must be wiped, and messages that were erased after the backup return. The other nodes copy the restored journal
    when they start. Messages that they still have are kept.
    """
    cpu_instruction_check.check()
    from scripts.recovery.restoring import RestoreCommand  # noqa: PLC0415 (imports pyarrow)

    with closing(Cluster(path)) as cluster:
        process_setup.write_as_owner_of(cluster.folder)
        given_flags = [f"--{name.replace('_', '-')}" for name, is_set in flags.items() if is_set]
        RestoreCommand(source, node, cluster, given_flags).run()
