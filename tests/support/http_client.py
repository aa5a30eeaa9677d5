"""One connection to a facade, which sends each request once, for tests that judge every answer."""

import contextlib
import json
from dataclasses import dataclass
from http import HTTPStatus

from urllib3 import PoolManager, exceptions

from common.errors import ThreefoldError

TIMEOUT_S = 15.0  # timeout of a request; above the facade's own deadline of 10 s
# What each method of HttpClient may raise: there is no complete reply, or it is an error or no JSON object.
CLIENT_ERRORS = (OSError, ValueError, ThreefoldError)


class NotConnectedError(ThreefoldError):
    """Raised when no connection can be made, so that nothing was sent; the text is the reason."""


class BrokenConnectionError(ThreefoldError):
    """Raised when a connection ends before the reply is complete; the text is the reason."""


@dataclass(frozen=True, slots=True)
class HttpReply:
    """A reply of the facade: HTTP status, headers with names in lower case, and the JSON document."""

    status: int
    headers: dict
    document: dict


class HttpClient:
    """One persistent connection to the facade at host:port; an idle one that the facade has closed is replaced."""

    def __init__(self, address, timeout_s=TIMEOUT_S):
        self.address = address
        self._pools = PoolManager(1, maxsize=1, timeout=timeout_s, retries=False)

    def post(self, text, *, key=None):
        """Post one message, with an idempotency key if `key` is set."""
        headers = {"Content-Type": "application/json"} | ({"Idempotency-Key": key} if key else {})
        return self.call("POST", "/facade", json.dumps({"msg": text}).encode(), headers)

    def read(self):
        """The texts of all messages; raises ValueError if the facade answers with an error."""
        reply = self.call("GET", "/facade")
        if reply.status != HTTPStatus.OK:
            raise ValueError(f"{reply.status}: {reply.document.get('message')}")
        return reply.document["logs"]

    def close(self):
        """Close the connection; the next call opens another one."""
        self._pools.clear()

    def call(self, method, path, body=None, headers=None):
        """Send a request; the reply and its JSON document."""
        try:
            response = self._pools.urlopen(
                method, f"http://{self.address}{path}", body=body, headers=headers, redirect=False
            )
        except (exceptions.NewConnectionError, exceptions.ConnectTimeoutError) as error:
            raise NotConnectedError(str(error.__cause__ or error)) from error
        except exceptions.HTTPError as error:
            raise BrokenConnectionError(str(error)) from error
        names = {name.lower(): value for name, value in response.headers.items()}
        document = {} if response.status == HTTPStatus.NO_CONTENT else json.loads(response.data)
        return HttpReply(response.status, names, document)


@contextlib.contextmanager
def client(address, timeout_s=TIMEOUT_S):
    """Open a client, and close it at the end of the block."""
    made = HttpClient(address, timeout_s)
    try:
        yield made
    finally:
        made.close()
