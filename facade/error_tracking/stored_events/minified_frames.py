"""Explains on the page of an error why the frames of an event are still minified.

When an event arrives, each frame whose source map cannot be used gets the members DEBUG_ID and MAP_PROBLEM.
"""

import enum
from collections.abc import Iterator

from common.formats.stack_trace_languages.builtin.node import MINIFIED_COLUMN
from common.query.error_tracking.sentry_fields import DEBUG_ID, MAP_PROBLEM, MINIFIED
from common.text.lazy_regex import lazy_regex
from facade.error_tracking.stored_events.chains_and_frames import is_in_app, place_of
from facade.error_tracking.stored_events.exception_validation import Json, frames_of

NAMED_SCRIPTS = 3
MANUAL = "docs/use/source-maps.md"


class MapProblem(enum.StrEnum):
    """Why a source map was not applied. The values are stored."""

    MISSING = "missing"
    DAMAGED = "damaged"
    IO_ERROR = "io error"
    SLOW = "slow"
    TOO_LARGE = "too large"
    NO_POSITION = "no position"
    NO_LIBRARY = "no library"


_HOW_TO_UPLOAD = f"with Sentry's bundler plugin or command line, and this service as the project; see {MANUAL}"
_EXPLANATIONS = {
    MapProblem.MISSING: f"was missing when this event arrived. Upload it before you deploy, {_HOW_TO_UPLOAD}.",
    MapProblem.DAMAGED: f"is damaged, or is not a valid map. Upload it again, {_HOW_TO_UPLOAD}.",
    MapProblem.IO_ERROR: "was not applied because of an I/O error, which the host's log names. Check its disk.",
    MapProblem.SLOW: "could not be loaded in time for this event. Later events get it once it is loaded.",
    MapProblem.TOO_LARGE: "could not be read within the host's memory. Raise [memory] budget_mb, or split the bundle.",
    MapProblem.NO_POSITION: f"does not cover these frames. Upload that of the deployed build, {_HOW_TO_UPLOAD}.",
    MapProblem.NO_LIBRARY: f"was not applied, because the host lacks the Python package symbolic; see {MANUAL}.",
}
_MAY_MIX = "Minified frames do not tell bugs apart, so this error may mix several bugs."
_NO_DEBUG_ID = f"This event names no source map. To add debug ids and upload maps, build {_HOW_TO_UPLOAD}."

# Anybody can send these texts, and a note is shown as our own words. So only harmless ones are quoted.
_FILE_NAME = lazy_regex(r"[\w.~@\[\]-]{1,80}\.(?:[cm]?js|(?:js)?bundle)")
_DEBUG_ID = lazy_regex(r"[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}")
_MINIFIED_FUNCTION = lazy_regex(r"[\w$]{1,2}")


def source_map_notes(exceptions: list[Json], *, is_bundled: bool) -> Iterator[str]:
    """Yield what a reader should know about the unmapped frames of JavaScript's exceptions, the root cause first.

    `is_bundled` says that the kind was made without the short names of functions, because its script looks minified.
    """
    frames = [frame for exception in exceptions for frame in reversed(frames_of(exception))]
    problems = dict.fromkeys(filter(None, map(_problem_of, frames)))
    yield from list(problems)[:NAMED_SCRIPTS]

    culprit = next((frame for frame in frames if is_in_app(frame, "node")), None)
    if not (is_bundled and culprit) or MINIFIED in culprit:
        return
    if MAP_PROBLEM in culprit:
        yield _MAY_MIX
    elif culprit.get("colno", 0) >= MINIFIED_COLUMN or _MINIFIED_FUNCTION.fullmatch(culprit.get("function", "")):
        yield f"{_MAY_MIX} {_NO_DEBUG_ID}"


def _problem_of(frame: Json) -> str:
    """Say which map a frame lacks and what to do about it, or return ""."""
    explanation = _EXPLANATIONS.get(frame.get(MAP_PROBLEM, ""))
    if not (explanation and _DEBUG_ID.fullmatch(frame.get(DEBUG_ID, ""))):
        return ""
    file_name = place_of("node", frame).path.replace("\\", "/").rpartition("/")[2]
    script = f"`{file_name}`" if _FILE_NAME.fullmatch(file_name) else "a script"
    return f"The source map of {script} (debug id {frame[DEBUG_ID]}) {explanation}"
