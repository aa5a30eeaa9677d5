"""Chooses the engine of a host of `threefold serve`. The journal is the same on both, so a change loses nothing."""

import contextlib
import os
from collections.abc import Callable, Collection
from pathlib import Path

import msgspec
import structlog

from common import config, hostport, memory
from common.cluster.settings import ENGINE, as_written
from common.config.data_folder import CONFIG
from common.config.schema import Serve
from common.errors import ConfigError, FatalError
from common.protocol.identity import Profile
from nodes.hazelcast import java

log = structlog.get_logger()

HAZELCAST, EMBEDDED = "hazelcast", "embedded"
WITHOUT_MAP = "running the embedded engine: everything works except the Hazelcast map"
RETRY_MARKER = "hazelcast-wanted"  # in the data folder: the last start was embedded only because Hazelcast failed


class EngineChoice:
    """The engine in `--engine` or the configuration; else that of the last start; else Hazelcast if it is installed.

    Args:
        option: the value of `--engine`.
        given: the user's configuration, which is at `path`.
        own: the host:port of this host.
        prepare_java: finds Java and the jar, and downloads that if necessary; raises FatalError.

    Attributes:
        engine: HAZELCAST or EMBEDDED, after `decide`.
    """

    def __init__(
        self,
        option: str | None,
        given: config.Config,
        path: Path,
        folder: Path,
        own: str,
        *,
        prepare_java: Callable[[], object],
    ) -> None:
        self._prepare_java = prepare_java
        self._given, self._folder, self._own = given, folder, own
        self._is_explicit = option is not None or config.is_set(path, os.environ, "storage", "engine")
        self._has_failed = False
        self.engine = option or given.storage.engine

    def decide(self, *, gets_first_peers: bool) -> None:
        """Set `engine`, and prepare Java for it. A host that `gets_first_peers` in `--peers` chooses anew.

        Raises:
            FatalError: Hazelcast was named, and no member can start.
        """
        if self.engine == EMBEDDED or not self._given.hazelcast.launch:
            return
        if self._is_explicit:
            self._prepare_member()
            return
        last, is_installed = self._last_engine(), java.is_installed()
        if last == EMBEDDED and not gets_first_peers:
            if is_installed:
                log.info("keeping the embedded engine of the last start", advice="for the map: --engine hazelcast")
            self.engine = EMBEDDED
            return
        is_expected = last == HAZELCAST or is_installed
        # Peers and older journals may use a Java of the machine, and a jar that is in the cache.
        if not (is_expected or gets_first_peers or any(self._folder.glob("journal-*.sqlite"))):
            self.engine = EMBEDDED
        elif reason := self._why_no_member():
            self.engine, self._has_failed = EMBEDDED, is_expected
            if is_expected:
                log.warning(WITHOUT_MAP, reason=reason)

    def follow(self, peers: Collection[Profile]) -> None:
        """Leave the map out if this new host joins peers that all run without it."""
        are_embedded = {peer.settings.get(ENGINE) for peer in peers} == {as_written(EMBEDDED)}
        if are_embedded and not self._is_explicit and self._given.hazelcast.launch:
            self.engine, self._has_failed = EMBEDDED, False

    def remember(self) -> None:
        """Let the next start try Hazelcast again if it has failed. The engine itself is in the effective settings."""
        with contextlib.suppress(OSError):  # a restart must not need room on the disk
            if self._has_failed:
                (self._folder / RETRY_MARKER).touch()
            else:
                (self._folder / RETRY_MARKER).unlink(missing_ok=True)

    def _last_engine(self) -> str | None:
        if (self._folder / RETRY_MARKER).exists():
            return HAZELCAST
        try:  # not `load`, because other releases have other keys
            storage = config.tables_in(self._folder / CONFIG).get("storage")
        except ConfigError:
            return None
        return storage.get("engine", HAZELCAST) if isinstance(storage, dict) else None

    def _why_no_member(self) -> str:
        """Prepare a member; returns why none can start, or ""."""
        storage = msgspec.structs.replace(self._given.storage, engine=HAZELCAST)
        with_member = msgspec.structs.replace(self._given, serve=Serve(host=self._own), storage=storage)
        if shortage := memory.why_too_small(with_member):
            return shortage
        try:
            self._prepare_member()
        except FatalError as error:
            return str(error)
        return ""

    def _prepare_member(self) -> None:
        """Raise FatalError unless a Hazelcast member can start at this host."""
        host = hostport.split(self._own)[0]
        if hostport.is_name(host):
            raise FatalError(f"Hazelcast needs an IP address as --host, not {host}: use one, or `--engine embedded`")
        self._prepare_java()
