"""Judges what the processes report about their hosts: calls of another cluster, and the tokens of clients."""

from collections import defaultdict
from collections.abc import Iterator, Mapping

from common.cluster.token_digest import UNREADABLE
from common.protocol.identity import Profile
from facade.status.judgement import MAY_DIE, words


def listed_elsewhere(profiles: Mapping[str, Profile], node_count: int) -> list[str]:
    """The reasons to suspect that this cluster was founded by hosts of another one that have lost their disks.

    A cluster that survives two failures by itself only warns unless all of its nodes are called, so that a typo
    elsewhere cannot make it unsafe.
    """
    called = [profile for profile in profiles.values() if profile.foreign_calls]
    called_nodes = sum(profile.address in profile.nodes for profile in called)
    return [profile.foreign_calls for profile in called] if node_count <= max(MAY_DIE, called_nodes) else []


def token_warnings(profiles: Mapping[str, Profile]) -> Iterator[str]:
    """Hosts that accept different tokens, given the profiles by address. The sentences tell nothing about a token."""
    by_digest = defaultdict[str, list[str]](list)
    for address, profile in sorted(profiles.items()):
        if profile.token_digest:
            by_digest[profile.token_digest].append(address)
    if unreadable := by_digest.pop(UNREADABLE, None):
        yield (
            f"the token file is missing or invalid at {words(unreadable)}, so its earlier tokens stay in use: "
            "run `threefold config check` there"
        )
    if len(by_digest) > 1:
        yield (
            f"the tokens differ between hosts, with one set at {', another at '.join(map(words, by_digest.values()))}: "
            "a removed token may still work, so copy the current token file to every host"
        )
