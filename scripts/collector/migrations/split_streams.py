"""Spreads a stream over values of the state in a way that release 0.10.0 can read, and joins those of any release.

Releases 0.5.0 to 0.10.0 merge "context ID" over "stream ID", and refuse a member that they do not know. They require
the member "family" in the first value, and take `created_ns` only from the second. We use the same two values to spare
the disk: "context ID" has the few members that change with each line, so that the long fingerprint in "stream ID" is
rarely written. The preamble, which those releases lack, is a third value, "preamble ID".
"""

from collections.abc import Iterator
from operator import itemgetter
from typing import Any

from ..state import State

_IN_CONTEXT = ("created_ns", "offset", "cut_offset", "length", "digest", "version", "is_history")


def load(state: State) -> Iterator[dict[str, Any]]:
    """Yield the members of each saved stream."""
    contexts = {context["id"]: context for context in state.load_all("context ")}
    for members in map(dict, state.load_all("stream ")):  # copies, because the state may keep its values
        if "family" in members:  # the path without a rotation's suffix
            members.setdefault("is_moved", members["path"] != members["family"])  # Release 0.4.0 did not save it.
            members.pop("created_ns", None)  # It had another meaning in release 0.4.0.
            del members["family"]
        context = contexts.get(members["id"], {})
        marks = sorted(members.get("marks", []) + context.get("marks", []), key=itemgetter(1))  # by their ends
        yield members | context | {"marks": marks, "preamble": state.load(f"preamble {members['id']}", {})}


def save(state: State, members: dict[str, Any]) -> None:
    stream_id = members["id"]
    lasting = dict(members)
    context = {name: lasting.pop(name) for name in _IN_CONTEXT}
    state.set(f"preamble {stream_id}", lasting.pop("preamble") or None)

    # Release 0.10.0 sees only the samples in the context. They are the latest ones, which suffice to continue a file.
    lasting_marks = [mark for mark in members["marks"] if mark.is_lasting]
    latest_marks = [mark for mark in members["marks"] if not mark.is_lasting]
    state.set(f"stream {stream_id}", lasting | {"family": "", "marks": lasting_marks})
    state.set(f"context {stream_id}", context | {"id": stream_id, "marks": latest_marks})


def delete(state: State, stream_id: str) -> None:
    for kind in ("stream", "context", "preamble"):
        state.set(f"{kind} {stream_id}", None)


def for_handover(members: dict[str, Any]) -> dict[str, Any]:
    """Return the members of a stream for a handover file. The preamble replaces `cut`, which is not needed there."""
    saved = dict(members)
    saved["cut"] = {"preamble": saved.pop("preamble")}
    return saved


def from_handover(saved: dict[str, Any]) -> dict[str, Any]:
    members = dict(saved)
    members["preamble"] = dict(members.pop("cut", None) or {}).get("preamble", {})
    return members
