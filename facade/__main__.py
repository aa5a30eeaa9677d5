"""The entry point of `python -m facade`, which starts the HTTP server in front of the nodes.

It loads the configuration, opens the listening sockets, and then serves requests in one or more worker processes.
"""

import os
import signal
import socket
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import click
import structlog
from msgspec.structs import replace
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from common import config, hostport
from common.cluster.host_roster import RosterFile, https_address
from common.config import config_option
from common.runtime import idle_memory_release, process_setup
from common.security import curve_keyring
from common.security.tokens import Tokens
from common.telemetry import logs
from facade import tls_settings, worker_processes
from facade.component_wiring import Assembly
from facade.feature_wiring import ROUTES
from facade.greenlet_scheduler import Scheduler
from facade.server.certificate import RELOAD_S, CertificateFiles
from facade.server.host_certificate import HostCertificate
from facade.server.server import HttpServer
from facade.server.waitress_server import WaitressServer

log = structlog.get_logger()

SHUTDOWN_GRACE_S = 2.0  # During shutdown, each request gets this much time beyond its deadline to send its response.


class HttpsListener(NamedTuple):
    """The additional listening socket that `[facade] cluster_https` enables, with its certificate."""

    listening: socket.socket
    certificate: HostCertificate


@click.command()
@click.option("--port", type=click.IntRange(1, 65_535), help="Port to listen on instead of that in [facade] address.")
@click.option("--workers", type=click.IntRange(1, 64), help="Number of worker processes, instead of [facade] workers.")
@config.server_option()
@config_option
def main(port: int | None, workers: int | None, path: Path, server: str | None = None) -> None:
    """Store and read messages over HTTP."""
    settings = config.load(path, config.with_server(os.environ, server))

    # If root starts the facade, the files that it creates must still belong to the owner of the data folder.
    process_setup.write_as_owner_of(path.parent / settings.storage.directory)
    logs.set_shows_writes(shown=settings.logs_writes, with_texts=settings.logs.texts)

    # Allow no more client connections than the process has file descriptors for.
    connections = process_setup.connections_for_clients(settings.limits.connections)
    settings = replace(settings, limits=replace(settings.limits, connections=connections))

    # Work out the address, and load the credentials and certificates before anything listens.
    host, configured_port = hostport.split(settings.facade.address)
    address = hostport.join(host, port or configured_port)
    tokens = process_setup.tokens_of(settings, path.parent)
    keys = process_setup.keyring_of(settings, path.parent, settings.serve.host or address)
    hosts = RosterFile.of(settings, path.parent)
    warnings = hostport.facade_warnings(address, authenticates=settings.authenticates_clients)
    certificates = _certificate_files(settings, path.parent, address)

    # The socket is opened before any worker is forked, so that all workers share it.
    listening = worker_processes.listen(host, port or configured_port)
    log.info("listening", address=address, tls=certificates is not None, server=settings.facade.server)
    https = _https_listener(settings)
    for warning in warnings:
        log.warning(warning)

    # `work` is what each worker runs. A single worker runs in this process, and several are forked.
    work = partial(
        _serve,
        settings,
        listening,
        address,
        certificates,
        https=https,
        tokens=tokens,
        keys=keys,
        warnings=warnings,
        hosts=hosts,
        path=path,
    )

    def stop_listening() -> None:
        listening.close()
        if https:
            https.listening.close()

    worker_count = workers or settings.facade.workers
    if worker_count == 1:
        work()
    else:
        # The parent must close its sockets too, or the kernel would keep accepting connections during shutdown.
        worker_processes.run(worker_count, work, on_stop=stop_listening)


def _https_listener(settings: config.Config) -> HttpsListener | None:
    """Open the HTTPS socket of `[facade] cluster_https`, or return None if that setting is off."""
    if not settings.facade.cluster_https:
        return None
    certificate = tls_settings.host_certificate(settings)
    address = https_address(settings.serve.host)
    listening = worker_processes.listen(*hostport.split(address))
    log.info("listening", address=address, tls=True, server=settings.facade.server)
    return HttpsListener(listening, certificate)


def _certificate_files(settings: config.Config, folder: Path, own: str) -> CertificateFiles | None:
    if not settings.facade.has_tls:
        return None
    copy = config.certificate_copy(settings, folder, own)
    return CertificateFiles(folder / settings.facade.tls_cert, folder / settings.facade.tls_key, copy=copy)


def _serve(
    settings: config.Config,
    listening: socket.socket,
    own: str,
    certificates: CertificateFiles | None,
    *,
    https: HttpsListener | None,
    tokens: Tokens | None,
    keys: curve_keyring.Keyring | None,
    warnings: Sequence[str],
    hosts: RosterFile | None,
    path: Path,
) -> None:
    """Run one worker: assemble the facade, and serve requests on the socket `listening` until SIGTERM or SIGINT.

    `own` is this facade's host:port, and `path` is the configuration file. `certificates` enables TLS on the main
    socket, and `https` is an optional second socket. `Assembly` describes the other arguments.
    """
    scheduler = Scheduler()
    stop = scheduler.event()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        # The event loop's own signal handlers would miss a signal that arrives before the loop runs.
        signal.signal(signal_number, lambda *_: stop.set())

    # Start the periodic jobs: reloading the certificate, and checking for idle memory.
    current_warnings = list(warnings)  # the status reads this list each time
    if certificates:

        def refresh() -> None:
            certificates.refresh()
            current_warnings[:] = [*warnings, *certificates.warnings]

        refresh()  # A restarted worker has inherited the certificate that was loaded at startup.
        scheduler.repeat(RELOAD_S, refresh, stop)

    scheduler.repeat(idle_memory_release.CHECK_S, idle_memory_release.IdleMemory().check, stop)

    facade = Assembly(
        scheduler,
        settings,
        stop,
        own=own,
        tokens=tokens,
        keys=keys,
        warnings=current_warnings,
        hosts=hosts,
        path=path,
        ca_pem=https.certificate.authority.pem if https else "",
    )

    # Create the HTTP server. `tls` is a function, so that new connections get the most recently loaded certificate.
    tls = (lambda: certificates.current.context) if certificates else None
    max_requests = settings.facade.threads + settings.facade.streams
    serving: HttpServer | WaitressServer
    if settings.facade.server == "waitress":
        serving = WaitressServer(
            scheduler, facade.app, listening, routes=ROUTES, requests=max_requests, limits=settings.limits
        )
    else:
        serving = HttpServer(
            scheduler,
            facade.app,
            listening,
            routes=ROUTES,
            requests=max_requests,
            limits=settings.limits,
            tls=tls,
            on_lone_post=facade.look_up_early,
            refusal_of_batch=facade.refusal_of_batch,
        )
        if https:
            serving.listen(https.listening, https.certificate.context)
    facade.metrics.add(partial(_queue_metrics, serving))
    # Event streams never end on their own, so `on_stop` ends them.
    serving.run(stop, drain_s=settings.facade.deadline_s + SHUTDOWN_GRACE_S, on_stop=facade.subscriptions.stop)


def _queue_metrics(serving: HttpServer | WaitressServer) -> Iterator[Metric]:
    """The metrics of the requests that are queued or were refused."""
    yield GaugeMetricFamily("threefold_http_queue_length", "Requests that wait for their turn", len(serving.queue))
    yield CounterMetricFamily("threefold_http_refused", "Requests refused because too many waited", serving.refused)


if __name__ == "__main__":
    process_setup.entry("facade", main, serves=True)()
