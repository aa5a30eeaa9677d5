"""Reads the root cause and the frames of a stack trace of Python, Java, Node.js, .NET, Go, Ruby or PHP."""

import functools
import itertools
import re
from collections.abc import Sequence
from typing import NamedTuple

from common.formats.exceptions.frames import CACHED_FRAMES, Frame
from common.regex import lazy_regex

LINE_CHARACTERS = 600  # of each line are read, which bounds the time that a pattern takes
PLACE_CHARACTERS = 250  # at the end of a longer line are enough for the path of a file
PANIC = "panic"  # the type of each panic of Go

_NAME = r"(?>(?:[\w$<>]++(?:\.|::|\\))*)[\w$+`]++"
# A lone `Error` is also an ordinary word, so it counts only above frames.
EXCEPTION_NAME = rf"(?!(?:Error|Exception)\b){_NAME}(?:(?<=Error)|(?<=Exception))"
_CODE = r"(?: \[\w++\]| \((?:0x)?[\dA-F]++\))?"  # of Node.js and .NET
_BEFORE_NAME = r"(?<![\w$.<>\\/])"
_WHOLE_LINE = lazy_regex(rf"(?P<type>{_NAME}){_CODE}(?::(?: (?P<message>.*))?)?$")
_MENTIONED = lazy_regex(rf"{_BEFORE_NAME}(?P<type>{EXCEPTION_NAME}){_CODE}(?:(?:: | - | ?\()(?P<message>.*)|$)")
_ANNOUNCED = lazy_regex(
    rf"{_BEFORE_NAME}(?P<type>Error|Exception|(?<=\" ){_NAME}|(?<=exception\. ){_NAME}){_CODE}(?:: (?P<message>.*)|$)"
)

_PYTHON_FRAME = lazy_regex(r'>? +File "([^"]*+)", line \d++(?:,? in (\S++))?|│ (\S+\.py):\d++ in (\S++)')
_PYTHON_MARGIN = lazy_regex(r" +\| ")  # in a group of exceptions

_JAVA_FRAME = lazy_regex(r"\s*+at (?:[^\s(]*/)?([^\s(]++)\((?:(\w++\.\w++)(?::\d++)?|Native Method|Unknown \w++)\)")
_DOTNET_FRAME = lazy_regex(r"\s*+at ([^\s(]++)\([^()]*+\)(?:\S*+ in (.*):line \d)?")
_NODE_FRAME = lazy_regex(r"\s*+at (?:async |new )?(?:(\S++)[^(]*+\()?(\S.*?(?=:\d++:\d++\)?(?:$|[ ,\"]))|<anonymous>)")
# An indented "Caused by" belongs to a suppressed exception of Java.
_CAUSED_BY = lazy_regex(
    r"[Cc]aused by: |\s*+\[?cause\]?: (?=\w*Error\b)|\s*+\[cause\]: |.*---> (?:\(Inner \w+ #\d+\) )?"
)

_GO_PLACE = lazy_regex(r"\t(.*\.(?:go|s)):\d")
_GO_CALL = lazy_regex(r"(?:created by )?(.*?)(?:\([^()]*+\)| in goroutine \d++)?$")
_GO_PANIC = lazy_regex(r"^(?P<type>panic|fatal error): |http: panic serving \S++ |(?=runtime error: )")

_RUBY_FRAME = lazy_regex(r"(?<!\S)([^\s:]++|<internal:[^\s>]++>):\d++:in [`']([^']*+)'(?:: (.*))?")
_RUBY_ERROR = lazy_regex(r"(?:.* -- \S*: )?(?P<message>.*) \((?P<type>[A-Z][A-Z\d:]*+[a-z][\w:]*+)\)$")
_RAILS_ERROR = lazy_regex(r"(?<!\S)(?P<type>[A-Z][\w:]++) \((?P<message>.*)\):$")
# The message of such a class may go on in further lines.
_RUBY_CLASS = lazy_regex(r"(?<!\S)(?P<type>[A-Z]\w*+(?:::\w++)++)(?:: | \()(?P<message>.*)")

_PHP_ERROR = lazy_regex(
    r"(?<![\w\\])"
    r"(?P<type>(?:Fatal|Parse) error(?!: +Uncaught)|(?!Warning|Notice|Deprecated)[A-Z][\w\\]*[a-z][\w\\]*+)"
    r"(?:\(code: \w++\))?: ++(?P<message>.*)(?<!thrown) (?:in|at) (?P<path>\S+\.php)(?::|(?: on)? line )\d"
)
_MONOLOG_OBJECT = "[object] ("
_PHP_FRAME = lazy_regex(r"#\d++ (?:(.*?)\(\d++\)|\[internal function\]): ([^(]*+)")


class Raised(NamedTuple):
    """An exception. Any part may be empty.

    Attributes:
        line: its type and its message, as they were printed.
        frames: the innermost first, followed by those of the exceptions that it has caused.
        printed: all of that line above the frames, if it has more, such as a time or a thread.
    """

    type: str = ""
    message: str = ""
    line: str = ""
    frames: Sequence[Frame] = ()
    printed: str = ""


def in_trace(text: str) -> Raised | None:
    """The root cause in a text with frames."""
    for mark, read in _READERS:
        if mark in text:
            raised = read([_shortened(line).rstrip() for line in text.split("\n")])
            if raised.frames:
                return raised
    return None


def mentioned_in(text: str) -> Raised | None:
    """The exception that a text names without frames, as in `cannot pay: KeyError: 'total'`."""
    lines = [line[:LINE_CHARACTERS].rstrip() for line in text.split("\n", 3)[:3]]
    for line in lines:
        if match := _MENTIONED.search(line):
            return Raised(match["type"], match["message"] or "", match[0])
    return _panic_in(lines)


def _shortened(line: str) -> str:
    """The start of a long line. Of an exception of PHP, its place is kept too, which follows a message of any size."""
    if len(line) <= LINE_CHARACTERS or ".php" not in line:
        return line[:LINE_CHARACTERS]
    start = max(line.rfind(_MONOLOG_OBJECT), 0)
    end = start + LINE_CHARACTERS
    return line[start:end] + line[end:][-PLACE_CHARACTERS:]


def _raised(match: re.Match[str]) -> Raised:
    return Raised(match["type"], match["message"], f"{match['type']}: {match['message']}")


def _whole_line(line: str) -> Raised:
    """A line that is known to be that of an exception, whatever its class is called."""
    line = line.strip().removesuffix(" {")
    match = _WHOLE_LINE.match(line)
    return Raised(match["type"], match["message"] or "", line) if match else Raised("", line, line)


def _above_frames(lines: list[str]) -> Raised:
    """The exception in the lines above its frames. These may have other text too."""
    candidates = []
    for raised in map(_whole_line, filter(None, reversed(lines))):
        if raised.type.endswith(("Error", "Exception")):
            return raised
        candidates.append(raised)
    if candidates and "." in candidates[0].type:
        return candidates[0]
    for pattern, raised in itertools.product((_MENTIONED, _ANNOUNCED), candidates):
        if match := pattern.search(raised.line):
            return Raised(match["type"], match["message"] or "", match[0], printed=raised.line)
    return candidates[0] if candidates else Raised()


def _python(lines: list[str]) -> Raised:
    """Python prints the cause first, each exception below its frames, and the innermost frame last."""
    root = None
    frames: list[Frame] = []
    group_frames: list[Frame] = []
    pending: list[Frame] = []  # those whose exception has not come yet
    is_handling = False  # the next exception was raised while the previous one was handled
    for printed in lines:
        margin = _PYTHON_MARGIN.match(printed) if "|" in printed else None
        line = printed[margin.end() :] if margin else printed
        if not (line[:1].isalpha() or line.startswith("_")):
            if frame := _python_frame(line):
                pending.append(frame)
        elif line.startswith("During handling"):
            is_handling = True
        elif pending or (margin and group_frames and "Traceback (" not in line):
            if line.partition(":")[0].endswith("ExceptionGroup"):  # its causes follow it
                group_frames[:0] = reversed(pending)
            else:
                if root and is_handling and _is_cache_miss(root, pending):
                    root, frames = None, []
                is_handling = False
                root = root or _whole_line(line)._replace(frames=pending)
                frames += reversed(pending)
            pending = []
    return (root or Raised())._replace(frames=[*frames, *reversed(pending), *group_frames])


def _is_cache_miss(handled: Raised, later: list[Frame]) -> bool:
    """True if a function has caught a KeyError, and then called another one that failed. Outer frames come first."""
    return handled.type == "KeyError" and any(catcher in later[:-1] for catcher in handled.frames[:1])


@functools.lru_cache(CACHED_FRAMES)
def _python_frame(line: str) -> Frame | None:
    match = _PYTHON_FRAME.match(line)
    return Frame(match[1] or match[3] or "", match[2] or match[4] or "<module>") if match else None


def _java_node_or_dotnet(lines: list[str]) -> Raised:
    """These print the cause last, and each exception above its frames."""
    head: list[str] = []
    cause = ""
    stacks: list[list[Frame]] = [[]]
    for line in lines:
        if "at " in line and (frame := _frame_after_at(line)):
            stacks[-1].append(frame)
        elif caused := _CAUSED_BY.match(line):
            cause = line[caused.end() :]
            stacks.append([])
        elif not stacks[0]:
            head.append(line)
    frames = [frame for stack in reversed(stacks) for frame in stack]
    if not frames:
        return Raised()
    return (_whole_line(cause) if cause else _above_frames(head))._replace(frames=frames)


@functools.lru_cache(CACHED_FRAMES)
def _frame_after_at(line: str) -> Frame | None:
    match = _JAVA_FRAME.match(line) or _DOTNET_FRAME.match(line) or _NODE_FRAME.match(line)
    return Frame(match[2] or "", match[1] or "<anonymous>") if match else None


def _go(lines: list[str]) -> Raised:
    """Go prints each function above its file. A logger's trace of an ordinary error has neither type nor message."""
    frames: list[Frame] = []
    raised = _panic_in(lines) or Raised()
    for call, line in itertools.pairwise(lines):
        if frames and call.startswith("goroutine "):  # the other ones have not failed
            break
        place = _GO_PLACE.match(line)
        function = _GO_CALL.match(call) if place else None
        if not (place and function):
            continue
        if function[1] in ("panic", "runtime.gopanic"):  # the frames above it have only recovered from it
            raised = raised._replace(type=PANIC)
            frames = []
        else:
            frames.append(Frame(place[1], function[1]))
    return raised._replace(frames=frames)


def _panic_in(lines: list[str]) -> Raised | None:
    for line in lines:
        if match := _GO_PANIC.search(line):
            message = line[match.end() :]
            if line.endswith('"', 0, match.start()):  # a quoted value, after which further pairs may follow
                message = message.partition('"')[0]
            return Raised(match["type"] or PANIC, message, line if match["type"] else message)
    return None


def _ruby(lines: list[str]) -> Raised:
    """Ruby prints an uncaught exception behind its first frame, and the cause last. Loggers print it above."""
    head: list[str] = []
    root = None
    stacks: list[list[Frame]] = [[]]
    for line in lines:
        frame = _RUBY_FRAME.search(line)
        text = (frame[3] or "") if frame else line
        if error := _RUBY_ERROR.match(text) or _RAILS_ERROR.search(text):
            root = _raised(error)
            stacks.append([])
        if frame:
            stacks[-1].append(Frame(frame[1], frame[2]))
        elif not stacks[0]:
            head.append(line)
    frames = [frame for stack in reversed(stacks) for frame in stack]
    root = root or _above_frames(head)
    if not root.type and (error := next(filter(None, map(_RUBY_CLASS.search, head)), None)):
        root = _raised(error)
    return root._replace(frames=frames)


def _php(lines: list[str]) -> Raised:
    """PHP prints the cause first, and Monolog prints it last. A frame has the file of the call, not of the function."""
    root = Raised()
    paths: list[str] = []
    functions: list[str] = []
    for printed in lines:
        line = printed.replace("\\\\", "\\")  # Monolog writes a part of JSON
        if frame := _PHP_FRAME.match(line):
            functions.append(frame[2])
            paths.append(frame[1] or "<internal>")
        elif paths and line.startswith("Next "):
            break
        elif error := _PHP_ERROR.search(line, max(line.rfind(_MONOLOG_OBJECT), 0)):
            root = _raised(error)
            paths = [error["path"]]
            functions = []
    if not root.type:  # the file of the first function is unknown
        paths = ["", *paths] if paths else []
    return root._replace(frames=[Frame(*call) for call in itertools.zip_longest(paths, functions, fillvalue="")])


# Each reader with a text that all its traces have
_READERS = (
    (' File "', _python),
    ("│ ", _python),
    (".go:", _go),
    ("at ", _java_node_or_dotnet),
    (":in ", _ruby),
    (".php", _php),
)
