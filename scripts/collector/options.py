"""Defines and validates the options of `threefold collect`.

The full command line, the light client's command line and the file of `--sources` all use the table OPTIONS.
"""

import glob
import os
import re
import shutil
import socket
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlencode

from ..client.durations import typed_ns
from ..client.zones import machine_zone
from .source_interface import ENVIRONMENT, HOST

HELP = "Follow the files that match PATTERNS, the journal, Docker's logs and syslog, and store each line."
DOCKER_FOLDER = "/var/lib/docker"
DOCKER_LOGS = "containers/*/*-json.log*"  # in that folder
POD_LOGS = "/var/log/pods/*/*/*.log*"  # with the copies that the kubelet has rotated
INPUTS = ("patterns", "journal", "journal_dir", "docker", "docker_dir", "kubernetes", "syslog")  # what to collect
NO_FILES = ("journal", "journal_dir", "syslog")  # the inputs that --again cannot read
SERVICE_STATE = "/var/lib/threefold-collect"  # the state folder of the service that `threefold setup` installs
MAX_DISCOVER_S = 86_400  # Sources ignores older reports.
PORTS = range(1, 65_536)

_AGAIN_EXAMPLE = "threefold collect --once --again '/var/log/shop/app.log*'"
_REFILL_EXAMPLE = f"threefold collect --refill --state {SERVICE_STATE}"
_SIZE = re.compile(r"(?i)([0-9]{1,15}(?:\.[0-9]{1,9})?) ?(?:([kmgt])(i?)b?|b)|0")


class Option(NamedTuple):
    """An option without a `metavar` is a flag."""

    name: str
    metavar: str
    help: str
    is_repeated: bool = False

    @property
    def key(self) -> str:
        """Its name in Settings, and in the file of --sources."""
        return self.name.removeprefix("--").replace("-", "_")


OPTIONS = (
    Option("--journal", "", "Follow systemd's journal."),
    Option("--journal-dir", "DIR", "Follow the journal in this folder instead."),
    Option("--unit-names", "", "Let a journal whose services appear as python3 or node name them after their units."),
    Option("--docker", "", "Follow the logs of Docker's containers."),
    Option("--docker-dir", "DIR", f"Like --docker, for when Docker's data is not in {DOCKER_FOLDER}."),
    Option("--kubernetes", "", "Follow the logs of this machine's pods; the service is the pod's workload."),
    Option("--syslog", "HOST:PORT", "Listen for syslog on TCP and UDP.", is_repeated=True),
    Option("--sources", "FILE", "Read the sources from this TOML file, where each can have its own options."),
    Option("--exclude", "PATTERN", "Skip files whose name or path matches.", is_repeated=True),
    Option("--drop", "QUERY", "Do not store records that match this query.", is_repeated=True),
    Option("--since", "AGE", "On the first start, skip older lines: `now`, or a duration such as 1h or 7d."),
    Option("--heartbeat", "INTERVAL", "Store a record that reports the backlog at this interval, such as 1m."),
    Option("--discover", "INTERVAL", "Look for uncollected logs at this interval; `threefold sources` lists them."),
    Option("--recheck", "PATTERN", "Let --discover list these files even if a source excludes them.", is_repeated=True),
    Option("--keep-deleted", "SIZE", "Disk space for deleted files that are not yet sent; by default up to 1GB."),
    Option("--state", "DIR", "Folder for the read positions; by default ~/.local/state/threefold-collect."),
    Option("--field", "NAME=VALUE", "Add this field to each record that lacks it.", is_repeated=True),
    Option("--environment", "NAME", "The environment for records that do not name one, such as production or staging."),
    Option("--tz", "ZONE", "Time zone for times without an offset, such as Europe/Berlin; by default the local one."),
    Option("--encoding", "NAME", "The encoding of the lines, such as gbk, shift_jis or cp1251; by default UTF-8."),
    Option("--format", "NAME", "Parse lines with this format: a built-in one, or one of the server's [formats]."),
    Option("--topic", "NAME", "Store in this topic; by default the token's first one, else `default`."),
    Option("--once", "", "Store the existing lines, and exit."),
    Option("--again", "", "With --once: store the files again from the start, with their collector's options."),
    Option("--refill", "", "After a restore: send the lines again that the log lacks, for the collector of --state."),
    Option("--no-refill", "", "After a restore: leave that gap in the log, and end the reports about it."),
)


@dataclass(frozen=True)
class Settings:
    """The values of OPTIONS, from the command line or for one source. Raises ValueError for wrong usage."""

    patterns: Sequence[str] = ()
    journal: bool = False
    journal_dir: str | None = None
    docker: bool = False
    docker_dir: str | None = None
    syslog: Sequence[str] = ()
    exclude: Sequence[str] = ()
    state: str | None = None
    field: Sequence[str] = ()
    tz: str | None = None
    topic: str | None = None
    once: bool = False
    kubernetes: bool = False
    sources: str | None = None
    drop: Sequence[str] = ()
    since: str | None = None
    heartbeat: str | None = None
    keep_deleted: str | None = None
    format: str | None = None
    again: bool = False
    unit_names: bool = False
    discover: str | None = None
    recheck: Sequence[str] = ()
    environment: str | None = None
    encoding: str | None = None
    refill: bool = False
    no_refill: bool = False

    def __post_init__(self) -> None:
        texts = (*self.patterns, *map(str.strip, self.drop), *vars(self).values())
        if "" in texts:  # such as a variable that is not set
            raise ValueError("a pattern or the value of an option is empty")
        if any(isinstance(text, str) and "\0" in text for text in texts):  # No path can have one.
            raise ValueError("a pattern or the value of an option has a NUL character")
        if self.refill or self.no_refill:
            given = [name for name, value in vars(self).items() if value and name not in ("state", "once")]
            if len(given) > 1:
                raise ValueError(f"--refill and --no-refill use the collector's own options, as in: {_REFILL_EXAMPLE}")
            return
        if self.again and not self.once:
            raise ValueError(f"--again needs --once, or each restart would store everything again: {_AGAIN_EXAMPLE}")
        if self.again and any(getattr(self, key) for key in NO_FILES):
            raise ValueError(f"--again reads only files, not the journal or syslog: {_AGAIN_EXAMPLE}")
        if not self.has_input() and not self.sources:
            raise ValueError("name what to collect, such as '/var/log/nginx/*.log', --journal or --sources FILE")
        if self.once and self.syslog:
            raise ValueError("--syslog never ends, so it cannot be used with --once")
        if self.journal_folder() is not None and not shutil.which("journalctl"):
            raise ValueError("--journal needs the program journalctl, which is not in PATH")
        # Each of these raises ValueError for a value that it cannot parse.
        self.file_patterns()
        self.addresses()
        self.since_s()
        self.heartbeat_s()
        self.discover_s()
        self.deleted_bytes()
        self.query()

    def has_input(self) -> bool:
        return any(getattr(self, key) for key in INPUTS)

    def file_flags(self) -> dict[str, Any]:
        """Return the options that say which files are read and how, with absolute paths; {} if they name no files."""
        if not self.sources and not self.file_patterns():
            return {}
        flags = {
            "patterns": list(map(_absolute, self.patterns)),
            "docker_dir": self.docker_dir and _absolute(self.docker_dir),
            "sources": self.sources and _absolute(self.sources),
            "exclude": [_absolute(text) if is_path(text) else text for text in self.exclude],
            "field": list(self.field),
            "drop": list(self.drop),
        }
        for key in ("docker", "kubernetes", "environment", "tz", "encoding", "format", "topic"):
            flags[key] = getattr(self, key)
        return {key: value for key, value in flags.items() if value}

    def file_patterns(self) -> list[str]:
        return list(self.options_by_pattern())

    def options_by_pattern(self) -> dict[str, str]:
        """The absolute patterns of all files, each with the option that stands for it, or ""."""
        patterns = {}
        for given in self.patterns:
            path = _absolute(given)
            if os.path.isdir(path):
                raise ValueError(f"{given} is a folder; name its files, such as '{path}/*.log'")

            # The path of an existing file is meant literally, even if it has a character such as `[`.
            pattern = glob.escape(path) if os.path.lexists(path) else path
            patterns[pattern] = ""
        if self.docker or self.docker_dir:
            folder = glob.escape(_absolute(self.docker_dir or DOCKER_FOLDER))
            patterns[f"{folder}/{DOCKER_LOGS}"] = "--docker-dir" if self.docker_dir else "--docker"
        if self.kubernetes:
            patterns[POD_LOGS] = "--kubernetes"
        return patterns

    def excluded(self) -> list[str]:
        """The patterns of skipped files. Docker and the kubelet make temporary copies when they compress a log."""
        given = (_absolute(text) if is_path(text) else text for text in self.exclude)
        return [*given, "*-json.log*.tmp", "*/pods/*.log.*.tmp"]

    def rechecked(self) -> list[str]:
        """The patterns of the files that are excluded only because they repeat the journal, or are not text."""
        return [_absolute(text) if is_path(text) else text for text in self.recheck]

    def node(self) -> str | None:
        """The name of this Kubernetes node, which is the collector's host; None without `--kubernetes`."""
        return dict(parse_qsl(self.query())).get(f"field.{HOST}") if self.kubernetes else None

    def journal_folder(self) -> str | None:
        """The folder of the journal; "" for that of the machine, and None for none."""
        if self.journal_dir:
            return _absolute(self.journal_dir)
        return "" if self.journal else None

    def addresses(self) -> list[tuple[str, int]]:
        """Parse each `--syslog` address into a host and a port. Raises ValueError if one is invalid."""
        addresses = []
        for text in self.syslog:
            match = re.fullmatch(r"(?:\[(?P<ipv6>.+)\]|(?P<host>[^:]+)):(?P<port>[0-9]{1,5})", text)
            if not match or int(match["port"]) not in PORTS:
                raise ValueError(f"--syslog needs an address such as 127.0.0.1:5514 or [::]:514, not {text!r}")
            addresses.append((match["ipv6"] or match["host"], int(match["port"])))
        return addresses

    def since_s(self) -> float | None:
        """Return `--since` in seconds: the age of the oldest record that a first start stores. None means no limit."""
        if self.since is None:
            return None
        if self.since.lower() == "now":
            return 0.0
        if (seconds := _seconds(self.since)) is None:
            raise ValueError(f"--since needs `now` or a duration, such as 30m, 1h or 7d, not {self.since!r}")
        return seconds

    def heartbeat_s(self) -> float | None:
        """Return the interval of `--heartbeat` in seconds, or None if it is not given."""
        if self.heartbeat is None:
            return None
        if (seconds := _seconds(self.heartbeat)) is None or seconds < 1:
            raise ValueError(f"--heartbeat needs an interval of 1s or more, such as 30s or 1m, not {self.heartbeat!r}")
        return seconds

    def discover_s(self) -> float | None:
        """Return the interval of `--discover` in seconds, or None if it is not given."""
        if self.discover is None:
            return None
        if (seconds := _seconds(self.discover)) is None or not 1 <= seconds <= MAX_DISCOVER_S:
            raise ValueError(f"--discover needs an interval from 1s to 1d, such as 1m or 1h, not {self.discover!r}")
        return seconds

    def deleted_bytes(self) -> int | None:
        """Return the size of `--keep-deleted` in bytes, or None if it is not given. 1kB is 1,000, and 1KiB is 1,024."""
        if self.keep_deleted is None:
            return None
        match = _SIZE.fullmatch(self.keep_deleted)
        if not match:
            raise ValueError(f"--keep-deleted needs a size, such as 500MB, 5GB or 2GiB, not {self.keep_deleted!r}")

        # "2GiB" gives ("2", "G", "i"). A plain "0" needs no unit, and leaves all three empty.
        amount, prefix, binary = match.groups("")
        power = "kmgt".index(prefix.lower()) + 1 if prefix else 0
        base = 1_024 if binary else 1_000
        return int(float(amount or 0) * base**power)

    def state_folder(self) -> Path:
        default = f"{os.environ.get('XDG_STATE_HOME') or '~/.local/state'}/threefold-collect"
        return Path(_absolute(self.state or default))

    def query(self) -> str:
        """Return the URL query string with the time zone, host, environment, fields and topic.

        The collector's own records use it as it is, so `--drop` and `--format` never apply to them.
        """
        parameters = {"tz": self.tz or machine_zone().name, f"field.{HOST}": socket.gethostname()}
        if self.environment:
            parameters[f"field.{ENVIRONMENT}"] = checked_environment(self.environment)
        for text in self.field:
            name, equals, value = text.partition("=")
            if not name or not equals:
                raise ValueError(f"--field needs a name and a value, such as env=prod, not {text!r}")
            parameters[f"field.{name}"] = value
        if self.topic:
            parameters["topic"] = self.topic
        return urlencode(parameters)

    def source_query(self) -> str:
        """The query string for the collected records."""
        parameters = [{"drop": text} for text in dict.fromkeys(self.drop)]
        if self.encoding:
            parameters.append({"encoding": self.encoding})
        if self.format:
            parameters.append({"parse": self.format})
        return "&".join([self.query(), *map(urlencode, parameters)])


def checked_environment(name: str) -> str:
    """Return the value of `--environment` if it is a valid name. Raises ValueError."""
    if not re.fullmatch(r"\w[\w.:/-]{0,63}", name):
        raise ValueError(
            f"--environment needs a name of up to 64 letters, digits or dashes, such as staging, not {name!r}"
        )
    return name


def is_path(exclusion: str) -> bool:
    """True if a pattern of --exclude starts at a folder, unlike `debug.log` and `*/tmp/*`."""
    return "/" in exclusion and not exclusion.startswith("*")


def _seconds(text: str) -> float | None:
    nanoseconds = typed_ns(text)
    return None if nanoseconds is None else nanoseconds / 10**9


def _absolute(path: str) -> str:
    return os.path.abspath(os.path.expanduser(path))
