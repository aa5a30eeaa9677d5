"""Keeps a facade up to date with the tokens that were added or revoked for the whole cluster.

Each such change is an *entry* in an internal topic of the log. The facade polls that topic, and applies the entries on
top of the tokens in its token file. Entries are never changed or removed, and a revocation names a hash, so their order
does not matter. Each facade also keeps a copy on disk, so that it can store revocations again if restoring a backup
drops them from the log.

`CredentialLog` does this for any kind of credential, so that an adapter can add and revoke keys in the same way.
"""

import math
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Generic, Protocol, TypeVar

import structlog

from common import ids
from common.client import token_cache_file
from common.client.replicated_objects import ObjectKind, ObjectTable, VersionedEntry
from common.client.token_cache_file import TOKENS
from common.errors import RequestError, ServiceError
from common.file_helpers import explained
from common.protocol.read_position import BEGINNING, NOW
from common.protocol.requests_and_replies import PAGE_MESSAGES, Arrived, ReadSince, State
from common.security.tokens import TokenEntry, Tokens
from facade.client.client import Client
from facade.greenlet_scheduler import SingleFlight

log = structlog.get_logger()

POLL_S = 1.0
GATHER_S = 0.25  # `refresh` waits this long, so that simultaneous changes share a read
MAX_AGE_S = 2.0  # a request waits for a new read if the last successful one began earlier
OUTAGE_S = 3.0  # after a longer gap between reads the log may be a restored one, so all entries are read again
TOLERATED_FAILURES = 1  # a node may have become ready just after a read gave up


class CredentialEntry(VersionedEntry, Protocol):
    """The addition or the revocation of a credential, which people know by `credential_name`."""

    @property
    def is_revoked(self) -> bool: ...
    @property
    def credential_name(self) -> str: ...


Entry = TypeVar("Entry", bound=CredentialEntry)


class CredentialLog(Generic[Entry]):
    """The entries that add and revoke one kind of credential, as one facade knows them.

    Args:
        kind: says how the entries are stored.
        copy: the file that keeps the entries across restarts; None for no file.
        noun: what warnings call such a credential.
        on_change: is called with all entries, at the start and whenever they have changed.

    Attributes:
        entries: by their names.
        is_in_use: False until a request has had such a credential, or a read of the log has begun.
        isolated_from: the missing nodes, if the entries were last read from a node that has restarted alone. Those may
            know of further revocations.
    """

    def __init__(
        self,
        client: Client,
        kind: ObjectKind[Entry],
        copy: Path | None,
        *,
        noun: str,
        on_change: Callable[[Collection[Entry]], None],
        clock: Callable[[], float],
    ) -> None:
        self.is_in_use = False
        self.isolated_from: tuple[str, ...] = ()
        self._client = client
        self._kind: ObjectKind[Entry] = kind
        self._copy = copy
        self._noun = noun
        self._on_change: Callable[[Collection[Entry]], None] = on_change
        self._clock = clock
        self._position = BEGINNING
        self._in_log: dict[str, Entry] = {}  # up to the position
        self._last_read_began_s = -math.inf  # when the last successful read began
        self._failures = 0  # consecutive reads that failed although a node was ready
        self._copy_error = ""
        self._load_error = ""  # while it is set, the copy may have revocations that `entries` lacks
        self.entries: dict[str, Entry] = self._load()
        scheduler = client.scheduler
        # A shared read has a greenlet of its own, so that it goes on when the client that caused it disconnects.
        self._reads = SingleFlight(scheduler, lambda: scheduler.wait(scheduler.started(self._update)), clock=clock)
        on_change(self.entries.values())

    def require_current(self) -> None:
        """Wait until every change older than MAX_AGE_S is applied; raises ServiceError if no node answers.

        If ready nodes cannot read the entries, as during an outage of the archive, the known ones stay in effect.
        """
        if self._clock() - self._last_read_began_s >= MAX_AGE_S and self._failures <= TOLERATED_FAILURES:
            self._reads.get(max_age=POLL_S)

    def poll(self) -> None:
        """Read new entries, and append any revocation that the log has lost."""
        with suppress(ServiceError, RequestError):  # the next poll tries again
            self._reads.get(max_age=POLL_S / 2)

            # `entries` keeps revocations that the log no longer has, as after a restore, and nothing else beyond the
            # log.
            lost = [entry for name, entry in self.entries.items() if name not in self._in_log]
            for entry in lost:
                self.store(entry)
                name = entry.credential_name
                log.warning(f"the log had lost the revocation of a {self._noun}; stored it again", name=name)

    def poll_if_in_use(self) -> None:
        """Poll once this facade has had to do with such a credential. A cluster without any is spared the reads."""
        if self.entries or self.is_in_use:
            self.poll()

    def refresh(self) -> None:
        """Wait until every change before this call is applied; raises ServiceError."""
        self._client.scheduler.sleep(GATHER_S)
        self._reads.get(max_age=GATHER_S / 2)  # such a read began during the sleep

    def store(self, entry: Entry) -> None:
        """Append an entry to the log; raises ServiceError."""
        self._client.posts.append_urgent(self._kind.topic, self._kind.encode(entry))

    def warnings(self) -> list[str]:
        """Return warnings for the cluster's status if this facade might accept a revoked credential."""
        plural = f"{self._noun}s"
        warnings = []
        if self._failures > TOLERATED_FAILURES:
            warnings.append(f"this server cannot read the cluster's {plural}, so it may accept a recently revoked one")
        if self._load_error:
            warnings.append(f"this server may accept {plural} that were revoked before a restore: {self._load_error}")
        if self._copy_error:
            warnings.append(
                f"this server cannot keep revoked {plural} for a restore in {self._copy}: {self._copy_error}"
            )
        return warnings

    def _update(self) -> None:
        """Read new entries from the log, pass them to `on_change`, and update the copy on disk.

        Reads normally continue from `_position`. After a failure or a long gap they start from the beginning, because a
        backup may have been restored meanwhile. Raises ServiceError or RequestError if the read fails.
        """
        self.is_in_use = True
        began_s = self._clock()
        is_incremental = self._position != BEGINNING
        try:
            last_page, in_log = self._read()
        except (ServiceError, RequestError):
            self._position = BEGINNING
            # After repeated failures, requests stop waiting for a read, and use the known entries. That is meant for
            # ready nodes that cannot read the entries, so an outage of all nodes resets the count.
            is_ready = any(state == State.READY for _, state in self._client.connection.states(until_ready=True))
            if is_ready and self._failures >= TOLERATED_FAILURES:
                self._check_isolation()  # first, because no request waits for a read after this failure
            self._failures = self._failures + 1 if is_ready else 0
            raise
        if began_s < self._last_read_began_s:  # A later read has overtaken this one.
            return

        position = last_page.next
        if is_incremental and self._clock() - self._last_read_began_s > OUTAGE_S:
            position = BEGINNING  # The log may have been restored meanwhile, so the next read takes all of it again.
        self._position = position
        self._in_log = in_log = self._unexpired(in_log)
        self._last_read_began_s = began_s
        self._failures = 0
        self.isolated_from = _isolated_from(last_page)

        # A known revocation is kept even if a restore has removed it from the log, and `poll` then stores it again. If
        # the copy on disk was unreadable so far, try it again, because it may have further revocations.
        copy_was_unreadable = bool(self._load_error)
        known = self._load() | self.entries if copy_was_unreadable else self.entries
        revocations = {name: entry for name, entry in known.items() if entry.is_revoked}
        entries = self._unexpired(revocations) | in_log

        # Apply and save the entries if they have changed, or if the copy on disk could not be written or read before.
        if entries != self.entries or self._copy_error or copy_was_unreadable:
            self.entries = entries
            self._on_change(entries.values())
            self._save()

    def _check_isolation(self) -> None:
        """Update `isolated_from` while the entries are unreadable. A read at the end of the log needs no archive."""
        with suppress(ServiceError, RequestError):
            request = ReadSince(position=NOW, limit=1, topics=(self._kind.topic,))
            self.isolated_from = _isolated_from(self._client.connection.ask(request, Arrived))

    def _unexpired(self, entries: dict[str, Entry]) -> dict[str, Entry]:
        now_ms = ids.now_ms()
        return {name: entry for name, entry in entries.items() if not self._kind.has_expired(entry, now_ms)}

    def _read(self) -> tuple[Arrived, dict[str, Entry]]:
        """Read the topic from the current position to its end. Return the last page and all entries so far."""
        position = self._position
        table = ObjectTable(self._kind)
        earlier = {} if position == BEGINNING else self._in_log
        while True:
            request = ReadSince(position=position, limit=PAGE_MESSAGES, topics=(self._kind.topic,))
            page = self._client.connection.ask(request, Arrived)
            table.add(message.msg for message in page.entries)
            position = page.next
            if not page.more:
                return page, earlier | table.entries

    def _save(self) -> None:
        """Write the entries to the copy on disk, and remember any error for `warnings`.

        A copy that could not be read is not overwritten, because it may hold revocations that are unknown here.
        """
        if self._copy is None or self._load_error:
            return
        try:
            token_cache_file.save(self._copy, self.entries.values())
            self._copy_error = ""
        except OSError as error:
            self._copy_error = error.strerror or str(error)

    def _load(self) -> dict[str, Entry]:
        """Return the entries in the copy on disk, or none if it is damaged or unreadable.

        An unreadable file also sets `_load_error`, so that it is tried again later.
        """
        self._load_error = ""
        try:
            return token_cache_file.load_entries(self._kind, self._copy) if self._copy else {}
        except OSError as error:
            self._load_error = explained(error)
        except ValueError as error:
            log.warning(
                f"the copy of the cluster's {self._noun}s is unreadable; using the log alone",
                path=str(self._copy),
                reason=error,
            )
        return {}


class ClusterTokens(CredentialLog[TokenEntry]):
    """The cluster's token entries as one facade knows them.

    Args:
        tokens: those of the token file, to which the entries are applied.
        copy: the file that keeps the entries across restarts; None for no file.
    """

    def __init__(
        self, client: Client, tokens: Tokens, copy: Path | None, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        super().__init__(client, TOKENS, copy, noun="token", on_change=tokens.apply, clock=clock)
        self.tokens = tokens


def _isolated_from(page: Arrived) -> tuple[str, ...]:
    """Return the missing nodes if a page comes from a node that has restarted alone, and otherwise none."""
    return (page.missing_nodes or ()) if page.is_isolated else ()
