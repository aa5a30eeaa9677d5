"""Runs the export once or continuously, and tells the user what it has done."""

import gc
import logging
import os
import sys
from functools import partial

import click

from common.errors import FatalError, ServiceError
from facade.client.client import Client
from scripts.iceberg.catalog import explained, open_catalog, open_table, query_hint
from scripts.iceberg.exporter import IcebergExporter
from scripts.shared import output

_say = partial(click.echo, err=True)


def export_table(client: Client, name: str, *, catalog: str | None, cluster: str | None, every_s: float | None) -> None:
    """Export the topics of a client to a table; with `every_s`, again after each such pause.

    Raises:
        FatalError: the export has failed, or a single run has met a gap.
    """
    logging.getLogger("pyiceberg").setLevel(logging.ERROR)  # It warns of each conflict between commits.
    os.environ.setdefault("PYICEBERG_MAX_WORKERS", "2")  # Each thread that has written a file keeps its buffers.
    opened, local_folder = open_catalog(catalog)
    with opened:
        table = open_table(opened, name)
        gc.freeze()  # Large commits collect garbage, which need not scan the libraries.
        is_first_round = True
        while True:
            with (
                output.copy_progress(None, visible=sys.stderr.isatty()) as progress,
                explained(f"the export to {name} stopped, and is safe to repeat"),
            ):
                exporter = IcebergExporter(client, table, cluster, _say, progress.count)
                try:
                    exporter.catch_up()
                except ServiceError as error:
                    if every_s is None:
                        raise
                    _say(f"the cluster does not answer; the export will try again: {error}")
                    client.scheduler.sleep(every_s)
                    continue
            if is_first_round or exporter.appended or exporter.deleted:
                erased = f", and erased {exporter.deleted}" if exporter.deleted else ""
                _say(f"exported {exporter.appended} messages of the cluster {exporter.known_as} to {name}{erased}")
            if is_first_round and local_folder:
                _say(query_hint(table, local_folder))
            if every_s is None:
                break
            if is_first_round:
                _say(f"following: what is new is exported every {every_s:g} s")
            is_first_round = False
            client.scheduler.sleep(every_s)
    if exporter.has_gap:
        raise FatalError("the table lacks the messages of a gap; all others are exported, and the next run continues")
