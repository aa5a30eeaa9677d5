"""Divides a printed stack trace into its exceptions and their frames, with one function for each language.

Each function takes the lines of a trace, which may begin with a logger's own text. It returns the sections with the
root cause first, and in each of them the innermost frame first. Patterns see only the start of a long line.
"""

import itertools
import re
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from common.formats.stack_trace_languages.builtin.python import may_name_exception
from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import Raised
from common.formats.stack_trace_languages.parsing_helpers import PANIC, whole_line
from common.query.error_tracking.exceptions.from_text import LINE_CHARACTERS
from common.text.lazy_regex import lazy_regex
from facade.error_tracking.error_page.schema import StackFrame
from facade.error_tracking.error_page.stack_traces.exception_sections import (
    ANY_LINE,
    LINE_NUMBER,
    TraceSection,
    build_frame,
    parse_frame,
    text_only_frame,
)

_PYTHON_FRAMES = (
    lazy_regex(rf'>? +File "(?P<path>[^"]*+)", line {LINE_NUMBER}(?:,? in (?P<function>\S++))?'),
    lazy_regex(rf"│ (?P<path>\S+\.py):{LINE_NUMBER} in (?P<function>\S++)"),  # of the library rich
)
_PYTHON_MARGIN = lazy_regex(r"( +)(?:\| ?|\+ (?=Exception Group))")  # in a group of exceptions
_PYTHON_MEMBER = lazy_regex(r" +\+[-+]{16}")  # the rule above or below a member of a group
_PYTHON_TITLE = lazy_regex(r"(?:Exception Group |[╭┌]─+ )?Traceback \(most recent call last\)")
_PYTHON_LOGGER_STACK = "Stack (most recent call last):"  # `stack_info` adds the logger's own callers, which stay text.
_PYTHON_CHAIN = ("During handling of the above exception", "The above exception was the direct cause")


def _parse_python(lines: list[str]) -> list[TraceSection]:
    """Divide a Python traceback into one section for each exception, with the root cause first.

    Python prints each exception below its frames, and joins a chain by sentences such as "During handling of the above
    exception". The members of an ExceptionGroup are printed behind a margin of `|`, with ruled lines between them.
    """
    sections = [TraceSection()]
    depths = [0]  # for each section, the width of the margin, which shows how deeply it is nested in groups
    is_in_message = False  # a line such as `KeyError: 7` has been read, so further lines continue its message
    follows_separator = False  # the last section began with a sentence of a chain, or with a ruled line
    for number, printed in enumerate(lines):
        # With `stack_info=True`, the logger appends its own callers. They are not part of the exception, and stay text.
        if is_in_message and printed == _PYTHON_LOGGER_STACK:
            sections[-1].lines_below += lines[number:]
            break
        margin = _PYTHON_MARGIN.match(printed)
        line = printed[margin.end() :] if margin else printed
        frame = parse_frame(line, _PYTHON_FRAMES, "python")
        is_chain_sentence = line.startswith(_PYTHON_CHAIN)
        is_separator = is_chain_sentence or bool(_PYTHON_MEMBER.match(printed))
        if is_chain_sentence and not is_in_message:  # A cause that was never raised has no traceback.
            is_in_message = _set_exception_from_last_line(sections[-1])

        # The last exception is complete, and this line begins another one.
        if is_in_message and (frame or is_separator or _PYTHON_TITLE.match(line)):
            sections.append(TraceSection())
            depths.append(0)
            is_in_message = False
            follows_separator = is_separator

        section = sections[-1]
        if margin:
            depths[-1] = len(margin[1])
        if frame:
            section.add_frame(replace(frame, text=printed))
        elif is_in_message:
            section.message += f"\n{line}"
            section.add_line(printed)
        elif section.frames and not section.lines_below and line.startswith((" ", "\t", "│", "╰", "└")):
            # An indented line below a frame is its source code. The library rich draws a box around that.
            section.continue_frame(printed)
        else:
            section.add_line(printed)
            expects_exception = (section.frames or follows_separator) and not is_chain_sentence
            if expects_exception and may_name_exception(line[:LINE_CHARACTERS]):
                section.type, _, message = line.rstrip().partition(":")
                section.message = message.removeprefix(" ")
                is_in_message = True

    return _reorder_python_sections(sections, depths)


def _set_exception_from_last_line(section: TraceSection) -> bool:
    """Set a section's type and message from its last line that looks like `KeyError: 7`. Return whether it has one."""
    line = next((line for line in reversed(section.lines_above) if may_name_exception(line[:LINE_CHARACTERS])), None)
    if line:
        section.set_type_and_message(whole_line(line[:LINE_CHARACTERS]))
    return bool(line)


class _OpenGroup(NamedTuple):
    """An exception that may be an ExceptionGroup with further members to come, and the width of its margin."""

    section: TraceSection
    depth: int


def _reorder_python_sections(sections: list[TraceSection], depths: list[int]) -> list[TraceSection]:
    """Reorder the exceptions of a Python traceback, so that causes come first, and so do the innermost frames.

    Python prints an ExceptionGroup above its members, which are its causes. `depths` has the indentation of each
    section, which is 0 outside any group. A group G with the members A and B is printed as G, A, B, and is returned as
    A, B, G.
    """
    # A last section without an exception is only text, such as the line of dashes that closes a group.
    if len(sections) > 1 and not (sections[-1].type or sections[-1].frames):
        closing = sections.pop()
        sections[-1].lines_below += closing.lines_above

    # An indented section may be a group, and must then follow its members. So it waits on the stack `open_groups`, with
    # its depth, until a section comes that is not deeper.
    ordered: list[TraceSection] = []
    open_groups: list[_OpenGroup] = []
    # `depths` is one longer than `sections` if the closing section was removed above.
    for section, depth in zip(sections, depths, strict=False):
        section.frames.reverse()
        section.message = section.message.rstrip()
        while open_groups and open_groups[-1].depth >= depth:
            ordered.append(open_groups.pop().section)
        if depth:
            open_groups.append(_OpenGroup(section, depth))
        else:
            ordered.append(section)
    return ordered + [group.section for group in reversed(open_groups)]


_JAVA_FRAME = lazy_regex(
    rf"\s*+at (?:[^\s(]*/(?!0x|\d))?(?P<function>[^\s(]++)"
    rf"\((?:(?P<path>[\w$-]++\.[\w.]++)|[^():]*+)(?::{LINE_NUMBER}|:-\d++)?\)"
)
_JAVA_OMITTED = lazy_regex(r"\s*+\.\.\. \d++ (?:more|common frames)")
_JAVA_CAUSE = lazy_regex(r"\s*+(?:[Cc]aused|(?P<wrapped>Wrapped)) by: ")
_JAVA_SUPPRESSED = lazy_regex(r"(\s++)Suppressed: ")


def _parse_java(lines: list[str]) -> list[TraceSection]:
    """Divide a Java stack trace into one section for each exception, with the root cause first.

    The JVM prints each exception above its frames, and its cause below them. Logback can reverse that order, and then
    writes "Wrapped by". A suppressed exception is not a cause, so its lines stay with the one that has suppressed it.
    """
    sections = [TraceSection()]
    is_root_first = False
    suppressed_indent = ""  # while inside a suppressed exception, the indentation of its first line
    for line in lines:
        section = sections[-1]
        if suppressed_indent and line.startswith(suppressed_indent):
            section.add_line(line)
            continue
        suppressed = _JAVA_SUPPRESSED.match(line)
        suppressed_indent = suppressed[1] if suppressed else ""
        if frame := parse_frame(line, [_JAVA_FRAME], "java"):
            section.add_frame(frame)
        elif _JAVA_OMITTED.match(line):
            section.add_frame(text_only_frame(line))
        elif cause := _JAVA_CAUSE.match(line):
            sections.append(TraceSection(lines_above=[line]))
            if cause["wrapped"]:
                is_root_first = True
        else:
            section.add_line(line)
    _set_types_and_messages(sections, "java", _JAVA_CAUSE)
    return sections if is_root_first else sections[::-1]


def _set_types_and_messages(sections: list[TraceSection], language: str, cause_prefix: re.Pattern[str]) -> None:
    """Set the type and the message of each section, in a trace whose causes begin with a prefix such as "Caused by: ".

    The first section is parsed by the rules of `language`, because a logger's own text may precede its exception.

    If the text begins with a cause, the first section is empty, and is removed from `sections`.
    """
    first, *causes = sections
    if first.frames:
        first.set_type_and_message(first.parse_exception(language))
    else:  # The parser recognises an exception only above a frame, so lend it the frames of a cause.
        frames = next((section.frames for section in causes if section.frames), [])
        first.set_type_and_message(TraceSection(lines_above=first.lines_above, frames=frames).parse_exception(language))
    for section in causes:
        first_line = section.lines_above[0][:LINE_CHARACTERS]
        without_prefix = cause_prefix.sub("", first_line, count=1)
        section.set_type_and_message(whole_line(without_prefix))

    is_first_empty = not first.frames and not any(line.strip() for line in first.lines_above)
    if is_first_empty:
        del sections[0]


_DOTNET_FRAME = lazy_regex(rf"\s*+at (?P<function>[^\s(][^(]*+)\([^()]*+\)(?:\S*+ in (?P<path>.*):line {LINE_NUMBER})?")
_DOTNET_CAUSE = lazy_regex(r"\s*+---> ")
_DOTNET_END_OF_CAUSE = "--- End of inner exception"
_DOTNET_BEFORE_CAUSE = lazy_regex(r"(?<=\S)(?= ---> )")  # .NET Framework prints all messages on one line.


def _parse_dotnet(lines: list[str]) -> list[TraceSection]:
    """Divide a .NET stack trace into one section for each exception, with the root cause first.

    .NET prints all messages first, with the root cause last, and then the frames, with those of that cause first.

    The further members of an AggregateException follow all of that. They stay with it as text.
    """
    sections = [TraceSection()]

    # First come the messages. Each ` ---> ` begins a cause, even in the middle of a line.
    message_lines = list(itertools.takewhile(_is_dotnet_message, lines))
    for line in message_lines:
        for piece in _DOTNET_BEFORE_CAUSE.split(line):
            if _DOTNET_CAUSE.match(piece):
                sections.append(TraceSection())
            sections[-1].add_line(piece)

    # Then come the frames, beginning with those of the last section, which is the root cause.
    frame_lines = lines[len(message_lines) :]
    section_index = len(sections) - 1
    for number, line in enumerate(frame_lines):
        frame = parse_frame(line, [_DOTNET_FRAME], "dotnet")
        if frame:
            sections[section_index].add_frame(frame)
        elif _DOTNET_CAUSE.match(line) and section_index == 0:
            # A ` ---> ` below the outermost frames begins the further members of an AggregateException.
            sections[0].lines_below += frame_lines[number:]
            break
        else:
            sections[section_index].lines_below.append(line)
            # The frames that follow belong to the next outer exception.
            if _DOTNET_END_OF_CAUSE in line:
                section_index = max(section_index - 1, 0)
    _set_types_and_messages(sections, "dotnet", _DOTNET_CAUSE)
    return sections[::-1]


def _is_dotnet_message(line: str) -> bool:
    """Check whether a line of a .NET trace is neither a frame nor the marker that ends the frames of a cause."""
    return not parse_frame(line, [_DOTNET_FRAME], "dotnet") and _DOTNET_END_OF_CAUSE not in line


_NODE_PLACE = rf'"?(?P<path>\S.*?)"?:{LINE_NUMBER}(?::\d++)?'
_NODE_END = r"(?: \{|,|\"\}*)?$"  # Node.js prints an error's properties behind its last frame.
_NODE_FRAMES = (
    lazy_regex(rf"\s*+at (?:async )?(?P<function>[^(]+?) \({_NODE_PLACE}\)(?:$|[ ,\"])"),
    lazy_regex(rf"\s*+at (?:async )?(?P<function>[^(]+?) \((?P<path><anonymous>|native)\){_NODE_END}"),
    lazy_regex(rf"\s*+at (?:async )?{_NODE_PLACE}(?:$|(?<!\d:\d)[ ,\"])"),
)
_NODE_OMITTED = lazy_regex(r"\s++(?:at |\.\.\. \d++ lines matching cause)")
_NODE_CAUSE = lazy_regex(r"\s*+(?:[Cc]aused by: |\[?cause\]?: \[?(?=[\w.$]*(?:Error|Exception)\b))")
# Above a frame, any property may be a cause, and so may a member of an AggregateError.
_NODE_NESTED = lazy_regex(r"\s++(?:\[?\w++\]?: (?=[A-Z][\w$]*+(?: \[\w++\])?(?::|$)))?(?=[A-Z])")
_NODE_BEFORE_CAUSE = lazy_regex(rf"{_NODE_CAUSE.pattern}|\s++(?:(?:\[\w++\]|[a-z]\w*+): )?")


def _parse_node(lines: list[str]) -> list[TraceSection]:
    """Divide a Node.js stack trace into one section for each exception, with the root cause first.

    Node.js prints each error above its frames, and its cause among the properties below them.
    """
    frames = [parse_frame(line, _NODE_FRAMES, "node") for line in lines]
    frames_below = [*frames[1:], None]
    sections = [TraceSection()]
    for line, frame, frame_below in zip(lines, frames, frames_below, strict=True):
        section = sections[-1]
        if frame:
            section.add_frame(frame)
        elif section.frames and _NODE_OMITTED.match(line):
            section.add_frame(text_only_frame(line))
        # A cause begins at a line such as `[cause]: Error: ...`. After the first frames, so does an indented error that
        # has a frame directly below it.
        elif _NODE_CAUSE.match(line) or (section.frames and frame_below and _NODE_NESTED.match(line)):
            sections.append(TraceSection(lines_above=[line]))
        else:
            section.add_line(line)
    _set_types_and_messages(sections, "node", _NODE_BEFORE_CAUSE)
    return sections[::-1]


_GO_PLACE = lazy_regex(rf"\s++(?P<path>\S.*\.(?:go|s)):{LINE_NUMBER}")
_GO_CALL = lazy_regex(r"\s*+(?:created by )?(?P<function>.*?)(?:\([^()]*+\)| in goroutine \d++)?$")
_GO_FURTHER_PANIC = "\tpanic: "


def _parse_go(lines: list[str]) -> list[TraceSection]:
    """Divide a Go stack trace into one section for each exception, with the root cause first.

    Go prints the panic, and then two lines for each frame of the goroutine that failed. Other goroutines stay text.

    A panic during a deferred call follows the first one. The package pkg/errors prints each wrapping message with a
    stack of its own, below those of its cause.
    """
    sections = _split_go_stacks(lines)

    # The panic's message ends at an empty line, or where the runtime's own output begins. An error of pkg/errors has no
    # type, so all lines above its frames are its message.
    root = sections[0]
    root.set_type_and_message(root.parse_exception("go"), until=rf"^$|^goroutine |^\[signal |^{_GO_FURTHER_PANIC}")
    if not root.type and len(sections) > 1:
        root.message = "\n".join(root.lines_above).strip()
    # The frames above the call of `panic` have only recovered from it. They would hide the place that has failed.
    panics = [index for index, frame in enumerate(root.frames) if frame.function in ("panic", "runtime.gopanic")]
    frames_up_to_panic = panics[-1] + 1 if panics else 0
    for index in range(frames_up_to_panic):
        root.frames[index] = replace(root.frames[index], in_app=False)

    # Each further panic is printed as an indented "panic: " line below the first one, without frames of its own.
    further = [line.removeprefix(_GO_FURTHER_PANIC) for line in root.lines_above if line.startswith(_GO_FURTHER_PANIC)]
    return sections + [TraceSection(PANIC, message) for message in further]


def _split_go_stacks(lines: list[str]) -> list[TraceSection]:
    """Collect the frames of the first goroutine, and begin a new section at each wrapping message of pkg/errors."""
    sections = [TraceSection()]
    index = 0
    while index < len(lines):
        section = sections[-1]
        if section.frames and lines[index].startswith("goroutine "):
            section.lines_below += lines[index:]
            break
        is_last_line = index == len(lines) - 1
        frame = None if is_last_line else _go_frame(lines[index], lines[index + 1])
        if not frame:
            section.add_line(lines[index])
            index += 1
            continue

        # A text between two frames is a wrapping message, unless it is a line like "...additional frames elided...".
        text_above = section.lines_below[-1] if section.lines_below else ""
        if text_above.strip() and not text_above.startswith("..."):
            section.lines_below.pop()
            sections.append(TraceSection(message=text_above, lines_above=[text_above]))
        sections[-1].add_frame(frame)
        index += 2
    return sections


def _go_frame(call_line: str, place_line: str) -> StackFrame | None:
    """Parse two lines, such as `main.pay()` and an indented `/app/cart.go:12`. Return None if they are not a frame."""
    place = _GO_PLACE.match(place_line[:LINE_CHARACTERS])
    if not place:
        return None
    call = _GO_CALL.match(call_line[:LINE_CHARACTERS].rstrip())
    if not call:
        return None
    return build_frame(place["path"], call["function"], place["line"], f"{call_line}\n{place_line}", "go")


_RUBY_FRAME = lazy_regex(
    rf"(?:.*?\s)??(?P<path>\(eval at [^)]++\)|[^\s:]++|<internal:[^\s>]++>):{LINE_NUMBER}:in [`'](?P<function>[^']*+)'"
    r"(?P<has_error>: )?"
)
_RAILS_ERROR = lazy_regex(r"(?<!\S)[A-Z][\w:]++ \(.*\):$")  # Rails prints this above the frames of each cause too.
_RUBY_OMITTED = lazy_regex(r"\s++\.\.\. \d++ levels")


def _parse_ruby(lines: list[str]) -> list[TraceSection]:
    """Divide a Ruby backtrace into one section for each exception, with the root cause first.

    An uncaught exception stands on the line of its first frame, as in `cart.rb:5:in 'pay': no funds (RuntimeError)`;
    that is `has_error`. Loggers such as that of Rails print it on a line above the frames. In both layouts a cause
    follows below, and begins a new section.
    """
    sections = [TraceSection()]
    for line in lines:
        match = _RUBY_FRAME.match(line[:LINE_CHARACTERS]) if ":in " in line else None
        has_error = bool(match and match["has_error"])
        if sections[-1].frames and (has_error or _RAILS_ERROR.search(line[:LINE_CHARACTERS].rstrip())):
            sections.append(TraceSection())
        section = sections[-1]
        if match:
            _complete_ruby_message(section)
            # Such a line is both the start of the message and the first frame, so it is kept as both.
            if has_error:
                section.lines_above.append(line)
            section.add_frame(build_frame(match["path"], match["function"], match["line"], line, "ruby"))
        elif _RUBY_OMITTED.match(line):
            section.add_frame(text_only_frame(line))
        else:
            section.add_line(line)
    for section in sections:
        # The message ends at a blank line, or at one that has only a tag in brackets.
        section.set_type_and_message(section.parse_exception("ruby"), until=r"^\s*$|^\[[^\]]*\]\s*$")
        _mark_ruby_builtins(section.frames)
    return sections[::-1]


def _complete_ruby_message(section: TraceSection) -> None:
    """Move the rest of a multiline message from below the frames to above them.

    Ruby prints an uncaught exception on the line of its first frame, so the further lines of the message stand between
    the first and the second frame. In any other case, this does nothing.
    """
    if len(section.frames) != 1 or not section.lines_above:
        return
    is_frame_on_message_line = section.lines_above[-1] == section.frames[0].text
    if is_frame_on_message_line:
        section.lines_above += section.lines_below
        section.lines_below = []


def _mark_ruby_builtins(frames: list[StackFrame]) -> None:
    """Mark the frames of built-in methods as library code, in place.

    Such a method has no source, so Ruby prints it with the file and line of its caller.
    """
    for index, (frame, caller) in enumerate(itertools.pairwise(frames)):
        has_place_of_caller = frame.path == caller.path and frame.line == caller.line
        is_block = " in " in (frame.function or "")  # A `block in pay` may be on its caller's line too.
        if has_place_of_caller and not is_block:
            frames[index] = replace(frame, in_app=False)


_PHP_CALL = lazy_regex(
    rf"#\d++ (?:(?:(?P<path>.*?)\({LINE_NUMBER}\)|\[internal function\]): (?P<function>\{{closure:.*?\}}+(?=\()|[^(]*+)"
    r"|(?P<main>\{main\}))"
)
_PHP_PLACE = lazy_regex(rf"(?<!thrown) (?:in|at) (?P<path>\S+\.ph(?:p|tml))(?::|(?: on)? line ){LINE_NUMBER}")
_PHP_PREVIOUS = "[previous exception]"
_PHP_BEFORE_PREVIOUS = lazy_regex(r"(?<=.)(?=\[previous exception\])")  # Monolog may replace line breaks by spaces.


def _parse_php(lines: list[str]) -> list[TraceSection]:
    """Divide a PHP stack trace into one section for each exception, with the root cause first.

    PHP prints the root cause first, and "Next" before each later exception. Monolog prints the root cause last.
    """
    sections = [TraceSection()]
    is_root_first = True
    # Monolog may replace line breaks by spaces, so also split a line before each "[previous exception]".
    for line in itertools.chain.from_iterable(map(_PHP_BEFORE_PREVIOUS.split, lines)):
        if line.startswith(_PHP_PREVIOUS):
            sections.append(TraceSection())
            is_root_first = False
        elif line.startswith("Next ") and sections[-1].frames:
            sections.append(TraceSection())
            is_root_first = True
        call = _PHP_CALL.match(line[:LINE_CHARACTERS])
        if call:
            _add_php_call(sections[-1], call, line)
        else:
            sections[-1].add_line(line)
    for section in sections:
        section.set_type_and_message(section.parse_exception("php"), until=ANY_LINE)  # The message is one line.
        if not section.frames:  # Otherwise `_add_php_call` has already done this, before the first call.
            _add_php_throw_site(section)
    return sections if is_root_first else sections[::-1]


def _add_php_call(section: TraceSection, call: re.Match[str], line: str) -> None:
    """Add a line such as `#0 cart.php(5): pay()` to a section. `call` is its match of _PHP_CALL.

    The line says where `pay` was called. So `pay` is the function of the previous frame, and `cart.php(5)` is the place
    of a new frame, whose function the next line will name.
    """
    if not section.frames:
        _add_php_throw_site(section)
    if section.frames:
        # Monolog's JSON doubles the backslashes of a namespace.
        function = (call["main"] or call["function"]).replace("\\\\", "\\")
        section.frames[-1] = replace(section.frames[-1], function=function)

    if call["main"] and section.frames:  # The last line, `#2 {main}`, has no caller.
        section.continue_frame(line)
    elif call["path"]:
        section.add_frame(build_frame(call["path"], function=None, line=call["line"], text=line, language="php"))
    else:  # A call from `[internal function]` has no place.
        section.add_frame(text_only_frame(line))


def _add_php_throw_site(section: TraceSection) -> None:
    """Add the first frame of a PHP exception, the place at which it was thrown. PHP prints that after the message."""
    for line in reversed(section.lines_above):
        # The place, such as `in /app/cart.php:12`, is the last one in the line. Of a huge line, search only the end.
        searched_text = line[-LINE_CHARACTERS:] if len(line) > 10 * LINE_CHARACTERS else line
        places = list(_PHP_PLACE.finditer(searched_text))
        if places:
            place = places[-1]
            text = place[0].strip()
            section.add_frame(build_frame(place["path"], function=None, line=place["line"], text=text, language="php"))
            return


_RUST_CALL = lazy_regex(r" *+\d++: ++(?:0x[\da-f]++ - )?(?P<function>.*)")
_RUST_PLACE = lazy_regex(rf" ++at (?P<path>.*?):{LINE_NUMBER}")
_RUST_PANIC_PLACE = lazy_regex(rf"panicked at (?:'.*', )?(?P<place>(?P<path>\S+\.rs):{LINE_NUMBER}:\d++)")
_RUST_CAUSE = lazy_regex(r" {4}(?:\d++: )?(?=\S)")
_RUST_TITLE = "stack backtrace:"


def _parse_rust(lines: list[str]) -> list[TraceSection]:
    """Divide a Rust panic or error into one section for each exception, with the root cause first.

    Rust prints a panic with its place, and perhaps a backtrace. The library anyhow lists the causes before that.
    """
    section = _split_rust_backtrace(lines)
    section.set_type_and_message(section.parse_exception("rust"), until="^note: |^[Ss]tack backtrace:|^$")

    # A panic is a single exception. If the backtrace has no path of the application, as in a release build, the place
    # in its line "panicked at src/cart.rs:12:5" becomes the first frame.
    for line in section.lines_above:
        panic = _RUST_PANIC_PLACE.search(line[:LINE_CHARACTERS])
        if not panic:
            continue
        if not any(frame.in_app and frame.path for frame in section.frames):
            place = build_frame(panic["path"], function=None, line=panic["line"], text=panic["place"], language="rust")
            section.frames.insert(0, place)
        return [section]

    outer_sections = [TraceSection(section.type, message) for message in _anyhow_contexts(section.lines_above)]
    return [section, *outer_sections]


def _split_rust_backtrace(lines: list[str]) -> TraceSection:
    """Put the lines of a Rust trace into one section: those of its backtrace as frames, and all others as text."""
    section = TraceSection()
    is_in_backtrace = False
    for line in lines:
        truncated = line[:LINE_CHARACTERS].rstrip()
        if is_in_backtrace and (call := _RUST_CALL.match(truncated)):
            # A line such as `3: shop::pay` begins a frame. The parser that classifies errors drops the functions of the
            # standard library and of well-known crates, so a frame that it keeps is the application's.
            in_app = bool(LANGUAGES["rust"].read([_RUST_TITLE, truncated]).frames)
            section.add_frame(StackFrame(path=None, function=call["function"], line=None, in_app=in_app, text=line))
        elif section.frames and not section.lines_below and (place := _RUST_PLACE.match(truncated)):
            # A line such as `at src/cart.rs:12` gives the place of the frame above it.
            call_frame = section.frames[-1]
            frame = build_frame(place["path"], call_frame.function, place["line"], f"{call_frame.text}\n{line}", "rust")
            section.frames[-1] = replace(frame, in_app=frame.in_app and call_frame.in_app)
        else:
            section.add_line(line)
            if truncated.lower() == _RUST_TITLE:
                is_in_backtrace = True
    return section


def _anyhow_contexts(lines: list[str]) -> list[str]:
    """Return the messages in which the library anyhow has wrapped an error's root cause, the innermost first.

    It prints the outermost message, the line "Caused by:", and then the causes down to the root. So the message A with
    the causes B and C gives [B, A].
    """
    if "Caused by:" not in lines:
        return []
    caused_by_index = lines.index("Caused by:")
    outermost = LANGUAGES["rust"].read([line[:LINE_CHARACTERS] for line in lines[:caused_by_index]])
    messages = [outermost.message]
    for line in lines[caused_by_index:]:
        prefix = _RUST_CAUSE.match(line)
        if prefix:
            messages.append(line[prefix.end() :])
    without_root_cause = messages[:-1]
    return without_root_cause[::-1]


_ELIXIR_FRAME = lazy_regex(
    rf" {{4,}}+(?:\((?P<application>\w++)[^)]*+\) )?"
    rf"(?:(?P<path>[^\s:]+\.(?:exs?|erl|[hl]?eex)|nofile|iex)(?::{LINE_NUMBER})?: (?P<function>.*)"
    r"|(?P<builtin>:\w++\.[^\s(]++))"
)
_ELIXIR_ERROR = lazy_regex(r"(?<!\S)\*\* \(")


def _parse_elixir(lines: list[str]) -> list[TraceSection]:
    """Divide an Elixir stack trace into one section for each exception, with the root cause first.

    Elixir prints the exception above its frames. An exit is followed by its reason, which is its cause.

    The details of a process that has ended, including the frames of its client, stay text.
    """
    sections = [TraceSection()]
    has_seen_exception = False
    for number, line in enumerate(lines):
        section = sections[-1]
        if section.frames and line.startswith("Last message"):
            section.lines_below += lines[number:]
            break
        match = _ELIXIR_FRAME.match(line[:LINE_CHARACTERS].rstrip())
        if match and match["builtin"]:
            section.add_frame(StackFrame(path=None, function=match["builtin"], line=None, in_app=False, text=line))
        elif match:
            # In `(ecto 3.1) lib/repo.ex:12`, only the application's name shows that the frame is a library's. So
            # include it for that decision, but show the path alone.
            full_path = "/".join(filter(None, (match["application"], match["path"])))
            frame = build_frame(full_path, match["function"], match["line"], line, "elixir")
            section.add_frame(replace(frame, path=match["path"]))
        elif not section.frames and _ELIXIR_ERROR.search(line[:LINE_CHARACTERS]):
            # A line such as `** (exit) ...` names an exception. A second one before any frame is the reason for the
            # first.
            if has_seen_exception:
                sections.append(TraceSection())
            sections[-1].add_line(line)
            has_seen_exception = True
        else:
            section.add_line(line)
    for section in sections:
        section.set_type_and_message(section.parse_exception("elixir"))
    return sections[::-1]


# By the names in `common.formats.stack_trace_languages.catalog`
LAYOUTS: dict[str, Callable[[list[str]], list[TraceSection]]] = {
    "dotnet": _parse_dotnet,
    "elixir": _parse_elixir,
    "go": _parse_go,
    "java": _parse_java,
    "node": _parse_node,
    "php": _parse_php,
    "python": _parse_python,
    "ruby": _parse_ruby,
    "rust": _parse_rust,
}
MOST_LINES = 5_000  # Further lines of a trace are kept as text, so that no message keeps the server busy for long.


def sections_of(trace: str, raised: Raised) -> list[TraceSection]:
    """Divide a printed stack trace into one section for each exception, with the root cause first.

    `raised` is the root cause that the classification of the message has already found. Its language selects the
    function in LAYOUTS that divides the trace. If there is no such function, or it finds no frame, the result is
    `raised` alone, whose frames have no line numbers.
    """
    lines = [line.removesuffix("\r") for line in trace.split("\n")]
    layout = LAYOUTS.get(raised.language)
    sections = layout(lines[:MOST_LINES]) if layout else []
    if any(section.frames for section in sections):
        sections[-1].lines_below += lines[MOST_LINES:]
        return sections
    frames = [
        build_frame(path, function, line=None, text=f"{path} {function}", language=raised.language)
        for path, function in raised.frames
    ]
    return [TraceSection(raised.type, raised.message, lines_above=lines, frames=frames)]
