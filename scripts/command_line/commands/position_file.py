"""Implements `--position-file` of `read` and `tail`, which prints only the messages that are new since the last run.

A position is an opaque cursor from the server, which says how far the log has been read in order of arrival. The file
holds one position, and is replaced after each page of messages has been printed.
"""

import contextlib
import itertools
import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from common import file_helpers
from common.errors import FatalError, InvalidMessageError
from common.protocol.read_position import BEGINNING, NOW, PREFIX, Position
from common.text import times
from scripts.client import Client
from scripts.client.printing import Format
from scripts.client.search import PAGE_MESSAGES, Parameters
from scripts.shared import output

# How long the server may hold a request while following. With its own 10 s, this is within the client's timeout.
WAIT_S = 5


def print_new(
    client: Client,
    file: Path,
    search: Parameters,
    form: Format,
    *,
    limit: int | None = None,
    follow: bool = False,
    is_brief: bool = False,
    report: Callable[[str, int], object] = lambda _hint, _unmatched: None,
) -> bool:
    """Print the matches of `search` that arrived after the position in `file`, and save the new position there.

    It stops after `limit` messages, or at the end of the log unless `follow` is set. `report` is called with the
    server's hint for the first page, and at the end with the number of messages that did not fit a query stage such as
    `extract`.

    Returns whether more messages may be waiting.

    Raises:
        FatalError: the file has no position, or cannot be read or written.
    """
    position = saved_position = _load(file)
    has_more = False

    def pages() -> Iterator[list[dict[str, Any]]]:
        """Yield the messages of each page, and advance `position` behind them."""
        nonlocal position, has_more
        remaining = limit or sys.maxsize
        unmatched = 0
        for page_number in itertools.count():
            # A request from "now" must not wait: if it were retried, "now" would be later, and skip messages.
            wait_s = WAIT_S if follow and position != NOW else 0
            query = {**search, "limit": str(min(remaining, PAGE_MESSAGES)), "wait": str(wait_s)}
            page = client.page_since(position, query)
            report(page.get("hint", "") if page_number == 0 else "", 0)

            unmatched += page.get("unmatched", 0)
            position, has_more = page["next"], page["more"]
            remaining -= len(page["messages"])
            yield page["messages"]
            if remaining == 0 or not (follow or has_more):
                break
        report("", unmatched)

    # A JSON array is of use only when it is complete, so its position is saved only then.
    parts = [itertools.chain.from_iterable(pages())] if form == "json" else pages()
    for messages in parts:
        # Print first and save second, so that an interruption repeats messages instead of skipping them.
        output.messages(messages, form, is_brief=is_brief)
        if position != saved_position:
            _save(file, position)
            saved_position = position
    return has_more


def _load(file: Path) -> str:
    """Return the position that a file contains, or the beginning of the log if the file does not exist yet.

    Raises:
        FatalError: the file is unreadable or has other content. Or it is missing, and its name looks like a time or a
            position, so that the user has probably misunderstood the option.
    """
    if not os.path.exists(file):  # noqa: PTH110 (Path.exists raises for a long text)
        _require_file_name(str(file))
        return BEGINNING
    if not file.is_file():  # such as /dev/null, which must not be replaced
        raise FatalError(f"{file} is not a regular file: use a separate file, such as log.position")
    try:
        text = file_helpers.read_text(file).strip()
        if text != NOW:
            Position.parse(text)
    except OSError as error:
        raise FatalError(f"cannot read {file}: {error.strerror}") from error
    except (ValueError, InvalidMessageError) as error:
        raise FatalError(f"{file} does not contain a position: use a separate file, such as log.position") from error
    return text


def _require_file_name(name: str) -> None:
    """Raise FatalError if the value of `--position-file` looks like a position or a time instead of a file's name."""
    looks_like_position = re.fullmatch(re.escape(PREFIX) + r"[\w-]{20,}", name)
    if name in (NOW, "-") or looks_like_position:
        raise FatalError("--position-file takes the name of a file; to start now, first run `echo now > log.position`")
    try:
        times.ns_of_typed(name, time.time_ns(), "local")
    except (ValueError, OverflowError):
        return  # It is not a time.
    raise FatalError(f"--position-file takes a file; for a time, use `--since {name}`")


def _save(file: Path, position: str) -> None:
    """Write the position to the file, but first flush stdout to disk, so that a crash cannot skip messages."""
    sys.stdout.flush()
    with contextlib.suppress(OSError):  # a pipe or a terminal has no disk
        os.fsync(sys.stdout.fileno())
    file_helpers.write_private(file.resolve(), f"{position}\n")
