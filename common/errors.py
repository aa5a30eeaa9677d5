"""The errors that several parts of this system share.

ThreefoldError
├── FatalError                  this process cannot start or continue; the text is one sentence for an operator
│   ├── ConfigError             config.toml, a variable or an option of the command line is wrong
│   └── ApiError                the command line: no facade can be reached, or one refuses
├── InvalidMessageError         bytes or values are not a valid wire message
├── PeerError                   one attempt at one address failed
│   ├── UnreachableError        no connection: the request was not sent, so nothing was done
│   │   └── ForeignError        the process at the address belongs to another cluster
│   │       └── OutdatedError   it runs an outdated release
│   ├── RefusedError            the peer answered that it did nothing
│   └── AttemptUnknownError     the request was sent; it is unknown whether it was carried out
│       ├── TimedOutError       no reply within the attempt's timeout
│       ├── DisconnectedError   the connection broke before the reply
│       │   └── UnlistedError   the client has stopped waiting, because the registry no longer lists the peer
│       └── FailedError         the peer failed while it handled the request
├── StoreError                  the local store failed, or did not finish in time
│   ├── ChangedError            a segment has changed under a background job (nodes.storage.log.writer)
│   ├── DamagedError            one file or object is damaged or missing; the others can be used
│   └── UnusableError           the file of a journal cannot be trusted any more (nodes.storage.db.connections)
├── DeliveryError               one attempt to deliver a notification failed
├── OverrunError                some work has used up its processor time, or is no longer wanted
├── RequestError                the client's request is wrong; it must be changed before it is sent again
│   ├── QueryError              a search query is not understood
│   ├── CostlyQueryError        a search takes too much processor time
│   ├── QuerySizeError          a LogQL query has too many partial results
│   ├── TableLimitError         a table has too many groups, or takes too much memory
│   ├── MediaTypeError          the type, charset or coding of the body is not supported
│   ├── UnauthenticatedError    the bearer token is missing or unknown
│   ├── ForbiddenError          the token does not permit the operation
│   ├── NotErasableError        the topic of a message does not allow erasure
│   ├── ChangedMatchesError     an erasure would remove more or other messages than its preview showed
│   ├── PreconditionError       an object has changed since the client read it
│   ├── CrossSiteError          a page of another site caused the request, in a browser
│   ├── MisdirectedError        the request names a host that this facade does not answer for
│   ├── MissingError            the requested message does not exist
│   ├── TooLargeError           the body or a message is over its size limit
│   └── KeyConflictError        the idempotency key was used before with another message
└── ServiceError                the request was not served, or its outcome is unknown
    ├── UnavailableError        no server carried out the request: nothing was done
    │   ├── NotUpgradedError    the nodes that answer run an earlier release, which does not understand the request
    │   └── IsolatedHostError   the host has restarted alone, and cannot know who may read what
    ├── OverloadError           a concurrency limit was reached: nothing was done
    ├── RateError               the client is over its rate limit: nothing was done
    └── OutcomeUnknownError     the write may or may not be stored
"""

import difflib
import enum
import re


class Cause(enum.StrEnum):
    """Why a node has sent a Failure, where the client reacts in a special way. Branch on this, never on the reason."""

    COSTLY_SEARCH = "costly-search"  # the search exceeds its time budget, as it would on any node
    NOT_ERASABLE = "not-erasable"  # the topic of a message does not allow erasure
    DISK_FULL = "disk-full"  # the node stores no messages until somebody makes room
    OUTDATED_PEER = "outdated-peer"  # the peer runs an outdated release

    PROGRESS = "progress"  # with PENDING: the node is only slow, so the client's deadline begins again


class ThreefoldError(Exception):
    """The root of all errors raised on purpose; any other exception is a defect in our code."""

    response_headers: tuple[tuple[str, str], ...] = ()  # A protocol may add these to its HTTP response.


class FatalError(ThreefoldError):
    """Raised when a process cannot serve, such as for a taken port, or without Java. The process exits with code 1."""


class ConfigError(FatalError):
    """Raised while the configuration is read: the text names the key, its value and the allowed values."""


class InvalidMessageError(ThreefoldError):
    """Raised when a wire message is built from wrong values, or decoded from wrong bytes; a retry cannot help."""

    def __init__(self, reason: str, cause: Cause | None = None) -> None:
        super().__init__(reason)
        self.cause = cause


class PeerError(ThreefoldError):
    """Raised by a transport when one attempt at one address failed; the caller may try another address."""

    def __init__(self, address: str, reason: str) -> None:
        super().__init__(f"{address}: {reason}")
        self.address = address
        self.reason = reason

    @property
    def kind(self) -> str:
        """A short name of the failure, used as a label in metrics."""
        return type(self).__name__.removesuffix("Error").lower()


class UnreachableError(PeerError):
    """Raised when there is no connection to the address; nothing was sent."""


class ForeignError(UnreachableError):
    """Raised when the process at an address belongs to another cluster; it did nothing."""


class OutdatedError(ForeignError):
    """Raised when the process at an address runs an outdated release; the reason says how to upgrade."""


class RefusedError(PeerError):
    """Raised when the peer answered that it did nothing. `code` and `cause` are those of its Failure."""

    def __init__(self, address: str, reason: str, code: str, cause: str | None = None) -> None:
        super().__init__(address, reason)
        self.code = code
        self.cause = cause

    @property
    def explanation(self) -> str:
        """The peer's own words: the reason without the code before it."""
        return self.reason.removeprefix(f"{self.code}: ")

    @property
    def kind(self) -> str:
        """The code of the refusal, used as a label in metrics."""
        return str(self.code)


class AttemptUnknownError(PeerError):
    """Raised when a request was sent and there is no valid reply; only an idempotent request may be sent again."""


class TimedOutError(AttemptUnknownError):
    """Raised when no reply arrived within the attempt's timeout."""


class DisconnectedError(AttemptUnknownError):
    """Raised when the connection broke between request and reply."""


class UnlistedError(DisconnectedError):
    """Raised when the client stops waiting for a peer that is no longer listed. That peer may well be alive."""

    @property
    def kind(self) -> str:
        """Metrics count it as a broken connection."""
        return "disconnected"


class FailedError(AttemptUnknownError):
    """Raised when the peer answered that it failed while it handled the request, or sent an invalid reply."""


class StoreError(ThreefoldError):
    """Raised by a store when an operation failed or took too long.

    Every operation of a store is idempotent, so the caller may repeat it.
    """


class DamagedError(StoreError):
    """Raised when one segment file or object is damaged or missing. A job can continue with the others."""


class FailureScope(enum.Enum):
    """What a failed delivery is about, and so what else would fail now."""

    DESTINATION = enum.auto()  # it is down, overloaded or misconfigured: other messages would fail too
    MESSAGE = enum.auto()  # it works, but refuses this message
    UNKNOWN = enum.auto()  # either of these, as with an internal error of a server
    RECIPIENT = enum.auto()  # some recipients have the message, and the others may accept it later


class DeliveryError(ThreefoldError):
    """Raised when a destination has not confirmed a notification; it may have received it nevertheless.

    `reason` never contains a secret. `retry_after_s` is the wait that the destination has asked for, or 0.
    `delivered_to` lists the recipients that have the message. `status` is that of HTTP or SMTP, or 0.
    """

    def __init__(
        self,
        reason: str,
        retry_after_s: float = 0.0,
        scope: FailureScope = FailureScope.DESTINATION,
        delivered_to: tuple[str, ...] = (),
        status: int = 0,
    ) -> None:
        super().__init__(reason)
        self.reason = reason
        self.retry_after_s = retry_after_s
        self.scope = scope
        self.delivered_to = delivered_to
        self.status = status


class OverrunError(ThreefoldError):
    """Raised when some work has used up its `search_cost_limits.TimeBudget`, or its result is no longer wanted."""


class RequestError(ThreefoldError):
    """Raised when a client's request is not valid: the text names the field and the limit."""


class QueryError(RequestError):
    """Raised when a query is not understood; `position` is the number of characters before the mistake.

    `advice` has further members for the response, such as `suggestion`.
    """

    def __init__(self, message: str, position: int, advice: dict[str, object] | None = None) -> None:
        super().__init__(message)
        self.position = position
        self.advice = advice or {}


class CostlyQueryError(RequestError):
    """Raised when a search takes too much processor time; another node would take as long."""

    def __init__(self, reason: str) -> None:
        super().__init__(
            f"{reason}. Use fewer or shorter regular expressions and wildcards, and avoid long repetitions: "
            'write msg~"user.*denied" instead of msg~"user.{1,300}denied"'
        )


class QuerySizeError(RequestError):
    """Raised when a LogQL query has too many partial results for a node or for the facade."""


class TableLimitError(RequestError):
    """Raised when a table is over a limit; the text names the limit, and how to stay below it."""


class MediaTypeError(RequestError):
    """Raised when the Content-Type of a body, its charset or its Content-Encoding is not supported.

    `codings` are the supported ones if the Content-Encoding is the cause, else empty.
    """

    def __init__(self, reason: str, codings: tuple[str, ...] = ()) -> None:
        super().__init__(reason)
        self.codings = codings


class UnauthenticatedError(RequestError):
    """Raised when a request has no bearer token, or an unknown one."""


class ForbiddenError(RequestError):
    """Raised when the token of a request does not permit the operation."""


class NotErasableError(RequestError):
    """Raised when the nodes do not agree that the topic of a message is erasable."""


class ChangedMatchesError(RequestError):
    """Raised when an erasure by query is not covered by the preview that confirms it, or exceeds its `at_most`."""


class PreconditionError(RequestError):
    """Raised when a request would overwrite a change that its sender has not seen; see `facade.api.if_match`.

    `etags` are the entity tags with which the request would succeed now.
    """

    def __init__(self, message: str, etags: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.etags = etags


class CrossSiteError(RequestError):
    """Raised when a request that may change something comes from a page of another site, which is not allowed."""


class MisdirectedError(RequestError):
    """Raised when the Host of a request is not a name of this facade."""


class MissingError(RequestError):
    """Raised when no message has the requested id."""


class TooLargeError(RequestError):
    """Raised when a body or a message is over its limit in bytes."""


class KeyConflictError(RequestError):
    """Raised when an idempotency key was used before with another message; a new message needs a new key."""


class ServiceError(ThreefoldError):
    """Raised when a request was not served, or its outcome is unknown.

    It may be sent again; a write of unknown outcome only with the same Idempotency-Key, else it may be stored twice.
    """


# Users know the nodes, not the names under which a registry lists them.
_FAILURE_BY_SERVICE = {
    "logging-service": "no logging node could serve the request",
    "messages-service": "no messages node could serve the request",
}


class UnavailableError(ServiceError):
    """Raised when no address of a service answered a read, or a write that was certainly not carried out.

    Attributes:
        service: its name in the registry, or else the words for what is unavailable, such as "the erasure".
    """

    def __init__(self, service: str, reason: str) -> None:
        if service in _FAILURE_BY_SERVICE:
            text = f"{_FAILURE_BY_SERVICE[service]}: {reason}. Check the nodes with `threefold status`, and try again"
        else:
            text = f"{service} is not available: {reason}"
        super().__init__(text)
        self.service = service
        self.reason = reason


class NotUpgradedError(UnavailableError):
    """Raised when every node that answers refuses a request that its release does not understand.

    A view that adds something new to a query by itself, such as `@record(release)`, can catch this and ask without it.
    """


class IsolatedHostError(UnavailableError):
    """Raised when a host refuses a client because it has restarted alone, and so cannot know who may read what."""


class OverloadError(ServiceError):
    """Raised when a limit on concurrent work is reached; the text names the limit.

    `retry_after_s` is the pause that the client should make, or 0 for the usual one.
    """

    def __init__(self, *args: object, retry_after_s: int = 0) -> None:
        super().__init__(*args)
        self.retry_after_s = retry_after_s


class RateError(ServiceError):
    """Raised when a client is over its rate limit; it may send again after `retry_after_s` seconds."""

    def __init__(self, reason: str, retry_after_s: int) -> None:
        super().__init__(reason)
        self.retry_after_s = retry_after_s


class OutcomeUnknownError(ServiceError):
    """Raised when a write was sent and never answered; the message may still be stored under `message_id`."""

    def __init__(self, message_id: str, reason: str) -> None:
        super().__init__(f"no logging node confirmed the message in time, it may still be stored: {reason}")
        self.message_id = message_id


def suggestion(word: str, known: list[str]) -> str:
    """A hint for an error about an unknown `word`: the most similar known word, or all of them."""
    near = difflib.get_close_matches(word, known, n=1)
    return f"did you mean {near[0]!r}?" if near else f"known: {', '.join(known)}"


def without_pattern(error: Exception) -> str:
    """The text of an error of msgspec, without the regular expression that a value does not match."""
    return re.sub(r"Expected `str` matching regex '.*'", "a string in an invalid format", str(error))
