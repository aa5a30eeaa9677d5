"""The entry point for running the facade in a WSGI server: `waitress-serve --call facade.wsgi:create`.

If a host of `threefold serve` runs on the same machine, the facade uses that host's settings (its serve.toml), and
follows their changes. Otherwise the cluster is *configured by hand*, and the given config.toml is read once.
"""

import contextlib
import os
import socket
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from wsgiref.types import StartResponse, WSGIEnvironment

import structlog

from common import config, hostport
from common.cluster.host_roster import RosterFile
from common.config import data_folder_lookup
from common.errors import FatalError
from common.file_helpers import version_of
from common.runtime import process_setup
from common.telemetry import logs, tracing
from facade import problem_details
from facade.api.route_types import error_response
from facade.component_wiring import Assembly
from facade.feature_wiring import ROUTES
from facade.greenlet_scheduler import Scheduler
from facade.server.waitress_stream_support import WaitressHost
from facade.server.wsgi_bridge import Bridge

log = structlog.get_logger()

FOLLOW_S = 0.5  # This often, the facade looks for a host of `threefold serve`, and for that host's new settings.


def create() -> Bridge:
    """Start a facade with the configuration in THREEFOLD_CONFIG, and return its WSGI application.

    Beside `threefold serve` it takes the settings, keys and tokens of that host, whichever starts first. The server
    decides where it listens, so this facade does not register an address. It uses the key of `[facade] address`, or
    that of the host. An invalid configuration ends the process with one sentence.
    """
    logs.configure("facade")
    try:
        tracing.configure("facade")
        path = config.expanded(Path(os.environ.get(config.CONFIG_FILE) or config.default_path(os.environ)))
        return _Facade(path.absolute()).bridge
    except FatalError as error:
        sys.exit(f"facade: {error}")


class _Facade:
    """A facade that is assembled again when a host of `threefold serve` starts with other settings.

    Args:
        path: a config.toml, or the serve.toml of a host, which need not exist yet.

    Raises:
        FatalError: the configuration, the keys or the tokens are not valid.
    """

    def __init__(self, path: Path) -> None:
        self._given_path = path
        self._path = path  # the file in use: the given one, or the serve.toml of a host that runs with it
        self._scheduler = Scheduler()
        self._is_hand_configured = False
        self._state: object = None  # what the present assembly was made from
        self._retire: Callable[[], object] = lambda: None  # stops the present assembly
        self._problem = ""  # why the configuration could not be used at the last attempt
        self._watched: Mapping[Path, object] = {}  # the versions of the files of a host, when they were last read
        self._app: Callable[..., object] = self._refuse
        self._limits = config.Config().limits
        self._watch_client: Callable[[WSGIEnvironment], Callable[[], bool]] = lambda _environ: lambda: False

        if self._locate():
            self._assemble()
        self._stop_following = self._scheduler.event()  # a cluster that is configured by hand has no host to follow
        if not self._is_hand_configured:
            self._scheduler.repeat(FOLLOW_S, self._follow, self._stop_following)
        self.bridge = Bridge(self._scheduler, self._app, self._limits, routes=ROUTES, watch_client=self._watch_client)

    def _follow(self) -> None:
        """Rebuild the facade if a host has appeared or changed its settings. This runs every FOLLOW_S.

        While a host's settings are unusable, all requests are refused.
        """
        if self._is_hand_configured:
            self._stop_following.set()
            return

        # Skip the work if the host's files have not changed, and the last attempt succeeded.
        is_unchanged = all(version_of(file) == version for file, version in self._watched.items())
        if self._watched and is_unchanged and not self._problem:
            return
        try:
            # Locating reads files and probes addresses, so it runs in a thread rather than on the loop.
            is_located = self._scheduler.wait(self._scheduler.loop.run_in_executor(None, self._locate))
            if is_located and self._assemble():
                self.bridge.replace(self._app, self._limits, watch_client=self._watch_client)
            self._problem = ""
        except FatalError as error:
            # Log each problem only once.
            if str(error) != self._problem:
                log.warning("the configuration cannot be used", reason=str(error))
            self._problem = str(error)
            if self._path.name == data_folder_lookup.CONFIG:
                # The host's new settings may ask for tokens, so refuse all requests rather than serve with the old.
                self._retire()
                self._state = None
                self._retire = lambda: None
                self._app = self._refuse
                self.bridge.replace(self._app, self._limits, watch_client=self._watch_client)

    def _locate(self) -> bool:
        """Choose the configuration file, and store it in `_path`. Return False if it is a serve.toml that is missing.

        That is the serve.toml of the local host that runs with the given file, if there is one, and otherwise the given
        file. Once a host is chosen it stays, so that another cluster on this machine cannot get this facade's messages.
        """
        # A host's serve.toml is already chosen.
        if self._path.name == data_folder_lookup.CONFIG:
            # If the folder may not be read, go on, so that loading the file reports the error.
            with contextlib.suppress(PermissionError):
                return self._path.exists()
            return True

        # Find the hosts of `threefold serve` that run on this machine with the given file. `listed` has those whose
        # registry that file names.
        settings = config.load(self._given_path, os.environ)
        running = filter(data_folder_lookup.is_running, data_folder_lookup.folders_of(self._given_path, os.environ))
        hosts = {folder: config.load(folder / data_folder_lookup.CONFIG, {}) for folder in running}

        folders = [folder for folder, host in hosts.items() if _is_own_address(host.serve.host)]
        listed = [folder for folder in folders if hosts[folder].registry.addresses[0] in settings.registry.addresses]

        # If the file lists none of their registries, but one that it lists is running, it describes another cluster.
        if not listed and data_folder_lookup.has_registry(settings):
            self._is_hand_configured = True
            return True

        # A host whose registry the file lists goes before the others. Without any host, the given file stays in use.
        folders = listed or folders
        if len(folders) == 1:
            self._path = folders[0] / data_folder_lookup.CONFIG
        elif folders:
            raise FatalError(
                f"several hosts run with {self._given_path}: choose one, as in "
                f"{config.CONFIG_FILE}={folders[0] / data_folder_lookup.CONFIG}"
            )
        return True

    def _assemble(self) -> bool:
        """Build a new facade from the configuration file, and stop the previous one. Return False if nothing changed.

        Raises FatalError if the configuration, the keys or the tokens are unusable.
        """
        folder = self._path.parent
        scheduler = self._scheduler

        # Read the settings. For a host, remember the versions of its files, so that `_follow` notices changes.
        watched = {self._path: version_of(self._path)}  # before the read, so that no change is missed
        settings = config.load(self._path, os.environ)
        if settings.security.keys:
            watched[folder / settings.security.keys] = version_of(folder / settings.security.keys)
        if self._path.name == data_folder_lookup.CONFIG:
            self._watched = watched

        if settings.facade.has_tls:
            raise FatalError(
                "[facade] tls_cert is set, but a WSGI server would not use it: run `python -m facade`, or "
                "terminate TLS in a proxy and set THREEFOLD_FACADE__TLS_CERT='' and THREEFOLD_FACADE__TLS_KEY=''"
            )

        # `state` has everything that the facade is built from, so an equal one means that nothing has changed.
        keys = process_setup.keyring_of(settings, folder, settings.serve.host or settings.facade.address)
        state = (self._path, settings, keys and keys.secret)
        # Only the settings of a host are followed. Any other configuration is used as it was first read.
        if self._state and (state == self._state or not settings.serve.host):
            return False

        # Build the new assembly.
        tokens = process_setup.tokens_of(settings, folder)
        hosts = RosterFile(folder) if settings.serve.host else None
        stop = scheduler.event()
        warnings: list[str] = []  # The status shows this list, which is filled once the server's address is known.

        def warn_if_open(address: str) -> None:
            for warning in hostport.facade_warnings(address, authenticates=settings.authenticates_clients):
                log.warning(warning)
                warnings.append(warning)

        def retire() -> None:
            stop.set()
            facade.subscriptions.stop()
            scheduler.loop.call_later(2 * settings.facade.deadline_s, facade.pools.close)  # after the last request

        logs.set_shows_writes(shown=settings.logs_writes, with_texts=settings.logs.texts)
        facade = Assembly(
            scheduler,
            settings,
            stop,
            own=None,
            tokens=tokens,
            keys=keys,
            warnings=warnings,
            hosts=hosts,
            path=self._path,
            # As on the host's own server. Only a host that runs with `--insecure` has no keys.
            is_for_owner_only=sys.platform == "linux" and bool(settings.serve.host and keys),
        )
        server = WaitressHost(settings.facade.streams, settings.limits.stalled_s, on_address=warn_if_open)

        self._retire()  # This stops the previous assembly, now that the new one is complete.
        self._state = state
        self._retire = retire
        self._app = facade.app
        self._limits = settings.limits
        self._watch_client = server.watch_client
        log.info("using a configuration", path=str(self._path))
        return True

    def _refuse(self, environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
        """Answer 503 to everything except `/livez`. This is the application while no configuration is usable."""
        if environ.get("PATH_INFO") == "/livez":  # a restart would not help
            start_response("200 OK", [*problem_details.SECURITY, ("Content-Length", "0")])
            return []
        name = data_folder_lookup.CONFIG
        reason = f"there is no {name} in the folder of {config.CONFIG_FILE} yet: start `threefold serve`"
        reason = "the settings of the host cannot be used: see the log of this server" if self._problem else reason
        headers, body = error_response(ROUTES, environ.get("PATH_INFO", ""), environ.get("CONTENT_TYPE"), 503, reason)
        start_response(
            "503 Service Unavailable", [*headers, *problem_details.SECURITY, ("Content-Length", str(len(body)))]
        )
        return [] if environ["REQUEST_METHOD"] == "HEAD" else [body]


def _is_own_address(address: str) -> bool:
    """True if a host:port is on this machine; containers may share folders, but not addresses."""
    host = hostport.split(address)[0]
    with contextlib.suppress(OSError), socket.socket(hostport.family(host)) as probe:
        probe.bind((host, 0))
        return True
    return False
