"""Finds where a data folder last ran if its release wrote no home.json.

Such a folder has no recorded file identity either, and nor has a home.json of 0.7.0 or earlier.
"""

from pathlib import Path

from common.config import data_folder_lookup


def last_path_and_archive(folder: Path) -> tuple[str, str] | None:
    """Return the folder's path and the URL of its archive from serve.toml, or None if no host has run in it."""
    path = data_folder_lookup.table_of_last_start(folder, "storage").get("directory")
    if not path:
        return None
    archive_url = data_folder_lookup.table_of_last_start(folder, "archive").get("url", "")
    return str(path), str(archive_url)
