"""Reads parts of archived segments that are not on the disk."""

from collections.abc import Callable, Sequence
from typing import Protocol

from common.errors import StoreError

GAP_BYTES = 8_192  # parts with less between them are fetched in one request

Part = tuple[int, int]  # the [start, end) of some bytes in a file


class NotFetchedError(StoreError):
    """Raised when a read needs the bucket, in a thread that must not wait for it."""

    def __init__(self, fetch: Callable[[], object]) -> None:
        super().__init__("a part of the archive has not been fetched yet")
        self.fetch = fetch  # blocks until the missing parts are cached


class Remote(Protocol):
    """What reads need of nodes.storage.archive.bucket.Bucket."""

    url: str
    failure: str

    def get_ranges(self, name: str, ranges: Sequence[Part]) -> list[bytes] | None:
        """Parts of an object; None if it does not exist."""


def fetch(remote: Remote, name: str, parts: Sequence[Part]) -> dict[Part, bytes] | None:
    """Fetch parts of an object in few requests; None if it does not exist. Raises StoreError."""
    runs: list[list[Part]] = []
    for part in sorted(parts):
        if runs and part[0] - runs[-1][-1][1] <= GAP_BYTES:
            runs[-1].append(part)
        else:
            runs.append([part])
    if (fetched := remote.get_ranges(name, [(run[0][0], run[-1][1]) for run in runs])) is None:
        return None
    return {
        (start, end): data[start - run[0][0] : end - run[0][0]]
        for run, data in zip(runs, fetched, strict=True)
        for start, end in run
    }
