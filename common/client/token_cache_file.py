"""Loads and saves a facade's local copies of the tokens and keys that were added or revoked in the cluster."""

import os
from collections.abc import Iterable
from pathlib import Path

import msgspec

from common.client.replicated_objects import EntryType, ObjectKind, ObjectTable, VersionedEntry
from common.file_helpers import write_flushed
from common.security.tokens import TokenEntry
from common.topics import TOKENS_TOPIC

FILE = "cluster-tokens.jsonl"
# A revocation never expires, because a token file may still have its token.
TOKENS = ObjectKind(TOKENS_TOPIC, TokenEntry, is_tombstone=lambda _: False)


def load(file: Path) -> dict[str, TokenEntry]:
    """Return the entries in a copy of the tokens; see `load_entries`."""
    return load_entries(TOKENS, file)


def load_entries(kind: ObjectKind[EntryType], file: Path) -> dict[str, EntryType]:
    """Return the entries in a file by their names, or {} if it is missing. Raises OSError or ValueError."""
    try:
        return ObjectTable(kind, file.read_text(encoding="utf-8").splitlines()).entries
    except FileNotFoundError:
        return {}


def save(file: Path, entries: Iterable[VersionedEntry]) -> None:
    """Replace the file atomically; raises OSError."""
    draft = file.with_suffix(f".{os.getpid()}")  # the workers of a facade share the copy
    draft.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_flushed(draft, b"".join(msgspec.json.encode(entry) + b"\n" for entry in entries))
    draft.replace(file)
