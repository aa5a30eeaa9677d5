"""Keeps the cluster's DSN keys for one facade, together with what each key has used of its rate limit.

`facade.sentry.sender_auth.admit_sender` checks a request against these keys.
"""

import time
from collections import defaultdict
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Self

from common.client.replicated_objects import ObjectKind
from common.config import Config
from common.errors import UnauthenticatedError
from common.security.sentry_dsn_keys import DsnKey, DsnKeyEntry
from common.security.tokens import digest_of
from common.topics import TOKENS_TOPIC
from facade.api.handler_dependencies import AdapterState
from facade.auth.cluster_token_sync import POLL_S, CredentialLog
from facade.client.client import Client
from facade.greenlet_scheduler import Event
from facade.sentry.rate_limits import KeyQuota

DSN_KEYS_FILE = "dsn-keys.jsonl"
# Keys share the topic of tokens, because no release compacts it, and it takes a revocation even on a full disk.
DSN_KEYS = ObjectKind(TOKENS_TOPIC, DsnKeyEntry, is_tombstone=lambda _: False, writers_compact=False)


class DsnKeys(AdapterState):
    """The valid and the revoked DSN keys, as one facade knows them.

    Args:
        copy: the file that keeps the entries across restarts; None for no file.
        clock: seconds from any start.

    Attributes:
        log: reads and stores the entries that add and revoke keys.
    """

    revocation_hint = "; for the key of a DSN, use `threefold dsn revoke`"

    def __init__(self, client: Client, copy: Path | None, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._scheduler = client.scheduler
        self._clock = clock
        self._latest: dict[str, DsnKeyEntry] = {}  # by the hash of the key
        self._by_project: dict[str, list[DsnKey]] = {}
        self._quotas: dict[str, KeyQuota] = {}  # by the hash of the key
        self.log = CredentialLog(client, DSN_KEYS, copy, noun="DSN key", on_change=self._index, clock=clock)

    @classmethod
    def create(cls, client: Client, _settings: Config, folder: Path | None, /) -> Self:
        return cls(client, folder / DSN_KEYS_FILE if folder else None, clock=client.clock)

    def start(self, stop: Event, /) -> None:
        self._scheduler.repeat(POLL_S, self.log.poll_if_in_use, stop)

    def warnings(self) -> list[str]:
        return self.log.warnings()

    def warnings_after_revoking(self, token_name: str, /) -> list[str]:
        added = ", ".join(self.names_added_by(token_name))
        return [f"the DSN keys that {token_name} has added stay valid: {added}"] if added else []

    def latest_entries(self) -> list[DsnKeyEntry]:
        """Return one entry for each known key: its revocation if there is one, and otherwise its addition."""
        return list(self._latest.values())

    def names_added_by(self, author: str) -> list[str]:
        """Return the names of the valid keys that a token has added. Raises ServiceError if no node answers."""
        self.log.require_current()
        valid = [entry for entry in self._latest.values() if not entry.is_revoked]
        return sorted(entry.key.name for entry in valid if entry.author == author)

    def authenticate(self, sent_key: str, project: str) -> DsnKey:
        """Look up the key that an SDK has sent for a project.

        Raises:
            UnauthenticatedError: the key is unknown, is revoked, or belongs to another project.
            ServiceError: no node answers, so a recent revocation might be missing.
        """
        self.log.require_current()
        entry = self._latest.get(digest_of(sent_key))
        if entry is None:
            raise UnauthenticatedError("the key of this Sentry DSN is unknown; `threefold dsn add SERVICE` creates one")
        if entry.is_revoked:
            raise UnauthenticatedError("the key of this DSN was revoked; `threefold dsn add SERVICE` creates a new DSN")
        if entry.key.project != project:
            raise UnauthenticatedError(
                f"the key of this DSN belongs to another project; the DSN must end in /{entry.key.project}"
            )
        return entry.key

    def allows_origin(self, project: str, origin: str) -> bool:
        """Check whether pages of `origin` may read the responses for a project. Raises ServiceError if no node answers.

        Revoked keys count too, so that a browser's console shows the refusal instead of a misleading CORS error.
        """
        self.log.require_current()
        return any(key.allows_origin(origin) for key in self._by_project.get(project, ()))

    def quota(self, key: DsnKey) -> KeyQuota:
        """Return the budgets that limit a key's rate at this facade. They are created when the key is first used."""
        if key.sha256 not in self._quotas:
            self._quotas[key.sha256] = KeyQuota(key, self._clock)
        return self._quotas[key.sha256]

    def _index(self, entries: Collection[DsnKeyEntry]) -> None:
        """Rebuild the lookup tables after the entries have changed."""
        # A key may have both an addition and a revocation. The later item wins in the dict, so the key is revoked.
        revocations_last = sorted(entries, key=lambda entry: entry.is_revoked)
        self._latest = {entry.key.sha256: entry for entry in revocations_last}
        self._by_project = defaultdict(list)
        for entry in self._latest.values():
            self._by_project[entry.key.project].append(entry.key)
