"""Searches a machine for log files. `setup` does that once, and a collector with --discover repeats it."""

import glob
import json
import os
import re
import stat
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path, PurePath
from typing import NamedTuple

from ...machine.files_programs_systemd import Machine
from ..file_listing import matches_path
from ..options import DOCKER_FOLDER, DOCKER_LOGS, POD_LOGS
from ..rotated_names import uncompressed, unrotated

LOGS = "/var/log"
LIVE_S = 7 * 86_400  # A log is live if it was written within this time.
SAMPLE_BYTES = 4_096  # at the end of a file, because `copytruncate` can leave NUL bytes at its start
MAX_FILES = 10_000  # limit on the matches of one pattern that are examined; the newest are preferred
# `setup` collects the logs in the usual places, and only names those in the others.
USUAL_PLACES = (
    *(LOGS + "/*" * depth for depth in range(1, 7)),
    "/var/lib/pgsql/data/log/*",
    "/var/lib/pgsql/*/data/log/*",
)
PROGRAM_FOLDERS = ("/opt/*", "/srv/*", "/var/lib/*", "/var/www/*", "/var/snap/*/common", "/var/lib/postgresql/*/*")
OTHER_PLACES = (
    *(f"{folder}/{name}/*" for folder in PROGRAM_FOLDERS for name in ("log", "logs", "var/log", "storage/logs")),
    "/var/lib/*/*.log",
    "/var/lib/mysql/*.err",
)
# Sites and applications are deployed to these folders, or at most this many levels below them.
# Hosting panels use paths such as /home/USER/domains/DOMAIN/public_html.
SITE_DEPTHS = {"/var/www": 3, "/srv": 3, "/home": 4, "/opt": 2, "/root": 1, "/var/lib": 1, "/usr/share/nginx": 2}
MAX_FOLDERS = 2_000  # The search for sites examines at most this many entries per folder, and folders per level.
# For each folder that a framework creates in a site, the patterns of the logs inside it
FRAMEWORK_LOGS = {
    ".pm2": ("logs/*.log", "pm2.log"),
    "shared": ("log/*.log", "storage/logs/*.log", "var/log/*.log"),  # Capistrano and Deployer
    "wp-content": ("debug.log", "uploads/wc-logs/*.log"),  # WordPress and WooCommerce
    "web": ("app/debug.log", "app/uploads/wc-logs/*.log"),  # the same in Bedrock
    "writable": ("logs/log-*",),  # CodeIgniter 4
    "application": ("logs/log-*",),  # CodeIgniter 3
    "storage": ("logs/*.log",),  # Laravel
    "var": ("log/*.log",),  # Symfony
    "log": ("production.log",),  # Rails
}
DOCKER_CONFIGS = {  # by the default folder for the data
    DOCKER_FOLDER: "/etc/docker/daemon.json",
    "/var/snap/docker/common/var-lib-docker": "/var/snap/docker/current/config/daemon.json",
}
LOG_NAMES = ("*.log", "*_log", "*_log.*", "mainlog", "log.*", "*.err")  # Such a file is a log even while it is empty.
FAMILIES = ("*.log", "*_log", "*log", "log.*", "*.err", "*.out")  # Exim has `mainlog` and `paniclog`, Samba `log.smbd`.

_NUMBER = re.compile(r"\d+(?:[-_.:T]\d+)*(?![a-z\d])")  # a date, a version or a process id, but not as in fail2ban
_DAY_OR_MONTH = re.compile(
    r"(?<![A-Za-z])(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)(?![A-Za-z])"
)
_DATED_FOLDER = re.compile(r"[-_.\d]+|.*(?<!\d)20\d\d.*")
_CONTROL_BYTES = re.compile(rb"[\x00-\x06\x0e-\x1a\x1c-\x1f]")


class LogFile(NamedTuple):
    """A file that has text, or the name of a log.

    Attributes:
        pattern: matches it, and the files that its program will write later.
        is_live: it has content, and was written lately.
        is_text: also true if it is empty or unreadable.
        is_usual: its place, and its name or its lines, justify that `setup` collects it unasked.
        obstacle: why it cannot be collected; else "".
    """

    path: str
    pattern: str
    modified_s: float
    is_live: bool
    is_text: bool
    is_usual: bool
    obstacle: str


def find_logs(machine: Machine, further_paths: Iterable[str] = ()) -> list[LogFile]:
    """The logs in the known places and among `further_paths`, without their rotated copies.

    A file with several paths is listed once.
    """
    # Each place is a glob pattern. If several of them lead to a file, the first one that yields a log wins.
    containers = [POD_LOGS, *(f"{glob.escape(folder)}/{DOCKER_LOGS}" for folder in docker_drivers(machine))]
    places = (*containers, *USUAL_PLACES, *OTHER_PLACES, *_rotated_by_logrotate(machine))
    places += (*_framework_places(machine), *map(glob.escape, further_paths))
    logs: dict[str, LogFile] = {}  # by real path
    for place in places:
        for path, status in _newest_files(machine, place):
            real_path = os.path.realpath(machine.path(path))
            is_manual = real_path.startswith(f"{machine.path('/usr/share/doc')}/")  # systemd's /var/log/README
            if real_path in logs or is_manual or _is_rotated_copy(machine, path, status):
                continue
            if log := _examine(machine, path, status, is_in_usual_place=place in USUAL_PLACES):
                # Containers come and go, so their logs get the pattern that matches all of them.
                logs[real_path] = log._replace(pattern=place) if place in containers else log
    return sorted(logs.values())


def docker_drivers(machine: Machine) -> dict[str, str]:
    """The default logging driver of each installed Docker, by the folder of its data."""
    drivers = {}
    for default_folder, config in DOCKER_CONFIGS.items():
        try:
            settings = dict(json.loads(machine.read(config)))
        except (ValueError, TypeError):
            settings = {}
        folder = str(settings.get("data-root") or default_folder)
        if machine.has(folder):
            drivers[folder] = settings.get("log-driver", "json-file")
    return drivers


def pattern_for(path: str) -> str:
    """Return a glob pattern that matches a log file, and also the files that its program will write later.

    Dates and other numbers become wildcards. In a program's own log folder, the name widens to a family such as
    `*.log`. So /var/log/shop/2026-01-03/web.log gives `/var/log/shop/[0-9]*/*.log`.
    """
    folder, _, name = path.rpartition("/")
    parts = [_undated(part) if _DATED_FOLDER.fullmatch(part) else glob.escape(part) for part in folder.split("/")]
    # In /var/log itself, a family would match the files of a syslog daemon that is installed later.
    # Outside a folder for logs, it could match a database's files.
    is_below_log_folder = "log" in parts or "logs" in parts
    if is_below_log_folder and folder != LOGS:
        for family in FAMILIES:
            if matches_path(family, name):
                return "/".join([*parts, family])
    return "/".join([*parts, _undated(name)])


def _undated(name: str) -> str:
    return _DAY_OR_MONTH.sub("[A-Z]??", _NUMBER.sub("[0-9]*", glob.escape(name)))


def _framework_places(machine: Machine) -> Iterator[str]:
    """Yield glob patterns for the logs of each web framework whose folder exists in some site, such as `storage`.

    SITE_DEPTHS says where sites are looked for, and how many levels deep. FRAMEWORK_LOGS maps a framework's folder to
    the patterns of the logs inside it.
    """
    for top, depth in SITE_DEPTHS.items():
        for site in _folders_down_to(machine, top, depth):
            for folder, logs in FRAMEWORK_LOGS.items():
                if machine.has(f"{site}/{folder}"):
                    yield from (f"{glob.escape(site)}/{folder}/{log}" for log in logs)


def _folders_down_to(machine: Machine, top: str, depth: int) -> Iterator[str]:
    """Yield the folder `top`, and then its subfolders that are not hidden, level by level for `depth` levels.

    The order matters, because a log is listed under the first path that leads to it. For example, Capistrano's `shared`
    must come before the links to it in each release. Each level is truncated to MAX_FOLDERS, to bound the search.
    """
    level = [top]
    yield top
    for _ in range(depth):
        below = (child for folder in level for child in _subfolders(machine, folder))
        level = list(islice(below, MAX_FOLDERS))
        yield from level


def _subfolders(machine: Machine, folder: str) -> list[str]:
    """Return the sorted paths of the subfolders that are not hidden. At most MAX_FOLDERS entries are examined."""
    names = []
    with suppress(OSError), os.scandir(machine.path(folder)) as entries:
        for entry in islice(entries, MAX_FOLDERS):
            with suppress(OSError):
                if entry.is_dir() and not entry.name.startswith("."):
                    names.append(entry.name)
    return [f"{folder}/{name}" for name in sorted(names)]


def _newest_files(machine: Machine, pattern: str) -> list[tuple[str, os.stat_result]]:
    """Return the path and status of up to MAX_FILES files that match a pattern, the most recently modified first."""
    files = []
    for path in machine.glob(pattern):
        with suppress(OSError):
            status = machine.path(path).stat()
            has_invalid_bytes = re.search("[\ud800-\udfff]", path)  # The file of sources cannot have such a name.
            if not stat.S_ISDIR(status.st_mode) and not has_invalid_bytes:
                files.append((path, status))
    return sorted(files, key=lambda file: -file[1].st_mtime)[:MAX_FILES]


def _is_rotated_copy(machine: Machine, path: str, status: os.stat_result) -> bool:
    """Check whether a file is a rotated copy of a log, such as `app.log.1` or `app.log.2.gz`.

    A date in the name is not enough, because some programs write directly to the file of the day.
    """
    file = machine.path(path)
    if uncompressed(file.name) != file.name:
        return True
    log_name = unrotated(file.name)
    if log_name == file.name:
        return False
    for log in (file.with_name(log_name), file.parent.parent / log_name):  # Copies may be in a folder such as `old`.
        with suppress(OSError):
            if log.is_file() and not log.samefile(file):
                has_suffix = file.name.startswith(log_name)  # as in `app.log.1`, unlike `app.1.log`
                # `app.1.log` may also be a live log. It counts as a copy only if it is not newer than `app.log`.
                return has_suffix or status.st_mtime <= log.stat().st_mtime
    return bool(re.search(r"log\.([1-9]\d?|old|bak)$", file.name))  # The program has not made the next file yet.


def _examine(machine: Machine, path: str, status: os.stat_result, *, is_in_usual_place: bool) -> LogFile | None:
    """Describe a file from its name and its last bytes.

    Return None if it has neither a log's name nor readable text.
    """
    has_log_name = any(map(PurePath(path).match, LOG_NAMES))
    is_live = status.st_size > 0 and time.time() - status.st_mtime < LIVE_S

    # Read the end of the file. `obstacle` says why the file cannot be collected, or stays empty if it can.
    sample = b""
    obstacle = ""
    if not stat.S_ISREG(status.st_mode):
        obstacle = "only regular files can be collected"
    else:
        try:
            sample = _end_of(machine.path(path), status.st_size)
        except OSError as error:
            obstacle = f"reading fails ({error.strerror})"
    is_text = _is_text(sample)
    if not is_text:
        obstacle = "the content is not text"
    if not has_log_name and (obstacle or not sample):
        return None

    # A file in a usual place must also look like a log, by its name or by times such as 12:34:56.
    has_times = bool(re.search(rb"\d\d:\d\d:\d\d", sample))
    is_usual = is_in_usual_place and (has_log_name or has_times)
    return LogFile(path, pattern_for(path), status.st_mtime, is_live, is_text, is_usual, obstacle)


def _end_of(file: Path, size: int) -> bytes:
    """Return the last SAMPLE_BYTES of a file. If it is in UTF-16, NULs are removed so that it reads like ASCII."""
    with file.open("rb") as opened:
        is_utf16 = json.detect_encoding(opened.read(2)) == "utf-16"
        opened.seek(max(0, size - SAMPLE_BYTES))
        sample = opened.read(SAMPLE_BYTES)
    return sample.replace(b"\0", b"") if is_utf16 else sample


def _is_text(sample: bytes) -> bool:
    if sample.endswith(b"\n"):  # A crash can leave a run of NUL bytes between lines.
        sample = re.sub(rb"\0+", b"", sample, count=1)
    return len(_CONTROL_BYTES.findall(sample)) <= len(sample) // 25


def _rotated_by_logrotate(machine: Machine) -> Iterator[str]:
    """Yield the file patterns that logrotate is configured to rotate, which stand before each `{`.

    Its scripts are skipped, because a path in them names a program.
    """
    for config in machine.glob("/etc/logrotate.d/*"):
        scripts = r"(?s)\b(?:(?:pre|post)rotate|(?:first|last)action|preremove)\b.*?\bendscript\b"
        text = re.sub(scripts, "", re.sub("#.*", "", machine.read(config)))

        # A line that begins with a path lists one or more of them, each either quoted or bare.
        for line in re.findall(r'(?m)^[ \t]*("?/[^{\n]*)', text):
            yield from (quoted or bare for quoted, bare in re.findall(r'"(/[^"]+)"|(/\S+)', line))
