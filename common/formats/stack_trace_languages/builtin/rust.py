"""Recognises and parses the panics of Rust, and the errors that the library anyhow prints.

Rust prints the location of a panic, and its message below. Frames follow only if RUST_BACKTRACE is set.
"""

import itertools
import re

from common.formats.stack_trace_languages.language_interface import Frame, Raised, TraceExample, TraceLanguage
from common.formats.stack_trace_languages.line_joining_rules import ABOVE_MESSAGE, Joining
from common.formats.stack_trace_languages.parsing_helpers import PANIC, without_class
from common.text.lazy_regex import lazy_regex

# Before Rust 1.73, the message stood in quotes before the place.
_PANIC = lazy_regex(r"panicked at (?:'(?P<quoted>.*)', )?(?P<path>\S+\.rs):\d++:\d++(?::?$|: (?P<message>.*))")
_OVERFLOW = lazy_regex(r"thread '.*' (?:\(\d+\) )?has overflowed its stack")
_FUNCTION = lazy_regex(r" *+\d++: ++(?:0x[\da-f]++ - )?(.*)")
_PLACE = lazy_regex(r" ++at (.*?):\d")
_ANYHOW_ERROR = lazy_regex(r"(?:.*?\bError: | {4}(?:\d++: )?)(.*)")  # the error, or one of its causes below it
_BUILD_SUFFIX = lazy_regex(r"::h[\da-f]{16}$|\[[\da-f]{8,}\]|::\{[^:]*\}|::<[^ ]*>$")  # hashes, closures and types
_LIBRARY_FUNCTION = lazy_regex(
    r"[<&]*(?:std|core|alloc|__rustc|hashbrown|anyhow|eyre|tokio|futures\w*|hyper|axum|actix\w*|tower\w*|serde\w*)::"
    r"|<[^:]* as |[^:]+$"
)
_LIBRARY_PATH = lazy_regex(r"^/rustc/|^/rust/deps/|^library/|/rustlib/|cargo/(?:registry|git)/")


def _read(lines: list[str]) -> Raised:
    """Parse a Rust panic, or else the last cause of an anyhow error, together with any backtrace below it."""
    # The frames follow the title of the backtrace, and the panic or error precedes it.
    title = next((index for index, line in enumerate(lines) if line.lower() == "stack backtrace:"), len(lines))
    frames = _frames(lines[title + 1 :])
    for line, below in itertools.pairwise([*lines[:title], ""]):
        if panic := _PANIC.search(line):
            return _from_panic(panic, below, frames)

    # Without a panic, the last message of anyhow is the root cause.
    messages = [error[1] for error in map(_ANYHOW_ERROR.match, lines[:title]) if error]
    return Raised("Error", messages[-1], frames=frames) if messages else Raised(frames=frames)


def _from_panic(panic: re.Match[str], line_below: str, backtrace: list[Frame]) -> Raised:
    """Build the exception for a Rust line such as `panicked at src/main.rs:2:38:`, which `panic` has matched.

    Its frames are those of `backtrace`, followed by the file in which the panic happened.
    """
    # The message is quoted before the place (until Rust 1.73), follows it, or is on the next line. But a next line
    # such as "note: run with `RUST_BACKTRACE=1` ..." is the runtime's own hint.
    message = panic["quoted"] or panic["message"] or ""
    if not message and not line_below.startswith("note: "):
        message = line_below

    # The frames of a release build have no paths. They get the panic's file, unless that belongs to a library.
    default_path = "" if _LIBRARY_PATH.search(panic["path"]) else panic["path"]
    frames = [Frame(frame.path or default_path, frame.function) for frame in backtrace]
    return Raised(PANIC, message, frames=[*frames, Frame(panic["path"], "")])


def _frames(lines: list[str]) -> list[Frame]:
    """Parse the lines of a backtrace into frames, leaving out the standard library and well-known crates."""
    frames = []
    for line, below in itertools.pairwise([*lines, ""]):
        call = _FUNCTION.match(line)
        function = _BUILD_SUFFIX.sub("", call[1]) if call else ""
        if function and not _LIBRARY_FUNCTION.match(function):
            place = _PLACE.match(below)
            frames.append(Frame(place[1] if place else "", function))
    return frames


def _overflow_in(lines: list[str]) -> Raised | None:
    return Raised("fatal error", "stack overflow") if any(map(_OVERFLOW.search, lines)) else None


LANGUAGE = TraceLanguage(
    marks=("panicked at ", "stack backtrace:", "Stack backtrace:"),
    read=_read,
    read_without_frames=_overflow_in,
    clue="panic|has overflowed",
    extensions=(".rs",),
    library_paths=_LIBRARY_PATH.pattern,
    stable_frame=lambda frame: Frame(frame.path, without_class(frame.function) if frame.path else frame.function),
    common_files=r"mod\.rs",
    names=(
        r"^called `(Option::\w++)\(\)`|on an `Err` value: ([A-Z]\w++)|^attempt to (\w++ with overflow|divide by zero)"
        r"|^(assertion) `left"
    ),
    joining=Joining(
        frame="[Ss]tack backtrace:$",
        last_line="note: .*RUST_BACKTRACE|fatal runtime error: ",
        openings={r"thread '.*' .*panicked at \S+:$": ABOVE_MESSAGE},
    ),
    fatal=r"thread '.*' (?:\(\d+\) )?(?:panicked at|has overflowed)",
    examples=[
        TraceExample(
            "thread 'main' (19693) panicked at src/main.rs:1:101:\n"
            "called `Option::unwrap()` on a `None` value\n"
            "stack backtrace:\n"
            "   0: __rustc::rust_begin_unwind\n"
            "             at /rustc/59807616/library/std/src/panicking.rs:689:5\n"
            "   4: core::option::Option<T>::unwrap\n"
            "             at /rustc/59807616/library/core/src/option.rs:1016:21\n"
            "   5: shop::cart::Cart::total::{{closure}}\n"
            "             at ./src/main.rs:1:101\n"
            "note: Some details are omitted, run with `RUST_BACKTRACE=full` for a verbose backtrace.",
            kind="panic at main.rs:total: Option::unwrap",
        ),
        TraceExample(
            "thread 'main' (19708) panicked at src/main.rs:2:38:\n"
            'called `Result::unwrap()` on an `Err` value: Os { code: 2, kind: NotFound, message: "No such'
            ' file or directory" }\n'
            "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace",
            kind="panic at main.rs: Os",
            code="2",
        ),
        TraceExample(
            "thread 'main' (19709) panicked at src/main.rs:2:85:\n"
            "index out of bounds: the len is 1 but the index is 4\n"
            "stack backtrace:\n"
            "   0: __rustc::rust_begin_unwind\n"
            "             at /rustc/59807616/library/std/src/panicking.rs:689:5\n"
            "   1: core::panicking::panic_fmt\n"
            "             at /rustc/59807616/library/core/src/panicking.rs:80:14\n"
            "   2: core::panicking::panic_bounds_check\n"
            "             at /rustc/59807616/library/core/src/panicking.rs:271:5\n"
            "   3: shop::main\n"
            "note: Some details are omitted, run with `RUST_BACKTRACE=full` for a verbose backtrace.",
            kind="panic at main.rs:main: out of bounds",
        ),
        TraceExample(
            "thread 'main' panicked at 'attempt to divide by zero', src/pay.rs:4:5",
            kind="panic at pay.rs: divide by zero",
        ),
        TraceExample(
            "thread 'main' has overflowed its stack\nfatal runtime error: stack overflow",
            kind="fatal error: overflow",
        ),
    ],
)
