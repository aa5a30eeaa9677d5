"""Loads the TLS certificate and key that an operator has configured for HTTPS.

It validates the pair with clear error messages, reloads it when the files change, and warns before it expires.
"""

import os
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn

import structlog

from common.errors import ConfigError, FatalError
from common.file_helpers import version_of, write_private

log = structlog.get_logger()

RELOAD_S = 0.5  # The files are checked this often.
EXPIRY_DAYS = 14  # Warnings begin this many days before a certificate expires.
REPEAT_S = 3_600.0  # The same warning is logged again after this long.
NO_CHECK_TIME = 0x200000  # OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which `ssl` has no name
HANDSHAKE_ROUNDS = 4  # a handshake needs three at most


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate with its key, ready for connections.

    Attributes:
        context: for the server's side of connections.
        pem: the certificate without its chain.
        begins_s, expires_s: the time in which it is valid, in seconds since 1970.
    """

    context: ssl.SSLContext
    pem: str
    begins_s: float
    expires_s: float

    def time_problem(self, now_s: float) -> str:
        """Say why the certificate is invalid at `now_s`, such as "expired on 2026-01-31 12:00 UTC"; "" if valid."""
        if now_s < self.begins_s:
            return f"is not valid before {_date(self.begins_s)}"
        return f"expired on {_date(self.expires_s)}" if now_s > self.expires_s else ""


class CertificateFiles:
    """Watches a certificate file and its key file, and keeps the last valid pair that they contained.

    Args:
        certificate, key: the PEM files. Symbolic links are followed anew at each check.
        copy: a file that gets the certificates in use, by which commands on this machine recognize this facade.
        clock: seconds since 1970.

    Attributes:
        current: the certificate for new connections.
        warnings: what needs attention, as of the last `refresh`.

    Raises:
        ConfigError: the files are not a valid pair. An expired one is only a warning, so that a host can restart.
    """

    def __init__(
        self, certificate: Path, key: Path, *, copy: Path | None = None, clock: Callable[[], float] = time.time
    ) -> None:
        self._files = certificate, key
        self._copy = copy
        self._clock = clock
        self._versions = [*map(version_of, self._files)]  # of the files that `current` is from
        self.current = load(certificate, key)
        self.warnings: list[str] = []

        # The certificate before the last reload, and the text that was last written to `copy`.
        self._previous_pem = self._copied = ""
        self._failed = False  # at the last check

        # When each warning was last logged.
        self._logged_s: dict[str, float] = {}

    def refresh(self) -> None:
        """Load the files if they differ from those in use, and update and log the warnings. Call it every RELOAD_S."""
        now_s = self._clock()
        failure = ""
        try:
            self._reload(now_s)
        except ConfigError as error:
            failure = f"the TLS files were not reloaded, and the previous certificate stays in use: {error}"

        self.warnings = []
        # A single failure is not a warning, because the two files are replaced one after the other.
        if failure and self._failed:
            self.warnings.append(failure)
        self._failed = bool(failure)
        if expiry := self._expiry_warning(now_s):
            self.warnings.append(expiry)

        # Forget what was logged over REPEAT_S ago, so that it is logged again.
        self._logged_s = {text: at_s for text, at_s in self._logged_s.items() if 0 <= now_s - at_s < REPEAT_S}
        for warning in self.warnings:
            if warning not in self._logged_s:
                self._logged_s[warning] = now_s
                log.warning(warning)
        self._write_copy()

    def _reload(self, now_s: float) -> None:
        """Load the files into `current` if they have changed. Raises ConfigError if they cannot be used.

        After an error the next check tries again, because a permission or the time may change the result.
        """
        versions = [*map(version_of, self._files)]
        if versions == self._versions:
            return
        loaded = load(*self._files)
        problem = loaded.time_problem(now_s)
        if problem and not self.current.time_problem(now_s):  # A valid certificate is never replaced by an invalid one.
            raise ConfigError(f"the TLS certificate {self._files[0]} {problem}")

        # Other workers may still serve the old certificate, so local commands must go on accepting it.
        if loaded.pem != self.current.pem:
            self._previous_pem = self.current.pem
        self.current = loaded
        self._versions = versions
        self._logged_s.clear()
        log.info("TLS certificate reloaded", expires=_date(loaded.expires_s))

    def _expiry_warning(self, now_s: float) -> str:
        problem = self.current.time_problem(now_s)
        if not problem and self.current.expires_s - now_s <= EXPIRY_DAYS * 86_400:
            problem = f"expires within {EXPIRY_DAYS} days, on {_date(self.current.expires_s)}"
        return problem and f"the TLS certificate in use {problem}: replace {self._files[0]} and its key"

    def _write_copy(self) -> None:
        """Write the certificate in use to the file `copy`, by which local commands recognise this facade.

        The previous certificate is included, because another worker may not have reloaded yet.
        """
        text = self.current.pem + self._previous_pem
        if self._copy and text != self._copied:
            with suppress(FatalError):  # a full or read-only disk; commands also accept the configured file
                write_private(self._copy, text)
                self._copied = text


def load(certificate: Path, key: Path) -> Certificate:
    """Load a certificate and its key from PEM files. Raises ConfigError unless a test handshake with them succeeds."""

    def refuse_passphrase() -> NoReturn:  # else OpenSSL would prompt at the terminal
        raise ConfigError(
            f"the TLS key {key} is encrypted: remove its passphrase with `openssl pkey -in {key} -out key.pem`"
        )

    for name, file in (("certificate", certificate), ("key", key)):
        _check_readable(name, file)
    context = server_context()
    try:
        context.load_cert_chain(certificate, key, refuse_passphrase)
        # `ssl` decodes only a certificate that it has verified. So one handshake fetches the certificate, and a second
        # one, which trusts it, gives its dates.
        der = _handshake(context).getpeercert(binary_form=True) or b""
        fields: Any = _handshake(context, trusted=der).getpeercert()
    except OSError as error:
        raise ConfigError(_explain(error, certificate, key)) from error
    begins_s = ssl.cert_time_to_seconds(fields["notBefore"])
    expires_s = ssl.cert_time_to_seconds(fields["notAfter"])
    return Certificate(context, ssl.DER_cert_to_PEM_cert(der), begins_s, expires_s)


def server_context() -> ssl.SSLContext:
    """Create a server's TLS context for HTTP/1.1 over TLS 1.2 or later, still without a certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION  # else a client could repeat handshakes outside of their limits
    context.set_alpn_protocols(["http/1.1"])
    return context


def _check_readable(name: str, file: Path) -> None:
    """Raise ConfigError unless the path is a readable regular file. `name` is "certificate" or "key".

    OpenSSL would not say which file it cannot read, and would wait forever on a pipe.
    """
    try:
        os.close(os.open(file, os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        raise ConfigError(f"cannot read the TLS {name} {file}: {error.strerror}") from error
    if not file.is_file():
        raise ConfigError(f"the TLS {name} {file} is not a file: expected a PEM file such as /etc/threefold/{name}.pem")


def _handshake(context: ssl.SSLContext, *, trusted: bytes = b"") -> ssl.SSLObject:
    """Run a TLS handshake in memory against the server `context`, and return the client's side of the connection.

    If `trusted` has a certificate in DER form, the client verifies the server against it, ignoring its dates.
    """
    client_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client_context.check_hostname = False
    if trusted:
        client_context.load_verify_locations(cadata=trusted)
        client_context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | NO_CHECK_TIME
    else:
        client_context.verify_mode = ssl.CERT_NONE
    to_client = ssl.MemoryBIO()
    to_server = ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server)
    server = context.wrap_bio(to_server, to_client, server_side=True)

    # The two sides take turns. Each raises SSLWantReadError when it needs the other's next message.
    for side in (client, server) * HANDSHAKE_ROUNDS:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return client


def _explain(error: OSError, certificate: Path, key: Path) -> str:
    """Turn an OpenSSL error into a message that says which file is wrong. OpenSSL mostly says just "PEM lib"."""
    # First check whether the certificate can be read alone. If it can, an error without a reason is about the key.
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(certificate)
    except OSError:
        return f"{certificate} is not a TLS certificate: expected complete PEM blocks with -----BEGIN CERTIFICATE-----"
    reason = getattr(error, "verify_message", None) or getattr(error, "reason", None)
    if not reason:
        return f"{key} is not a TLS key: expected a complete PEM block with -----BEGIN PRIVATE KEY-----"
    if reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
        return (
            f"the TLS key {key} does not match the first certificate in {certificate}: "
            "use the key for which it was issued, and put the chain after it"
        )
    return (
        f"the TLS certificate {certificate} cannot be used ({reason.lower().replace('_', ' ')}): "
        "use a server certificate with an ECDSA key, or an RSA key of at least 2,048 bits"
    )


def _date(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(seconds))
