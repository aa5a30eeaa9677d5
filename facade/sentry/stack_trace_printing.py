"""Prints the exceptions of an event as one stack trace, for the field `exception.stacktrace`.

Python, JavaScript, Java and Go's panics get the layout of their runtime. Nodes read that text like a logged trace, so
an exception that a program both logs and sends has one kind. Any other trace begins with its root cause.

A long trace loses frames here, because cutting the middle out of the text later could remove the root cause.
"""

from collections.abc import Callable, Iterator

from common.formats.stack_trace_languages.parsing_helpers import PANIC
from common.query.error_tracking.exceptions.calling_frames import MAX_FRAMES_BETWEEN_IN_JAVA
from common.query.error_tracking.exceptions.identifying_stack_frame import is_of_application
from common.query.error_tracking.exceptions.sentry_events import BEFORE_EFFECT
from facade.error_tracking.stored_events.chains_and_frames import place_of, type_of, with_frames
from facade.error_tracking.stored_events.exception_validation import Json, frames_of

PRINTED_EXCEPTIONS = 8
PRINTED_FRAMES = 60  # of all exceptions together
OUTERMOST_FRAMES = 2  # Each exception keeps these, because they tell where it was caught.
CALLING_FRAMES = MAX_FRAMES_BETWEEN_IN_JAVA + 4  # A lambda and the function around it count as one frame.
MESSAGE_CHARACTERS = 1_000
SOURCE_CHARACTERS = 200

_PYTHON_CAUSE = "\nThe above exception was the direct cause of the following exception:\n"
_PYTHON_CONTEXT = "\nDuring handling of the above exception, another exception occurred:\n"


def printed(language: str, chain: list[Json], *, is_whole: bool = False) -> str:
    """Format a chain of exceptions as the text of one stack trace, in the layout of `language`.

    `chain` begins with the root cause. At most PRINTED_EXCEPTIONS are printed. They share PRINTED_FRAMES frames
    equally, unless `is_whole` asks for all their frames.
    """
    if len(chain) > PRINTED_EXCEPTIONS:  # Keep the first causes, and the exception that was raised last.
        chain = chain[: PRINTED_EXCEPTIONS - 1] + chain[-1:]
    if not is_whole:
        chain = [_with_fewer_frames(language, exception, PRINTED_FRAMES // len(chain)) for exception in chain]
    layout = _LAYOUTS.get(language, _other_lines)
    return "\n".join(layout(language, chain))


def _with_fewer_frames(language: str, exception: Json, max_frames: int) -> Json:
    """Return the exception with about `max_frames` frames, by removing frames from the middle of its stack.

    The application's innermost frame and those just outside it always stay, because they tell its caller. So does the
    innermost one with `in_app`, because nodes must see it to correct the SDK. `max_frames` must exceed
    OUTERMOST_FRAMES. It does even if PRINTED_EXCEPTIONS have to share PRINTED_FRAMES.
    """
    frames = frames_of(exception)
    if len(frames) <= max_frames:
        return exception
    places = range(len(frames))
    own = next(
        (place for place in reversed(places) if is_of_application(place_of(language, frames[place]), language)), -1
    )
    around_caller = places[max(own - CALLING_FRAMES, 0) : own + 1]
    in_app = [place for place in places if frames[place].get("in_app")]
    kept = {*places[:OUTERMOST_FRAMES], *around_caller, *in_app[-1:], places[-1]}
    for place in reversed(places):
        if len(kept) < max_frames:
            kept.add(place)
    return with_frames(exception, [frames[place] for place in sorted(kept)])


def _heading(language: str, exception: Json) -> str:
    """Return the line that names an exception, such as `ValueError: bad input`."""
    type_name = type_of(language, exception) or "Error"
    message = exception.get("value", "")[:MESSAGE_CHARACTERS]
    return f"{type_name}: {message}" if message else type_name


def _python_lines(language: str, chain: list[Json]) -> Iterator[str]:
    """Yield a trace as Python prints it: the root cause first, and each exception below its frames."""
    for index, exception in enumerate(chain):
        if index > 0:
            cause = chain[index - 1]
            is_explicit = cause.get("mechanism", {}).get("source") == "__cause__"  # as after `raise ... from cause`
            yield _PYTHON_CAUSE if is_explicit else _PYTHON_CONTEXT
        # The SDK adds a frame without a function for a Django template, which Python itself does not print.
        frames = [frame for frame in frames_of(exception) if "function" in frame]
        if frames:
            yield "Traceback (most recent call last):"
        for frame in frames:
            path, function = place_of(language, frame)
            yield f'  File "{path}", line {frame.get("lineno", 0)}, in {function}'
            if source := frame.get("context_line", "").strip():
                yield f"    {source[:SOURCE_CHARACTERS]}"
        yield _heading(language, exception)


def _node_lines(language: str, chain: list[Json]) -> Iterator[str]:
    """Yield a trace in the layout of Node.js: the root cause last, and each exception above its frames."""
    for index, exception in enumerate(reversed(chain)):
        yield ("Caused by: " if index else "") + _heading(language, exception)
        for frame in reversed(frames_of(exception)):
            path, function = place_of(language, frame)
            has_position = path not in ("", "<anonymous>")  # unlike a built-in function, such as `Array.map`
            line, column = frame.get("lineno", 0), frame.get("colno", 0)
            position = f"{path}:{line}:{column}" if has_position else "<anonymous>"
            yield f"    at {function} ({position})" if function else f"    at {position}"


def _java_lines(language: str, chain: list[Json]) -> Iterator[str]:
    """Yield a trace as Java prints it: the root cause last, and each exception above its frames."""
    for index, exception in enumerate(reversed(chain)):
        yield ("Caused by: " if index else "") + _heading(language, exception)
        for frame in reversed(frames_of(exception)):
            path, function = place_of(language, frame)
            position = f"{path}:{frame['lineno']}" if path and "lineno" in frame else path
            yield f"\tat {function}({position or 'Unknown Source'})"


def _go_lines(language: str, chain: list[Json]) -> Iterator[str]:
    """Yield a trace in the layout of Go, with the root cause first. Each frame has two lines: function and file."""
    for index, exception in enumerate(chain):
        yield (BEFORE_EFFECT if index else "") + _heading(language, exception)
        if exception.get("type") == PANIC:  # Go prints a blank line below the message of a panic.
            yield ""
        for frame in reversed(frames_of(exception)):
            path, function = place_of(language, frame)
            yield f"{function}(...)"
            yield f"\t{path}:{frame.get('lineno', 0)}"


def _other_lines(language: str, chain: list[Json]) -> Iterator[str]:
    """Yield a trace in a generic layout: the root cause first, and each exception above its frames."""
    for index, exception in enumerate(chain):
        yield (BEFORE_EFFECT if index else "") + _heading(language, exception)
        for frame in reversed(frames_of(exception)):
            path, function = place_of(language, frame)
            position = f"{path}:{frame['lineno']}" if "lineno" in frame else path
            yield f"    at {function or '?'} ({position})"


_LAYOUTS: dict[str, Callable[[str, list[Json]], Iterator[str]]] = {
    "python": _python_lines,
    "node": _node_lines,
    "java": _java_lines,
    "go": _go_lines,
}
