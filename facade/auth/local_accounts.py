"""Recognises the owner of a host that has no tokens: the account that runs `threefold serve`, or root.

Every account of the machine can reach loopback, but the log may have lines that only its owner could read at their
source. So the others may only send, as with syslog, unless they have a token.
"""

from collections.abc import Collection
from typing import Protocol

from facade.auth.cross_site_protection import Header

# A proxy's account says nothing about its client, even if that account is root.
PROXY_HEADERS = (
    "Forwarded",
    "Via",
    "X-Forwarded-For",
    "X-Forwarded-Host",
    "X-Forwarded-Proto",
    "X-Forwarded-Server",
    "X-Real-IP",
    "X-Client-IP",
    "CF-Connecting-IP",
    "True-Client-IP",
    "X-Proxy-Secret",
)
_ADVICE = (
    "Without a token, only root and the account that runs `threefold serve` may do more than send. "
    "Open the sign-in link that `serve` has printed, or let that account run `threefold tokens add NAME --scope read`"
)


class LocalPeer(Protocol):
    """The other end of a request's connection."""

    @property
    def uid(self) -> int | None: ...


def why_not_owner(header: Header, peer: LocalPeer | None, owners: Collection[int]) -> str:
    """Return "" if a request comes straight from one of the user ids `owners`, or else why not, and what to do."""
    for name in PROXY_HEADERS:
        if header(name) is not None:
            return f"a proxy has forwarded this request, as its header {name} shows. {_ADVICE}"
    uid = peer.uid if peer else None
    if uid is None:
        return f"the kernel cannot tell which account has sent this request. {_ADVICE}"
    if uid not in owners:
        return f"this request comes from another account, with the user id {uid}. {_ADVICE}"
    return ""
