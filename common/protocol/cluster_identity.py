"""Defines the messages with which processes find out whether they belong to the same cluster; see `common.cluster`."""

import enum
from typing import Annotated

from msgspec import Meta, Struct

from common.protocol.requests_and_replies import ClusterIdText, Name, Reason, WireReply, WireRequest

PROFILE_ADDRESSES = 1_000  # limit on each list of a profile; a roster has no more entries
PROFILE_VALUES = 10_000  # The most topics, destinations, roles and formats have about half as many keys.
Addresses = Annotated[tuple[str, ...], Meta(max_length=PROFILE_ADDRESSES)]


class Certainty(enum.IntEnum):
    """How firmly a logging node holds its cluster id."""

    PROVISIONAL = 0  # not every node is known to have it, so another id may replace it
    COPIED = 1  # its journal comes from a cluster with a final id; only an id of the same family may replace it
    FINAL = 2  # every node has had it, and it never changes


class Profile(Struct, frozen=True, kw_only=True):
    """What a process tells others about its cluster.

    Attributes:
        address: host:port of the process; empty if it does not listen.
        name: its `hazelcast-cluster-name`.
        cluster_id, certainty: the id that it puts into its requests and expects in those of others; empty: none yet.
        nodes, registries: host:port of those in its configuration. Under `threefold serve`, removed and invited hosts
            count, too.
        founders: under `threefold serve`, the nodes with which the cluster was founded.
        settings: the values of the settings on which all hosts must agree, by key.
        foreign_calls: a sentence if a process of another cluster keeps calling it; else empty.
        token_digest: in the report of a registry, a digest of the token file of its host; else empty.
        outdated: host:port of the processes of outdated releases that it has met lately.
        values: in the report of a logging node, each shared setting or its digest, by key; else empty.
    """

    address: str = ""
    name: Name
    cluster_id: ClusterIdText = ""
    certainty: Certainty = Certainty.PROVISIONAL
    nodes: Addresses = ()
    registries: Addresses = ()
    founders: Addresses = ()
    settings: Annotated[dict[str, str], Meta(max_length=100)] = {}
    foreign_calls: Reason = ""
    token_digest: Annotated[str, Meta(max_length=64)] = ""
    outdated: Addresses = ()
    values: Annotated[dict[str, str], Meta(max_length=PROFILE_VALUES)] = {}


class Identify(WireRequest, frozen=True, kw_only=True):
    """Asks any server for its profile, whichever cluster the sender belongs to. Answered by Identified.

    `profile` describes the sender, so that a logging node also hears of peers that it does not know yet.
    """

    profile: Profile | None = None


class Identified(WireReply, frozen=True, kw_only=True):
    """The profile of a server."""

    profile: Profile
