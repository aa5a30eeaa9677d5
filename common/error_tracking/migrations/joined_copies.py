"""Keeps a stored mark on the lines that it was made for, after a release has joined logged copies to their events.

Such an event and its copies were two rows, and a user may have marked only one of them. That mark goes on judging the
copies by their own kind, so it hides neither more nor less. Marking the joined row covers both.
"""

from common.error_tracking.marks.mark_storage import StoredMark
from common.query.error_tracking import classify_record, kind_details
from common.query.error_tracking.exception_dimensions import BEFORE_SIGNATURE


def is_older_than_join(mark: StoredMark, copy_key: str, event_key: str) -> bool:
    """True if the release that has made a mark listed the lines with `copy_key` apart from their events."""
    if mark.covers_all_copies:
        return False
    if not mark.is_up_to_date:  # Release 0.9.0 joined no lines of another kind.
        return True
    if classify_record.request_of(copy_key):  # Release 0.10.0 joined no access lines.
        return True
    # Release 0.10.0 joined a copy with a stack frame only if that was of Rust, or if the kinds differed by a code.
    copy_kind, event_kind = map(_without_code_and_details, (copy_key, event_key))
    has_frame = copy_key.startswith(BEFORE_SIGNATURE) and " at " in copy_kind
    return has_frame and ".rs" not in copy_kind and copy_kind != event_kind


def _without_code_and_details(key: str) -> str:
    kind, _ = kind_details.split(classify_record.spelled(key))
    return classify_record.without_code(kind)
