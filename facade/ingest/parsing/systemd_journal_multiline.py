"""Joins entries of systemd's journal that belong together, such as the lines of a stack trace.

The journal stores each line that a service prints as an entry of its own. `multiline_joiner` joins them within each
*stream*, which is the lines of one process with one priority.

An entry that came through syslog is a whole message, except that PHP sends each line of an error separately. The
lines of such an error are a stream too.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from common.formats.entry_parts import LONGEST_ENTRY_BYTES
from common.formats.line_joiner import continues_logged_error
from common.formats.multiline_errors import may_be_continued
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.filters.secret_detection.open_private_key import KEY_MARKER, open_key_start
from facade.ingest.parsing.container_exits import label_exits
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.parsing.multiline_joiner import PAUSE_NS, Joined, StreamJoiner
from facade.ingest.parsing.systemd_crash_or_stop import label_stops

_STREAM = ("_STREAM_ID", "CONTAINER_ID_FULL", "_PID", "PRIORITY")  # the second is that of Docker's driver `journald`


class JoinedEntries(NamedTuple):
    """The complete values by the index of their first line, and the indexes of the lines that may still continue."""

    values: dict[int, Any]
    left: list[int]


def join_entries(
    values: Sequence[Any], *, is_open: bool, entry_bytes: int = LONGEST_ENTRY_BYTES, formats: FormatChoice = AUTOMATIC
) -> JoinedEntries:
    """Join the journal entries that are lines of one message, such as a stack trace. Other values stay as they are.

    The journal stores each line that a service prints as an entry of its own. If the input `is_open`, more entries may
    follow. The recent ones that those might continue are then held back: the result lists only their indexes, so that
    the collector can send them again.

    The dicts in `values` are changed in place: the first line of a message receives the joined text, and entries about
    a crash receive labels.
    """
    joiner = StreamJoiner[int](
        lambda index: _time_ns(values[index]), entry_bytes, formats_of=lambda index: formats.within(values[index])
    )
    _add_to_streams(joiner, values)

    # Label crashes and stops. `undecided` has the groups of entries whose labels a later entry may still change.
    undecided = _label_failures(values)

    # If more input may follow, hold back those groups, and the messages that may get more lines, if they are recent.
    held_back = _in_recent_groups(values, [*joiner.waiting(), *undecided]) if is_open else set[int]()

    # Finish all entries, and keep those that are not held back, each under the index of its first line.
    joiner.end()
    finished = [joined for joined in joiner.take() if joined.sources[0] not in held_back]

    # The masks must see a private key in one request, so an unfinished one is held back, with all that follows it.
    key_start = _open_key_start(values, finished) if is_open else None
    if key_start is not None:
        held_back.update(index for joined in finished[key_start:] for index in joined.sources)
        del finished[key_start:]

    complete: dict[int, Any] = {}
    for joined in finished:
        checkpoint()
        first, *later = joined.sources

        # The first line's entry gets the joined text, and any member that only a later line has.
        entry = values[first]
        for index in later:
            all_members = values[index] | entry  # If both have a member, the first line's value wins.
            entry |= all_members
        if joined.text is not None:
            entry["MESSAGE"] = joined.text
        complete[first] = entry
    return JoinedEntries(values=complete, left=sorted(held_back))


def _open_key_start(entries: Sequence[Any], messages: Sequence[Joined[int]]) -> int | None:
    """Return the index of the message in which an unfinished private key begins, or None."""

    def text_of(message: Joined[int]) -> str:
        entry = entries[message.sources[0]]
        text = message.text or (entry.get("MESSAGE") if isinstance(entry, dict) else "")
        return text if isinstance(text, str) else ""

    texts = list(map(text_of, messages))
    return open_key_start(texts) if KEY_MARKER in "".join(texts) else None


def _in_recent_groups(entries: Sequence[Any], groups: Sequence[Sequence[int]]) -> set[int]:
    """Return the indexes of the entries to hold back: those in recent groups. A group lists indexes into `entries`.

    A group is recent if its last journal entry is within PAUSE_NS of the last one in `entries`. That entry's time
    stands for the present, so that the result depends only on the input.
    """
    times_from_end = map(_time_ns, reversed(entries))  # A value that is not a journal entry has the time 0.
    now_ns = next(filter(None, times_from_end), 0)
    recent_indexes = set[int]()
    for indexes in groups:
        last_entry = entries[indexes[-1]]
        if abs(now_ns - _time_ns(last_entry)) <= PAUSE_NS:
            recent_indexes.update(indexes)
    return recent_indexes


def _add_to_streams(joiner: StreamJoiner[int], entries: Sequence[Any]) -> None:
    """Pass the index of each journal entry to the joiner, together with the stream that its line belongs to.

    A *stream* is the output of one process with one priority, and only lines of the same stream are joined. An entry
    without a stream stays as it is. The lines of an error from syslog form a stream too.
    """
    syslog_errors = _SyslogErrors()
    for index, entry in enumerate(entries):
        checkpoint()
        text = _printed_line(entry)
        if text:
            # journald and Docker split a long line into pieces, and flag all but the last.
            is_piece = entry.get("_LINE_BREAK") == "line-max" or entry.get("CONTAINER_PARTIAL_MESSAGE") == "true"
            stream_name = repr([*map(entry.get, _STREAM)])
            joiner.add(index, stream_name, text, is_piece=is_piece)
            continue

        # An entry from syslog is usually whole, but PHP sends each line of an error separately.
        stream_name = syslog_errors.assign_stream(index, entry)
        if stream_name:
            joiner.add(index, stream_name, entry["MESSAGE"], is_piece=False)
        else:
            joiner.add_other(index)


class _SyslogErrors:
    """Finds the errors whose lines a process has passed to syslog one by one."""

    def __init__(self) -> None:
        # The errors that may get more lines, by host and process. Each has its stream's name and its lines so far.
        self._open_errors: dict[str, tuple[str, list[str]]] = {}

    def assign_stream(self, index: int, entry: Any) -> str:
        """Return a name for the multi-line error that a journal entry is part of, or "" if there is none.

        PHP passes each line of an error to syslog separately, and the caller joins the lines that get the same name. If
        the entry with `index` 17 begins an error, it gets the name "syslog 17", and so do the following entries of that
        process for as long as they continue the error.
        """
        if not isinstance(entry, dict) or entry.get("_TRANSPORT") != "syslog":
            return ""
        text = entry.get("MESSAGE")
        if not isinstance(text, str) or not text.strip() or "\n" in text:
            return ""

        may_begin_error = may_be_continued(text)
        may_be_in_error = may_begin_error or self._open_errors
        if not may_be_in_error or not _time_ns(entry):
            return ""

        # Continue the open error of this process if the line fits. Otherwise that error ends, and a new one may begin.
        process = repr([entry.get("_HOSTNAME"), entry.get("SYSLOG_PID") or entry.get("_PID")])
        stream_name, error_lines = self._open_errors.pop(process, ("", []))
        if error_lines and continues_logged_error(error_lines, text):
            error_lines.append(text)
        elif may_begin_error:
            stream_name, error_lines = f"syslog {index}", [text]
        else:
            return ""
        self._open_errors[process] = (stream_name, error_lines)
        return stream_name


def _label_failures(entries: Sequence[Any]) -> list[list[int]]:
    """Add fields, in place, to the entries about a crash or a requested stop of a systemd unit or a container.

    Return the groups of entries, as indexes into `entries`, whose labels a later entry may still change.
    """
    undecided_units = [[index] for index in label_stops(entries, _time_ns)]
    undecided_containers = label_exits(entries, _time_ns)
    return undecided_units + undecided_containers


def _printed_line(value: Any) -> str:
    """Return the text of a journal entry that is a single line of a service's output, and otherwise ""."""
    if not _time_ns(value):  # It is not a journal entry.
        return ""
    # Printed output has `_STREAM_ID`, or `CONTAINER_ID_FULL` if it comes from Docker.
    if value.keys().isdisjoint(("_STREAM_ID", "CONTAINER_ID_FULL")):
        return ""
    text = value.get("MESSAGE")
    if isinstance(text, list):  # The journal exports a text with colour codes as a list of bytes, such as [27, 91].
        with suppress(TypeError, ValueError):
            text = bytes(text).decode()
    return text if isinstance(text, str) and text.strip() and "\n" not in text else ""


def _time_ns(value: object) -> int:
    """The time of an entry of the journal; 0 for any other value."""
    if isinstance(value, dict) and isinstance(time_us := value.get("__REALTIME_TIMESTAMP"), str):
        with suppress(ValueError):
            return 1_000 * int(time_us)
    return 0
