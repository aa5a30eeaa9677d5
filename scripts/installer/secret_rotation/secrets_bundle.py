"""Packs the secrets of this host into an invitation for another host of the cluster, and fetches them there."""

import msgspec
from msgspec import Struct

from common.security import certificate_authority
from common.security.join_codes import content_digest
from common.security.tokens import Token, TokenEntry
from scripts.installer.invitation_codes import InvitationCode
from scripts.installer.invitations.code_issuing import issue_code
from scripts.installer.secret_rotation.host_tokens import is_setup_admin
from scripts.installer.secret_rotation.shared_steps import RotatingHost
from scripts.installer.setup_join import Enrollment
from scripts.launcher import cluster_secret
from scripts.machine.files_programs_systemd import SetupError
from scripts.shared.local_systemd_service import ADMIN_TOKEN, SECRETS

NAME = "secrets.json"  # of the only file in the invitation
VALID_S = 3_600


class SecretsBundle(Struct, frozen=True, kw_only=True):
    """What another host needs in order to trust the same secrets as this one.

    Attributes:
        hosts: the addresses of the cluster's hosts.
        file_tokens: the tokens that rotations have added to the token file.
    """

    cluster_id: str
    hosts: tuple[str, ...]
    cluster_secret: str
    ca_key: str
    ca_certificate: str
    admin_token: str
    file_tokens: list[Token]
    revocations: list[TokenEntry]


def make_code(host: RotatingHost) -> InvitationCode:
    """Store an invitation with this host's current secrets, and return its code. It serves one other host."""
    machine = host.machine
    folder = machine.path(SECRETS)
    authority = certificate_authority.read_authority(folder)
    revocations = host.tokens.revocations()

    # Send the tokens that a rotation has added to the token file: the admin token, and the collector's new token,
    # which is recognized by having the name of a revoked one.
    revoked_names = {entry.token.name for entry in revocations}
    file_tokens = [token for token in host.tokens.in_file() if is_setup_admin(token) or token.name in revoked_names]
    bundle = SecretsBundle(
        cluster_id=host.roster.cluster_id,
        hosts=host.roster.active,
        cluster_secret=cluster_secret.read_secret(folder).hex(),
        ca_key=machine.read(f"{SECRETS}/{certificate_authority.KEY}"),
        ca_certificate=authority.pem,
        admin_token=machine.read(ADMIN_TOKEN).strip(),
        file_tokens=file_tokens,
        revocations=revocations,
    )

    files = {NAME: msgspec.json.encode(bundle).decode()}
    return issue_code(machine, host.local, "secrets", VALID_S, files)


def fetch(host: RotatingHost, code: InvitationCode) -> SecretsBundle:
    """Redeem a code, and return its secrets. Raises SetupError if this host must not install them."""
    files = Enrollment(host.machine, code).redeem()["files"]
    if content_digest(None, files) != code.content_digest:
        raise SetupError(
            f"{code.address} sent secrets that do not match the code, so they were not installed. "
            "Somebody may have tampered with that host: run `sudo threefold rotate` on another one"
        )
    bundle = msgspec.json.decode(files[NAME], type=SecretsBundle)

    # Ignore an empty cluster id, which a host has until its first start is complete.
    cluster_ids = {bundle.cluster_id, host.roster.cluster_id} - {""}
    have_different_ids = len(cluster_ids) > 1
    if have_different_ids or host.roster.own not in bundle.hosts:
        raise SetupError(f"this host is not in the cluster of {code.address}, so its secrets were not installed")
    if host.tokens.is_revoked(bundle.admin_token):
        raise SetupError(
            f"{code.address} has older secrets than this host, so they were not installed. Run "
            "`sudo threefold rotate --code` here, and `sudo threefold rotate --join` there"
        )
    return bundle
