"""Defines how saved searches are stored, as versioned entries in the internal topic `_searches`."""

from msgspec import Struct

from common.topics import Topics

TOPIC = "_searches"


class StoredSearch(Struct, frozen=True, kw_only=True):
    """A query as it was typed. `view` has the parameters of the page's URL, which only the page interprets."""

    query: str
    topics: Topics
    view: dict[str, str | list[str]]
    pinned: bool
    owner: str | None = None  # who first saved it, such as `user ada`; None without authentication
    # The fingerprints of the tokens that `owner` means; empty if they were gone. None if only its name counts.
    owner_tokens: tuple[str, ...] | None = None
    has_current_grammar: bool = False  # False if it was saved by a release that reads some queries differently.


class SearchEntry(Struct, frozen=True, tag="search"):
    """One version of a saved search. `search` is None if it was removed."""

    name: str
    version: str
    search: StoredSearch | None
