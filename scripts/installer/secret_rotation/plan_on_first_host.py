"""Plans `threefold rotate` on the host that makes the new secrets."""

from collections.abc import Iterable
from functools import partial

from common.runtime.file_ownership import as_owner_of
from common.security import certificate_authority
from common.security.tokens import Scope, Token
from scripts.installer import collector_service
from scripts.installer.secret_rotation.host_tokens import new_admin_name, revocation_of
from scripts.installer.secret_rotation.shared_steps import RELOAD_S, RotatingHost
from scripts.launcher import cluster_secret
from scripts.machine.files_programs_systemd import SetupError
from scripts.machine.setup_plan import SetupPlan, say
from scripts.shared.local_systemd_service import ADMIN_TOKEN, SECRETS, UNIT

# The key is deleted first. If it were left alone, `threefold keys ca` would make the old CA again.
CA_FILES = (f"{SECRETS}/{certificate_authority.KEY}", f"{SECRETS}/{certificate_authority.CERTIFICATE}")


def plan_all_secrets(plan: SetupPlan, host: RotatingHost) -> None:
    """Add the steps that replace the cluster's secret, its CA, the admin token and the collectors' tokens."""
    has_ca = host.served.facade.cluster_https or any(map(host.machine.has, CA_FILES))
    admin_names = _names(host.tokens.admin_tokens())
    collector_names = _names(host.tokens.collector_tokens())
    secret_names = "cluster secret, CA and admin token" if has_ca else "cluster secret and admin token"
    plan.add(f"stop {UNIT}, make a new {secret_names}, and start it", partial(_replace_secrets, host, has_ca=has_ca))
    plan.add("restart this machine's collector with its new token", host.update_collector)
    plan.add("wait until the host answers", host.wait_until_serving)
    # A saved search is owned by a token's name, and the new admin token has a different name.
    plan.add("give the saved searches to the new admin token", partial(host.hand_over_searches, admin_names))

    host.note_restart(plan)
    if host.peers:
        plan.note("until a second host has the new secrets, only the new admin token may read at this one")
    _note_revocations(plan, [*admin_names, *collector_names])
    if has_ca:
        plan.note(
            "browsers and other clients that trust the cluster's CA lose their connection until they get the new one. "
            "Machines that only collect keep their lines until you invite them again"
        )
    _note_peers(plan, host)


def plan_admin_token(plan: SetupPlan, host: RotatingHost) -> None:
    """Add the steps that replace only the admin token. The host keeps running."""
    if not host.machine.is_active(UNIT):
        raise SetupError(f"the host must be running to revoke a token: first run `sudo systemctl start {UNIT}`")
    names = _names(host.tokens.admin_tokens())
    plan.add(f"make a new admin token, revoke the old one, and write {ADMIN_TOKEN}", partial(_replace_admin, host))
    plan.add("give the saved searches to the new admin token", partial(host.hand_over_searches, names))
    plan.note("writes do not pause, and no host restarts")
    _note_revocations(plan, names)
    _note_peers(plan, host)


def _replace_secrets(host: RotatingHost, *, has_ca: bool) -> None:
    """Restart the host with new secrets.

    The old tokens are revoked first, and the new admin token is saved last. So a valid token in ADMIN_TOKEN proves that
    the host does not have a mixture of old and new secrets.
    """
    machine, tokens = host.machine, host.tokens
    with host.stopped():
        old_tokens = [*tokens.admin_tokens(), *tokens.collector_tokens()]
        tokens.store_revocations(map(revocation_of, old_tokens))
        host.cancel_invitations()

        folder = machine.path(SECRETS)
        with as_owner_of(folder):
            cluster_secret.write_secret(folder)
            if has_ca:
                for name in CA_FILES:
                    machine.delete(name)
                certificate_authority.ensure_authority(folder)  # With these files gone, it creates a new CA.

        # Give this machine's collector a new token. It goes into the local token file, because adding a cluster-wide
        # token needs a write to the log, which may be impossible until another host has the new secrets. It keeps the
        # old token's name, because the server recognizes a repeated request only under the same name.
        collector_name = tokens.revoked_collector_name()
        if collector_name:
            collector_secret = tokens.add_to_file(collector_name, Scope.WRITE)
            collector_service.save_token(machine, collector_secret)

        admin_secret = tokens.add_to_file(new_admin_name(), Scope.ADMIN)
        host.save_admin_token(admin_secret)


def _replace_admin(host: RotatingHost) -> None:
    """Replace the admin token without a restart: add a new one, and use it to revoke the earlier ones."""
    earlier = host.tokens.admin_tokens()
    secret = host.tokens.add_to_file(new_admin_name(), Scope.ADMIN)
    host.machine.sleep(RELOAD_S)  # The running host must first reload the token file.
    with host.local.client(secret) as client:
        for name in _names(earlier):
            if warning := client.revoke_token(name).get("warning"):
                say(f"  {warning}")
    host.tokens.edit_file(removed=earlier)
    host.cancel_invitations()
    host.save_admin_token(secret)  # last, because until now a rerun must find the old token in that file


def _note_revocations(plan: SetupPlan, names: list[str]) -> None:
    """Add notes to the plan about what stops working: the tokens with these names, and this host's earlier codes."""
    if names:
        plan.note(f"these tokens are revoked, so their clients lose their connection: {', '.join(names)}")
    plan.note("this host's earlier codes become invalid")


def _note_peers(plan: SetupPlan, host: RotatingHost) -> None:
    if host.peers:
        plan.note(f"afterwards, run `sudo threefold rotate --join` on each host that stays: {', '.join(host.peers)}")


def _names(tokens: Iterable[Token]) -> list[str]:
    return sorted({token.name for token in tokens})
