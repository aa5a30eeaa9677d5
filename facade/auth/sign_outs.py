"""Remembers the sign-ins that were ended, so that a copy of their cookie is refused by every facade.

A sign-out is replicated like the revocation of a token. Unlike that, it expires with the cookie, so it has a topic of
its own, which is compacted.
"""

import time
from collections.abc import Callable, Iterable
from pathlib import Path

import structlog
from msgspec import Struct

from common.client.replicated_objects import ObjectKind, new_version
from common.errors import ServiceError
from common.telemetry.metrics import Timing
from common.topics import SIGN_OUTS_TOPIC
from facade.auth import cookie
from facade.auth.cluster_token_sync import MAX_AGE_S, CredentialLog
from facade.client import replicated_objects
from facade.client.client import Client

log = structlog.get_logger()

FILE = "sign-outs.jsonl"  # in the data folder
# A token that has this many unexpired sign-outs gets no further ones. Signing out then ends all its sign-ins instead.
MAX_PER_TOKEN = 1_000
CLOCK_MARGIN_S = 86_400  # An entry outlives the cookie by this much, in case the hosts' clocks differ.


class SignOut(Struct, frozen=True, omit_defaults=True, tag="sign-out"):
    """Ends the sign-in `sign_in` of the token `fingerprint`, or without one, all that began up to `until_s`."""

    credential_name: str
    fingerprint: str
    version: str
    sign_in: str = ""
    until_s: int = 0

    @property
    def name(self) -> str:
        return f"{self.fingerprint}/{self.sign_in}"

    @property
    def is_revoked(self) -> bool:
        return True


SIGN_OUTS = ObjectKind(
    SIGN_OUTS_TOPIC, SignOut, is_tombstone=lambda _: True, keep_ms=1_000 * (cookie.LIFETIME_S + CLOCK_MARGIN_S)
)


class SignOuts(CredentialLog[SignOut]):
    """The sign-outs as one facade knows them. `copy` is the file that keeps them across restarts, or None."""

    def __init__(self, client: Client, copy: Path | None, *, clock: Callable[[], float] = time.monotonic) -> None:
        super().__init__(client, SIGN_OUTS, copy, noun="sign-in", on_change=lambda _: None, clock=clock)

    def has_ended(self, sign_in: cookie.SignIn) -> bool:
        fingerprint = sign_in.token.fingerprint
        end_of_all = self.entries.get(f"{fingerprint}/")
        if end_of_all and sign_in.began_s <= end_of_all.until_s:
            return True
        return f"{fingerprint}/{sign_in.id}" in self.entries

    def end(self, sign_ins: Iterable[cookie.SignIn]) -> None:
        """End some sign-ins, and wait until every facade that is in sync refuses their cookies.

        Signing out must work during an outage too. It then applies at this facade, and `poll` stores it later.
        """
        entries = [self._entry_for(sign_in) for sign_in in sign_ins]
        try:
            for entry in entries:
                self.store(entry)
            self.refresh()
        except ServiceError as error:
            log.warning("a sign-out applies only at this server until the log can store it", reason=error)
            self.entries = self.entries | {entry.name: entry for entry in entries}
            self._save()
        else:
            self._client.scheduler.sleep(MAX_AGE_S)

    def store(self, entry: SignOut) -> None:
        """Append an entry, and remove the expired ones from the log if that is due. Raises ServiceError."""
        super().store(entry)
        replicated_objects.compact_after_write(self._client, SIGN_OUTS, Timing())

    def _entry_for(self, sign_in: cookie.SignIn) -> SignOut:
        name, fingerprint = sign_in.token.name, sign_in.token.fingerprint
        if sum(entry.fingerprint == fingerprint for entry in self.entries.values()) < MAX_PER_TOKEN:
            return SignOut(name, fingerprint, new_version(None), sign_in.id)
        previous = self.entries.get(f"{fingerprint}/")
        until_s = max(int(time.time()), sign_in.began_s, previous.until_s if previous else 0)
        return SignOut(name, fingerprint, new_version(previous), until_s=until_s)
