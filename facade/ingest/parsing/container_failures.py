"""Decides whether a container's exit was a failure, and under which name it is reported.

A failed container is stored as the failed unit `container NAME`, so the alert rules for failed systemd units report it
too. `systemd_unit_failures` handles failures that a single line reveals, and `parsing.container_exits` those that
take several journal entries.
"""

from collections.abc import Mapping
from typing import Any

from common.query.values.text_normalisation import CONTAINER_UNIT, FAILED_UNIT
from common.text.lazy_regex import lazy_regex
from facade.ingest.parsing.raise_level_to_error import error_level_field

COLLECTED_NAME = "collector.container.name"  # The collector adds it to the entries that have only a container's id.
SHORT_ID_CHARACTERS = 12  # as `docker ps` shows it
NAME_CHARACTERS = 200

_SIGKILL_STATUS = 137  # SIGKILL, which is also sent when a stop times out
_SIGINT_AND_SIGTERM_STATUSES = (130, 143)

# The control group of a container, under systemd or under the driver `cgroupfs`
_CGROUP = lazy_regex(r"(?:^|/)(?:docker[-/]|libpod-)([0-9a-f]{64})(?:\.scope)?(?:/|$)")
# The end of a name that is new for each run: the id of a Swarm task, or of a `docker compose run`
_GENERATED = lazy_regex(r"(?<=\.)[0-9a-z]{25}$|(?<=[-_]run[-_])[0-9a-f]{12}$")


def failure_fields(
    container_id: str, fields: Mapping[str, Any], status: int | None, *, is_restarted: bool, is_out_of_memory: bool
) -> dict[str, Any]:
    """Return the fields that label a container's exit as a failure, or {} if it does not count as one.

    A requested stop does not always leave a trace in the log, so the exit `status` decides:

    - 0, 130 (SIGINT) and 143 (SIGTERM) are never failures.
    - 137 (SIGKILL) is one only if the container was restarted or ran out of memory, because a stop that times out ends
      with it too. The same goes for None, which means that the status could not be read.
    - Any other status is a failure.
    """
    if status is None or status == _SIGKILL_STATUS:
        has_failed = is_restarted or is_out_of_memory
    else:
        has_failed = status != 0 and status not in _SIGINT_AND_SIGTERM_STATUSES
    if not has_failed:
        return {}
    new_fields = error_level_field(fields) | {FAILED_UNIT: reported_name(container_id, fields)}
    if status is not None:
        new_fields["exit_status"] = status
    if is_restarted:
        new_fields["restarted"] = True
    if is_out_of_memory:
        new_fields["oom_killed"] = True
    return new_fields


def reported_name(container_id: str, fields: Mapping[str, Any]) -> str:
    """Return the name under which a container's failure is reported, such as `container web`.

    The name comes from `fields`, or else is the short id. A suffix that is new for each run becomes `*`, so that all
    runs share a name: `app-run-1a2b3c4d5e6f` gives `container app-run-*`.
    """
    name = str(fields.get(COLLECTED_NAME) or fields.get("PODMAN_NAME") or container_id[:SHORT_ID_CHARACTERS])
    return CONTAINER_UNIT + _GENERATED.sub("*", name[:NAME_CHARACTERS])


def container_id_in(cgroup: str) -> str:
    """Return the container id in a control group or a scope, such as `docker-ID.scope`, or "" if it has none."""
    match = _CGROUP.search(cgroup)
    return match[1] if match else ""


def parse_exit_status(value: object) -> int | None:
    """Parse an exit status of one to three digits, such as 137 or "137". Anything else gives None, including -1."""
    text = str(value)
    return int(text) if text.isascii() and text.isdecimal() and len(text) <= len("255") else None
