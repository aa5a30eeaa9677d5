"""Converts the commits of release 0.4.0, which stored some progress and deliveries in members of their own."""

import msgspec
from msgspec import Raw

_TODAYS_MEMBERS = {"extended_progress": "progress", "extended": "parcels"}


def upgraded_commit(text: str) -> str:
    """Return the JSON of a commit with all its progress in one list, and all its deliveries in another."""
    if '"extended' not in text:
        return text
    commit = msgspec.json.decode(text, type=dict[str, list[Raw]])
    for earlier, member in _TODAYS_MEMBERS.items():
        commit[member] += commit.pop(earlier, [])
    return msgspec.json.encode(commit).decode()
