"""Defines the sentences of the status that also know what they are about, and what to do about it.

The status shows only the sentence. Its figures change, as from "full in about 9 days" to "full in about 8 days", so
whoever follows a problem over time needs its subject.
"""

import enum
from typing import Self

SEE_THE_MANUAL = "Run `threefold status` on a host, and look the message up in the manual's docs/reference/status.md."


class ConcernOrigin(enum.Enum):
    """How a concern relates to the others, so that one fault is reported once."""

    OWN = enum.auto()  # It needs attention by itself.
    HOST_DOWN = enum.auto()  # It says that a host does not answer.
    OUTAGE = enum.auto()  # It is to be expected while a logging node is down, is not ready, or cannot write.
    CUT_OFF = enum.auto()  # It is to be expected at a host that reaches none of the others.
    REPEAT = enum.auto()  # Another concern says the same.


class Concern(str):
    """A warning, or a reason why the cluster is not safe. Concerns with the same `subject` are one problem.

    Without a subject, the sentence up to its first colon serves as one, so that part must have no changing figure.
    """

    subject: str
    remedy: str
    origin: ConcernOrigin

    def __new__(
        cls, text: str, subject: str = "", remedy: str = SEE_THE_MANUAL, origin: ConcernOrigin = ConcernOrigin.OWN
    ) -> Self:
        """Create the string `text` with its attributes. The default subject is the text before the first ": "."""
        concern = super().__new__(cls, text)
        concern.subject = subject or text.partition(": ")[0]
        concern.remedy = remedy
        concern.origin = origin
        return concern


def as_concern(text: str) -> Concern:
    """Return a Concern unchanged, and give a plain sentence the default subject and remedy."""
    return text if isinstance(text, Concern) else Concern(text)


def server_concern(text: str, server: str, origin: ConcernOrigin = ConcernOrigin.OWN) -> Concern:
    """Make a concern of a warning that only the facade at `server` has, such as that its certificate expires.

    The subject names the server, so that the same warning at two facades counts as two problems.
    """
    return Concern(text, f"{server or 'a server'}: {as_concern(text).subject}", origin=origin)
