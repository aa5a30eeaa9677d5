"""The facade as a WSGI application: `waitress-serve --call facade.wsgi:create`."""

import os
import sys
from pathlib import Path

import structlog

from common import config, hostport, process
from common.errors import FatalError
from common.telemetry import logs, tracing
from facade.assembly import Assembly
from facade.auth.tokens import Tokens
from facade.scheduler import Scheduler
from facade.server.bridge import Bridge
from facade.server.waitress_host import WaitressHost

log = structlog.get_logger()


def create() -> Bridge:
    """Start a facade with the configuration in THREEFOLD_CONFIG, and return its WSGI application.

    The server decides where it listens, so this facade does not register an address. It uses the key of
    `[facade] address`. An invalid configuration ends the process with one sentence.
    """
    logs.configure("facade")
    try:
        tracing.configure("facade")
        path = config.expanded(Path(os.environ.get(config.CONFIG_FILE) or config.default_path(os.environ)))
        settings = config.load(path, os.environ)
        if settings.facade.has_tls:
            sys.exit(
                "facade: [facade] tls_cert is set, but a WSGI server would not use it: run `python -m facade`, or "
                "terminate TLS in a proxy and set THREEFOLD_FACADE__TLS_CERT='' and THREEFOLD_FACADE__TLS_KEY=''"
            )
        tokens = Tokens(path.parent / settings.security.tokens) if settings.security.tokens else None
        keys = process.keyring_of(settings, path.parent, settings.facade.address)
    except FatalError as error:
        sys.exit(f"facade: {error}")
    scheduler, warnings = Scheduler(), list[str]()

    def warn_if_open(address: str) -> None:
        for warning in hostport.facade_warnings(address, tokens=tokens is not None):
            log.warning(warning)
            warnings.append(warning)

    facade = Assembly(scheduler, settings, scheduler.event(), own=None, tokens=tokens, keys=keys, warnings=warnings)
    host = WaitressHost(settings.facade.streams, settings.limits.stalled_s, on_address=warn_if_open)
    return Bridge(scheduler, facade.app, settings.limits, watch_client=host.watch_client)
