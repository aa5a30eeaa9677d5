"""Defines `UncollectedLog`: a log file that a collector has discovered on its machine, but does not collect."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class UncollectedLog:
    """A live text log that no source of its host's collector covers.

    Attributes:
        pattern: matches the file, and the later files of its program.
        command: adds the pattern if it is run on that host; "" if `threefold setup` has not made the collector.
    """

    host: str
    file: str
    pattern: str
    command: str


def uncollected_of(document: Mapping[str, Any]) -> list[UncollectedLog]:
    """Return the uncollected logs in a response of `GET /v1/sources`."""
    logs = document["uncollected"]
    return [UncollectedLog(log["host"], log["file"], log["pattern"], log["command"]) for log in logs]
