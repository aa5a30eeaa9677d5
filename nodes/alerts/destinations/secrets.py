"""Reads the secrets of alert destinations (URLs, tokens and passwords) from files and environment variables."""

import contextlib
import functools
import re
import ssl
from collections.abc import Mapping
from pathlib import Path

from common.alerts.destinations.catalog import services
from common.alerts.destinations.url_and_credentials import DestinationAccess
from common.alerts.destinations.urls import WEB, why_no_url
from common.config import AlertSettings, NotifySettings
from common.errors import DeliveryError
from common.file_helpers import read_text


class Secrets:
    """Reads secrets from the environment, and from files relative to the folder of config.toml.

    Its methods raise DeliveryError if a secret is missing or unusable.
    """

    def __init__(self, folder: Path, environ: Mapping[str, str]) -> None:
        self._folder = folder
        self._environ = environ

    def of(self, name: str, destination: NotifySettings) -> DestinationAccess:
        """Read and validate everything needed to reach the destination `[notify.NAME]`: URL, TLS and credentials."""
        table = f"notify.{name}"
        service = services()[destination.kind]
        url = destination.url or self._secret(table, destination, "url") or service.default_url
        if reason := why_no_url(url, service.schemes):
            raise DeliveryError(f"the URL of [{table}] {reason}")

        # A token goes into a header or a URL. The range from `!` to `~` is printable ASCII without the space.
        token = self._secret(table, destination, "token")
        if not re.fullmatch("[!-~]*", token):
            raise DeliveryError(f"the token of [{table}] must be one word of ASCII characters")

        scheme = url.partition(":")[0].lower()
        is_plain = destination.own(service.keys).is_unencrypted(scheme)
        tls = None if is_plain else self._tls(table, destination.ca_file)
        password = self._secret(table, destination, "password")
        if scheme.startswith("smtp") and not (destination.user + password).isascii():  # a limit of smtplib
            raise DeliveryError(f"the user and the password of [{table}] must have only ASCII characters")
        return DestinationAccess(url, tls, token, destination.user, password)

    def file_times(self, destination: NotifySettings) -> list[int]:
        """Return the modification time of each of a destination's secret files, in nanoseconds, except missing ones."""
        times = []
        for file in (destination.url_file, destination.token_file, destination.password_file, destination.ca_file):
            with contextlib.suppress(OSError, ValueError):
                if file:
                    times.append((self._folder / file).stat().st_mtime_ns)
        return times

    def of_heartbeat(self, alerts: AlertSettings) -> DestinationAccess:
        url = alerts.heartbeat_url or self._secret("alerts", alerts, "heartbeat_url")
        if url and (reason := why_no_url(url, WEB)):
            raise DeliveryError(f"the heartbeat URL of [alerts] {reason}")
        return DestinationAccess(url, _system_tls() if url.lower().startswith("https:") else None)

    def _secret(self, table: str, settings: object, secret: str) -> str:
        """Return a secret from the file that the key `<secret>_file` names, or the variable of `<secret>_env`.

        Return "" if the table has neither key. Errors name only the key, because its value may by mistake be the secret
        itself.
        """
        if file := getattr(settings, f"{secret}_file"):
            try:
                value = read_text(self._folder / file).strip()
            except (OSError, ValueError) as error:  # the text of a ValueError quotes the file
                reason = getattr(error, "strerror", "it is not UTF-8")
                raise DeliveryError(f"cannot read the {secret}_file of [{table}]: {reason}") from None
            if not value:
                raise DeliveryError(f"the {secret}_file of [{table}] is empty")
            return value
        if variable := getattr(settings, f"{secret}_env"):
            if not (value := self._environ.get(variable, "").strip()):
                raise DeliveryError(f"the variable that [{table}] {secret}_env names is not set")
            return value
        return ""

    def _tls(self, table: str, ca_file: str) -> ssl.SSLContext:
        """Return a TLS context that trusts the certificates in `ca_file`, or the system's if that is empty."""
        try:
            return ssl.create_default_context(cafile=self._folder / ca_file) if ca_file else _system_tls()
        except OSError as error:
            reason = "it has no PEM certificate" if isinstance(error, ssl.SSLError) else error.strerror
            raise DeliveryError(f"cannot read the ca_file of [{table}]: {reason}") from None


@functools.cache
def _system_tls() -> ssl.SSLContext:
    """Trusts the certificates of the system, which take long to load."""
    return ssl.create_default_context()
