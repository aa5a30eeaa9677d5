"""Converts the journal's progress and the pending request when the state is opened.

Release 0.4.0 followed one journal folder at a time. It saved a single cursor for each folder under "cursors", and the
entries that a server had left over under "left entries". Releases 0.5.0 to 0.10.0 keep a position for each boot, but
copy their progress to those two names when they stop.
"""

import time
from collections.abc import Mapping
from typing import Any

_PROGRESS = "journal progress "


def changes_for(saved: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values to replace in a state, by name, or {} if it has today's form. None deletes a value.

    The caller must save all of them in one commit.
    """
    values = dict(saved)
    _convert_cursors(values)
    _convert_leftover(values)

    pending = values.get("pending")
    if pending and pending["source"] == "journal" and "boots" not in pending["position"]:
        _convert_journal_request(values, pending)
    if pending and pending["source"] == "syslog" and pending["position"] is None:
        values["pending"] = pending | {"position": []}  # Release 0.4.0 did not save the listener's addresses.

    values.pop("cursors", None)
    return {name: values.get(name) for name in saved.keys() | values.keys() if values.get(name) != saved.get(name)}


def _convert_cursors(values: dict[str, Any]) -> None:
    """Let each journal continue from its single cursor, unless that is only a copy of its positions.

    A release that wrote such a copy noted it as `old_cursor`. If the two differ, release 0.4.0 has run since.
    """
    copies = {}
    for name in [name for name in values if name.startswith(_PROGRESS)]:
        progress = values[name] = dict(values[name])
        copies[progress["folder"]] = progress.pop("old_cursor", "")
    for folder, cursor in _cursors(values).items():
        if cursor != copies.get(folder):
            _progress_of(values, folder)["start"] = [0, cursor]


def _convert_leftover(values: dict[str, Any]) -> None:
    """Give the leftover entries that were saved without a folder to the journal that was followed last."""
    if leftover := values.pop("left entries", None):
        folder = _followed_folder(values)
        _progress_of(values, folder)
        values[f"journal left {folder}"] = values.get(f"journal left {folder}") or leftover


def _convert_journal_request(values: dict[str, Any], pending: dict[str, Any]) -> None:
    """Convert a request of release 0.4.0, whose position is {folder: cursor}, or {} if it has only leftover entries.

    The journal continues after the request, and the request's entries become leftover ones. Its acknowledgement then
    removes them, and if a server refuses it instead, they are sent in new requests.
    """
    folder = _followed_folder(values)
    progress = _progress_of(values, folder)
    if cursor := pending["position"].get(folder):
        progress["start"] = [0, cursor]

    sent = pending["chunks"][0]["entries"]  # They begin with the leftover entries.
    not_sent = values.get(f"journal left {folder}", [])[len(sent) :]
    values[f"journal left {folder}"] = sent + not_sent
    values["pending"] = pending | {"position": {"boots": {folder: []}}}


def _followed_folder(values: dict[str, Any]) -> str:
    """Return the folder that the last run has followed: that of its pending request, or else the one added last."""
    pending = values.get("pending")
    requested = pending["position"] if pending and pending["source"] == "journal" else {}
    known = [name.removeprefix(_PROGRESS) for name in values if name.startswith(_PROGRESS)]
    folders: list[str] = ["", *known, *_cursors(values), *requested.get("boots", requested)]
    return folders[-1]


def _cursors(values: dict[str, Any]) -> dict[str, str]:
    # If release 0.4.0 has finished the request of a later release, it has saved that request's "boots" as a folder.
    return {folder: cursor for folder, cursor in values.get("cursors", {}).items() if folder != "boots"}


def _progress_of(values: dict[str, Any], folder: str) -> dict[str, Any]:
    """Return the progress of a journal, after adding it if necessary. All that is unread then counts as a backlog."""
    new = {"folder": folder, "backlog_end_us": time.time_ns() // 1_000, "is_history": False, "start": None}
    progress: dict[str, Any] = values.setdefault(_PROGRESS + folder, new)
    return progress
