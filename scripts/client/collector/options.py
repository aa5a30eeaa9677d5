"""The options of `threefold collect`. The command lines of the server and of the client both read this table."""

import glob
import os
import re
import shutil
import socket
import time
import zoneinfo
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple
from urllib.parse import parse_qsl, urlencode

from .source import HOST

HELP = "Follow log files by PATTERNS, the journal, Docker's logs and syslog, and store each line."
DOCKER_FOLDER = "/var/lib/docker"
POD_LOGS = "/var/log/pods/*/*/*.log*"  # with the copies that the kubelet has rotated
PORTS = range(1, 65_536)


class Option(NamedTuple):
    """An option without a `metavar` is a flag."""

    name: str
    metavar: str
    help: str
    is_repeated: bool = False


OPTIONS = (
    Option("--journal", "", "Follow systemd's journal."),
    Option("--journal-dir", "DIR", "Follow the journal in this folder instead."),
    Option("--docker", "", "Follow the logs of Docker's containers."),
    Option("--docker-dir", "DIR", f"The same, if Docker's data is not in {DOCKER_FOLDER}."),
    Option("--kubernetes", "", "Follow the logs of this node's pods, with their workload as the service."),
    Option("--syslog", "HOST:PORT", "Listen for syslog on TCP and UDP.", is_repeated=True),
    Option("--exclude", "PATTERN", "Skip the files with such a name or path.", is_repeated=True),
    Option("--state", "DIR", "Folder for the positions; by default ~/.local/state/threefold-collect."),
    Option("--field", "NAME=VALUE", "Add this field to each record that lacks it.", is_repeated=True),
    Option("--tz", "ZONE", "The zone of times without an offset, such as Europe/Berlin; by default local."),
    Option("--topic", "NAME", "Store in this topic; by default the token's first one, else `default`."),
    Option("--once", "", "Store what is there, and end."),
)


@dataclass(frozen=True)
class Settings:
    """The values of OPTIONS. Raises ValueError for wrong usage."""

    patterns: Sequence[str] = ()
    journal: bool = False
    journal_dir: str | None = None
    docker: bool = False
    docker_dir: str | None = None
    kubernetes: bool = False
    syslog: Sequence[str] = ()
    exclude: Sequence[str] = ()
    state: str | None = None
    field: Sequence[str] = ()
    tz: str | None = None
    topic: str | None = None
    once: bool = False

    def __post_init__(self) -> None:
        if "" in (*self.patterns, *vars(self).values()):  # such as a variable that is not set
            raise ValueError("a pattern or the value of an option is empty")
        if not any((self.file_patterns(), self.addresses(), self.journal, self.journal_dir)):
            raise ValueError("name what to collect, such as '/var/log/nginx/*.log', --journal, --docker or --syslog")
        if self.once and self.syslog:
            raise ValueError("--syslog has no end, so it cannot be used with --once")
        if self.journal_folder() is not None and not shutil.which("journalctl"):
            raise ValueError("--journal needs the program journalctl, which is not in PATH")
        self.query()

    def file_patterns(self) -> list[str]:
        patterns = []
        for given in self.patterns:
            if os.path.isdir(path := _absolute(given)):
                raise ValueError(f"{given} is a folder; name its files, such as '{path}/*.log'")
            patterns.append(glob.escape(path) if os.path.lexists(path) else path)
        if self.docker or self.docker_dir:
            patterns.append(f"{glob.escape(_absolute(self.docker_dir or DOCKER_FOLDER))}/containers/*/*-json.log*")
        if self.kubernetes:
            patterns.append(POD_LOGS)
        return patterns

    def excluded(self) -> list[str]:
        """The patterns of skipped files. Docker and the kubelet make temporary copies when they compress a log."""
        given = (_absolute(text) if "/" in text and not text.startswith("*") else text for text in self.exclude)
        return [*given, "*-json.log*.tmp", "*/pods/*.log.*.tmp"]

    def node(self) -> str | None:
        """The name of this Kubernetes node, which is the collector's host; None without `--kubernetes`."""
        return dict(parse_qsl(self.query())).get(f"field.{HOST}") if self.kubernetes else None

    def journal_folder(self) -> str | None:
        """The folder of the journal; "" for that of the machine, and None for none."""
        if self.journal_dir:
            return _absolute(self.journal_dir)
        return "" if self.journal else None

    def addresses(self) -> list[tuple[str, int]]:
        addresses = []
        for text in self.syslog:
            if not (match := re.fullmatch(r"(?:\[(.+)\]|([^:]+)):([0-9]{1,5})", text)) or int(match[3]) not in PORTS:
                raise ValueError(f"--syslog needs an address such as 127.0.0.1:5514 or [::]:514, not {text!r}")
            addresses.append((match[1] or match[2], int(match[3])))
        return addresses

    def state_folder(self) -> Path:
        default = f"{os.environ.get('XDG_STATE_HOME') or '~/.local/state'}/threefold-collect"
        return Path(_absolute(self.state or default))

    def query(self) -> str:
        """The query string of each request."""
        parameters = {"tz": self.tz or _local_zone(), f"field.{HOST}": socket.gethostname()}
        for text in self.field:
            name, equals, value = text.partition("=")
            if not name or not equals:
                raise ValueError(f"--field needs a name and a value, such as env=prod, not {text!r}")
            parameters[f"field.{name}"] = value
        return urlencode(parameters | ({"topic": self.topic} if self.topic else {}))


def _absolute(path: str) -> str:
    return os.path.abspath(os.path.expanduser(path))


def _local_zone() -> str:
    """The name of this machine's zone, or else its current offset."""
    name = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    if name.startswith("/"):
        name = os.path.realpath(name).rpartition("/zoneinfo/")[2].removeprefix("posix/")
    with suppress(LookupError, OSError, ValueError):
        return zoneinfo.ZoneInfo(name).key
    return time.strftime("%z")
