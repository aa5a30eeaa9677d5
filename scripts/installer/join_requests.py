"""Sends the HTTPS requests of a joining machine to the host that has made its invitation code.

As in k3s, the machine first fetches the CA's certificate without trusting the server, and compares it with the code's
fingerprint. It sends the secret only over a second connection, which is verified against that CA alone.
"""

import hashlib
import http.client
import json
import os
import socket
import ssl
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import cached_property
from http import HTTPStatus
from typing import Any

from ..machine.files_programs_systemd import SetupError
from .invitation_codes import InvitationCode

CONNECT_S = 8.0
ANSWER_S = 40.0  # The host stores a token, and may have to wait for its nodes.
MAX_RESPONSE_BYTES = 32 * 1_048_576
OUTSIDE_VALIDITY = (9, 10)  # OpenSSL's codes for a certificate that is not yet valid, or has expired


class Inviter:
    """A client for the inviting host. All methods raise SetupError.

    Args:
        key: the random key of this machine, to which the host binds the code.

    Attributes:
        source: the local address of the connections. If it is empty, the first connection sets it.
    """

    def __init__(self, code: InvitationCode, key: str) -> None:
        self._code = code
        self._key = key
        self.source = ""

    @cached_property
    def ca_pem(self) -> str:
        """The certificate of the cluster's CA, which is fetched once and verified by the code's fingerprint."""
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname = False
        unverified.verify_mode = ssl.CERT_NONE
        _status, body = self._request(unverified, "/v1/ca", None)
        with suppress(ValueError):
            certificate = ssl.PEM_cert_to_DER_cert(body.decode())
            if hashlib.sha256(certificate).hexdigest() == self._code.fingerprint:
                return ssl.DER_cert_to_PEM_cert(certificate)  # not the body, which may have further certificates
        raise self._wrong_server()

    def check(self, ports: Sequence[int] = ()) -> dict[str, Any]:
        """Check the code without using it up, and return a `JoinOffer`. The host probes these `ports` at `source`."""
        return self._post("/v1/join/check", ports)

    def redeem(self, previous_token: str = "") -> dict[str, Any]:
        """Use up the code, and return the host's `JoinGrant`, which has a new collector token for this machine.

        `previous_token` is the machine's old collector token, if it has one. If that was revoked, the new token gets
        its name, so that a request which the collector repeats is still recognised by its idempotency key.
        """
        # The token may belong to another cluster, so only its `Token.fingerprint` is sent.
        token_hash = hashlib.sha256(previous_token.encode()).hexdigest()
        fingerprint = hashlib.sha256(f"fingerprint {token_hash}".encode()).hexdigest()[:32]
        return self._post("/v1/join", ports=(), previous=fingerprint if previous_token else "")

    def _post(self, path: str, ports: Sequence[int], previous: str = "") -> dict[str, Any]:
        """Post the code's secret over a connection that is verified by the cluster's CA, and return the JSON answer."""
        code = self._code
        name = socket.gethostname()
        request = {"secret": code.secret, "role": code.role, "machine": self._key, "name": name, "ports": ports}
        request["previous"] = previous
        status, body = self._request(ssl.create_default_context(cadata=self.ca_pem), path, json.dumps(request))
        try:
            document = dict(json.loads(body))
        except (ValueError, TypeError):
            raise SetupError(f"{code.address} has answered with {status}, but without JSON") from None
        if status == HTTPStatus.OK:
            return document
        reason = f"{code.address} refuses: {document.get('message')}"
        if status == HTTPStatus.FORBIDDEN and code.role == "secrets":
            reason += ". For a new code, run `sudo threefold rotate --code` on a host that has the new secrets"
        elif status == HTTPStatus.FORBIDDEN:
            where = "that host" if code.role == "settings" else "any host"
            reason += f". For a new code, run `sudo threefold invite {code.role}` on {where}"
        raise SetupError(reason)

    def _request(self, context: ssl.SSLContext, path: str, body: str | None) -> tuple[int, bytes]:
        """Send one HTTPS request, a POST if it has a body, and return the status and the body of the response."""
        address = self._code.address
        source = (self.source, 0) if self.source else None
        connection = http.client.HTTPSConnection(address, timeout=CONNECT_S, source_address=source, context=context)
        try:
            with closing(connection):
                connection.connect()
                # Remember the local address, so that all later requests come from the same one.
                self.source = connection.sock.getsockname()[0]
                connection.sock.settimeout(ANSWER_S)
                connection.request("POST" if body else "GET", path, body, {"Content-Type": "application/json"})
                with connection.getresponse() as response:
                    return response.status, response.read(MAX_RESPONSE_BYTES)
        except ssl.SSLCertVerificationError as error:
            if error.verify_code in OUTSIDE_VALIDITY:
                raise SetupError(f"{address}: {error.verify_message}. Check the clocks of both machines") from error
            raise self._wrong_server() from error
        except (OSError, http.client.HTTPException) as error:
            raise SetupError(
                f"this machine cannot reach {address} ({error}): check that the inviting host is running, "
                "and open that TCP port in its firewall"
            ) from error

    def _wrong_server(self) -> SetupError:
        return SetupError(
            f"the server at {self._code.address} has a different certificate than the code names, so the code was not "
            "sent. Check that no other machine or proxy answers at that address"
        )


@contextmanager
def without_proxy() -> Iterator[None]:
    """New clients in this block connect directly, like the collector's service, which lacks the user's variables."""
    earlier = os.environ.get("no_proxy")
    os.environ["no_proxy"] = "*"
    try:
        yield
    finally:
        del os.environ["no_proxy"]
        if earlier is not None:
            os.environ["no_proxy"] = earlier
