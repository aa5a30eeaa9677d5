"""Divides a printed stack trace into its exceptions and their frames, with one function for each language.

Each function takes the lines of a trace, which may begin with a logger's own text. It returns the sections with the
root cause first, and in each of them the innermost frame first. Patterns see only the start of a long line.
"""

import itertools
import re
from collections.abc import Callable

from msgspec.structs import replace

from common.formats.exceptions.from_text import LINE_CHARACTERS
from common.formats.stack_trace_languages.builtin.python import may_name_exception
from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import Raised
from common.formats.stack_trace_languages.parsing_helpers import PANIC, whole_line
from common.text.lazy_regex import lazy_regex
from facade.analysis.error_page.schema import StackFrame
from facade.analysis.error_page.stack_traces.exception_sections import (
    LINE_NUMBER,
    TraceSection,
    frame_in,
    frame_of,
    remark,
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


def _python(lines: list[str]) -> list[TraceSection]:
    """Divide a Python traceback into one section for each exception, with the root cause first.

    Python prints each exception below its frames, and joins a chain by sentences such as "During handling of the above
    exception". The members of an ExceptionGroup are printed behind a margin of `|`, with ruled lines between them.
    """
    sections = [TraceSection()]
    depths = [0]  # for each section, the width of the margin, which shows how deeply it is nested in groups
    is_named = False  # the last section's exception has been read, so further lines continue its message
    follows_chain = False  # the last section began with one of the sentences in _PYTHON_CHAIN
    for number, printed in enumerate(lines):
        # With `stack_info=True`, the logger appends its own callers. They are not part of the exception, and stay text.
        if is_named and printed == _PYTHON_LOGGER_STACK:
            sections[-1].tail += lines[number:]
            break
        margin = _PYTHON_MARGIN.match(printed)
        line = printed[margin.end() :] if margin else printed
        frame = frame_in(line, _PYTHON_FRAMES, "python")
        is_chain = line.startswith(_PYTHON_CHAIN)
        is_member = bool(_PYTHON_MEMBER.match(printed))
        if is_chain and not is_named:  # A cause that was never raised has no traceback.
            is_named = _name_by_last_line(sections[-1])

        # The last exception is complete, and this line begins another one.
        if is_named and (frame or is_chain or is_member or _PYTHON_TITLE.match(line)):
            sections.append(TraceSection())
            depths.append(0)
            is_named = False
            follows_chain = is_chain or is_member

        section = sections[-1]
        if margin:
            depths[-1] = len(margin[1])
        if frame:
            section.add_frame(replace(frame, text=printed))
        elif is_named:
            section.message += f"\n{line}"
            section.add_line(printed)
        elif section.frames and not section.tail and line.startswith((" ", "\t", "│", "╰", "└")):
            # An indented line below a frame is its source code. The library rich draws a box around that.
            section.continue_frame(printed)
        else:
            section.add_line(printed)
            # A line such as `KeyError: 7` below the frames names the exception.
            if (section.frames or follows_chain) and not is_chain and may_name_exception(line[:LINE_CHARACTERS]):
                section.type, _, message = line.rstrip().partition(":")
                section.message = message.removeprefix(" ")
                is_named = True

    return _in_python_order(sections, depths)


def _name_by_last_line(section: TraceSection) -> bool:
    """Set a section's type and message from its last line that looks like `KeyError: 7`. Return whether it has one."""
    line = next((line for line in reversed(section.head) if may_name_exception(line[:LINE_CHARACTERS])), None)
    if line:
        section.name(whole_line(line[:LINE_CHARACTERS]))
    return bool(line)


def _in_python_order(sections: list[TraceSection], depths: list[int]) -> list[TraceSection]:
    """Reorder the exceptions of a Python traceback, so that causes come first, and so do the innermost frames.

    Python prints an ExceptionGroup above its members, which are its causes. `depths` has the indentation of each
    section, which is 0 outside any group. A group G with the members A and B is printed as G, A, B, and is returned as
    A, B, G.
    """
    # A last section without an exception is only text, such as the line of dashes that closes a group.
    if len(sections) > 1 and not (sections[-1].type or sections[-1].frames):
        closing = sections.pop()
        sections[-1].tail += closing.head

    # An indented section may be a group, and must then follow its members. So it waits on the stack `open_groups`, with
    # its depth, until a section comes that is not deeper.
    ordered: list[TraceSection] = []
    open_groups: list[tuple[int, TraceSection]] = []
    for section, depth in zip(sections, depths, strict=False):
        section.frames.reverse()
        section.message = section.message.rstrip()
        while open_groups and open_groups[-1][0] >= depth:
            ordered.append(open_groups.pop()[1])
        if depth:
            open_groups.append((depth, section))
        else:
            ordered.append(section)
    return ordered + [section for _, section in reversed(open_groups)]


_JAVA_FRAME = lazy_regex(
    rf"\s*+at (?:[^\s(]*/(?!0x|\d))?(?P<function>[^\s(]++)"
    rf"\((?:(?P<path>[\w$-]++\.[\w.]++)|[^():]*+)(?::{LINE_NUMBER}|:-\d++)?\)"
)
_JAVA_OMITTED = lazy_regex(r"\s*+\.\.\. \d++ (?:more|common frames)")
_JAVA_CAUSE = lazy_regex(r"\s*+(?:[Cc]aused|(?P<is_effect>Wrapped)) by: ")
_JAVA_SUPPRESSED = lazy_regex(r"(\s++)Suppressed: ")


def _java(lines: list[str]) -> list[TraceSection]:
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
        if frame := frame_in(line, [_JAVA_FRAME], "java"):
            section.add_frame(frame)
        elif _JAVA_OMITTED.match(line):
            section.add_frame(remark(line))
        elif cause := _JAVA_CAUSE.match(line):
            sections.append(TraceSection(head=[line]))
            is_root_first |= bool(cause["is_effect"])
        else:
            section.add_line(line)
    _name_causes(sections, "java", _JAVA_CAUSE)
    return sections if is_root_first else sections[::-1]


def _name_causes(sections: list[TraceSection], language: str, before_cause: re.Pattern[str]) -> None:
    """Set the type and the message of each section, in a trace whose causes begin with a prefix such as "Caused by: ".

    `before_cause` matches that prefix. A section's `head` is its lines above the frames. The first section is parsed by
    the rules of `language`, because a logger's own text may precede its exception.

    If the text begins with a cause, the first section is empty, and is removed from `sections`.
    """
    first, *causes = sections
    if first.frames:
        first.name(first.read_as(language))
    else:  # The parser recognises an exception only above a frame, so lend it the frames of a cause.
        frames = next((section.frames for section in causes if section.frames), [])
        first.name(TraceSection(head=first.head, frames=frames).read_as(language))
    for section in causes:
        section.name(whole_line(before_cause.sub("", section.head[0][:LINE_CHARACTERS], count=1)))
    if not (first.frames or any(map(str.strip, first.head))):  # The text began with a cause.
        del sections[0]


_DOTNET_FRAME = lazy_regex(rf"\s*+at (?P<function>[^\s(][^(]*+)\([^()]*+\)(?:\S*+ in (?P<path>.*):line {LINE_NUMBER})?")
_DOTNET_CAUSE = lazy_regex(r"\s*+---> ")
_DOTNET_BEFORE_CAUSE = lazy_regex(r"(?<=\S)(?= ---> )")  # .NET Framework prints all messages on one line.


def _dotnet(lines: list[str]) -> list[TraceSection]:
    """Divide a .NET stack trace into one section for each exception, with the root cause first.

    .NET prints all messages first, with the root cause last, and then the frames, with those of that cause first.

    The further members of an AggregateException follow all of that. They stay with it as text.
    """
    sections = [TraceSection()]
    section_index = None  # the section whose frames are being printed; None until the first frame
    for number, line in enumerate(lines):
        frame = frame_in(line, [_DOTNET_FRAME], "dotnet")
        ends_inner = "--- End of inner exception" in line

        # Before the first frame come the messages. Each ` ---> ` begins a cause, even in the middle of a line.
        if section_index is None and not (frame or ends_inner):
            for piece in _DOTNET_BEFORE_CAUSE.split(line):
                if _DOTNET_CAUSE.match(piece):
                    sections.append(TraceSection())
                sections[-1].add_line(piece)
            continue
        if section_index is None:
            section_index = len(sections) - 1
        if frame:
            sections[section_index].add_frame(frame)
        elif _DOTNET_CAUSE.match(line) and section_index == 0:
            # A ` ---> ` below the outermost frames begins the further members of an AggregateException.
            sections[0].tail += lines[number:]
            break
        else:
            sections[section_index].tail.append(line)
            # The frames that follow belong to the next outer exception.
            if ends_inner:
                section_index = max(section_index - 1, 0)
    _name_causes(sections, "dotnet", _DOTNET_CAUSE)
    return sections[::-1]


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


def _node(lines: list[str]) -> list[TraceSection]:
    """Divide a Node.js stack trace into one section for each exception, with the root cause first.

    Node.js prints each error above its frames, and its cause among the properties below them.
    """
    frames = [frame_in(line, _NODE_FRAMES, "node") for line in lines]
    sections = [TraceSection()]
    for line, frame, frame_below in zip(lines, frames, [*frames[1:], None], strict=True):
        section = sections[-1]
        if frame:
            section.add_frame(frame)
        elif section.frames and _NODE_OMITTED.match(line):
            section.add_frame(remark(line))
        # A cause begins at a line such as `[cause]: Error: ...`. After the first frames, so does an indented error that
        # has a frame directly below it.
        elif _NODE_CAUSE.match(line) or (section.frames and frame_below and _NODE_NESTED.match(line)):
            sections.append(TraceSection(head=[line]))
        else:
            section.add_line(line)
    _name_causes(sections, "node", _NODE_BEFORE_CAUSE)
    return sections[::-1]


_GO_PLACE = lazy_regex(rf"\s++(?P<path>\S.*\.(?:go|s)):{LINE_NUMBER}")
_GO_CALL = lazy_regex(r"\s*+(?:created by )?(.*?)(?:\([^()]*+\)| in goroutine \d++)?$")
_GO_FURTHER_PANIC = "\tpanic: "


def _go(lines: list[str]) -> list[TraceSection]:
    """Divide a Go stack trace into one section for each exception, with the root cause first.

    Go prints the panic, and then two lines for each frame of the goroutine that failed. Other goroutines stay text.

    A panic during a deferred call follows the first one. The package pkg/errors prints each wrapping message with a
    stack of its own, below those of its cause.
    """
    sections = [TraceSection()]
    places = [_GO_PLACE.match(line[:LINE_CHARACTERS]) for line in lines]
    has_function_above = False  # the previous line has already taken this one as its place
    for number, (line, place_below) in enumerate(zip(lines, [*places[1:], None], strict=True)):
        section = sections[-1]
        if has_function_above:
            has_function_above = False
        elif section.frames and line.startswith("goroutine "):
            section.tail += lines[number:]
            break
        elif place_below and (call := _GO_CALL.match(line[:LINE_CHARACTERS].rstrip())):
            # This line is a function, and the next one has its file and line number. A text between it and the previous
            # frame is a wrapping message of pkg/errors, which begins a new exception. A line such as "...additional
            # frames elided..." is not.
            if section.tail and section.tail[-1].strip() and not section.tail[-1].startswith("..."):
                sections.append(TraceSection(message=section.tail[-1], head=[section.tail.pop()]))
            text = f"{line}\n{lines[number + 1]}"
            sections[-1].add_frame(frame_of(place_below["path"], call[1], place_below["line"], text, "go"))
            has_function_above = True
        else:
            section.add_line(line)

    # The panic's message ends at an empty line, or where the runtime's own output begins. An error of pkg/errors has no
    # type, so all lines above its frames are its message.
    root = sections[0]
    root.name(root.read_as("go"), until=rf"^$|^goroutine |^\[signal |^{_GO_FURTHER_PANIC}")
    if not root.type and len(sections) > 1:
        root.message = "\n".join(root.head).strip()
    # The frames above the call of `panic` have only recovered from it. They would hide the place that has failed.
    panics = [index for index, frame in enumerate(root.frames) if frame.function in ("panic", "runtime.gopanic")]
    frames_up_to_panic = panics[-1] + 1 if panics else 0
    for index in range(frames_up_to_panic):
        root.frames[index] = replace(root.frames[index], in_app=False)

    # Each further panic is printed as an indented "panic: " line below the first one, without frames of its own.
    further = [line.removeprefix(_GO_FURTHER_PANIC) for line in root.head if line.startswith(_GO_FURTHER_PANIC)]
    return sections + [TraceSection(PANIC, message) for message in further]


_RUBY_FRAME = lazy_regex(
    rf"(?:.*?\s)??(?P<path>\(eval at [^)]++\)|[^\s:]++|<internal:[^\s>]++>):{LINE_NUMBER}:in [`'](?P<function>[^']*+)'"
    r"(?P<has_error>: )?"
)
_RAILS_ERROR = lazy_regex(r"(?<!\S)[A-Z][\w:]++ \(.*\):$")  # Rails prints this above the frames of each cause too.
_RUBY_OMITTED = lazy_regex(r"\s++\.\.\. \d++ levels")


def _ruby(lines: list[str]) -> list[TraceSection]:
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
            # If the first frame was on the exception's own line, any lines between it and this second frame are the
            # rest of the message. So move them from below the frames (`tail`) to above them (`head`).
            if len(section.frames) == 1 and section.tail and section.head[-1:] == [section.frames[0].text]:
                section.head += section.tail
                section.tail = []
            if has_error:
                section.head.append(line)
            section.add_frame(frame_of(match["path"], match["function"], match["line"], line, "ruby"))
        elif _RUBY_OMITTED.match(line):
            section.add_frame(remark(line))
        else:
            section.add_line(line)
    for section in sections:
        # The message ends at a blank line, or at one that has only a tag in brackets.
        section.name(section.read_as("ruby"), until=r"^\s*$|^\[[^\]]*\]\s*$")
        # A built-in method has no source, so it is printed with the place of its caller, and is not the application's
        # code. A `block in pay` may share its caller's place too, but is the application's.
        for index, (frame, caller) in enumerate(itertools.pairwise(section.frames)):
            if (frame.path, frame.line) == (caller.path, caller.line) and " in " not in (frame.function or ""):
                section.frames[index] = replace(frame, in_app=False)
    return sections[::-1]


_PHP_CALL = lazy_regex(
    rf"#\d++ (?:(?:(?P<path>.*?)\({LINE_NUMBER}\)|\[internal function\]): (?P<function>\{{closure:.*?\}}+(?=\()|[^(]*+)"
    r"|(?P<main>\{main\}))"
)
_PHP_PLACE = lazy_regex(rf"(?<!thrown) (?:in|at) (?P<path>\S+\.ph(?:p|tml))(?::|(?: on)? line ){LINE_NUMBER}")
_PHP_PREVIOUS = "[previous exception]"
_PHP_BEFORE_PREVIOUS = lazy_regex(r"(?<=.)(?=\[previous exception\])")  # Monolog may replace line breaks by spaces.


def _php(lines: list[str]) -> list[TraceSection]:
    """Divide a PHP stack trace into one section for each exception, with the root cause first.

    PHP prints the root cause first, and "Next" before each later exception. Monolog prints the root cause last.

    A line such as `#0 cart.php(5): pay()` says where `pay` was called. So it gives its function to the previous frame,
    which is the place inside `pay`, and starts the frame of the caller.
    """
    sections = [TraceSection()]
    is_root_first = True
    for line in itertools.chain.from_iterable(map(_PHP_BEFORE_PREVIOUS.split, lines)):
        if line.startswith(_PHP_PREVIOUS) or (line.startswith("Next ") and sections[-1].frames):
            sections.append(TraceSection())
            is_root_first = line.startswith("Next ")
        section = sections[-1]
        call = _PHP_CALL.match(line[:LINE_CHARACTERS])
        if not call:
            section.add_line(line)
            continue
        if not section.frames:
            _start_php_frames(section)
        if section.frames:
            inner = section.frames[-1]
            # Monolog's JSON doubles the backslashes of a namespace.
            function = (call["main"] or call["function"]).replace("\\\\", "\\")
            section.frames[-1] = replace(inner, function=function)

        # The last line, `#2 {main}`, has no caller. A call from `[internal function]` has no place, and stays text.
        if call["main"] and section.frames:
            section.continue_frame(line)
        elif call["path"]:
            section.add_frame(frame_of(call["path"], None, call["line"], line, "php"))
        else:
            section.add_frame(remark(line))
    for section in sections:
        # An empty `until` matches every line, so the message is only its first line.
        section.name(section.read_as("php"), until="")
        if not section.frames:
            _start_php_frames(section)
    return sections if is_root_first else sections[::-1]


def _start_php_frames(section: TraceSection) -> None:
    """Add the first frame of a PHP exception, the place at which it was thrown. PHP prints that after the message."""
    for line in reversed(section.head):
        # The place, such as `in /app/cart.php:12`, is the last one in the line. Of a huge line, search only the end.
        end = line[-LINE_CHARACTERS:] if len(line) > 10 * LINE_CHARACTERS else line
        if places := list(_PHP_PLACE.finditer(end)):
            place = places[-1]
            section.add_frame(frame_of(place["path"], None, place["line"], place[0].strip(), "php"))
            return


_RUST_CALL = lazy_regex(r" *+\d++: ++(?:0x[\da-f]++ - )?(?P<function>.*)")
_RUST_PLACE = lazy_regex(rf" ++at (?P<path>.*?):{LINE_NUMBER}")
_RUST_PANIC_PLACE = lazy_regex(rf"panicked at (?:'.*', )?(?P<place>(?P<path>\S+\.rs):{LINE_NUMBER}:\d++)")
_RUST_CAUSE = lazy_regex(r" {4}(?:\d++: )?(?=\S)")
_RUST_TITLE = "stack backtrace:"


def _rust(lines: list[str]) -> list[TraceSection]:
    """Divide a Rust panic or error into one section for each exception, with the root cause first.

    Rust prints a panic with its place, and perhaps a backtrace. The library anyhow lists the causes before that.
    """
    section = TraceSection()
    is_in_backtrace = False
    for line in lines:
        truncated = line[:LINE_CHARACTERS].rstrip()
        if is_in_backtrace and (call := _RUST_CALL.match(truncated)):
            # A line such as `3: shop::pay` begins a frame. The parser that classifies errors drops the functions of the
            # standard library and of well-known crates, so a frame that it keeps is the application's.
            in_app = bool(LANGUAGES["rust"].read([_RUST_TITLE, truncated]).frames)
            section.add_frame(StackFrame(None, call["function"], None, in_app, line))
        elif section.frames and not section.tail and (place := _RUST_PLACE.match(truncated)):
            # A line such as `at src/cart.rs:12` gives the place of the frame above it.
            inner = section.frames.pop()
            frame = frame_of(place["path"], inner.function, place["line"], f"{inner.text}\n{line}", "rust")
            section.frames.append(replace(frame, in_app=frame.in_app and inner.in_app))
        else:
            section.add_line(line)
            is_in_backtrace |= truncated.lower() == _RUST_TITLE
    section.name(section.read_as("rust"), until="^note: |^[Ss]tack backtrace:|^$")

    panics = (_RUST_PANIC_PLACE.search(line[:LINE_CHARACTERS]) for line in section.head)
    # A panic is a single exception. If the backtrace has no path of the application, as in a release build, the place
    # in its line "panicked at src/cart.rs:12:5" becomes the first frame.
    if panic := next(filter(None, panics), None):
        if not any(frame.in_app and frame.path for frame in section.frames):
            section.frames.insert(0, frame_of(panic["path"], None, panic["line"], panic["place"], "rust"))
        return [section]
    if "Caused by:" not in section.head:
        return [section]

    # anyhow prints the outermost message, and then its causes down to the root. `section` already has the root cause
    # and the frames, so add a section for each of the other messages, from the inside out.
    caused_by_index = section.head.index("Caused by:")
    outermost = LANGUAGES["rust"].read([line[:LINE_CHARACTERS] for line in section.head[:caused_by_index]]).message
    causes = [line[cause.end() :] for line in section.head[caused_by_index:] if (cause := _RUST_CAUSE.match(line))]
    messages_without_root = [outermost, *causes][:-1]
    return [section, *(TraceSection(section.type, message) for message in reversed(messages_without_root))]


_ELIXIR_FRAME = lazy_regex(
    rf" {{4,}}+(?:\((?P<application>\w++)[^)]*+\) )?"
    rf"(?:(?P<path>[^\s:]+\.(?:exs?|erl|[hl]?eex)|nofile|iex)(?::{LINE_NUMBER})?: (?P<function>.*)"
    r"|(?P<builtin>:\w++\.[^\s(]++))"
)
_ELIXIR_ERROR = lazy_regex(r"(?<!\S)\*\* \(")


def _elixir(lines: list[str]) -> list[TraceSection]:
    """Divide an Elixir stack trace into one section for each exception, with the root cause first.

    Elixir prints the exception above its frames. An exit is followed by its reason, which is its cause.

    The details of a process that has ended, including the frames of its client, stay text.
    """
    sections = [TraceSection()]
    has_error = False
    for number, line in enumerate(lines):
        section = sections[-1]
        if section.frames and line.startswith("Last message"):
            section.tail += lines[number:]
            break
        match = _ELIXIR_FRAME.match(line[:LINE_CHARACTERS].rstrip())
        if match and match["builtin"]:
            section.add_frame(StackFrame(None, match["builtin"], None, in_app=False, text=line))
        elif match:
            # In `(ecto 3.1) lib/repo.ex:12`, only the application's name shows that the frame is a library's. So
            # include it for that decision, but show the path alone.
            full_path = "/".join(filter(None, (match["application"], match["path"])))
            frame = frame_of(full_path, match["function"], match["line"], line, "elixir")
            section.add_frame(replace(frame, path=match["path"]))
        elif not section.frames and _ELIXIR_ERROR.search(line[:LINE_CHARACTERS]):
            # A line such as `** (exit) ...` names an exception. A second one before any frame is the reason for the
            # first.
            if has_error:
                sections.append(TraceSection())
            sections[-1].add_line(line)
            has_error = True
        else:
            section.add_line(line)
    for section in sections:
        section.name(section.read_as("elixir"))
    return sections[::-1]


# By the names in `common.formats.stack_trace_languages.catalog`
LAYOUTS: dict[str, Callable[[list[str]], list[TraceSection]]] = {
    "dotnet": _dotnet,
    "elixir": _elixir,
    "go": _go,
    "java": _java,
    "node": _node,
    "php": _php,
    "python": _python,
    "ruby": _ruby,
    "rust": _rust,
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
        sections[-1].tail += lines[MOST_LINES:]
        return sections
    frames = [frame_of(path, function, None, f"{path} {function}", raised.language) for path, function in raised.frames]
    return [TraceSection(raised.type, raised.message, lines, frames)]
