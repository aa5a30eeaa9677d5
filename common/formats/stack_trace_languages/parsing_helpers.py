"""Helpers for parsing stack traces that several languages share.

`with_causes_below` parses the common layout of Java, .NET and Node.js. The others find an exception's type and message.
"""

import itertools
import re
from collections.abc import Callable

from common.formats.stack_trace_languages.language_interface import Frame, Raised
from common.text.lazy_regex import lazy_regex

CACHED_FRAMES = 2_048  # The same few frames recur in most traces.
PANIC = "panic"  # the type of each panic

# For `TraceLanguage.names`. Each has one group.
NAME = r"([A-Za-z_$@#](?>(?:[\w$\\?!]|(?:\.|::|#)(?=\w))*))"
QUOTED_NAME = rf"\\?['\"`]{NAME}"

_CLASS = r"(?!\d)(?>(?:[\w$<>]++(?:\.|::|\\))*)[\w$+`]++"
# A lone `Error` is also an ordinary word, so it counts only above frames.
EXCEPTION_NAME = rf"(?!(?:Error|Exception)\b){_CLASS}(?:(?<=Error)|(?<=Exception))"
_CODE = r"(?: \[\w++\]| \((?:0x)?[\dA-F]++\))?"
_BEFORE_CLASS = r"(?<![\w$.<>\\/])"
MENTIONED = lazy_regex(rf"{_BEFORE_CLASS}(?P<type>{EXCEPTION_NAME}){_CODE}(?:(?:: | - | ?\()(?P<message>.*)|$)")
_WHOLE_LINE = lazy_regex(rf"(?P<type>{_CLASS}){_CODE}(?::(?: (?P<message>.*))?)?$")
_ANNOUNCED = lazy_regex(
    rf"{_BEFORE_CLASS}(?P<type>Error|Exception|(?:(?<=\" )|(?<=exception\. )){_CLASS}|{_CLASS}(?= \[\w*Error\]))"
    rf"{_CODE}(?:: (?P<message>.*)|:?$)"
)
# The last resort, for a class of any name behind a logger's text
_LIKE_CLASS = lazy_regex(
    rf"{_BEFORE_CLASS}(?P<type>(?:\w++\.)++[A-Z][\w$]++|(?:[A-Z][a-z]++){{2,}}+|{EXCEPTION_NAME})"
    r"(?:: (?P<message>.*)|:?$)"
)
_CANCELLATION = lazy_regex(r"Cancel|Abort|Interrupt|ExitException")


def from_match(match: re.Match[str]) -> Raised:
    """The exception in the groups `type` and `message`."""
    message = match["message"] or ""
    return Raised(match["type"], message, f"{match['type']}: {message}" if message else match["type"])


def whole_line(line: str) -> Raised:
    """A line such as `shop.Declined: no funds` that is known to be an exception, whatever its class is called."""
    line = line.strip().removesuffix(" {")
    match = _WHOLE_LINE.match(line)
    return Raised(match["type"], match["message"] or "", line) if match else Raised("", line, line)


def above_frames(lines: list[str]) -> Raised:
    """Find the exception in the lines above the first frame, which may also contain a logger's own text.

    It searches from the last line upwards, and prefers, in this order: a line that starts with a class ending in Error
    or Exception, a last line that starts with a dotted class, a class inside a line, and finally just the last line.
    """
    candidates = []
    for raised in map(whole_line, filter(None, reversed(lines))):
        if raised.type.endswith(("Error", "Exception")):
            return raised
        candidates.append(raised)
    if candidates and "." in candidates[0].type:
        return candidates[0]
    for pattern, raised in itertools.product((MENTIONED, _ANNOUNCED), candidates):
        if match := pattern.search(raised.line):
            return Raised(match["type"], match["message"] or "", match[0], printed=raised.line)
    return candidates[0] if candidates else Raised()


def with_causes_below(lines: list[str], frame_in: Callable[[str], Frame | None], caused_by: re.Pattern[str]) -> Raised:
    """Parse a trace that prints each exception above its frames, and the root cause last, as Java does.

    `frame_in` parses a line that contains "at ". `caused_by` matches what precedes the type of a cause. The result is
    the root cause with the frames of all exceptions, its own first. It is empty if there are no frames.
    """
    if not any(frame_in(line) for line in lines if "at " in line):
        return Raised()

    # Divide the frames into stacks: the first for the outermost exception, and one for each cause.
    lines_above_frames: list[str] = []
    causes: list[Raised] = []
    stacks: list[list[Frame]] = [[]]
    for line in lines:
        if "at " in line and (frame := frame_in(line)):
            stacks[-1].append(frame)
        elif caused := caused_by.match(line):
            causes.append(whole_line(line[caused.end() :]))
            stacks.append([])
        elif not stacks[0] and not causes:
            lines_above_frames.append(line)

    outermost = above_frames(lines_above_frames)
    if not outermost.type and (match := _LIKE_CLASS.search(outermost.line)):
        outermost = from_match(match)._replace(printed=outermost.line)
    root = _last_real_cause(outermost, causes, stacks_of_causes=stacks[1:])
    return root._replace(frames=[frame for stack in reversed(stacks) for frame in stack])


def _last_real_cause(outermost: Raised, causes: list[Raised], stacks_of_causes: list[list[Frame]]) -> Raised:
    """Follow the causes of an exception to the last one that is a real exception, which may be `outermost` itself.

    `causes` goes from the outside inwards, and `stacks_of_causes` has the frames of each. A cause is real if it has a
    type, and either has frames or is named like an exception.
    """
    root = outermost
    for cause, stack in zip(causes, stacks_of_causes, strict=True):
        # Runtimes print the cancelled work as the cause of a timeout, but the timeout is the real error.
        if is_cancelled_by_timeout(cause, root):
            break
        # JavaScript allows any value as a cause, such as a text.
        is_named_like_exception = "." in cause.type or cause.type.endswith(("Error", "Exception"))
        if cause.type and (stack or is_named_like_exception):
            root = cause
    return root


def is_cancelled_by_timeout(cause: Raised, effect: Raised) -> bool:
    """True if a timeout has cancelled some work. Runtimes print the cancellation as if it had caused the timeout."""
    return "Timeout" in effect.type and bool(_CANCELLATION.search(cause.type))


def without_class(function: str) -> str:
    """The last part of a name such as `Shop::Cart#total`."""
    return function.replace("#", ".").replace("->", ".").replace("::", ".").rpartition(".")[2]
