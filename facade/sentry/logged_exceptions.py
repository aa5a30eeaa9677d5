"""Gives an SDK's log the stack trace of the event that reports the same exception, so that both have one kind.

For `logger.exception("cannot pay")`, Python's SDK sends an event at once, and a few seconds later a log that has only
the text. The two have the same trace id and text, and almost the same time. Only this process remembers the event, so a
log that reaches another server is stored as it was sent.
"""

from collections import deque
from typing import NamedTuple

from common.query.error_tracking import sentry_fields as names
from common.query.levels.log_level_from_fields import ERROR, FATAL
from facade.api.handler_dependencies import AdapterState
from facade.error_tracking.stored_events.lenient_value_readers import as_text
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import LogRecord
from facade.sentry.draft_to_record import RecordDraft, RecordMaker

REMEMBERED_EVENTS = 256
SAME_OCCURRENCE_NS = 5 * 10**9  # Between the two, a busy program may take seconds to serialize its local variables.
# What a framework logs about the crash of a view, by the `mechanism` of the event.
_CRASH_LINE_BY_FRAMEWORK = {"django": "Internal Server Error: /{path}", "flask": "Exception on /{path} [{method}]"}


class _RecentEvent(NamedTuple):
    """`identity` is a hash, because the text in it is not masked. `stacktrace` is masked, and may be empty."""

    identity: int
    time_ns: int
    stacktrace: str


class LoggedExceptions(AdapterState):
    """Remembers the latest events of a server, and finds the one that belongs to a log."""

    def __init__(self) -> None:
        self._events: deque[_RecentEvent] = deque(maxlen=REMEMBERED_EVENTS)

    def record(self, maker: RecordMaker, key_name: str, draft: RecordDraft) -> LogRecord:
        """Make the record for a Sentry event or log. A log gets the stack trace of the event for the same error.

        `key_name` names the DSN key with which `draft` was sent. Only errors with a trace id are matched up.
        """
        trace_id = draft.fields.get(names.TRACE_ID)
        if not trace_id or draft.level not in (ERROR, FATAL):
            return maker.record(draft)

        # An SDK may report one error twice: as an event with a stack trace, and as a log without one. The two have the
        # same key, trace id and text.
        identity = hash((key_name, trace_id, _logged_text(draft)))
        time_ns = ns_of(draft.timestamp)
        if not draft.event_id:  # It is a log, so look for its event.
            return maker.record(draft, self._stacktrace_of(identity, time_ns))

        # It is an event, so remember it for the log that may follow.
        record = maker.record(draft)
        self._events.append(_RecentEvent(identity, time_ns, record.fields.get(names.STACKTRACE, "")))
        return record

    def _stacktrace_of(self, identity: int, time_ns: int) -> str:
        """Return the stack trace of the recent event that reported the same error as a log at `time_ns`.

        `identity` is the hash that the two have in common. The result is "" if no event matches, or if several match
        and their traces differ.
        """
        stacktraces = {
            event.stacktrace
            for event in tuple(self._events)  # Another thread may append meanwhile.
            if event.identity == identity and abs(event.time_ns - time_ns) <= SAME_OCCURRENCE_NS
        }
        return stacktraces.pop() if len(stacktraces) == 1 else ""


def _logged_text(draft: RecordDraft) -> str:
    """Return the text that a log about the same error would have, by which an event and its log are matched up.

    That is usually the draft's own text. But if Django or Flask has caught the exception, it logs a line of its own,
    such as "Internal Server Error: /cart/7", which is reconstructed here.
    """
    exceptions = draft.fields.get(names.EXCEPTION)
    catching_framework = exceptions[-1].get("mechanism", {}).get("type") if exceptions else None
    if catching_framework not in _CRASH_LINE_BY_FRAMEWORK:
        return draft.text
    request = draft.fields[names.REQUEST]
    _scheme, _, host_and_path = as_text(request.get("url")).partition("://")
    _host, _, path = host_and_path.partition("/")
    return _CRASH_LINE_BY_FRAMEWORK[catching_framework].format(path=path, method=as_text(request.get("method")))
