"""Converts the marks of release 0.9.0, whose kinds later releases have divided, joined or renamed.

A mark stores only the hash of its kind, so it can be converted only by way of stored lines: `kind_in_0_9` tells what
that release called a line. The mark keeps its own hash, from which its id is derived.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from common.error_tracking.marks.mark_storage import KindCorrections, MarkIndex, StoredMark
from common.error_tracking.marks.message_kind_hashes import hash_of
from common.protocol.log_message import FieldValue
from common.query.error_tracking import classify_record, kind_details, sentry_fields
from common.query.error_tracking.exceptions import sentry_events
from common.query.error_tracking.root_cause_exception import root_cause

# Finds the lines whose kind any release has corrected. Patterns and requests have kept theirs.
MAY_BE_CORRECTED = f"@error(type) = * OR {sentry_fields.TEMPLATE}=* OR {sentry_fields.MONITOR}=*"

MOST_ADDED = 500  # With this limit, a mark still fits into one message.

_SINCE_0_10 = (sentry_fields.TEMPLATE, sentry_fields.MONITOR)  # These fields did not count for a kind before.


def predates_corrections(mark: StoredMark) -> bool:
    """True for a mark of 0.10.0 or earlier, whose kind may have been corrected since."""
    return not mark.covers_all_copies


def needs_conversion(mark: StoredMark) -> bool:
    return not mark.is_up_to_date and mark.corrections is None


def kind_today(text: str, fields: Mapping[str, FieldValue]) -> str:
    """Return a line's kind without its details, which a mark covers anyway."""
    kind, _ = kind_details.split(classify_record.spelled(classify_record.key_of(text, fields)))
    return kind


def kind_in_0_9(text: str, fields: Mapping[str, FieldValue]) -> str:
    """Return the kind that release 0.9.0 gave a line.

    It does not undo corrections in how a logged trace is read, as for Firefox, Yii and CakePHP. Marks on those kinds
    match nothing.
    """
    plain_fields = {name: value for name, value in fields.items() if name not in _SINCE_0_10}
    key = classify_record.key_of(text, plain_fields)
    cause = root_cause(text, plain_fields)
    if not cause or classify_record.category_of(key) != "exception" or sentry_events.custom_fingerprint(fields):
        return kind_today(text, plain_fields)

    # It took the exception as it was worded, without its message, and trusted the frame that an SDK had chosen.
    frame = str(fields.get(sentry_fields.FRAME) or cause.frame)
    kind, _ = kind_details.split(cause._replace(grouped_as=None, frame=frame).default_kind)
    return f"{kind} ({cause.code})" if cause.code else kind


def converted(mark: StoredMark, kinds: Iterable[tuple[str, str]]) -> StoredMark:
    """Give a mark its corrections. `kinds` has the pairs of `kind_in_0_9` and `kind_today` of the lines in its scope.

    It gains each of today's kinds whose lines it has all covered. It loses each that has any line which it has not
    covered, because it must not hide more than before.
    """
    index = MarkIndex([mark])

    def covers(kind: str) -> bool:
        return bool(index.on_kind(mark.scope, kind))

    was_covered: dict[str, bool] = {}
    for earlier, today in kinds:
        was_covered[today] = was_covered.get(today, True) and covers(earlier)
    added = frozenset(hash_of(kind) for kind, was in was_covered.items() if was and not covers(kind))
    spared = frozenset(hash_of(kind) for kind, was in was_covered.items() if not was and covers(kind))
    return replace(mark, corrections=KindCorrections(frozenset(sorted(added)[:MOST_ADDED]), spared))
