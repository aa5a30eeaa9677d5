"""Stores an invitation of any role on this host, and makes the code that redeems it."""

import time

from common.cluster.host_roster import https_address
from common.runtime.file_ownership import as_owner_of
from common.security import certificate_authority
from common.security.join_codes import HostTerms, Invitation, InvitationStore, Role, content_digest, hosts_only
from common.security.tokens import new_secret
from scripts.installer.invitation_codes import InvitationCode
from scripts.launcher import cluster_secret
from scripts.machine.files_programs_systemd import Machine
from scripts.shared.local_systemd_service import SECRETS, LocalHost


def issue_code(
    machine: Machine,
    host: LocalHost,
    role: Role,
    valid_s: float,
    files: dict[str, str],
    *,
    terms: HostTerms | None = None,
) -> InvitationCode:
    """Store an invitation that is valid for `valid_s` seconds, and return its code. Raises FatalError or OSError.

    Whoever redeems the code receives `files`, which are texts by their names. A new host also receives `terms`, which
    describe the cluster. The code includes a digest of them, so that the receiver can verify what it gets.
    """
    now_s = time.time()
    invitation = Invitation(role, now_s + valid_s, terms, files)
    code_secret = new_secret()
    secret = invitation_secret(machine, role, code_secret)

    # This runs as root, but the host's account must be able to use the stored invitation.
    folder = machine.path(host.data)
    with as_owner_of(folder):
        InvitationStore(folder).add(invitation, now_s, secret)
    digest = content_digest(terms, files) if files else ""
    return InvitationCode(role, own_address(host), own_fingerprint(machine), code_secret, digest)


def invitation_secret(machine: Machine, role: Role, code_secret: str) -> str:
    """Return the secret that redeems an invitation, given the secret in its code.

    For most roles the two are the same. For "settings", it is derived with the cluster's secret, so that the code is
    useless to anybody but a host of this cluster.
    """
    if role != "settings":
        return code_secret
    return hosts_only(code_secret, cluster_secret.read_secret(machine.path(SECRETS)))


def own_address(host: LocalHost) -> str:
    """Return this host's HTTPS address, at which its invitation codes are redeemed."""
    return https_address(host.load(host.served).serve.host)


def own_fingerprint(machine: Machine) -> str:
    """Return the fingerprint of this host's CA. Raises ConfigError if that is missing or incomplete."""
    return certificate_authority.read_authority(machine.path(SECRETS)).fingerprint
