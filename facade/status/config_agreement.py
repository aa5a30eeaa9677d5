"""Compares the reports of the cluster's processes, and describes where they disagree, for the cluster's status.

They should agree on the cluster's id, their shared settings, the tokens and the archive. A process's *profile* is the
part of its report with those facts. `PROMISED` has the settings on which safety depends, and `FILTERED` those of the
ingestion filters, each with the consequence of a difference.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from common.cluster.peer_version_check import OLDEST_PEER, UPGRADE_ADVICE, is_outdated
from common.cluster.settings_comparison import FILTERED, PROMISED, differences
from common.cluster.token_file_digest import UNREADABLE
from common.errors import ForeignError, OutdatedError
from common.protocol.admin import Report
from common.protocol.cluster_identity import Profile
from facade.status.differing_settings import setting_warnings
from facade.status.safety_and_warnings import MAY_DIE, SAME_SETTING, archive_concern, describe_difference, words
from facade.status.warning_types import Concern, ConcernOrigin


def disagreements(nodes: Mapping[str, Report]) -> Iterator[str]:
    """Yield the differences between logging nodes that make the cluster unsafe even though they are in sync.

    `nodes` has their reports by address. The differences are in PROMISED settings, or in whether the archive works.
    """
    for difference in differences(_settings(nodes)):
        if difference.key in PROMISED:
            yield describe_difference(difference, PROMISED)

    # `doubt` says why a node deliberately only reads the archive: its data folder may be a copy. It is repeated as the
    # `problem`, but is not a failure.
    archives = {address: report.archive for address, report in nodes.items() if report.archive}
    failing = [address for address, archive in archives.items() if archive.problem not in ("", archive.doubt)]
    works_somewhere = any(archive.messages and not archive.problem for archive in archives.values())
    # Safe means that any two nodes may die. If only some nodes can read the archived messages, losing those loses
    # access to them. If the archive fails at all nodes, the loss of two changes nothing.
    if failing and works_somewhere:
        problem = archives[failing[0]].problem
        yield archive_concern(f"only some nodes can use the archive; it fails at {words(failing)}: {problem}")


def agreement_warnings(
    nodes: Mapping[str, Report], servers: Iterable[Report], foreign: Mapping[str, ForeignError]
) -> Iterator[str]:
    """Warn about settings that differ, and about contact with other clusters or outdated releases.

    Args:
        nodes: the reports of the logging nodes, by address.
        servers: the reports of all processes, including registries and messages nodes.
        foreign: the addresses that have refused a call for its cluster id, and their refusals.
    """
    reports = list(servers)
    profiles = [report.profile for report in reports if report.profile]

    # An outdated release shows in three ways: in a refusal, in the profile of a peer, or in its own report.
    outdated = {address for address, error in foreign.items() if isinstance(error, OutdatedError)}
    for profile in profiles:
        outdated.update(profile.outdated)
    for report in reports:
        if report.profile and is_outdated(report.version):
            outdated.add(report.profile.address)
    if outdated:
        text = f"a release before {OLDEST_PEER} runs at {words(sorted(outdated))}: {UPGRADE_ADVICE}"
        yield Concern(text, "the hosts' releases", "Upgrade those hosts.")

    yield from setting_warnings({address: report.profile for address, report in nodes.items() if report.profile})
    for address in sorted(foreign.keys() - outdated):
        yield f"{address} is not used: {foreign[address].reason}"
    for profile in profiles:
        if profile.foreign_calls:  # This is a finished sentence about calls from another cluster.
            yield _foreign_calls_concern(profile)


def filter_warnings(nodes: Mapping[str, Report], own: Mapping[str, str]) -> Iterator[str]:
    """Warn if the filters in this facade's `own` shared settings match no logging node's filters.

    Facades apply filters, but only nodes report settings. So a facade with a file of its own compares itself.
    """
    for key, effect in FILTERED.items():
        of_nodes = {settings[key] for settings in _settings(nodes).values() if key in settings}
        if key in own and of_nodes and own[key] not in of_nodes:
            yield Concern(
                f"{key} is {own[key]} at this server, unlike at every logging node: {effect}", key, SAME_SETTING
            )


def _settings(nodes: Mapping[str, Report]) -> dict[str, Mapping[str, str]]:
    """The shared settings of each node. `facade.status.topics` compares those of topics."""
    return {address: report.profile.settings for address, report in nodes.items() if report.profile}


def listed_elsewhere(profiles: Mapping[str, Profile], node_count: int) -> list[str]:
    """Return the reports of calls from another cluster, if they should make this cluster count as unsafe.

    Such calls suggest that this cluster was founded by accident, by hosts of the other one that lost their disks. A
    cluster with three or more nodes is affected only if all of its nodes are called, so that a typo in some other
    configuration cannot make it unsafe.
    """
    called = [profile for profile in profiles.values() if profile.foreign_calls]
    called_nodes = sum(profile.address in profile.nodes for profile in called)
    if node_count > MAY_DIE and called_nodes < node_count:
        return []
    return [_foreign_calls_concern(profile) for profile in called]


def _foreign_calls_concern(profile: Profile) -> Concern:
    """Attach a subject and a remedy to a process's own warning that another cluster keeps calling it."""
    remedy = "Correct the addresses at the caller. If both belong to one cluster, merge their logs."
    return Concern(profile.foreign_calls, "the calls from another cluster", remedy)


def missed_revocations(absent: Sequence[str]) -> str:
    """A warning about absent logging nodes, each of which may have accepted a revocation alone."""
    return (
        f"this server is not in sync with {words(absent)}: "
        "if a token was revoked only there, it still works here, so revoke it again"
    )


def token_warnings(profiles: Mapping[str, Profile], absent: Sequence[str] = ()) -> Iterator[str]:
    """Yield warnings if hosts may accept different tokens. The warnings reveal nothing about any token.

    Args:
        profiles: the processes' profiles by address, each with a digest of its tokens.
        absent: the logging nodes that are down while others serve.
    """
    by_digest = defaultdict[str, list[str]](list)
    for address, profile in sorted(profiles.items()):
        if profile.token_digest:
            by_digest[profile.token_digest].append(address)
    if by_digest and absent:
        yield Concern(missed_revocations(absent), "missed revocations", origin=ConcernOrigin.OUTAGE)
    if unreadable := by_digest.pop(UNREADABLE, None):
        yield Concern(
            f"the token file is missing or invalid at {words(unreadable)}, so its earlier tokens stay in use: "
            "run `threefold config check` there",
            "the token file",
            "Correct the file; `threefold config check` on that host says what is wrong.",
        )
    if len(by_digest) > 1:
        yield Concern(
            f"the tokens differ between hosts, with one set at {', another at '.join(map(words, by_digest.values()))}: "
            "a removed token may still work, and a client may be refused after a failover. Compare the token files, "
            "and keep every token that is in use; with an admin token, `threefold tokens` acts on all hosts",
            "the hosts' tokens",
            "Merge the token files of the hosts, and keep every token that is in use.",
        )
