"""Lists what `threefold rotate` leaves to the operator: the secrets that only other systems and people can replace."""

from collections.abc import Iterator, Sequence
from typing import Any

from common.cluster.host_roster import host_of_node, ports_of
from scripts.installer import collector_service
from scripts.installer.host.daily_backup_timer import BACKUP_UNIT
from scripts.installer.invitations.shared_settings import VARIABLES, has_member
from scripts.installer.secret_rotation.host_tokens import AUTHOR
from scripts.installer.secret_rotation.shared_steps import RotatingHost
from scripts.shared.local_systemd_service import ADMIN_TOKEN

ListedTokens = Sequence[dict[str, Any]]  # as in `GET /v1/tokens`


def after_all_secrets(host: RotatingHost) -> str:
    """Return the text to print after a host has restarted with new secrets: what the operator must still do."""
    with host.local.client() as client:
        tokens = client.tokens()["tokens"]
        dsn_names = [key["name"] for key in client.dsn_keys()["keys"] if key["state"] == "valid"]
        nodes = client.cluster()["logging_nodes"]
    answering = {host_of_node(node["address"]) for node in nodes if node["listed"]}

    tasks = []
    # A peer that still has the old secrets cannot talk to this host, and so is not listed in its status.
    silent_peers = [peer for peer in host.peers if peer not in answering]
    if silent_peers:
        tasks.append(
            f"Run `sudo threefold rotate --join` on {', '.join(silent_peers)}. Until then, they trust the old secrets. "
            "If one of them is stolen or gone, run `sudo threefold cluster remove ADDRESS --force` here instead."
        )
    tasks += _token_tasks(host, tokens)
    if dsn_names:
        tasks.append(f"Revoke any DSN key that you have not added yourself: {', '.join(dsn_names)}.")
    tasks += _client_tasks(host, tokens)
    tasks += _service_tasks(host)
    return _summary("This host has the new secrets, and refuses the old ones.", tasks)


def after_admin_token(host: RotatingHost) -> str:
    """Return the summary for a host that has got a new admin token, and has kept running."""
    with host.local.client() as client:
        tokens = client.tokens()["tokens"]
    tasks = [f"Give the new admin token to those who need it. It is in {ADMIN_TOKEN}."]
    if host.peers:
        tasks.append("Run `sudo threefold rotate --join` on each other host. The status warns until all have done so.")
    if others := _other_tokens(host, tokens):
        tasks.append(f"If the old token has leaked, revoke any token that you have not added yourself:{others}")
    return _summary("This host has the new admin token, and refuses the old one.", tasks)


def after_equal_secrets(host: RotatingHost, source: str) -> str:
    """Return the summary for a host whose secrets were already the same as those of the host at `source`.

    Either this host has run `rotate --join` before, or both hosts still have the old secrets.
    """
    with host.local.client() as client:
        tokens = client.tokens()["tokens"]
    check_source = (
        f"Check that `threefold rotate` has run on {source}. If not, both hosts still trust the old secrets: "
        "run `sudo threefold rotate --code` on a host that has the new ones, and join again."
    )
    tasks = [check_source]
    if others := _other_tokens(host, tokens):
        tasks.append(f"Revoke any token that you have not added yourself:{others}")
    tasks.append("After a theft, go through the list in docs/operate/stolen-host.md.")
    return _summary(f"This host already had the same secrets as {source}.", tasks)


def _client_tasks(host: RotatingHost, tokens: ListedTokens) -> Iterator[str]:
    """Yield the tasks that reconnect the clients which the rotation has locked out."""
    valid_names = {token["name"] for token in tokens if token["state"] != "revoked"}
    # A rotation records AUTHOR as the author of its revocations. Collectors are recognised by their write-only tokens.
    revoked_by_rotation = [token for token in tokens if token["changed_by"] == AUTHOR]
    revoked_collectors = {token["name"] for token in revoked_by_rotation if token["scopes"] == ["write"]}
    # A collector that has been given a new token has it under the same name.
    without_token = sorted(revoked_collectors - valid_names)
    if without_token:
        yield (
            "Re-invite each collector-only machine: `sudo threefold invite collector` here, and "
            "`sudo threefold setup --join` there. On hosts, `rotate` renews the token itself. "
            f"These collectors, some perhaps on retired machines, have no valid token: {', '.join(without_token)}."
        )
    yield f"Give the new admin token to those who need it. It is in {ADMIN_TOKEN}."
    if host.served.facade.cluster_https:
        yield f"Replace the old CA in browsers and other clients with {collector_service.CERTIFICATES}."


def _token_tasks(host: RotatingHost, tokens: ListedTokens) -> Iterator[str]:
    """Yield the tasks that find what a thief may have left behind: tokens, and changes to the alert rules."""
    if others := _other_tokens(host, tokens):
        yield (
            "Replace every other token, and revoke any that you do not know. A thief may have added one, or got it "
            f"by posing as a host. These are still valid:{others}"
        )
    yield "Check the alert rules for changes that you have not made."


def _service_tasks(host: RotatingHost) -> Iterator[str]:
    """Yield the tasks for other systems, such as chat services and the archive, to which a stolen host had access."""
    machine, served = host.machine, host.served
    destinations = {**served.notify, **host.local.load(host.local.served).notify}  # before and after the restart
    if destinations:
        yield f"Replace the URLs and passwords of the destinations at their services: {', '.join(destinations)}."
    if served.alerts.has_heartbeat:
        yield "Replace the URL of the heartbeat at its service."
    if served.facade.tls_key:
        yield "Revoke the old machine's TLS certificate, and replace [facade] tls_key if that machine had the same key."
    if served.archive.url.startswith("file:"):
        yield "Withdraw the old machine's access to the folder of the archive."
    elif served.archive.url:
        yield f"Replace the keys of the archive's bucket, at its provider and in {VARIABLES} on each host."
    # The "map" is Hazelcast. It has no authentication, so new secrets do not lock the old machine out of it.
    if has_member(served) and not served.hazelcast.loopback:
        yield f"Close the map's port, such as {ports_of(host.roster.own).member}, to the old machine in the firewall."
    if machine.command_of(BACKUP_UNIT) is not None:
        yield f"Run `sudo systemctl start {BACKUP_UNIT}`, because the last backup contains the old secrets."


def _other_tokens(host: RotatingHost, tokens: ListedTokens) -> str:
    """List the valid tokens that the operator must review, as a text to append to a task.

    Each token gets a line such as `grafana (read), in the token file`, with a line break before it. This host's admin
    token and the collector tokens that the rotation has renewed are left out. The text is empty if none remain.
    """
    admin = host.tokens.find(host.local.token())
    admin_name = admin.name if admin else ""
    revoked_by_rotation = {token["name"] for token in tokens if token["changed_by"] == AUTHOR}
    lines = ""
    for token in tokens:
        is_in_token_file = token["state"] == "file"
        is_own_admin = admin is not None and token["name"] == admin_name and is_in_token_file
        # A rotation revokes a collector's token, and adds a new one under the same name.
        is_renewed = token["name"] in revoked_by_rotation and _is_from_rotation(token, admin_name)
        if token["state"] == "revoked" or is_own_admin or is_renewed:
            continue
        origin = f"added by {token['changed_by']} at {token['changed']}" if token["changed"] else "in the token file"
        lines += f"\n      {token['name']} ({', '.join(token['scopes'])}), {origin}"
    return lines


def _is_from_rotation(token: dict[str, Any], admin_name: str) -> bool:
    """Check whether `rotate` has added a listed token, rather than a thief who has used the same name.

    `rotate` writes it to the token file, or adds it with the new admin token, which is named `admin_name`.
    """
    return bool(token["state"] == "file" or token["changed_by"] == admin_name)


def _summary(result: str, tasks: Sequence[str]) -> str:
    return f"{result} These steps are left to do by hand:" + "".join(f"\n  - {task}" for task in tasks)
