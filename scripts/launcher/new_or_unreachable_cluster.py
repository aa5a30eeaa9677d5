"""Lets the host named in `serve --founder` distinguish a new cluster from an existing one that it cannot reach.

The founder is the only host that may create the cluster. If its data folder is empty, it may have lost its disk, so
silence from its peers does not prove that there is no log. Therefore each new host announces that it is waiting, by
HTTP at its metrics port, which is unused until its processes start. That answer needs no key: it only lets the founder
start, as it would without `--founder`.
"""

import http.client
import socketserver
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler

from common import hostport
from common.cluster.host_roster import ports_of
from common.errors import FatalError

HEADER = "Threefold-Waits-For"  # Its value is the host:port of the founder.
TIMEOUT_S = 2.0  # of a request, on both sides
STOP_S = 0.1  # interval at which the listener checks whether it should stop


@contextmanager
def waiting_for(founder: str, this_host: str) -> Iterator[None]:
    """While the block runs, answer HTTP requests at this host's metrics port with a header that names the founder.

    That tells the founder that this host has no cluster yet. Raises FatalError if it cannot listen.
    """
    address = ports_of(this_host).metrics
    host, port = hostport.split(address)

    class WaitingHandler(BaseHTTPRequestHandler):
        timeout = TIMEOUT_S

        def handle(self) -> None:
            with suppress(OSError):  # The caller has left.
                super().handle()

        def do_GET(self) -> None:
            self.send_response(HTTPStatus.SERVICE_UNAVAILABLE)
            self.send_header(HEADER, founder)
            self.end_headers()

        def log_message(self, *_arguments: object) -> None:
            """The founder asks repeatedly, so requests are not logged."""

    class WaitingServer(socketserver.TCPServer):
        address_family = hostport.family(host)
        allow_reuse_address = True

    try:
        server = WaitingServer((host, port), WaitingHandler)
    except OSError as error:
        raise FatalError(f"cannot listen at {address}: {error.strerror}") from error
    with server:
        threading.Thread(target=server.serve_forever, args=(STOP_S,), daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def is_waiting_for(founder: str, peer: str) -> bool:
    """True if a peer answers that it has no cluster and waits for this founder."""
    host, port = hostport.split(ports_of(peer).metrics)
    with closing(http.client.HTTPConnection(host, port, timeout=TIMEOUT_S)) as connection:
        try:
            connection.request("GET", "/")
            with connection.getresponse() as response:
                return response.getheader(HEADER) == founder
        except (OSError, http.client.HTTPException):
            return False
