"""Joins the two entries over which releases 0.5.0 to 0.10.0 split a stream, and keeps ours readable for 0.10.0.

Their entry "stream ID" has the members that release 0.4.0 knew, and "context ID" has the newer ones. Release 0.10.0
also accepts a whole stream in the first entry, but it requires the member "family" there, and takes `created_ns` only
from the second.
"""

from collections.abc import Iterator
from typing import Any

from ..state import State


def load(state: State) -> Iterator[dict[str, Any]]:
    """Yield the members of each saved stream."""
    contexts = {context["id"]: context for context in state.load_all("context ")}
    for members in map(dict, state.load_all("stream ")):  # copies, because the state may keep its values
        if "family" in members:  # the path without a rotation's suffix
            members.setdefault("is_moved", members["path"] != members["family"])  # Release 0.4.0 did not save it.
            members.pop("created_ns", None)  # It had another meaning in release 0.4.0.
            del members["family"]
        yield members | contexts.get(members["id"], {})


def save(state: State, members: dict[str, Any]) -> None:
    stream_id = members["id"]
    state.set(f"stream {stream_id}", members | {"family": ""})
    state.set(f"context {stream_id}", {"id": stream_id, "created_ns": members["created_ns"]})


def delete(state: State, stream_id: str) -> None:
    state.set(f"stream {stream_id}", None)
    state.set(f"context {stream_id}", None)
