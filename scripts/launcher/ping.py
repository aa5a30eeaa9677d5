"""`python -m scripts.launcher.ping [ADDRESS]`: asks one process whether it is ready, as the probes of containers do."""

import http.client
import os
from contextlib import closing
from pathlib import Path

import click

from common import config, hostport
from common.config import ADDRESS, config_option, data_folder_lookup
from common.errors import FatalError, PeerError
from common.protocol.requests_and_replies import Ping, State, Status
from common.rpc.client import SingleTransport, ask
from common.runtime import process_setup
from scripts.shared.certificate_pinning import unverified_context

ANSWER_S = 2.0  # timeout of the question; with 0.5 s for the start of Python, below the 5 s that the examples allow


@click.command()
@click.argument("address", required=False, envvar=ADDRESS)
@click.option("--alive", is_flag=True, help="Accept any answer, even from a process that is not ready.")
@config_option
def main(address: str | None, alive: bool, path: Path) -> None:
    """Ask the process at ADDRESS (host:port) whether it is ready. Exit with 1 if it is not.

    The default is in the environment variable THREEFOLD_ADDRESS, else the server. Beside `threefold serve` it is the
    server and the logging node of this host.

    With `[security] keys` this uses the key of the process itself, so it must run beside it.
    """
    path = data_folder_lookup.running_config(path, os.environ)
    settings = config.load(path, os.environ)

    # The server is asked over HTTP. Without an ADDRESS, a host of `threefold serve` goes on to its logging node.
    if address is None or address == settings.facade.address:
        ask_facade(settings.facade.address, "/livez" if alive else "/readyz", tls=settings.facade.has_tls)
        if address or not settings.serve.host:
            return
        (address,) = settings.service_ips.logging_service

    # All other processes are asked over ZeroMQ.
    if not hostport.ADDRESS.fullmatch(address):
        raise FatalError(f"{address[:80]} is not an address: use host:port")
    with closing(SingleTransport(process_setup.keyring_of(settings, path.parent, address))) as transport:
        try:
            status = ask(transport, address, Ping(), Status, timeout_s=ANSWER_S)
        except PeerError as error:
            raise FatalError(f"{address} does not answer: {error}") from error
    if not alive and status.state != State.READY:
        raise FatalError(f"{address} is not ready: it is {status.state}")


def ask_facade(address: str, resource: str, *, tls: bool = False) -> None:
    """Ask the server at host:port for `/livez` or `/readyz`; one that listens everywhere is asked at loopback.

    With `tls` the certificate is not verified: a probe sends no secret, and a restart would not renew a certificate.

    Raises:
        FatalError: it does not answer within ANSWER_S, or not with 200.
    """
    host, port = hostport.split(address)
    if host in hostport.EVERYWHERE:
        host = "::1" if ":" in host else "127.0.0.1"
    connection = (
        http.client.HTTPSConnection(host, port, timeout=ANSWER_S, context=unverified_context())
        if tls
        else http.client.HTTPConnection(host, port, timeout=ANSWER_S)
    )
    with closing(connection):
        try:
            connection.request("HEAD", resource)
            status = connection.getresponse().status
        except (OSError, http.client.HTTPException) as error:
            raise FatalError(f"the server at {address} does not answer: {error}") from error
    if status != http.HTTPStatus.OK:
        raise FatalError(f"the server at {address} answers {status} for {resource}")


if __name__ == "__main__":
    process_setup.entry("ping", main)()
