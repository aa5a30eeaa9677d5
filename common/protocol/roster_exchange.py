"""Defines the messages with which the registries of `threefold serve` exchange the roster, their list of hosts."""

from typing import Annotated, NamedTuple

from msgspec import Meta

from common.protocol.requests_and_replies import Name, WireReply, WireRequest

HOST_ENTRIES = 1_000  # limit on the entries of a roster, removed hosts included
HostAddress = Annotated[str, Meta(pattern=r"^([A-Za-z0-9._-]{1,58}|\[[0-9A-Fa-f:.]{2,45}\]):[1-9][0-9]{0,4}\Z")]


class HostEntry(NamedTuple):
    """A host in a roster.

    Attributes:
        address: host:port, with the first of its ports.
        since: 0 for the hosts that founded the cluster; for a later one, more than that of every host it knew of.
        removed: it was retired. The entry stays, so that an outdated roster cannot bring the host back.
    """

    address: HostAddress
    since: Annotated[int, Meta(ge=0, le=2**48)] = 0
    removed: bool = False


HostEntries = Annotated[tuple[HostEntry, ...], Meta(max_length=HOST_ENTRIES)]
HostAddresses = Annotated[tuple[HostAddress, ...], Meta(max_length=HOST_ENTRIES)]


class ShareHosts(WireRequest, frozen=True, kw_only=True):
    """Asks a registry to merge `hosts`, which may be empty, into its roster. Answered by HostsShared.

    `cluster` is the name of the sender's cluster; a registry of another cluster refuses the request.
    It also refuses if `hosts` removes a host, and fewer than `keep` would remain.

    A list that has no host in common with the roster is refused, too. These refusals have the code FORBIDDEN.
    """

    cluster: Name
    hosts: HostEntries
    keep: Annotated[int, Meta(ge=0)] = 0


class HostsShared(WireReply, frozen=True, kw_only=True):
    """The roster of a registry, as it is on its disk after the merge.

    `invited` has the hosts in its `--peers` that had not joined at its start.
    """

    hosts: HostEntries
    invited: HostAddresses = ()
