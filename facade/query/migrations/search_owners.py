"""Ties the saved searches of release 0.4.0 to the fingerprints of their tokens."""

from contextlib import suppress

import structlog
from msgspec.structs import replace

from common.errors import RequestError, ServiceError
from common.query.protocol.saved_searches import StoredSearch
from common.telemetry.metrics import Timing
from facade.auth.cluster_token_sync import ClusterTokens
from facade.client import replicated_objects
from facade.client.client import Client
from facade.query.saved_searches.owners import TOKEN_PREFIX, amend, fingerprints_of
from facade.query.saved_searches.storage import SEARCHES

log = structlog.get_logger()


class OwnerBinder:
    """Adds the fingerprints to searches of 0.4.0, which have only the name of their token.

    It runs once, at the first poll that reaches the log.
    """

    def __init__(self, client: Client, cluster: ClusterTokens) -> None:
        self._client = client
        self._cluster = cluster
        self._tokens = cluster.tokens.current()  # at the start
        self._has_run = False

    def poll(self) -> None:
        if self._has_run:
            return
        with suppress(ServiceError, RequestError):  # the next poll tries again
            self._bind()

    def _bind(self) -> None:
        """Add the owner's fingerprints to each search that so far identifies its token only by name."""
        timing = Timing()

        # For each such search: its entry, the search itself, and the name of its token.
        unbound = [
            (entry, entry.search, entry.search.owner.removeprefix(TOKEN_PREFIX))
            for entry in replicated_objects.read(self._client, SEARCHES, timing).values()
            if entry.search and entry.search.owner and _is_unbound(entry.search)
        ]
        if unbound:
            # Fetch the newest tokens first, or the search of a token that this facade does not know yet would lose its
            # owner.
            self._cluster.refresh()

        current = self._cluster.tokens.current()
        for entry, search, name in unbound:
            # Prefer the tokens that were valid when this facade started, because the name may have been reused since.
            tokens = fingerprints_of(self._tokens, name) or fingerprints_of(current, name)
            amend(self._client, entry, replace(search, owner_tokens=tokens), timing)
            if not tokens:
                log.info("the token of a saved search is gone, so only admins may change it", search=entry.name)
        self._has_run = True


def _is_unbound(search: StoredSearch) -> bool:
    return search.owner_tokens is None and (search.owner or "").startswith(TOKEN_PREFIX)
