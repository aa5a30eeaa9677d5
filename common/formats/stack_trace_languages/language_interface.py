"""Defines `TraceLanguage`, with which a file in `builtin` describes the stack traces of one programming language.

A language's reader returns the exception as a `Raised`, with a `Frame` for each call.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from common.formats.stack_trace_languages.line_joining_rules import Joining


class Frame(NamedTuple):
    """A call in a stack trace, without its line number."""

    path: str
    function: str


class Raised(NamedTuple):
    """An exception. Any part may be empty.

    Attributes:
        type: its class, or a fixed word such as "panic" in a language without classes.
        line: its type and its message, as they were printed. The default is `type: message`.
        frames: the innermost first, followed by those of the exceptions that it has caused.
        printed: `line` with its prefix, such as a time or a thread, if it has one.
        is_minified: short names in the message change with each build.
        language: the name of the file that has read it. The caller of `read` sets it.
        has_renamed_frames: some frames are not named as they were printed, so that all browsers agree.
    """

    type: str = ""
    message: str = ""
    line: str = ""
    frames: Sequence[Frame] = ()
    printed: str = ""
    is_minified: bool = False
    language: str = ""
    has_renamed_frames: bool = False


class TraceExample(NamedTuple):
    """The lines of one record as a program has printed them, its `@error(kind)`, and its error code.

    A kind is `TYPE at FILE:FUNCTION: DETAIL`. The detail is the `names` in the message. Without any, it is the first
    words that say what is wrong, such as "not found" or "no price", which `stable_message_parts.gist_of` finds in every
    language.
    """

    text: str
    kind: str
    code: str = ""


class TraceLanguage(NamedTuple):
    """All that is known about the traces of one language. Its patterns are regular expressions, and "" matches nothing.

    Patterns are combined with others, so they cannot have backreferences or global flags. Write `(?i:...)` for a flag.

    Attributes:
        marks: plain texts, of which each trace has at least one. Other records are not given to `read`.
        read: takes the lines of a record, which may begin with a logger's own, and returns the root cause. For a text
            of another language it returns no frames. A scan reads only one of the traces that differ in nothing but
            their numbers, so the value of a number should not decide the result.
        examples: the tests send them by every route.
        joining: which lines are one trace.
        fatal, uncaught: the crashes that get the levels fatal and error; see `crash_patterns`.
        warning, warning_detail: the first line of a runtime's warning, and its further lines without indentation.
        clue: is found in the lower case of each trace that has only one line. It must be valid for RE2, and must also
            match if each number is 0. Scans skip single lines without a clue.
        read_without_frames: like `read`, for the first lines of a record in which no language has found frames.
        shorten: cuts a long line to about so many characters, if `read` needs more than its start.
        extensions: of its source files. They tell the language of frames that a logger has divided into fields.
        library_paths: is found in the paths of the runtime and of libraries. Paths have forward slashes.
        library_functions: matches the start of their functions.
        bundled_paths: is found in the paths of libraries that a build has copied into the application's folders.
        core_paths, core_functions: like those of libraries, for the part of the standard library that computes with
            numbers, dates and collections. It fails for a wrong value, as an operator does. Parsers are not part of it.
        generated_functions: matches the start of the functions that a library has generated or compiled.
        generated_paths: is found in the paths that a build or a template engine invents. Their caller is the frame.
        stable_frame: removes from a frame what changes with a build, such as the number of a lambda. The folders are
            removed afterwards.
        common_files: matches the names that many files of one application have. These keep their folder.
        names: its groups find the names in a message that the code has chosen, such as that of a missing method.
        before_key: precedes a missing key in a message. Unlike a name, a key may be a user's value.
        quotes_others: its messages often contain traces of other languages, so it is tried first.
        evidence: for RE2; is found in each single line in which `read` finds frames. The default is the `marks`. Set
            it if many ordinary lines have both a mark and a clue, so that scans skip those.
    """

    marks: tuple[str, ...]
    read: Callable[[list[str]], Raised]
    examples: Sequence[TraceExample]
    joining: Joining = Joining()
    fatal: str = ""
    uncaught: str = ""
    warning: str = ""
    warning_detail: str = ""
    clue: str = ""
    read_without_frames: Callable[[list[str]], Raised | None] | None = None
    shorten: Callable[[str, int], str] | None = None
    extensions: tuple[str, ...] = ()
    library_paths: str = ""
    library_functions: str = ""
    bundled_paths: str = ""
    core_paths: str = ""
    core_functions: str = ""
    generated_functions: str = ""
    generated_paths: str = ""
    stable_frame: Callable[[Frame], Frame] | None = None
    common_files: str = ""
    names: str = ""
    before_key: str = ""
    quotes_others: bool = False
    evidence: str = ""


def any_of(patterns: Iterable[str]) -> str:
    """One pattern for all that are not empty. Their groups lose their names, because these may collide."""
    return re.sub(r"\(\?P<\w+>", "(", "|".join(dict.fromkeys(filter(None, patterns)))) or "(?!)"
