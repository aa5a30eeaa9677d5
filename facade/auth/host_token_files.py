"""Collects the tokens in the files of all hosts. Files can differ, so one host's file does not tell what is valid."""

from contextlib import suppress
from functools import partial
from typing import NamedTuple

from common.errors import FailedError, PeerError, RefusedError
from common.protocol.admin import Inspect, Report
from common.protocol.token_files import FileTokens, ReadTokenFile
from common.rpc.client import ask
from common.security.tokens import Token
from facade.client.client import Client

TIMEOUT_S = 2.0


class HostFiles(NamedTuple):
    """The tokens in the hosts' files, including revoked ones, and the registries whose host's file is unknown."""

    tokens: tuple[Token, ...]
    unknown: tuple[str, ...]


def collect(client: Client) -> HostFiles:
    """Ask the registry of each host for that host's token file."""
    registries = client.registries
    replies = client.scheduler.all(partial(_ask, client, registry) for registry in registries)
    files = [reply for reply in replies if isinstance(reply, FileTokens)]

    # A registry that tells only the digest of its file has the same tokens as another one with that digest.
    known_digests = {"", *(file.digest for file in files)}
    unknown = [
        registry
        for registry, reply in zip(registries, replies, strict=True)
        if not isinstance(reply, FileTokens) and reply not in known_digests
    ]
    return HostFiles(tuple(dict.fromkeys(token for file in files for token in file.tokens)), tuple(unknown))


def _ask(client: Client, registry: str) -> FileTokens | str | None:
    """Return the tokens of a registry's host, or else the digest of its file, as during an upgrade, or else None."""
    with suppress(PeerError):
        with suppress(RefusedError, FailedError):
            return ask(client.transport, registry, ReadTokenFile(), FileTokens, timeout_s=TIMEOUT_S)
        profile = ask(client.transport, registry, Inspect(), Report, timeout_s=TIMEOUT_S).profile
        return profile.token_digest if profile else None
    return None
