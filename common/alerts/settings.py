"""Defines the `[alerts]` table of config.toml, and validates it and the `[notify.NAME]` tables."""

import re
from collections.abc import Mapping
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from common.alerts.destinations.settings import NotifySettings
from common.alerts.destinations.urls import WEB, why_no_url
from common.errors import ConfigError
from common.settings import PREFIX
from common.settings.path_and_secret_types import Secret, SecretFile

PUBLIC_URL_CHARACTERS = 500  # leaves room for the search in a link


class AlertSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The links in notifications, and the [heartbeat](../use/destinations.md#the-heartbeat)."""

    public_url: Annotated[
        str, Meta(description="URL at which people open the web page, for links; empty: this host's server")
    ] = ""
    heartbeat_url: Annotated[Secret, Meta(description="URL that is requested while alerts work; empty: none")] = ""
    heartbeat_url_file: Annotated[
        SecretFile, Meta(description="file with that URL instead; relative to the folder of config.toml")
    ] = ""
    heartbeat_url_env: Annotated[str, Meta(description="environment variable with that URL instead")] = ""
    heartbeat_s: Annotated[float, Meta(gt=0, le=86_400, description="seconds between two heartbeats")] = 60.0

    @property
    def has_heartbeat(self) -> bool:
        """True if a heartbeat URL is configured in any way."""
        return bool(self.heartbeat_url or self.heartbeat_url_file or self.heartbeat_url_env)


def check_alerts(alerts: AlertSettings) -> None:
    """Raise ConfigError if a URL in `[alerts]` is invalid, or if the heartbeat URL is given in several ways."""
    _secret_key("alerts", msgspec.to_builtins(alerts), "heartbeat_url")
    for key in ("public_url", "heartbeat_url"):
        if (url := getattr(alerts, key)) and (reason := why_no_url(url, WEB)):
            raise ConfigError(f"[alerts] {key} {reason}")
    if len(alerts.public_url) > PUBLIC_URL_CHARACTERS or re.search("[?#<>|]", alerts.public_url):
        raise ConfigError(
            f"[alerts] public_url must have at most {PUBLIC_URL_CHARACTERS} characters and no query, "
            "such as https://logs.example.org/"
        )


def check_destination(table: str, destination: NotifySettings) -> None:
    """Raise ConfigError if a [notify.NAME] table lacks a key that its kind needs, or has one that it does not use."""
    from common.alerts.destinations import catalog  # noqa: PLC0415 (the kinds import the query parser)

    keys = msgspec.to_builtins(destination)
    kind = destination.kind
    service = catalog.services()[kind]
    # Each is the name of the key that provides the secret, such as "token_file"; "" if there is none.
    url_key = _secret_key(table, keys, "url")
    token_key = _secret_key(table, keys, "token")
    password_key = _secret_key(table, keys, "password")

    if not url_key and not service.default_url:
        raise ConfigError(f"[{table}] needs url, url_file or url_env")
    if destination.url and (reason := why_no_url(destination.url, service.schemes)):
        raise ConfigError(f"[{table}] url {reason}")

    # Refuse keys that this service does not use.
    unused = catalog.foreign_keys(destination)
    if token_key and service.auth == "none":
        unused.append(token_key)
    if password_key and not service.has_login:
        unused.append(password_key)
    if unused:
        raise ConfigError(f"[{table}] has {unused[0]}, which the kind {kind} does not use: remove it")

    # Check that the credentials are complete and unambiguous.
    if bool(destination.user) != bool(password_key):
        raise ConfigError(f"[{table}] needs both user and password_file or password_env, or neither")
    if token_key and password_key:
        raise ConfigError(f"[{table}] has both {token_key} and {password_key}: remove one of them")
    if service.auth == "in_request" and not token_key:
        raise ConfigError(f'[{table}] needs token_file or token_env, such as token_file = "secrets/{kind}-token"')
    if problem := destination.own(service.keys).problem():
        raise ConfigError(f"[{table}] {problem}")


def _secret_key(table: str, keys: Mapping[str, Any], secret: str) -> str:
    """Return which of the keys `<secret>`, `<secret>_file` and `<secret>_env` a table sets, or "" if none.

    Raises ConfigError if it sets several, or if the name of the file or the variable is invalid.
    """
    given = [key for key in (secret, f"{secret}_file", f"{secret}_env") if keys.get(key)]
    if len(given) > 1:
        raise ConfigError(f"[{table}] has both {given[0]} and {given[1]}: remove one of them")
    if re.match(r"\w+:/", keys[f"{secret}_file"]):
        raise ConfigError(f"[{table}] {secret}_file must be the path of a file, such as secrets/{secret}")
    variable = keys[f"{secret}_env"]
    if variable and (not re.fullmatch("[A-Za-z_][A-Za-z0-9_]*", variable) or variable.upper().startswith(PREFIX)):
        raise ConfigError(
            f"[{table}] {secret}_env must be the name of a variable that does not begin with {PREFIX}, "
            f"such as OPS_{secret.upper()}"
        )
    return given[0] if given else ""
