"""Decides who owns a saved search, and changes its owner.

A user is identified by name. A token is also identified by its fingerprint, because its name may be reused later.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from common.client.replicated_objects import next_version
from common.query.protocol.saved_searches import SearchEntry, StoredSearch
from common.security.tokens import Token
from common.telemetry.metrics import Timing
from facade.auth.principal import Principal
from facade.client import replicated_objects
from facade.client.client import Client
from facade.query.saved_searches.storage import SEARCHES

TOKEN_PREFIX = "token "  # noqa: S105 (begins `StoredSearch.owner`, as in the text of a Principal)


def is_owner(principal: Principal, search: StoredSearch) -> bool:
    if str(principal) != search.owner:
        return False
    return search.owner_tokens is None or principal.fingerprint in search.owner_tokens


def with_owner(search: StoredSearch, principal: Principal) -> StoredSearch:
    tokens = (principal.fingerprint,) if principal.fingerprint else None
    return replace(search, owner=str(principal), owner_tokens=tokens)


def hand_over(client: Client, valid: Sequence[Token], previous: str, name: str, timing: Timing) -> list[str]:
    """Transfer the searches of the token `previous` to the token `name`, and return their names.

    `valid` has all valid tokens. If `previous` is another one of them, the searches of earlier tokens that had the same
    name are not transferred. Raises ServiceError.
    """
    # A fingerprint tells apart tokens that have had the same name. If `previous` is no longer valid, or was replaced
    # under its own name, `old_fingerprints` is empty, and all searches with that owner's name are handed over.
    old_fingerprints = fingerprints_of(valid, previous) if previous != name else ()
    new_fingerprints = fingerprints_of(valid, name)
    names = []
    for entry in replicated_objects.read(client, SEARCHES, timing).values():
        search = entry.search
        if search is None or search.owner != TOKEN_PREFIX + previous:
            continue
        is_of_earlier_token = (
            old_fingerprints
            and search.owner_tokens is not None
            and set(old_fingerprints).isdisjoint(search.owner_tokens)
        )
        if is_of_earlier_token:
            continue
        amend(client, entry, replace(search, owner=TOKEN_PREFIX + name, owner_tokens=new_fingerprints), timing)
        names.append(entry.name)
    return sorted(names)


def fingerprints_of(tokens: Iterable[Token], name: str) -> tuple[str, ...]:
    """The fingerprints of all tokens with a name. One in the file and one in the cluster may share it."""
    return tuple(sorted({token.fingerprint for token in tokens if token.name == name}))


def amend(client: Client, entry: SearchEntry, search: StoredSearch, timing: Timing) -> None:
    """Store a search so that a concurrent change or removal wins. The next save compacts the topic."""
    replicated_objects.append(client, SEARCHES.topic, SearchEntry(entry.name, next_version(entry), search), timing)
