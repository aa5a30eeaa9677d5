"""Opens the Iceberg catalog, and opens, creates and validates the table to which the log is exported.

The catalog comes from pyiceberg's configuration. Without one, a *local catalog* in SQLite is used, in the user's state
folder.
"""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.exceptions import NoSuchNamespaceError, NoSuchTableError
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table
from pyiceberg.utils.config import Config
from sqlalchemy.exc import OperationalError

from common import config
from common.errors import FatalError
from scripts.iceberg.table_schema import BY_DAY, SCHEMA

DEFAULT = "default"  # the name of the local catalog, and pyiceberg's default
CATALOG_FILE = "catalog.db"
FORMAT_PROPERTY, FORMAT = "threefold.format", "1"
ICEBERG_FORMAT = 2
PROPERTIES = {
    FORMAT_PROPERTY: FORMAT,
    "format-version": str(ICEBERG_FORMAT),
    # The bounds of these columns select the files that may have an id. Texts stay out of the manifests.
    "write.metadata.metrics.default": "counts",
    **{f"write.metadata.metrics.column.{name}": "full" for name in ("id", "time", "cluster", "topic", "level")},
    # Each commit adds a manifest and a metadata file. Merged manifests stay small, so a run reads only recent ones.
    "commit.manifest-merge.enabled": "true",
    "commit.manifest.min-count-to-merge": "16",
    "commit.manifest.target-size-bytes": "131072",
    "write.metadata.delete-after-commit.enabled": "true",
}
EXAMPLE = "for example with PYICEBERG_CATALOG__DEFAULT__URI=http://localhost:8181"


def open_catalog(name: str | None) -> tuple[Catalog, Path | None]:
    """Open a catalog from pyiceberg's configuration, or the local catalog if none is configured.

    Returns the catalog, and its folder if it is the local one, else None. Without a `name`, the default catalog is
    used.
    """
    with explained("the Iceberg catalog cannot be opened; check .pyiceberg.yaml and the variables PYICEBERG_*"):
        settings = Config()
        name = name or settings.get_default_catalog_name()
        known = settings.get_known_catalogs()
        if not known and name == DEFAULT:
            folder = config.state_folder(os.environ) / "iceberg"
            return _local_catalog(folder), folder
        properties = settings.get_catalog_config(name)
        if properties is None:
            advice = f"choose one of {', '.join(known)} with --catalog" if known else f"configure one, {EXAMPLE}"
            raise FatalError(f"pyiceberg's configuration has no catalog {name!r}: {advice}")
        return load_catalog(name, **properties), None  # type: ignore[arg-type]  # It also accepts nested values.


def open_table(catalog: Catalog, name: str) -> Table:
    """Load a table, or create it with its namespace."""
    with explained(f"the catalog {catalog.name!r} cannot open or create the table {name}"):
        with suppress(NoSuchTableError, NoSuchNamespaceError):
            return catalog.load_table(name)
        namespace = Catalog.namespace_from(name)
        try:
            catalog.create_namespace(namespace)
        except Exception:  # Catalogs differ in what they raise if it exists, or if another exporter has just made it.
            if not catalog.namespace_exists(namespace):
                raise
        return catalog.create_table_if_not_exists(name, SCHEMA, partition_spec=BY_DAY, properties=PROPERTIES)


def check_table(table: Table) -> None:
    """Raise FatalError unless this command has made the table, and its layout is unchanged."""
    if table.properties.get(FORMAT_PROPERTY) != FORMAT:
        problem = "was not made by `threefold export`"
    elif _columns(table) != [(field.field_id, field.name) for field in SCHEMA.fields]:
        problem = f"no longer has exactly the columns {', '.join(field.name for field in SCHEMA.fields)}"
    elif not table.spec().compatible_with(BY_DAY):
        problem = "is no longer partitioned by day alone"
    elif table.format_version != ICEBERG_FORMAT:
        problem = f"no longer has version {ICEBERG_FORMAT} of Iceberg's format"
    else:
        return
    name = ".".join(table.name())
    raise FatalError(f"the table {name} {problem}, so it is left alone; name a new one, as in --iceberg {name}_2")


def has_changed(table: Table) -> bool:
    """Refresh a table, and return whether somebody has committed since it was last loaded."""
    before = table.metadata_location
    return table.refresh().metadata_location != before


def check_not_copied(table: Table, folder: Path) -> None:
    """Raise FatalError if the local catalog is a copy, and the original catalog still has the table.

    A table keeps the folder in which it was created, so each commit of the copy would change the original's files.
    """
    original = _path(table.location()).parent.parent / CATALOG_FILE
    with explained(f"the catalog in {folder} may be a copy of {original}, which cannot be read"):
        if original.exists() and not original.samefile(folder / CATALOG_FILE) and _has_table(original, table):
            raise FatalError(
                f"the catalog in {folder} seems to be a copy of {original}, and an export would damage the table that "
                f"they share; use the original, or name a new table, as in --iceberg {'.'.join(table.name())}_2. "
                f"If the copy replaces the original, rename {original}, and leave the other files there"
            )


def query_hint(table: Table, folder: Path) -> str:
    """Tell a person how to query a table of the local catalog."""
    return f"""no Iceberg catalog is configured, so the table is in {folder}. Query it in Python, with DuckDB:
  from pyiceberg.catalog import load_catalog
  table = load_catalog(uri={_uri(folder)!r}).load_table({".".join(table.name())!r})
  table.scan().to_duckdb('logs').query('SELECT service, count(*) FROM logs GROUP BY service').show()
or query its present state in Spark:
  spark.read.format('iceberg').load({table.metadata_location!r})"""  # noqa: S608 (it is only printed)


@contextmanager
def explained(what: str) -> Iterator[None]:
    """Turn any failure into a FatalError. Each kind of catalog and file system raises the errors of its own library."""
    try:
        yield
    except FatalError:
        raise
    except Exception as error:
        reason = str(error).strip().partition("\n")[0][:500]
        raise FatalError(f"{what} ({type(error).__name__}: {reason})") from error


def _columns(table: Table) -> list[tuple[int, str]]:
    return [(field.field_id, field.name) for field in table.schema().fields]


def _has_table(database: Path, table: Table) -> bool:
    """Check whether a SQLite catalog has this table, by its UUID.

    Unlike pyiceberg, this never writes to the catalog.
    """
    with closing(sqlite3.connect(f"{database.absolute().as_uri()}?mode=ro", uri=True)) as connection:
        locations = [location for (location,) in connection.execute("SELECT metadata_location FROM iceberg_tables")]
    folder = _path(table.metadata_location).parent
    for location in filter(None, locations):
        if _path(location).parent == folder and _path(location).exists():
            metadata = FromInputFile.table_metadata(table.io.new_input(location))
            if metadata.table_uuid == table.metadata.table_uuid:
                return True
    return False


def _path(location: str) -> Path:
    return Path(location.removeprefix("file://").removeprefix("file:"))


def _local_catalog(folder: Path) -> Catalog:
    """Open the SQLite catalog in a folder, and create both if necessary."""
    folder.mkdir(parents=True, exist_ok=True)
    properties = {"uri": _uri(folder), "warehouse": f"file://{folder}"}
    for _ in range(2):  # Another exporter may be creating the two tables of the catalog.
        with suppress(OperationalError):
            return load_catalog(DEFAULT, **properties)
    return load_catalog(DEFAULT, **properties)


def _uri(folder: Path) -> str:
    return f"sqlite:///{folder}/{CATALOG_FILE}"
