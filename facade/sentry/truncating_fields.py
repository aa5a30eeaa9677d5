"""Fits the fields of a record from a Sentry SDK into a message, and names what was cut in `sentry.shortened`.

Other records are shortened by cutting the middle out of their longest values. That would break the JSON in which an
event's exceptions and breadcrumbs are stored, so these lose whole frames, variables and entries instead.

The room is divided among four parts: the plain fields, the printed stack trace, the exceptions and the breadcrumbs. A
part that needs less than its share leaves the rest to the others. All sizes are in bytes of stored JSON.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from common.config import Limits
from common.formats.lossless_values import leaves_of
from common.protocol.log_message import NAME_CHARACTERS, canonical
from common.query.error_tracking import sentry_fields as names
from facade.error_tracking.stored_events.exception_validation import Json, frames_of
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import truncated

RESERVED_BYTES = 400  # for `sentry.shortened`, and the names of the three large fields
RESERVED_FIELDS = 4  # the same
TRUSTED_BYTES = 256  # limit on each field that is always kept, such as the name of a host
SHORTEST_VALUE_BYTES = 128  # Fields are dropped rather than truncated to less than this.
BREADCRUMB_TEXT_BYTES = 512  # A string in a breadcrumb is cut to this before whole breadcrumbs are dropped.

_FRAME_DETAILS = ("pre_context", "post_context", "vars")


class EventContent(NamedTuple):
    """What a sender has said, after masking. `fields` may be nested, and have the most important ones first."""

    fields: Json
    stacktrace: str
    exceptions: list[Json]
    breadcrumbs: list[Json]


class _ChainLimits(NamedTuple):
    """How much of a chain of exceptions is kept. The limits on frames apply to each exception."""

    exceptions: int
    frames: int
    detailed_frames: int  # Only these keep their variables and the source lines around them.
    text_bytes: int
    values: int  # of each object or array among the variables


# The first of these that fits is used.
_LIMITS_LOOSEST_FIRST = (
    _ChainLimits(exceptions=25, frames=250, detailed_frames=250, text_bytes=2_048, values=100),
    _ChainLimits(exceptions=25, frames=100, detailed_frames=20, text_bytes=512, values=50),
    _ChainLimits(exceptions=10, frames=50, detailed_frames=10, text_bytes=256, values=25),
    _ChainLimits(exceptions=10, frames=30, detailed_frames=3, text_bytes=256, values=25),
    _ChainLimits(exceptions=4, frames=10, detailed_frames=1, text_bytes=256, values=10),
    _ChainLimits(exceptions=2, frames=5, detailed_frames=0, text_bytes=128, values=0),
    _ChainLimits(exceptions=1, frames=1, detailed_frames=0, text_bytes=64, values=0),
)


def fitted_fields(trusted: Mapping[str, str], content: EventContent, shortened: frozenset[str], limits: Limits) -> Json:
    """Flatten and shorten the fields of a Sentry record, so that their number and size fit into one message.

    Args:
        trusted: the fields that are always kept, such as the service.
        content: everything else: the plain fields, the printed stack trace, the exceptions and the breadcrumbs.
        shortened: the parts that have already lost something, such as `request`. The field `sentry.shortened` of the
            result lists them, together with those that lose something here.
        limits: the limits of a message.
    """
    fields: Json = {name: truncated(value, TRUSTED_BYTES) for name, value in trusted.items()}
    plain = _flattened(content.fields)

    # Divide the bytes that the trusted fields leave among the four parts, and fit each part into its share.
    sizes = {
        "plain": _json_bytes(plain),
        "stacktrace": _json_bytes(content.stacktrace),
        "exception": _escaped_json_bytes(content.exceptions),
        "breadcrumbs": _escaped_json_bytes(content.breadcrumbs),
    }
    free_bytes = max(limits.fields_bytes - _json_bytes(fields) - RESERVED_BYTES, 0)
    shares = fair_shares(sizes, free_bytes)

    max_plain_fields = max(limits.fields - len(fields) - RESERVED_FIELDS, 0)
    kept_plain = _fitted_plain(plain, max_plain_fields, shares["plain"])
    stacktrace_bytes = max(shares["stacktrace"], _json_bytes(""))  # Even an empty string needs room for its quotes.
    kept = EventContent(
        fields=kept_plain,
        stacktrace=truncated(content.stacktrace, stacktrace_bytes, _json_bytes),
        exceptions=_fitted_exceptions(content.exceptions, shares["exception"]),
        breadcrumbs=_fitted_breadcrumbs(content.breadcrumbs, shares["breadcrumbs"]),
    )

    # Encode the large parts, and name all parts that have lost something.
    shortened_parts = shortened | _shortened_parts(content._replace(fields=plain), kept)
    large_fields = {
        names.STACKTRACE: kept.stacktrace,
        names.EXCEPTION: canonical(kept.exceptions) if kept.exceptions else "",
        names.BREADCRUMBS: canonical(kept.breadcrumbs) if kept.breadcrumbs else "",
        names.SHORTENED: ",".join(sorted(shortened_parts)),
    }
    return fields | kept_plain | {name: value for name, value in large_fields.items() if value}


def fair_shares(sizes: Mapping[str, int], total: int) -> dict[str, int]:
    """Divide `total` among things of the given sizes. Small ones get all they need, and large ones an equal share.

    For example, the sizes 10, 80 and 500 with a total of 100 get 10, 45 and 45.
    """
    shares = {}
    # The smallest come first, so that what they do not need goes to the larger ones.
    for index, name in enumerate(sorted(sizes, key=sizes.__getitem__)):
        remaining_count = len(sizes) - index
        shares[name] = min(sizes[name], total // remaining_count)
        total -= shares[name]
    return shares


def _shortened_parts(whole: EventContent, kept: EventContent) -> set[str]:
    """Name the parts of an event that have lost something, by comparing it before and after shortening.

    A field belongs to the part after its prefix: if `sentry.tags.plan` was cut or dropped, the result has `tags`.
    """
    changed_fields = (name for name, value in whole.fields.items() if kept.fields.get(name) != value)
    lost = {_part_of(name) for name in changed_fields}
    if kept.stacktrace != whole.stacktrace:
        lost.add("stacktrace")
    if kept.exceptions != whole.exceptions:
        lost.add("exception")
    if kept.breadcrumbs != whole.breadcrumbs:
        lost.add("breadcrumbs")
    return lost


def _part_of(field_name: str) -> str:
    """Return the part of the event to which a field belongs, such as `tags` for `sentry.tags.plan`."""
    return field_name.removeprefix(names.PREFIX).partition(".")[0]


def _flattened(fields: Json) -> Json:
    """Give nested values dotted names, and turn lists into JSON text."""
    return {name: canonical(value) if isinstance(value, list | dict) else value for name, value in leaves_of(fields)}


def _fitted_plain(fields: Json, most_fields: int, most_bytes: int) -> Json:
    """Shrink flat fields to at most `most_fields` in number, and `most_bytes` as JSON.

    Fields with overlong names and surplus fields are dropped first. Then the longest strings are truncated.
    """
    kept = {name: value for name, value in fields.items() if len(name) <= NAME_CHARACTERS}
    kept = _fair_selection(kept, most_fields)
    if _json_bytes(kept) <= most_bytes:
        return kept

    # Only strings can be truncated. They share the bytes that the names and the other values leave.
    texts = {name: value for name, value in kept.items() if isinstance(value, str)}
    sizes = {name: _json_bytes(text) for name, text in texts.items()}
    room_for_texts = most_bytes - (_json_bytes(kept) - sum(sizes.values()))
    for name, share in fair_shares(sizes, room_for_texts).items():
        kept[name] = truncated(texts[name], max(share, SHORTEST_VALUE_BYTES), _json_bytes)

    # Values are not cut below SHORTEST_VALUE_BYTES, so the last fields may have to go too.
    while kept and _json_bytes(kept) > most_bytes:
        kept.popitem()
    return kept


def _fair_selection(fields: Json, most: int) -> Json:
    """Keep at most `most` fields, divided fairly among the parts of the event, such as `request` and `tags`.

    Each part keeps its first fields. So a request with many headers still leaves room for the tags.
    """
    if len(fields) <= most:
        return fields
    names_by_part: dict[str, list[str]] = {}
    for name in fields:
        names_by_part.setdefault(_part_of(name), []).append(name)
    field_counts = {part: len(field_names) for part, field_names in names_by_part.items()}
    shares = fair_shares(field_counts, most)

    kept_names = []
    for part, field_names in names_by_part.items():
        kept_names += field_names[: shares[part]]
    return {name: fields[name] for name in kept_names}


def _fitted_exceptions(exceptions: list[Json], most_bytes: int) -> list[Json]:
    """Shorten a chain of exceptions until it fits into `most_bytes`. Return [] if even the shortest form does not."""
    if _escaped_json_bytes(exceptions) <= most_bytes:
        return exceptions
    for limits in _LIMITS_LOOSEST_FIRST:
        # Let other requests run, because each attempt encodes the chain again.
        checkpoint()
        chain = _both_ends(exceptions, limits.exceptions)
        reduced = [_reduced_exception(exception, limits) for exception in chain]
        if _escaped_json_bytes(reduced) <= most_bytes:
            return reduced
    return []


def _both_ends(exceptions: list[Json], most: int) -> list[Json]:
    """Keep at most `most` exceptions of a chain, by dropping those in its middle.

    The ends matter most: the first exception is the root cause, and the last is the one that the program saw.
    """
    if len(exceptions) <= most:
        return exceptions
    first_count = most // 2
    last_count = most - first_count
    return exceptions[:first_count] + exceptions[-last_count:]


def _reduced_exception(exception: Json, limits: _ChainLimits) -> Json:
    """Shorten an exception to `limits`, keeping its most useful stack frames.

    Frames of the application are more useful than those of libraries, and inner ones more than outer ones. Up to
    `limits.frames` are kept, in their original order. Of these, the best `limits.detailed_frames` also keep their
    variables and surrounding source lines.
    """
    frames = frames_of(exception)
    innermost_first = range(len(frames))[::-1]
    of_application = [index for index in innermost_first if frames[index].get("in_app")]
    of_libraries = [index for index in innermost_first if not frames[index].get("in_app")]
    by_usefulness = of_application + of_libraries
    detailed_indexes = set(by_usefulness[: limits.detailed_frames])
    kept_frames = [
        _reduced_frame(frames[index], limits, is_detailed=index in detailed_indexes)
        for index in sorted(by_usefulness[: limits.frames])
    ]

    # Shorten the exception's other members, without the frames, which are done.
    reduced: Json = _with_short_values({**exception, "stacktrace": {}}, limits.text_bytes)
    return reduced | {"stacktrace": {"frames": kept_frames}}


def _reduced_frame(frame: Json, limits: _ChainLimits, *, is_detailed: bool) -> Json:
    """Truncate the texts of a frame. It keeps its variables and surrounding source lines only if `is_detailed`."""
    basic_members = {name: value for name, value in frame.items() if name not in _FRAME_DETAILS}
    reduced: Json = _with_short_values(basic_members, limits.text_bytes)
    if not is_detailed:
        return reduced
    for name in _FRAME_DETAILS:
        if name not in frame:
            continue
        value = frame[name]
        if name == "pre_context":  # These source lines are above the failing one, so keep the last ones.
            value = value[-limits.values :]
        reduced[name] = _with_short_values(value, limits.text_bytes, most_values=limits.values)
    return reduced


def _fitted_breadcrumbs(breadcrumbs: list[Json], most_bytes: int) -> list[Json]:
    """Return the newest breadcrumbs that fit into `most_bytes`. Both lists have the oldest first.

    Unless all fit as they are, their values are truncated too.
    """
    if _escaped_json_bytes(breadcrumbs) <= most_bytes:
        return breadcrumbs
    newest_first = []
    for breadcrumb in reversed(breadcrumbs):
        reduced = _with_short_values(breadcrumb, BREADCRUMB_TEXT_BYTES)
        # Measuring each as a list of its own leaves room for the commas and brackets of the result.
        most_bytes -= _escaped_json_bytes([reduced])
        if most_bytes < 0:
            break
        newest_first.append(reduced)
    return newest_first[::-1]


def _with_short_values(value: Any, text_bytes: int, most_values: int = 20) -> Any:
    """Copy a JSON value, with each string truncated, and with only the first values of each object or array."""
    if isinstance(value, str):
        return truncated(value, text_bytes)
    if isinstance(value, list):
        return [_with_short_values(item, text_bytes, most_values) for item in value[:most_values]]
    if isinstance(value, dict):
        first_members = list(value.items())[:most_values]
        return {name: _with_short_values(member, text_bytes, most_values) for name, member in first_members}
    return value


def _json_bytes(value: object) -> int:
    return len(canonical(value).encode())


def _escaped_json_bytes(value: object) -> int:
    """Return the size of a value that is stored as JSON inside a string, where each of its quotes is escaped."""
    return _json_bytes(canonical(value))
