"""The bodies of `/v1/join`."""

from typing import Annotated

from msgspec import Meta, Struct

from common.security.join_codes import HostTerms, Role

_Key = Annotated[str, Meta(min_length=32, max_length=64)]
_Port = Annotated[int, Meta(ge=1_024, le=65_535)]


class JoinRequest(Struct, frozen=True):
    """A code, and the machine that uses it."""

    secret: Annotated[_Key, Meta(description="The secret in the code")]
    role: Annotated[Role, Meta(description="What the machine wants to become, or to get")]
    machine: Annotated[_Key, Meta(description="A random key of the machine, which is the same in each retry")]
    name: Annotated[str, Meta(max_length=255, description="Its host name, for the name of its token")]
    ports: Annotated[tuple[_Port, ...], Meta(max_length=8, description="Ports to try at the sender's address")] = ()
    previous: Annotated[str, Meta(max_length=64, description="The fingerprint of its collector's token, if any")] = ""


class JoinOffer(Struct, frozen=True, kw_only=True):
    """What a machine checks before it joins."""

    version: Annotated[str, Meta(description="The release of this host")]
    time_s: Annotated[float, Meta(description="Its clock, as Unix time")]
    hosts: Annotated[list[str], Meta(description="host:port of this host, and then of the others that are in sync")]
    sender: Annotated[str, Meta(description="The IP address from which the request came")]
    closed_ports: Annotated[list[int], Meta(description="The `ports` to which this host could not connect there")]
    terms: Annotated[HostTerms | None, Meta(description="null except for a new host")]


class JoinGrant(Struct, frozen=True, kw_only=True):
    """What a machine gets for its code."""

    urls: Annotated[list[str], Meta(description="The HTTPS URLs of all hosts; none for settings and secrets")]
    token: Annotated[str, Meta(description="A write-only token that all hosts accept; empty if `urls` is")]
    files: Annotated[dict[str, str], Meta(description="Settings and secrets by their paths; none for a collector")]
