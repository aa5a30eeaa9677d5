"""Defines the outcome of storing one message: an acknowledgement or an error.

A request to a logging node can carry many messages with different outcomes, so errors are passed around as values.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import repeat
from operator import ne

from msgspec import Struct

from common.errors import (
    AttemptUnknownError,
    KeyConflictError,
    OutcomeUnknownError,
    PeerError,
    RequestError,
    ServiceError,
    UnavailableError,
)
from common.protocol.log_message import Message
from common.protocol.packed_batch import ids_of
from common.protocol.requests_and_replies import Appended

KEY_CONFLICT = "the idempotency key was sent with another message before"


class KeyTakenError(KeyConflictError):
    """The outcome when an idempotency key belongs to the message `message_id`, which has another content."""

    def __init__(self, message_id: str) -> None:
        super().__init__(KEY_CONFLICT)
        self.message_id = message_id


class Acknowledgement(Struct, frozen=True, gc=False):
    """A message is stored under `id`; `node` (host:port) accepted it, or found it under its key.

    Attributes:
        replayed: the message was already stored under its idempotency key.
    """

    id: str
    node: str
    replayed: bool = False


class Dropped(Struct, frozen=True, gc=False):
    """The outcome of a dropped record. It has the id that it would have had, because clients expect one."""

    id: str


Outcome = Acknowledgement | RequestError | ServiceError  # of one message; the errors are those of Posts.append


class Acknowledgements(Struct, frozen=True):
    """All `entries` of a request are stored. Most responses need only a count, so the items are made lazily."""

    entries: Sequence[Message]
    appended: Appended

    def __iter__(self) -> Iterator[Acknowledgement]:
        sent_as = ids_of(self.entries)
        stored_as = self.appended.stored_as or sent_as
        # A message is stored under another id if an earlier request has already stored it under its idempotency key.
        are_replayed = map(ne, stored_as, sent_as)
        return map(Acknowledgement, stored_as, repeat(self.appended.node), are_replayed)


def acknowledged(outcome: Outcome) -> Acknowledgement:
    """Return the outcome if it is an acknowledgement, and otherwise raise it.

    A KeyTakenError is raised as its base class, because the class determines the error type that clients see.
    """
    if isinstance(outcome, Acknowledgement):
        return outcome
    if isinstance(outcome, KeyTakenError):
        raise KeyConflictError(KEY_CONFLICT)
    raise outcome


def outcomes_in(entries: Sequence[Message], appended: Appended) -> Iterable[Outcome]:
    """Convert a node's reply into one outcome per message: an acknowledgement, or an idempotency key conflict."""
    if not appended.conflicts:
        return Acknowledgements(entries, appended)
    outcomes: list[Outcome] = list(Acknowledgements(entries, appended))
    # The error names the stored message that owns the key. An empty `stored_as` means that no id has changed.
    for index in appended.conflicts:
        outcomes[index] = KeyTakenError(appended.stored_as[index] if appended.stored_as else entries[index].id)
    return outcomes


def write_error(message_id: str, failures: Sequence[PeerError], error: UnavailableError) -> ServiceError:
    """Return the error for a message that no node has confirmed, given the failed attempts to store it.

    If an attempt got no answer, the message may be stored, and the result is OutcomeUnknownError. Otherwise it is
    certainly not stored, and the result is a copy of `error`.
    """
    if any(isinstance(failure, AttemptUnknownError) for failure in failures):
        return OutcomeUnknownError(message_id, str(failures[-1]))
    return UnavailableError(error.service, error.reason)
