"""Finds the crashes of Docker and Podman containers in collected journal entries, and labels them as errors.

`parsing.container_failures` decides which exits count as failures. Docker logs that a container's task was deleted, but
not the container's name or exit status. The collector adds those from Docker's files, as fields
`collector.container.*`.

Podman logs the event `died` with the name and the status, whether the container crashed or was stopped. Its event
`stop` is usually missing, because the process that cleans up sees the exit first. So a stop is recognised like this:

- Where Podman keeps its state in SQLite, as it does since 4.8, the collector looks it up.
- Otherwise the adjacent events decide. After a crash, one process cleans up. After `podman stop`, `rm` or `restart`,
  that command logs an event too. So an event waits briefly for the next ones, as the failure of a unit does.

A container that is removed as it exits (`run --rm`) leaves neither sign, so its exit is not reported.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

from facade.ingest.parsing import container_failures
from facade.ingest.parsing.multiline_joiner import PAUSE_NS
from facade.ingest.parsing.systemd_unit_failures import STOP_REQUESTED

Entry = dict[str, Any]

# The collector's fields; see `scripts.collector.container_exit_details`.
_EXIT_STATUS_FIELD = "collector.container.exit_status"
_STOPPED_FIELD = "collector.container.stopped"  # It is missing if the collector could not find that out.
_RESTARTED_FIELD = "collector.container.restarted"
_OUT_OF_MEMORY_FIELD = "collector.container.oom_killed"

_STOP_EVENTS = ("stop", "kill")
_EVENTS_OF_EXIT = (*_STOP_EVENTS, "died", "restart", "cleanup", "remove", "start")


def label_exits(entries: Sequence[Any], time_of: Callable[[Any], int]) -> list[list[int]]:
    """Add the fields of an error, in place, to each journal entry that reports a container's failure.

    Podman logs several events for one exit, such as `died`, `cleanup` and `start`, and a later one may show that the
    exit was requested. Return the exits whose events may be incomplete, each as a list of indexes into `entries`.
    `time_of` returns the time of an entry.
    """
    # Docker's entries can be labelled one by one. Podman's events must first be grouped by container.
    events_by_container: dict[str, list[int]] = {}
    for index, entry in enumerate(entries):
        if not isinstance(entry, dict):
            continue
        if "PODMAN_EVENT" in entry:
            is_about_exit = entry.get("PODMAN_TYPE") == "container" and entry["PODMAN_EVENT"] in _EVENTS_OF_EXIT
            if is_about_exit and time_of(entry):
                events_by_container.setdefault(str(entry.get("PODMAN_ID")), []).append(index)
        elif _STOPPED_FIELD in entry:
            # The collector adds this field to Docker's entry about an exit.
            _label_docker_exit(entry)

    # The events of an exit are certainly complete only once the container has started again.
    incomplete_exits = []
    for indexes in events_by_container.values():
        for exit_indexes in _split_by_exit(indexes, entries, time_of):
            events = [entries[index] for index in exit_indexes]
            _label_podman_exit(events)
            if events[-1]["PODMAN_EVENT"] != "start":
                incomplete_exits.append(exit_indexes)
    return incomplete_exits


def _split_by_exit(indexes: list[int], entries: Sequence[Entry], time_of: Callable[[Any], int]) -> Iterator[list[int]]:
    """Split the indexes of one container's Podman events into groups, one for each exit.

    A group is, for example, `died`, `cleanup`, `start`. It ends after a `start`, or before a pause of over a second.
    Its length is limited too, since a real exit has only a few events.
    """
    exit_indexes: list[int] = []
    for index in indexes:
        if exit_indexes:
            previous = entries[exit_indexes[-1]]
            follows_pause = time_of(entries[index]) - time_of(previous) > PAUSE_NS
            is_full = len(exit_indexes) >= 2 * len(_EVENTS_OF_EXIT)  # There is room for each kind of event twice.
            if follows_pause or previous["PODMAN_EVENT"] == "start" or is_full:
                yield exit_indexes
                exit_indexes = []
        exit_indexes.append(index)
    yield exit_indexes


def _label_docker_exit(entry: Entry) -> None:
    """Label Docker's entry about an exit as a requested stop or a failure, from the fields of the collector."""
    if entry[_STOPPED_FIELD]:
        entry[STOP_REQUESTED] = True
    elif container_failures.COLLECTED_NAME in entry:
        _add_failure(
            entry,
            container_failures.parse_exit_status(entry.get(_EXIT_STATUS_FIELD)),
            is_restarted=bool(entry.get(_RESTARTED_FIELD)),
            is_out_of_memory=bool(entry.get(_OUT_OF_MEMORY_FIELD)),
        )


def _label_podman_exit(events: list[Entry]) -> None:
    """Decide from Podman's events for one exit whether the container was stopped on purpose or has failed.

    The `died` event is changed in place: it gets STOP_REQUESTED for a stop, or the fields of an error for a failure.
    A container that ends successfully by itself gets no label.
    """
    event_names = [event["PODMAN_EVENT"] for event in events]
    if "died" not in event_names:
        return
    died_position = event_names.index("died")
    died = events[died_position]
    # A `restart` after `died` comes from the restart policy. The command `podman restart` logs it before `died`.
    is_restarted = "restart" in event_names[died_position:]

    is_stopped = died.get(_STOPPED_FIELD)  # what the collector has looked up in Podman's state
    if is_stopped is None:  # The collector does not know, so infer it from the other events.
        is_stopped = not is_restarted and _shows_stop(events, died_position)
    if is_stopped:
        died[STOP_REQUESTED] = True
        return

    status = container_failures.parse_exit_status(died.get("PODMAN_EXIT_CODE"))  # Older versions leave out 0.
    if not status:  # An exit code of 0 is not a failure.
        return
    # Unless it was restarted, skip a removed container, because nothing shows whether it was stopped on purpose. Also
    # skip one that systemd runs, because systemd reports that failure itself.
    if not is_restarted and ("remove" in event_names or _belongs_to_service(died)):
        return
    is_out_of_memory = died.get("PODMAN_OOM_KILLED") == "true"
    _add_failure(died, status, is_restarted=is_restarted, is_out_of_memory=is_out_of_memory)


def _shows_stop(events: list[Entry], died_position: int) -> bool:
    """Check whether Podman's events for one exit show that the container was told to stop, and did not crash.

    `died_position` is the index of the event `died`.
    """
    event_names = [event["PODMAN_EVENT"] for event in events]
    # `podman restart` logs its event before `died`. A `restart` after it would come from the restart policy.
    is_logged_by_command = "restart" in event_names[:died_position] or any(name in _STOP_EVENTS for name in event_names)
    # After a crash, only one process cleans up. So later events from several processes show a stop.
    later_processes = {str(event.get("_PID")) for event in events[died_position + 1 :]}
    return is_logged_by_command or len(later_processes) > 1


def _belongs_to_service(event: Entry) -> bool:
    """Check whether a systemd unit runs the container, in which case systemd itself reports its failure.

    The label PODMAN_SYSTEMD_UNIT shows that. The exception is a value that begins with `podman-compose@`, which
    podman-compose sets even without systemd.
    """
    labels = str(event.get("PODMAN_LABELS"))
    return '"PODMAN_SYSTEMD_UNIT":' in labels and '"PODMAN_SYSTEMD_UNIT":"podman-compose@' not in labels


def _add_failure(entry: Entry, status: int | None, *, is_restarted: bool, is_out_of_memory: bool) -> None:
    """Add the fields of a failed container to a journal entry, without replacing any that it has."""
    container_id = str(entry.get("PODMAN_ID", ""))
    new_fields = container_failures.failure_fields(
        container_id, entry, status, is_restarted=is_restarted, is_out_of_memory=is_out_of_memory
    )
    if "level" in new_fields:  # dockerd's own text has `level=`, so use a name that outranks that.
        new_fields["levelname"] = new_fields.pop("level")
    entry.update(new_fields | entry)  # Of equal names, the entry's own value wins.
