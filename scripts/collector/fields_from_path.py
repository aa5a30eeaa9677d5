"""Derives the fields that say which file, service or container a record comes from, using the path of its log.

For example, /var/log/nginx/access.log gives that path as `log.file.path`, and `nginx` as `collector.service`.
"""

import glob
import json
import os
import re
from contextlib import suppress
from pathlib import Path

from .problem_reports import Reports, printable
from .rotated_names import unrotated
from .source_interface import SERVICE

_DOCKER = re.compile(r"(\w+)-json\.log")
_KUBERNETES = (
    re.compile(r".*/containers/(?P<pod>[^_/]+)_(?P<namespace>[^_/]+)_(?P<container>[^/]+)-[0-9a-f]{64}\.log"),
    re.compile(r".*/pods/(?P<namespace>[^_/]+)_(?P<pod>[^_/]+)_[^/]+/(?P<container>[^/]+)/\d+\.log[^/]*"),
)
_GENERIC = re.compile(r"(?i)access|errors?|err|out(put)?|std(out|err)|debug|current|production|logs?|var|\d*")


def fields_of(label: str) -> dict[str, str]:
    """The fields that the path of a log gives its records: the service, and those of a container or a pod."""
    path = Path(printable(label))
    docker_log = _DOCKER.match(path.name)
    if docker_log and docker_log[1] == path.parent.name:  # both the file and its folder are named by the container's id
        short_id = path.parent.name[:12]
        return {"container_id": short_id, SERVICE: short_id, **_container_fields(path.parent)}
    fields = {"log.file.path": str(path), SERVICE: _guess_service(path)}

    # The named groups of a pod's path become fields, such as `k8s.container.name`.
    for pattern in _KUBERNETES:
        if match := pattern.match(str(path)):
            fields |= {f"k8s.{kind}.name": name for kind, name in match.groupdict().items()}
            fields[SERVICE] = match["container"]
    return fields


def report_other_drivers(docker_folder: str, reports: Reports, *, reads_journal: bool) -> None:
    """Name the containers whose output is not collected, because their logging driver writes no JSON file."""
    for path in map(Path, glob.glob(f"{glob.escape(os.path.expanduser(docker_folder))}/containers/*/hostconfig.json")):
        with suppress(OSError, ValueError, LookupError, TypeError):
            driver = json.loads(path.read_bytes())["LogConfig"]["Type"]
            if driver not in ("json-file", "none", "") and not (driver == "journald" and reads_journal):
                name = _container_fields(path.parent).get("container_name", path.parent.name[:12])
                reports.unreadable(f"the container {name}", f"its logging driver is {driver}, not json-file")


def _guess_service(path: Path) -> str:
    """Guess the service of a log: its folder directly below /var/log, or else its file name without the extension.

    If the file name is generic, such as `error`, the nearest folder with a specific name is used.
    """
    if match := re.search("/var/log/([^/]+)/", str(path)):
        return match[1]
    stem = Path(unrotated(path.name)).stem

    # Try the file's name, and then its folders from the innermost outwards, without the root.
    candidates = (stem, *reversed(path.parent.parts[1:]))
    return next((name for name in candidates if not _GENERIC.fullmatch(name)), stem)


def _container_fields(folder: Path) -> dict[str, str]:
    """Return the name, image and Compose service of the Docker container in `folder`, as far as they are known.

    Docker keeps a container's settings beside its log, so its socket is not needed.
    """
    fields = {}
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
        settings = json.loads((folder / "config.v2.json").read_bytes())
        fields["container_name"] = settings["Name"].removeprefix("/")
        fields["container_image"] = str(settings["Config"]["Image"])
        # This must come last: it raises for a container outside Compose, and only the fields so far are returned.
        fields["compose_service"] = str(settings["Config"]["Labels"]["com.docker.compose.service"])
    return fields
