"""Finds the host that `threefold setup` has installed, and decides to which URLs its admin token may be sent."""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from common import config
from common.cluster import host_roster
from common.config import data_folder_lookup
from common.errors import ConfigError
from scripts.client.connection import ADMIN_TOKEN, checked_url, proxy_for
from scripts.machine.files_programs_systemd import Machine
from scripts.machine.service_installation import PROGRAM
from scripts.shared.local_systemd_service import CONFIG, LocalHost


@dataclass(frozen=True)
class InstalledHost:
    """The paths of the host. This user may be unable to read them."""

    data: Path
    config_file: Path
    token_file: Path

    @property
    def is_readable(self) -> bool:
        return os.access(self.data / data_folder_lookup.CONFIG, os.R_OK)

    def token_for(self, urls: Sequence[str]) -> str:
        """The admin token, if this user may read it and every URL leads directly to this host; otherwise ""."""
        if not data_folder_lookup.is_running(self.data):  # Any user can listen at the port of a stopped host.
            return ""
        try:
            own_urls = self._urls()
            token = self.token_file.read_text(errors="replace").strip()
        except (OSError, ConfigError):
            return ""
        for url in map(checked_url, urls):
            # Names are not resolved: `localhost` may be ::1, where another program can have the same port.
            if url not in own_urls or proxy_for(url, loopback=False):
                return ""
        return token

    def _urls(self) -> list[str]:
        settings = config.load(
            self.data / data_folder_lookup.CONFIG, {}
        )  # The caller's variables could name any address.
        urls = [checked_url(settings.facade.local_url)]
        if settings.facade.cluster_https:
            urls.append(host_roster.https_url(settings.serve.host))
        return urls


def find() -> InstalledHost | None:
    """The host of this machine; None if `setup` has made none."""
    machine = Machine()
    if not machine.has(ADMIN_TOKEN):
        return None
    return InstalledHost(
        data=machine.path(LocalHost(machine, PROGRAM).data),
        config_file=machine.path(CONFIG),
        token_file=machine.path(ADMIN_TOKEN),
    )
