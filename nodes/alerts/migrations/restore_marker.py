"""Reads the marker of a restore, in which release 0.4.0 listed the destinations that its notice had reached."""

from collections.abc import Iterable
from pathlib import Path


def destinations_to_notify(marker: Path, destinations: Iterable[str]) -> list[str]:
    """Return the destinations that have not heard of the restore. Raises FileNotFoundError if there is no marker."""
    already_notified = marker.read_text().splitlines()
    return [name for name in destinations if name not in already_notified]
