"""Converts a saved stream that has the member "family", as releases up to 0.11.0 wrote it."""

from typing import Any


def without_family(saved: dict[str, Any]) -> dict[str, Any]:
    """Return the members of a value "stream ID" in today's form. The family is the path without a rotation's suffix."""
    members = dict(saved)  # a copy, because the state may keep its values
    if "family" in members:
        family = members.pop("family")
        members.setdefault("is_moved", members["path"] != family)  # Release 0.4.0 did not save it.
        members.pop("created_ns", None)  # It had another meaning in release 0.4.0.
    return members
