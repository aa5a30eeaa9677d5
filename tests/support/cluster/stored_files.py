"""Looks into the data folders of a cluster's nodes."""

from contextlib import suppress

NODES = (1, 2, 3)


def files_with(cluster, text):
    """The journals and logs that have a text."""
    found = []
    for file in filter(lambda one: one.is_file(), cluster.folder.rglob("*")):
        with suppress(FileNotFoundError):
            found += [file.name] if text.encode() in file.read_bytes() else []
    return found
