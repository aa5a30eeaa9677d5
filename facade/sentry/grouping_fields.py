"""Derives the fields by which nodes group an event: its printed trace, its frame and its fingerprint.

The SDK's `in_app` decides the frame, and its `fingerprint` the kind. Apart from these, an event gets the kind that its
exception would have in a log. `common.query.error_tracking.exceptions.sentry_events` reads the fields again.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from common.formats.stack_trace_languages.language_interface import Frame, Raised
from common.query.error_tracking import sentry_fields as names
from common.query.error_tracking.exceptions.identifying_stack_frame import innermost_among, is_of_application
from common.query.error_tracking.exceptions.sentry_events import DEFAULT, LANGUAGE_OF_PLATFORM, raised_in
from common.query.levels.log_level_from_fields import FATAL
from common.query.values import masking_for_patterns
from common.text.lazy_regex import lazy_regex
from facade.error_tracking.stored_events.chains_and_frames import as_panic, chain_of, is_in_app, place_of, type_of
from facade.error_tracking.stored_events.exception_validation import Json, frames_of
from facade.sentry.source_maps.minified_wording import without_minified_names
from facade.sentry.stack_trace_printing import printed

FINGERPRINT_BYTES = 100  # The end of a longer one becomes a hash, so that shortening never has to cut the field.
FINGERPRINT_PARTS = 100
HASH_CHARACTERS = 12

_VARIABLE = lazy_regex(r"\{\{ ?([\w.-]+) ?\}\}")


class EventGrouping(NamedTuple):
    """The derived parts of an event. `fields` has its fingerprint, and perhaps its frame. `stacktrace` may be empty."""

    fields: dict[str, str]
    stacktrace: str


def grouping_of(
    text: str, level: str, fields: Json, exceptions: list[Json], fingerprint: Sequence[str]
) -> EventGrouping:
    """Work out what is needed to group a Sentry event with other occurrences of the same error.

    That is its stack trace as text, the place in the code that failed (its *frame*), and its *fingerprint*, by which a
    program can override the grouping. All arguments are already masked.

    Args:
        text: the event's message.
        level: the event's level, as one of our own.
        fields: the event's fields by their stored names, still nested.
        exceptions: the validated exceptions, the root cause first.
        fingerprint: the parts that the SDK has sent, such as `["{{ default }}", "eu"]`.
    """
    platform = str(fields.get(names.PLATFORM, ""))
    language = LANGUAGE_OF_PLATFORM.get(platform, "")
    chain = chain_of(exceptions, language)
    if language == "node":
        chain = [without_minified_names(_without_ignored_frames(exception)) for exception in chain]
    if language == "go" and level == FATAL and chain:  # Go's SDK reports a recovered panic as a fatal event.
        chain = [as_panic(chain[-1], text)]

    has_exception = any("type" in exception for exception in chain)  # A message may have only a stack trace.
    frame_name = _failing_frame_name(chain, platform) if has_exception else ""
    variables = _fingerprint_variables(text, level, fields, chain, language)
    # `{{ default }}` in a fingerprint means the usual grouping. For an exception it stays a placeholder, because nodes
    # work that out. For a plain message it is the text with its variable parts masked.
    if has_exception:
        variables["default"] = DEFAULT
    else:
        variables["default"] = masking_for_patterns.spelled(masking_for_patterns.form_of(text))
    grouping_fields = {names.FINGERPRINT: _fingerprint_of(fingerprint, variables), names.FRAME: frame_name}
    stacktrace = printed(language, chain) if has_exception else ""
    return EventGrouping({name: value for name, value in grouping_fields.items() if value}, stacktrace)


def _without_ignored_frames(exception: Json) -> Json:
    """Leave out the frames that a source map has shown not to be the application's, although their paths suggest it.

    Nodes often choose a browser's frame again from the printed stack trace, where they see only the paths.
    """
    frames = frames_of(exception)
    if not any(names.MINIFIED in frame and frame.get("in_app") for frame in frames):
        return exception
    kept = [
        frame for frame in frames if frame.get("in_app", True) or not is_of_application(place_of("node", frame), "node")
    ]
    return exception | {"stacktrace": exception["stacktrace"] | {"frames": kept}}


def _failing_frame_name(chain: list[Json], platform: str) -> str:
    """Name the innermost stack frame that belongs to the application and not to a library, such as `cart.py:total`.

    If all frames are in libraries, return "", because the nodes will pick one from the printed stack trace. Only if
    that trace cannot be parsed is the innermost library frame named here.
    """
    language = LANGUAGE_OF_PLATFORM.get(platform, "")
    sent_frames = [frame for exception in chain for frame in reversed(frames_of(exception))]

    # Print the trace with all its frames and parse it again, because our parser finds the real cause, and replaces
    # lambdas and minified names. The SDK's own frames are the fallback. Both lists begin with the innermost frame.
    printed_trace = printed(language, chain, is_whole=True)
    parsed_frames = raised_in(printed_trace, platform).frames
    candidates = parsed_frames or [place_of(language, frame) for frame in sent_frames]

    chosen = _first_in_app(candidates, sent_frames, language)
    if chosen is None:
        if parsed_frames or not candidates:
            return ""
        chosen = candidates[0]
    # With a single frame, `innermost_among` only formats its name.
    return innermost_among([Raised(frames=[chosen], language=language)])


def _first_in_app(candidates: Sequence[Frame], sent_frames: list[Json], language: str) -> Frame | None:
    """Return the first of `candidates` that belongs to the application, or None if all are in libraries.

    A candidate has only a path and a function, so it is looked up among the frames that the SDK has sent. If it is not
    found, because our parser has renamed its function, its path decides.
    """
    # The order is reversed, so that the first of several equal frames wins.
    in_app_by_frame = {place_of(language, frame): is_in_app(frame, language) for frame in reversed(sent_frames)}
    application_paths = {frame.path for frame, in_app in in_app_by_frame.items() if in_app}
    for candidate in candidates:
        is_in_application_file = candidate.path in application_paths
        if in_app_by_frame.get(candidate, is_in_application_file):
            return candidate
    return None


def _fingerprint_variables(text: str, level: str, fields: Json, chain: list[Json], language: str) -> dict[str, str]:
    """Return an event's value for each variable that its fingerprint may use, such as `{{ transaction }}`.

    `chain` has the event's exceptions, and ends with the one that was raised last. Some variables have two names.
    """
    raised = chain[-1] if chain else {}
    frames = frames_of(raised)

    # The variables about the stack describe the innermost frame of the application, or else the innermost of all.
    innermost = frames[-1] if frames else {}
    frame = next((frame for frame in reversed(frames) if frame.get("in_app")), innermost)
    variables = {
        **dict.fromkeys(("type", "error.type"), type_of(language, raised)),
        **dict.fromkeys(("value", "error.value"), raised.get("value", "")),
        **dict.fromkeys(("function", "stack.function"), frame.get("function", "")),
        **dict.fromkeys(("module", "stack.module"), frame.get("module", "")),
        **dict.fromkeys(("path", "stack.abs_path"), frame.get("abs_path") or frame.get("filename", "")),
        "stack.filename": frame.get("filename", ""),
        "message": text,
        "level": level,
        "logger": str(fields.get(names.LOGGER, "")),
        "transaction": str(fields.get(names.TRANSACTION, "")),
    }
    tags = fields.get(names.TAGS)
    if isinstance(tags, dict):
        variables |= {f"tags.{name}": str(value) for name, value in tags.items()}
    return variables


def _fingerprint_of(sent_parts: Sequence[str], variables: Mapping[str, str]) -> str:
    """Turn the fingerprint that an SDK has sent, a list of parts by which to group an event, into one line of text.

    A part such as `{{ level }}` is replaced by its value in `variables`, so `["db", "{{ level }}"]` may give "db,
    error". An unknown variable stays as it is. So does a repeated one, because its value may be long.

    DEFAULT, the text `{{ default }}`, stands for the usual grouping. It is the whole result if there are no other
    parts, and otherwise comes first if it is among the replaced parts.
    """
    unused_variables = dict(variables)
    parts = []
    has_custom_part = False
    for part in sent_parts[:FINGERPRINT_PARTS]:
        variable = _VARIABLE.fullmatch(part)
        name = variable[1] if variable else ""
        if name == "default":
            parts.append(variables["default"])
        else:
            has_custom_part = True
            parts.append(unused_variables.pop(name, part))  # Anything but an unused variable stays as it is.
    if not has_custom_part:
        return DEFAULT

    custom_text = _as_short_line(", ".join(part for part in parts if part != DEFAULT))
    return f"{DEFAULT}, {custom_text}" if DEFAULT in parts else custom_text


def _as_short_line(fingerprint: str) -> str:
    """Make a fingerprint one line of at most FINGERPRINT_BYTES. A blank one becomes "-".

    A longer one is truncated and ends with `#` and a hash, so that different fingerprints stay different.
    """
    # An empty field would be left out, but nodes recognise an event by its fingerprint field.
    line = " ".join(fingerprint.split()) or "-"
    line = line.replace("<*>", "*")  # `<*>` would be a wildcard in the query that finds the events of this group.
    encoded = line.encode(errors="replace")
    if len(encoded) <= FINGERPRINT_BYTES:
        return line
    suffix = "#" + hashlib.sha256(encoded).hexdigest()[:HASH_CHARACTERS]
    return encoded[: FINGERPRINT_BYTES - len(suffix)].decode(errors="ignore") + suffix
