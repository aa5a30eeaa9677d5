"""Spreads a stream over three values of the state, and joins them again.

That spares the disk: "context ID" has the few members that change with each line, so that the long fingerprint in
"stream ID" and the preamble in "preamble ID" are rarely written.
"""

from collections.abc import Iterator
from operator import itemgetter
from typing import Any

from .migrations.stream_families import without_family
from .state import State

_IN_CONTEXT = ("created_ns", "offset", "cut_offset", "length", "digest", "version", "is_history")


def load(state: State) -> Iterator[dict[str, Any]]:
    """Yield the members of each saved stream."""
    contexts = {context["id"]: context for context in state.load_all("context ")}
    for members in map(without_family, state.load_all("stream ")):
        context = contexts.get(members["id"], {})
        marks = sorted(members.get("marks", []) + context.get("marks", []), key=itemgetter(1))  # by their ends
        yield members | context | {"marks": marks, "preamble": state.load(f"preamble {members['id']}", {})}


def save(state: State, members: dict[str, Any]) -> None:
    stream_id = members["id"]
    lasting = dict(members)
    context = {name: lasting.pop(name) for name in _IN_CONTEXT}
    state.set(f"preamble {stream_id}", lasting.pop("preamble") or None)

    lasting_marks = [mark for mark in members["marks"] if mark.is_lasting]
    latest_marks = [mark for mark in members["marks"] if not mark.is_lasting]
    state.set(f"stream {stream_id}", lasting | {"marks": lasting_marks})
    state.set(f"context {stream_id}", context | {"id": stream_id, "marks": latest_marks})


def peek_offset(state: State, stream_id: str) -> int | None:
    """Return the saved offset of a stream that is not loaded yet, or None if there is no such stream."""
    context = state.peek(f"context {stream_id}")
    return context["offset"] if context else None


def delete(state: State, stream_id: str) -> None:
    for kind in ("stream", "context", "preamble"):
        state.set(f"{kind} {stream_id}", None)


def for_handover(members: dict[str, Any], receipt: dict[str, int]) -> dict[str, Any]:
    """Return the members of a stream for a handover file.

    The preamble and the receipt are stored in the member `cut`, because a collector of the previous release accepts no
    further member, and reads the preamble there. A handover does not otherwise use `cut`.
    """
    saved = dict(members)
    saved["cut"] = {"preamble": saved.pop("preamble"), "receipt": receipt}
    return saved


def from_handover(saved: dict[str, Any]) -> tuple[dict[str, Any], dict[str, int]]:
    """Return the members of a stream in a handover file, and the receipt of its lines, which may be empty."""
    members = dict(saved)
    extras = dict(members.pop("cut", None) or {})
    return members | {"preamble": extras.get("preamble", {})}, extras.get("receipt", {})
