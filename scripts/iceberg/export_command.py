"""Runs `threefold export --iceberg`, once or continuously, and tells the user what it has done.

Each *round* brings the table up to date with the log, and is optionally followed by maintenance of the table.
"""

import gc
import logging
import math
import os
import sys
from functools import partial

import click
from pyiceberg.table import Table

from common.errors import FatalError, ServiceError
from facade.client.client import Client
from scripts.iceberg.catalog import check_not_copied, explained, open_catalog, open_table, query_hint
from scripts.iceberg.exporter import IcebergExporter
from scripts.iceberg.maintenance import Maintenance
from scripts.shared import progress_bars

SLOW_SNAPSHOTS = 500  # With this many, a commit takes several times as long as on a new table.
MAINTENANCE_S = 60.0  # After this long, --follow interrupts its maintenance to export what is new.

_say = partial(click.echo, err=True)


def export_table(
    client: Client,
    name: str,
    *,
    catalog: str | None,
    cluster: str | None,
    every_s: float | None,
    maintains: bool = False,
    keep_ms: int | None = None,
) -> None:
    """Export the topics of a client to a table; with `every_s`, again after each such pause.

    With `maintains`, it also keeps the table small. `keep_ms` then overrides how long a replaced snapshot stays.

    Raises:
        FatalError: the export has failed, or a single run has met a gap.
    """
    logging.getLogger("pyiceberg").setLevel(logging.ERROR)  # It warns of each conflict between commits.
    os.environ.setdefault("PYICEBERG_MAX_WORKERS", "2")  # Each thread that has written a file keeps its buffers.
    opened, local_folder = open_catalog(catalog)
    with opened:
        table = open_table(opened, name)
        if local_folder:
            check_not_copied(table, local_folder)
        maintenance = Maintenance(table, keep_ms, _say) if maintains else None
        upkeep = _Upkeep(table, maintenance, is_following=every_s is not None)
        gc.freeze()  # Large commits collect garbage, which need not scan the libraries.
        is_first_round = True
        while True:
            # Run one round. When following, an outage of the cluster only delays it.
            with (
                progress_bars.copy_progress(None, visible=sys.stderr.isatty()) as progress,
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
            # Report the round, unless it is a later one that has changed nothing. Then maintain the table, and pause.
            if is_first_round or exporter.appended or exporter.deleted:
                _say(_outcome(exporter, name))
            if is_first_round and local_folder:
                _say(query_hint(table, local_folder))
            upkeep.after_round()
            if every_s is None:
                break
            if is_first_round:
                _say(f"following: what is new is exported every {every_s:g} s")
            is_first_round = False
            client.scheduler.sleep(every_s)
    if exporter.has_gap:
        raise FatalError("the table lacks the messages of a gap; all others are exported, and the next run continues")


def _outcome(exporter: IcebergExporter, name: str) -> str:
    erased = f", and erased {exporter.deleted}" if exporter.deleted else ""
    return f"exported {exporter.appended} messages of the cluster {exporter.known_as} to {name}{erased}"


class _Upkeep:
    """Maintains a table if the user has asked for that, and warns when it has too many snapshots."""

    def __init__(self, table: Table, maintenance: Maintenance | None, *, is_following: bool) -> None:
        self._table = table
        self._maintenance = maintenance
        self._is_following = is_following
        self._warning_at = SLOW_SNAPSHOTS

    def after_round(self) -> None:
        """Run the maintenance if it is due, and warn of too many snapshots, again whenever their number doubles.

        With `--follow`, a failed maintenance is only a warning.
        """
        name = ".".join(self._table.name())
        advice = "add --maintain to expire them"
        if self._maintenance:
            advice = "lower --keep-snapshots, or raise --every"
            try:
                with explained(f"the messages are exported, but the maintenance of {name} stopped"):
                    self._maintenance.run_if_due(MAINTENANCE_S if self._is_following else math.inf)
            except FatalError as error:
                if not self._is_following:
                    raise
                _say(f"warning: {error}")  # A damaged old file must not keep new messages out of the table.
        if (snapshots := len(self._table.snapshots())) >= self._warning_at:
            _say(f"warning: {name} has {snapshots} snapshots, which slow down each export; {advice}")
            self._warning_at = 2 * snapshots
