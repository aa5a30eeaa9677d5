"""Replaces the minified frames of an event with their originals, before the event is masked and grouped.

The SDK lists the *debug id* of each script in `debug_meta`. That id alone finds the map, among those of the key's
service. No URL is ever fetched. A frame whose map cannot be used stays as it came, with a note of the reason.
"""

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from uuid import UUID

import structlog

from common.query.error_tracking.sentry_fields import DEBUG_ID, MAP_PROBLEM, MINIFIED
from common.text.lazy_regex import lazy_regex
from facade.api.handler_dependencies import Services
from facade.error_tracking.stored_events.exception_validation import Json, frames_of
from facade.error_tracking.stored_events.lenient_value_readers import as_entries, as_object, as_text
from facade.error_tracking.stored_events.minified_frames import MapProblem
from facade.sentry.source_maps.enclosing_function import ANONYMOUS
from facade.sentry.source_maps.loaded_maps import LoadedMaps, UnusableMapError
from facade.sentry.source_maps.map_reader import OriginalPlace, Position
from facade.sentry.source_maps.minified_wording import MINIFIED_CHARACTERS
from facade.sentry.source_maps.store import MapStore

log = structlog.get_logger()

# Real stacks have at most 50 frames, in a few scripts. These limits bound the work for an invented one.
MAX_SCRIPTS = 25
MAX_FRAMES = 150
LAST_NUMBER = 2**31  # of a line or a column

_ERROR_CONSTRUCTOR = lazy_regex(r"new (\w*(?:Error|Exception))")

# Looks up positions in the map of a debug id. Raises UnusableMapError.
LookUp = Callable[[str, set[Position]], dict[Position, OriginalPlace | None]]


def apply_source_maps(
    services: Services, service: str, event: Json, exceptions: list[Json], *, must_hurry: Callable[[], bool]
) -> None:
    """Map the frames of an event's validated `exceptions` in place. It never raises.

    It waits a few seconds for a map to load, but no longer once `must_hurry` returns True.
    """
    debug_ids = _debug_ids_in(event)
    if not debug_ids:
        return
    try:
        loaded_maps = services.state(LoadedMaps)
        wait_limit = loaded_maps.new_wait_limit(must_hurry)
        look_up = partial(loaded_maps.origins, services.state(MapStore), service, limit=wait_limit)
        _map_frames(exceptions, debug_ids, look_up)
    except Exception:  # Not even a defect of ours may cost the event.
        log.exception("unexpected exception while applying source maps")


def _debug_ids_in(event: Json) -> dict[str, str]:
    """Return the debug id of each script as it was sent, by the script's URL or path."""
    images = as_entries(as_object(event.get("debug_meta")).get("images"))
    return {
        as_text(image.get("code_file")): as_text(image.get("debug_id"))
        for image in images
        if image.get("type") == "sourcemap"
    }


def _map_frames(exceptions: list[Json], debug_ids: dict[str, str], look_up: LookUp) -> None:
    # The frames that decide the kind come first, in case a limit is reached: the innermost ones of the root cause.
    frames = [frame for exception in exceptions for frame in reversed(frames_of(exception))]
    frames_by_sent_id: dict[str, list[Json]] = defaultdict(list)
    for frame in frames[:MAX_FRAMES]:
        sent_id = debug_ids.get(frame.get("abs_path", "")) or debug_ids.get(frame.get("filename", ""))
        if sent_id and all(0 < number < LAST_NUMBER for number in _position_of(frame)):
            frames_by_sent_id[sent_id].append(frame)

    origins: dict[int, OriginalPlace] = {}  # by the identity of the frame
    for sent_id, script_frames in list(frames_by_sent_id.items())[:MAX_SCRIPTS]:
        with suppress(ValueError):
            origins |= _origins_in_script(script_frames, str(UUID(sent_id)), look_up)

    for exception in exceptions:
        caller = None
        for frame in frames_of(exception):
            origin = origins.get(id(frame))
            if origin:
                _replace_frame(frame, origin, caller)
            caller = origin


def _origins_in_script(frames: list[Json], debug_id: str, look_up: LookUp) -> dict[int, OriginalPlace]:
    """Return the origins of one script's frames by their identity. If there are none, note the reason in each frame."""
    try:
        origins = look_up(debug_id, set(map(_position_of, frames)))
        problem = None if any(origins.values()) else MapProblem.NO_POSITION
    except UnusableMapError as error:
        problem = error.problem
    if problem:
        for frame in frames:
            frame |= {DEBUG_ID: debug_id, MAP_PROBLEM: problem.value}
        return {}

    found = {}
    for frame in frames:
        if origin := origins[_position_of(frame)]:
            found[id(frame)] = origin
        else:  # The bundler has generated this code.
            frame["in_app"] = False
    return found


def _position_of(frame: Json) -> Position:
    return frame.get("lineno", 0), frame.get("colno", 0)


def _replace_frame(frame: Json, origin: OriginalPlace, caller: OriginalPlace | None) -> None:
    script = frame.get("abs_path") or frame["filename"]
    sent_function = frame.get("function", "?")
    is_outside_functions = origin.in_app and origin.source  # Its source code was searched, and gave no name.
    function = origin.function or (ANONYMOUS if is_outside_functions else _guessed_function(sent_function, caller))
    in_app = origin.in_app
    # Only Firefox begins a stack in the constructor of the error's class, which all errors of that class would share.
    if constructor := _ERROR_CONSTRUCTOR.fullmatch(function):
        function = constructor[1]
        in_app = False

    minified = f"{script}:{frame['lineno']}:{frame['colno']}"
    frame.clear()  # Node's SDK adds lines of the minified script, and variables under their minified names.
    frame |= {"filename": origin.path, "function": function, "lineno": origin.line, "colno": origin.column}
    frame["in_app"] = in_app
    frame[MINIFIED] = minified if sent_function == "?" else f"{minified} in {sent_function}"
    if origin.source:
        frame |= {"pre_context": origin.before, "context_line": origin.source, "post_context": origin.after}


def _guessed_function(sent_function: str, caller: OriginalPlace | None) -> str:
    """Name a function without source code and script. Minifiers leave methods alone, and a call names what it calls."""
    sent_name = sent_function.rpartition(".")[2]
    if len(sent_name) > MINIFIED_CHARACTERS and sent_name.isidentifier():
        return sent_name
    if caller and caller.in_app and caller.name and sent_name != "?":
        return caller.name
    return ANONYMOUS
