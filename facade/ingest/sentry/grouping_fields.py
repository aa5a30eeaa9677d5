"""Derives the fields by which nodes group an event: its printed trace, its frame and its fingerprint.

The SDK's `in_app` decides the frame, and its `fingerprint` the kind. Apart from these, an event gets the kind that its
exception would have in a log. `common.formats.exceptions.sentry_events` reads the fields again.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from common.formats import sentry_fields as names
from common.formats.exceptions.identifying_stack_frame import innermost_among, is_of_application
from common.formats.exceptions.sentry_events import COMPONENT_STACK, DEFAULT, LANGUAGE_OF_PLATFORM, raised_in
from common.formats.stack_trace_languages.language_interface import Frame, Raised
from common.formats.stack_trace_languages.parsing_helpers import PANIC
from common.query import masking_for_patterns
from common.query.log_level_from_fields import FATAL
from common.text.lazy_regex import lazy_regex
from facade.ingest.sentry.exception_validation import Json, frames_of
from facade.ingest.sentry.stack_trace_printing import place_of, printed, type_of, with_frames

FINGERPRINT_BYTES = 100  # The end of a longer one becomes a hash, so that shortening never has to cut the field.
FINGERPRINT_PARTS = 100
HASH_CHARACTERS = 12

_VARIABLE = lazy_regex(r"\{\{ ?([\w.-]+) ?\}\}")
_GO_DEPENDENCY = lazy_regex(r"@v\d+\.\d+\.\d")  # a path in the module cache
_GO_RECOVERS = lazy_regex(r"(?i)recover")
_GO_CLOSURE = lazy_regex(r"\.(?:func|deferwrap)?\d{1,9}$")  # `serve.func1.2` was defined in `serve.func1`.


class EventGrouping(NamedTuple):
    """The derived parts of an event. `fields` has its fingerprint, and perhaps its frame. `stacktrace` may be empty."""

    fields: dict[str, str]
    stacktrace: str


def grouping_of(
    text: str, level: str, fields: Json, exceptions: list[Json], fingerprint: Sequence[str]
) -> EventGrouping:
    """Derive the trace, the frame and the fingerprint of an event, from its masked parts.

    Args:
        text: its message.
        level: one of our own levels.
        fields: by their stored names, before they are flattened.
        exceptions: the validated ones, the root cause first.
        fingerprint: the one that the SDK has sent.
    """
    platform = str(fields.get(names.PLATFORM, ""))
    language = LANGUAGE_OF_PLATFORM.get(platform, "")
    chain = chain_of(exceptions, language)
    if language == "go" and level == FATAL and chain:
        chain = [as_panic(chain[-1], text)]

    has_raised = any("type" in exception for exception in chain)  # A message may have only a stack trace.
    frame = _frame_of(chain, platform) if has_raised else ""
    variables = _variables_of(text, level, fields, chain, language)
    # Nodes know the default kind of an exception. That of a message is its text without the values.
    variables["default"] = DEFAULT if has_raised else masking_for_patterns.spelled(masking_for_patterns.form_of(text))
    derived = {names.FINGERPRINT: _fingerprint_of(fingerprint, variables), names.FRAME: frame}
    stacktrace = printed(language, chain) if has_raised else ""
    return EventGrouping({name: value for name, value in derived.items() if value}, stacktrace)


def chain_of(exceptions: list[Json], language: str) -> list[Json]:
    """Return the exception that was raised last and its causes, the root cause first.

    The exceptions form a tree if one of them is a group. Then the first member of a group stands for all, as in a log.
    """
    related = [exception for exception in exceptions[:-1] if _may_be_cause(exception, language)]
    causes_by_parent: dict[int, Json] = {}
    for exception in related:  # The first member of a group comes last, and so replaces the others.
        if (parent := exception.get("mechanism", {}).get("parent_id")) is not None:
            causes_by_parent[parent] = exception
    if not causes_by_parent:
        return related + exceptions[-1:]

    chain = exceptions[-1:]
    while cause := causes_by_parent.pop(chain[-1].get("mechanism", {}).get("exception_id", 0), None):
        chain.append(cause)
    return chain[::-1]


def _may_be_cause(exception: Json, language: str) -> bool:
    """False for what an SDK lists beside the causes, and what a logged trace would not have as its root cause."""
    mechanism = exception.get("mechanism", {})
    is_suppressed = mechanism.get("type") == "suppressed"
    is_aggregated = language == "node" and mechanism.get("source", "").startswith("errors[")
    return not (is_suppressed or is_aggregated or exception.get("type", "").startswith(COMPONENT_STACK))


def as_panic(exception: Json, text: str) -> Json:
    """Describe a recovered panic as Go prints it. Its SDK sends the panic's value as a fatal error or message.

    The SDK takes the stack inside the deferred function that has recovered, so that function is removed. Otherwise all
    panics of a program would have the same frame.
    """
    frames = frames_of(exception)
    if len(frames) > 1 and _has_recovered(frames[-1], callers=frames[:-1]):
        frames = frames[:-1]
    return with_frames({"type": PANIC, "value": exception.get("value", text)}, frames)


def _has_recovered(frame: Json, callers: list[Json]) -> bool:
    """Tell whether the innermost frame of a panic is a deferred function, by its source line or else by its name."""
    function = frame.get("function", "")
    if _GO_RECOVERS.search(function):
        return True
    if "context_line" in frame:
        return bool(_GO_RECOVERS.search(frame["context_line"]))
    # A deferred closure seems to be called by the function that has panicked, and not by the one that has defined it.
    definer = _GO_CLOSURE.sub("", function)
    *outer_functions, direct_caller = (caller.get("function") for caller in callers)
    return definer != function and definer in outer_functions and definer != direct_caller


def _frame_of(chain: list[Json], platform: str) -> str:
    """Name the innermost frame of the application, such as `cart.py:total`.

    Without one, the result is "" if nodes can find a library's frame in the printed trace.
    """
    language = LANGUAGE_OF_PLATFORM.get(platform, "")
    sent = [frame for exception in chain for frame in reversed(frames_of(exception))]
    # The language's reader knows which exception is the real cause, and replaces lambdas and minified names.
    read = raised_in(printed(language, chain, is_whole=True), platform).frames
    candidates = read or [place_of(language, frame) for frame in sent]

    # A reader may change a frame's function, but never its path. So the path decides if the function is unknown.
    in_app = {place_of(language, frame): is_in_app(frame, language) for frame in reversed(sent)}
    application_paths = {place.path for place, is_own in in_app.items() if is_own}
    own = (place for place in candidates if in_app.get(place, place.path in application_paths))
    chosen: Frame | None = next(own, None)
    if chosen is None and not read:
        chosen = next(iter(candidates), None)
    return innermost_among([Raised(frames=[chosen], language=language)]) if chosen else ""


def is_in_app(frame: Json, language: str) -> bool:
    """Follow the SDK's `in_app`, and judge a frame like a logged one if the SDK has not really decided."""
    place = place_of(language, frame)
    # Go's SDK sets `in_app` for all dependencies, and a browser's also for built-in functions, which have no file.
    is_mere_default = place.path.startswith("<") or (language == "go" and bool(_GO_DEPENDENCY.search(place.path)))
    if "in_app" in frame and not is_mere_default:
        return bool(frame["in_app"])
    return is_of_application(place, language)


def _variables_of(text: str, level: str, fields: Json, chain: list[Json], language: str) -> dict[str, str]:
    """Return the values of the variables that a fingerprint may have, such as `{{ transaction }}`."""
    raised = chain[-1] if chain else {}
    frames = frames_of(raised)
    frame = next((frame for frame in reversed(frames) if frame.get("in_app")), frames[-1] if frames else {})
    tags = fields.get(names.TAGS)
    return {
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
        **{f"tags.{name}": str(value) for name, value in (tags.items() if isinstance(tags, dict) else ())},
    }


def _fingerprint_of(given: Sequence[str], variables: Mapping[str, str]) -> str:
    """Join the parts of a fingerprint, with their variables replaced: ["{{default}}", "eu"] gives "{{ default }}, eu".

    An unknown variable stays as it is. So does a repeated one, because its value may be long.
    """
    unused = dict(variables)
    parts = []
    has_own_part = False
    for part in given[:FINGERPRINT_PARTS]:
        variable = _VARIABLE.fullmatch(part)
        name = variable[1] if variable else ""
        has_own_part |= name != "default"
        parts.append(variables[name] if name == "default" else unused.pop(name, part))
    if not has_own_part:
        return DEFAULT

    # `<*>` would be a wildcard in the query for this kind.
    own = " ".join(", ".join(part for part in parts if part != DEFAULT).split()).replace("<*>", "*") or "-"
    encoded = own.encode(errors="replace")
    if len(encoded) > FINGERPRINT_BYTES:
        start = encoded[: FINGERPRINT_BYTES - HASH_CHARACTERS - 1].decode(errors="ignore")
        own = f"{start}#{hashlib.sha256(encoded).hexdigest()[:HASH_CHARACTERS]}"
    return f"{DEFAULT}, {own}" if DEFAULT in parts else own
