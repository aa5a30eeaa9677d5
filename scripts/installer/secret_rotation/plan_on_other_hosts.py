"""Plans `threefold rotate --join`, with which a host takes over the secrets that another one has made."""

from functools import partial

from common.cluster.host_roster import https_address
from common.file_helpers import flush_folder, write_private
from common.runtime.file_ownership import as_owner_of
from common.security import certificate_authority
from common.security.tokens import Token, digest_of
from scripts.client.errors import UnavailableError
from scripts.installer import collector_service
from scripts.installer.invitation_codes import InvitationCode
from scripts.installer.invitations import sync_progress
from scripts.installer.secret_rotation import secrets_bundle
from scripts.installer.secret_rotation.host_tokens import revocation_of
from scripts.installer.secret_rotation.secrets_bundle import SecretsBundle
from scripts.installer.secret_rotation.shared_steps import RotatingHost
from scripts.installer.setup_join import Enrollment
from scripts.launcher import cluster_secret
from scripts.machine.files_programs_systemd import SETTINGS, SetupError
from scripts.machine.setup_plan import SetupPlan
from scripts.shared.local_systemd_service import SECRETS, UNIT

# This file has the fingerprint of the new CA, until the join has printed the steps that are left to do by hand.
# Without it, a rerun could not tell that an interrupted run has replaced the secrets.
FINGERPRINT_FILE = f"{SETTINGS}/rotation-pending"


def plan_join(plan: SetupPlan, host: RotatingHost, code: InvitationCode) -> None:
    """Add the steps that fetch another host's new secrets with its invitation `code`, and install them here."""
    machine = host.machine
    if code.address == https_address(host.roster.own):
        raise SetupError("this host created the code, and already has its secrets: use the code on another host")
    Enrollment(machine, code).inviter.check()

    # The code carries the fingerprint of the other host's CA. If this host has the same CA, it also has the cluster
    # secret, which is always installed first. Then only the admin token may be missing, which needs no restart.
    must_restart = host.ca_fingerprint() != code.fingerprint or not machine.is_active(UNIT)
    if must_restart:
        plan.add(f"get the secrets from {code.address}, and restart with them", partial(_install_all, host, code))
        host.note_restart(plan)
        plan.note("clients that still use the old CA or a revoked token lose their connection to this host, too")
    else:
        plan.add(f"get the admin token from {code.address}", partial(_install_admin_token, host, code))
        plan.note("writes do not pause, and the host does not restart")
    plan.note("this host's earlier codes become invalid")

    plan.add("wait until the host answers", host.wait_until_serving)
    wait_until_in_sync = partial(sync_progress.wait_until_in_sync, machine, host.local, host.roster.own)
    plan.add("wait until it is in sync with another host", wait_until_in_sync)
    plan.add("give this machine's collector the CA, and a token if its own is revoked", partial(_renew_collector, host))

    # Saved searches are stored in the replicated log, so changing their owner is a write, which needs `min_in_sync`
    # hosts. If that is more than one, the first host could not do it while it alone had the new secrets.
    if host.served.storage.min_in_sync > 1:
        plan.add("give the saved searches to the new admin token", host.hand_over_searches)


def _install_all(host: RotatingHost, code: InvitationCode) -> None:
    """Fetch the new secrets from the host that made `code`, and restart this host with them.

    The new admin token is saved last, so that a valid admin token proves that all other secrets are installed. That
    keeps `rotate --code` from handing out a mixture of old and new secrets after an interruption.
    """
    secrets = secrets_bundle.fetch(host, code)
    if host.ca_fingerprint() != code.fingerprint:
        host.machine.write(FINGERPRINT_FILE, code.fingerprint)
    folder = host.machine.path(SECRETS)
    with host.stopped():
        host.tokens.store_revocations(secrets.revocations)
        host.tokens.store_revocations(map(revocation_of, _earlier_admin_tokens(host, secrets)))
        host.tokens.store_revocations(map(revocation_of, _earlier_collector_tokens(host, secrets)))
        _install_tokens(host, secrets)
        with as_owner_of(folder):
            write_private(folder / cluster_secret.FILE, f"{secrets.cluster_secret}\n")
            write_private(folder / certificate_authority.KEY, secrets.ca_key)
            flush_folder(folder)
            # Write the certificate only after the flush: a rerun takes it as proof that the two files above are saved.
            write_private(folder / certificate_authority.CERTIFICATE, secrets.ca_certificate)
        host.save_admin_token(secrets.admin_token)


def _install_admin_token(host: RotatingHost, code: InvitationCode) -> None:
    """Fetch the new admin token from the host that made `code`, and install it without a restart.

    The revocations need not be stored here, because a running host receives them through the replicated log.
    """
    secrets = secrets_bundle.fetch(host, code)
    if not _has_cluster_secret(host, secrets):
        # Once the host is stopped, a rerun of `rotate --join` installs all the secrets, and starts it again.
        raise SetupError(f"this host has a different cluster secret and must restart: run `sudo systemctl stop {UNIT}`")
    _install_tokens(host, secrets)
    host.save_admin_token(secrets.admin_token)


def _install_tokens(host: RotatingHost, secrets: SecretsBundle) -> None:
    """Add the bundle's tokens to this host's token file, remove the outdated ones, and cancel this host's codes."""
    revoked = [entry.token for entry in secrets.revocations]
    host.tokens.edit_file(added=secrets.file_tokens, removed=[*revoked, *_earlier_admin_tokens(host, secrets)])
    host.cancel_invitations()


def _earlier_admin_tokens(host: RotatingHost, secrets: SecretsBundle) -> list[Token]:
    """Return this host's admin tokens that are not among the new `secrets`, and so are outdated.

    They are looked up here, because the host that made the new secrets may not have known all of them.
    """
    new_hashes = {digest_of(secrets.admin_token), *(token.sha256 for token in secrets.file_tokens)}
    return [token for token in host.tokens.admin_tokens() if token.sha256 not in new_hashes]


def _earlier_collector_tokens(host: RotatingHost, secrets: SecretsBundle) -> list[Token]:
    """Return the collector tokens that this host must revoke when it installs the new `secrets`.

    The host that made those secrets may not have known all of them. For example, this host may have admitted a
    collector while the two had different secrets. The result is empty if this host already has the new cluster secret,
    because its tokens may then have been made after the rotation.
    """
    if _has_cluster_secret(host, secrets):
        return []
    return [token for token in host.tokens.collector_tokens() if token not in secrets.file_tokens]


def _has_cluster_secret(host: RotatingHost, secrets: SecretsBundle) -> bool:
    return secrets.cluster_secret == cluster_secret.read_secret(host.machine.path(SECRETS)).hex()


def _renew_collector(host: RotatingHost) -> None:
    """Give this machine's collector a new token if its own is revoked, and restart it with the current CA.

    The new token gets the old one's name. The server remembers idempotency keys per token name, so a request that the
    collector repeats with the new token is still stored only once.
    """
    name = host.tokens.revoked_collector_name()
    if name:
        try:
            with host.local.client() as client:
                listed = client.tokens()["tokens"]
                # An interrupted run may have added the new token without saving its secret. Revoke that token first.
                is_name_taken = any(token["name"] == name and token["state"] != "revoked" for token in listed)
                if is_name_taken:
                    client.revoke_token(name)
                secret = client.add_token(name, ["write"])["secret"]
        except UnavailableError as error:
            raise SetupError(
                f"this host has the new secrets, but cannot store a token for its collector: {error}\n"
                "If [storage] min_in_sync needs more hosts, continue with the next one."
            ) from error
        collector_service.save_token(host.machine, secret)
    host.update_collector()
