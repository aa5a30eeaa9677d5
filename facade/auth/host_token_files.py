"""Collects the tokens in the files of all hosts. Files can differ, so one host's file does not tell what is valid."""

from contextlib import suppress
from functools import partial
from typing import NamedTuple

from common.errors import PeerError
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
    files = client.scheduler.all(partial(_ask, client, registry) for registry in registries)
    tokens = dict.fromkeys(token for file in files if file for token in file.tokens)
    unknown = (registry for registry, file in zip(registries, files, strict=True) if file is None)
    return HostFiles(tuple(tokens), tuple(unknown))


def _ask(client: Client, registry: str) -> FileTokens | None:
    """Return the tokens of a registry's host, or None if the registry is silent or its file is invalid."""
    with suppress(PeerError):
        return ask(client.transport, registry, ReadTokenFile(), FileTokens, timeout_s=TIMEOUT_S)
    return None
