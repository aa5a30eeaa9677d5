"""Recognises and parses the panics and stack traces of Go.

A frame takes two lines: the function, and below it the file. A logger's trace of an ordinary error has neither a type
nor a message.
"""

import itertools

from common.formats.stack_trace_languages.language_interface import Frame, Raised, TraceExample, TraceLanguage
from common.formats.stack_trace_languages.line_joining_rules import (
    ANY_LAST_LINE,
    END,
    BlockState,
    Joining,
)
from common.formats.stack_trace_languages.parsing_helpers import PANIC, from_match
from common.text.lazy_regex import lazy_regex

_FRAME_LINE = r"\t.*\.(?:go|s):\d+(?: |$)|goroutine \d+ .*\]:$|runtime stack:$"
# The name of a function stands above each frame, and a remark on omitted frames may stand above that.
IN_FRAMES = BlockState("a frame of Go", holds=2, is_frame=True)

_PLACE = lazy_regex(r"\t(.*\.(?:go|s)):\d")
_CALL = lazy_regex(r"(?:created by )?(.*?)(?:\([^()]*+\)| in goroutine \d++)?$")
# Lua, Rust and the sanitizers of C also say "runtime error".
_PANIC = lazy_regex(
    r"^(?P<type>panic|fatal error): |http: panic serving \S++ |(?=runtime error: (?:index out|invalid memory|slice "
    r"|integer |\w+slice|hash of|comparing |negative shift|cannot convert|floating point|unsafe\.|range function|cgo ))"
)
_PREFIXED_PANIC = lazy_regex(r" (?P<type>panic|fatal error): (?P<message>.*)")  # It counts only above frames.
_CLOSURE = lazy_regex(r"(?:\.(?:func|gowrap|deferwrap)?\d+|-range\d+)+$")
# These functions define many unrelated handlers, which only their numbers tell apart.
_SETS_UP = lazy_regex(r"(?:^|\.)(?:main|init|glob\.|\w*[Rr]oute\w*)\.func\d[\d.]*$")


def _read(lines: list[str]) -> Raised:
    """Parse a Go trace: the panic's message, if there is one, and the frames of the goroutine that failed."""
    frames: list[Frame] = []

    # The panic's message starts a line, or else follows a logger's prefix on the first line.
    prefixed = _PREFIXED_PANIC.search(lines[0])
    raised = _panic_in(lines) or (from_match(prefixed) if prefixed else Raised())

    # A frame takes two lines: the call, such as `main.pay(0x1)`, and below it the file with a line number.
    for call, line in itertools.pairwise(lines):
        if frames and call.startswith("goroutine "):  # the other ones have not failed
            break
        place = _PLACE.match(line)
        function = _CALL.match(call) if place else None
        if not (place and function):
            continue
        if function[1] in ("panic", "runtime.gopanic"):  # the frames above it have only recovered from it
            raised = raised._replace(type=PANIC)
            frames = []
        else:
            frames.append(Frame(place[1], function[1]))
    return raised._replace(frames=frames)


def _panic_in(lines: list[str]) -> Raised | None:
    """Return the first panic or fatal error that the lines mention, without frames, or None."""
    for line in lines:
        if line == "panic:":
            return Raised(PANIC, "", PANIC)
        if match := _PANIC.search(line):
            message = line[match.end() :]
            if line.endswith('"', 0, match.start()):  # a quoted value, after which further pairs may follow
                message = message.partition('"')[0]
            return Raised(match["type"] or PANIC, message, line if match["type"] else message)
    return None


def _stable_frame(frame: Frame) -> Frame:
    """Remove a function's import path and the numbers of closures. The package stays, to tell equal files apart."""
    function = frame.function.rpartition("/")[2].removeprefix("main.")
    return Frame(frame.path, function if _SETS_UP.search(function) else _CLOSURE.sub("", function))


LANGUAGE = TraceLanguage(
    marks=(".go:",),
    read=_read,
    read_without_frames=_panic_in,
    clue="panic|(?:runtime|fatal) error",
    extensions=(".go",),
    # Docker's images build an application in /go/src.
    library_paths=(
        r"@v\d+\.\d+\.\d[^/]*/.*\.go$|(?!^/go/src/)/go(?:lang)?(?:[-/]?\d[\w.]*)?(?:/x64|/libexec)?/src/[a-z\d]+/"
    ),
    # A build with `-trimpath` has no such paths, so the package must identify the standard library.
    library_functions=(
        r"(?:runtime|reflect|sync|strings|strconv|regexp|log|net|database/sql|encoding|internal|bytes|bufio|sort|slices"
        r"|maps|math|time|os|io|fmt|context|container|crypto|(?:text|html)/template)(?:/[\w/]+)?\.[^\s/]+$"
    ),
    generated_paths=r"/go-build\d+/|^_cgo_",
    stable_frame=_stable_frame,
    joining=Joining(
        crash="panic: |fatal error: ",
        frame=_FRAME_LINE,
        frame_state=IN_FRAMES,
        last_line=r"exit status \d+$",
        transitions={IN_FRAMES: {_FRAME_LINE: IN_FRAMES, r"[\w/-]++\.\S+\(.*\)$": IN_FRAMES, ANY_LAST_LINE: END}},
    ),
    fatal="SIG[A-Z]{3,4}: ",
    examples=[
        TraceExample(
            "panic: strings: negative Repeat count\n\n"
            "goroutine 1 [running]:\n"
            "strings.Repeat({0x4a1, 0x1}, 0xffff)\n"
            "\tstrings/strings.go:624 +0x585\n"
            "main.pad.func2(...)\n"
            "\tshop/main.go:7\n"
            "exit status 2",
            kind="panic at main.go:pad: negative",
        ),
        TraceExample(
            "panic: assignment to entry in nil map\n\n"
            "goroutine 1 [running]:\n"
            "main.guard.func1()\n"
            "\t/src/main.go:12 +0x2b\n"
            "panic({0x71?, 0xa3?})\n"
            "\t/usr/local/go/src/runtime/panic.go:860 +0x13a\n"
            "github.com/lib/pq.(*conn).Get(0x1)\n"
            "\t/go/pkg/mod/github.com/lib/pq@v1.10.9/conn.go:1\n"
            "example.com/shop/cart.(*Cart).Pay(...)\n"
            "\t/src/cart/cart.go:3",
            kind="panic at cart.go:cart.(*Cart).Pay: nil map",
        ),
    ],
)
