"""The errors and warnings of the client."""

from collections.abc import Sequence
from typing import Any

from .suggestions import NO_SUGGESTION, Suggestion


class Error(Exception):
    """The base class of the client's errors. All of them can be pickled, so they pass between processes.

    Attributes:
        may_be_stored: a message was sent, and its outcome is unknown. Sending it again may store it twice, unless it
            has the same `key`.
    """

    def __init__(self, reason: str, *, may_be_stored: bool = False) -> None:
        super().__init__(reason)
        self.may_be_stored = may_be_stored

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickle, (type(self), self.args), vars(self)


class RefusedError(Error):
    """Raised when a server refuses a request, so that a retry cannot help.

    Attributes:
        status: the HTTP status.
        position: for a syntax error, its index in the query; else None.
        suggestion: for a syntax error, the corrected query, if the server has one.
    """

    def __init__(
        self, status: int, reason: str, position: int | None = None, suggestion: Suggestion = NO_SUGGESTION
    ) -> None:
        super().__init__(f"{status}: {reason}")
        self.status = status
        self.position = position
        self.suggestion = suggestion


class UnavailableError(Error):
    """Raised when no server has answered successfully within the time for retries.

    Attributes:
        results: the result of each message of the last batch, if a server returned them.
        retry_after_s: seconds that the server asked to wait (`Retry-After`); 0 if it did not.
        problem_type: the `type` of the server's problem document, which is a URI; "" if it sent none.
    """

    def __init__(
        self,
        reason: str,
        *,
        may_be_stored: bool = False,
        results: Sequence[dict[str, Any]] = (),
        retry_after_s: float = 0.0,
        problem_type: str = "",
    ) -> None:
        super().__init__(reason, may_be_stored=may_be_stored)
        self.results = results
        self.retry_after_s = retry_after_s
        self.problem_type = problem_type


class BrokenStreamError(UnavailableError):
    """Raised when a connection breaks in the middle of a streamed response."""


class NoServerError(UnavailableError):
    """Raised for a 404 that does not come from Threefold, as from a proxy whose server is gone.

    If every URL returns such a 404, it becomes the `__cause__` of a RefusedError.
    """


class UntrustedError(UnavailableError):
    """Raised when a server presents a certificate that the client does not trust."""


class HttpsRequiredError(Exception):
    """The `__cause__` of a RefusedError for an unencrypted request to a port that serves HTTPS."""


class TruncatedWarning(UserWarning):
    """Issued when retention has removed messages that a reader had not read yet."""


class IncompleteWarning(UserWarning):
    """Issued when an answer may lack messages, because the log has started without some of its hosts."""


class HintWarning(UserWarning):
    """Issued when a query matched nothing for a likely reason, such as a field that no message has."""


def _unpickle(kind: type[Error], args: tuple[object, ...]) -> Error:
    return kind.__new__(kind, *args)  # without __init__, whose parameters differ from `args`
