"""Recognises and parses the tracebacks and warnings of Python.

Python prints the root cause first, each exception below its frames, and the innermost frame last.
"""

import functools

from common.formats.stack_trace_languages.builtin import java
from common.formats.stack_trace_languages.language_interface import Frame, Raised, TraceExample, TraceLanguage
from common.formats.stack_trace_languages.line_joining_rules import (
    BODY,
    HELD_LINES,
    MESSAGE,
    Author,
    BlockState,
    Joining,
    OpenBlock,
)
from common.formats.stack_trace_languages.parsing_helpers import (
    CACHED_FRAMES,
    NAME,
    QUOTED_NAME,
    whole_line,
    without_class,
)
from common.text.lazy_regex import lazy_regex

WARNING_LINES = 12  # limit on the further lines of a warning's message

# Python prints this for caught and uncaught exceptions alike. The library rich draws a box around it.
TRACEBACK = r"(?:  \+ Exception Group |[╭┌]─+ )?Traceback \(most recent call last\)"
SYNTAX_ERROR = r'  File ".*", line \d+(?:\n|$)'  # in the main script, which has no traceback yet
WARNING = r"(?:[A-Z]:\\[^:]++|<[^>]++>|[^\s:]++):\d++: \w*Warning:(?: |$)"

_STACK = r"Stack \(most recent call last\):"
_START = f"{TRACEBACK}|{_STACK}|{SYNTAX_ERROR}"
_TITLE = lazy_regex(r"Exception in (?:thread [^\"]|callback )|Exception ignored |Process [\w:-]+:$")
_CHAINED = lazy_regex("During handling of the above exception|The above exception was the direct cause")
_FRAME_LINE = lazy_regex(r'[ |]++File ".*", line \d+(?:,? in (?P<function>\S+))?')
_EXCEPTION_LINE = lazy_regex(r"(?![A-Z]++:)[^\W\d][\w.<>]*+(?:: |:?\s*$)")
_DETAIL = r"\[SQL: |\[parameters: |\(Background on this error|DETAIL: |HINT: |LINE \d+: "
_GROUP_END = r"    \+-{36}"
_ENTRY_POINTS = ("_run_module_as_main", "_bootstrap", "_bootstrap_inner")  # of `python -m`, processes and threads

_FRAME = lazy_regex(r'>? +File "([^"]*+)", line \d++(?:,? in (\S++))?|│ (\S+\.py):\d++ in (\S++)')
_MARGIN = lazy_regex(r" +\| ")  # in a group of exceptions
_EXPRESSIONS = ("<listcomp>", "<dictcomp>", "<setcomp>", "<genexpr>", "<lambda>")
_CANCELLATIONS = ("CancelledError", "trio.Cancelled")


def may_name_exception(line: str) -> bool:
    """True for a line like the last one of a traceback, such as `shop.Declined: no funds`, but not `INFO: text`."""
    return bool(_EXCEPTION_LINE.match(line))


def _read(lines: list[str]) -> Raised:
    """Parse a Python traceback, which may chain several exceptions, into its root cause and frames.

    The root cause is normally the first exception. Two kinds of first exception are skipped, because they are not the
    fault: the cancellation of a task, and a KeyError that was only a cache miss. The frames are returned with the
    innermost first, and those of exception groups last.
    """
    root = None
    frames: list[Frame] = []
    group_frames: list[Frame] = []
    pending: list[Frame] = []  # those whose exception has not come yet
    is_handling = False  # the next exception was raised while the previous one was handled
    was_cancelled = False  # the previous exception only stopped a task, and the next one says why
    for printed in lines:
        # Inside an exception group, lines have a margin with a `|`. Without it, frames are indented and exceptions are
        # not.
        margin = _MARGIN.match(printed) if "|" in printed else None
        line = printed[margin.end() :] if margin else printed
        if not (line[:1].isalpha() or line.startswith("_")):
            if frame := _frame_in(line):
                # A lambda or a comprehension has no name, so the function around it stands for it.
                is_inline = frame.function in _EXPRESSIONS and pending and pending[-1].path == frame.path
                pending.append(pending[-1] if is_inline else frame)
        elif line.startswith("During handling"):
            is_handling = True
        elif pending or (margin and group_frames and "Traceback (" not in line):
            # This line names the exception that the pending frames belong to.
            name = line.partition(":")[0]
            if name.endswith("ExceptionGroup"):  # its causes follow it
                group_frames[:0] = reversed(pending)
            else:
                # Where a cancelled task was waiting is chance, so its frames go to the end, with those of the groups.
                if was_cancelled:
                    group_frames += frames
                if was_cancelled or (root and is_handling and _is_cache_miss(root, pending)):
                    root, frames = None, []
                is_handling = False
                was_cancelled = name.endswith(_CANCELLATIONS)
                root = root or whole_line(line)._replace(frames=pending)
                frames += reversed(pending)
            pending = []
    return (root or Raised())._replace(frames=[*frames, *reversed(pending), *group_frames])


def _is_cache_miss(handled: Raised, later: list[Frame]) -> bool:
    """True if a function has caught a KeyError, and then called another one that failed. Outer frames come first."""
    return handled.type == "KeyError" and any(catcher in later[:-1] for catcher in handled.frames[:1])


@functools.lru_cache(CACHED_FRAMES)
def _frame_in(line: str) -> Frame | None:
    match = _FRAME.match(line)
    return Frame(match[1] or match[3] or "", match[2] or match[4] or "<module>") if match else None


def _function_of(line: str) -> str:
    frame = _FRAME_LINE.match(line)
    return (frame["function"] or "?") if frame else ""


def _state_after(block: OpenBlock, line: str) -> BlockState | None:
    """Recognise a chained exception that has no traceback, and return the new state of the block of lines, or None.

    A cause that was never raised is printed as a single line, such as `KeyError: 'id'`. Only a neighbouring line such
    as "The above exception was the direct cause" (_CHAINED) shows that it belongs to the trace. None means that this
    rule does not apply to `line`.
    """
    # The single line came first, and `line` is the "above exception" sentence. IN_TITLE expects a traceback next.
    if not block.has_stack and _CHAINED.match(line):
        has_title = block.state is MESSAGE and _TITLE.match(block.first_line)
        if has_title or may_name_exception(block.first_line):
            return IN_TITLE

    # The sentence came first, and `line` is an exception without frames. IN_ERROR is the state after an exception.
    if block.state is IN_TITLE and _CHAINED.match(block.last_line) and may_name_exception(line):
        return IN_ERROR
    return None


def _author(block: OpenBlock) -> Author | None:
    """Tell from its outermost function whether a traceback is a crash or is from the main script; None if neither."""
    if block.top_function in _ENTRY_POINTS:
        return Author.CRASH
    if block.top_function == "<module>" or block.first_line.startswith(("╭", "┌")):
        return Author.TOP_LEVEL
    return None


IN_TITLE = BlockState("a line that a traceback follows", holds=1)
IN_FRAMES = BlockState("a frame of Python", is_frame=True, is_indented=True, function_of=_function_of)
IN_ERROR = BlockState("the exception below its frames", holds=HELD_LINES, is_open_ended=True, takes_reasons=True)
_IN_WARNING = BlockState("the message of a warning, which its source line follows", holds=WARNING_LINES)

LANGUAGE = TraceLanguage(
    marks=(' File "', "│ "),
    read=_read,
    extensions=(".py",),
    library_paths=r"(?:^|/)(?:site-packages|dist-packages|lib(?:64)?/python[\d.]*|Python\d+/Lib)/|^[^/].*\.(?:pyx|pxi)$",
    core_paths=(
        r"/(?:python[\d.]*|Lib)/"
        r"(?:calendar|collections|dataclasses|enum|fractions|functools|random|statistics|string|uuid|zoneinfo)(?:\.py$|/)"
    ),
    generated_functions=r"[a-z_]\w*\.[a-z_]\w*\.\w",  # Only Cython puts a package and a module before a function.
    generated_paths=r"^memory:0x|/tmp\w{8}\.py$|/ipykernel_\d+/",
    stable_frame=lambda frame: Frame(frame.path, without_class(frame.function)),
    common_files=r"__init__\.",
    names=(
        rf"(?:\b(?i:keyword argument|positional arguments?:|module named|import name|resolve keyword)|^name)"
        rf" {QUOTED_NAME}|^{NAME}\(\) (?:missing|takes|got) "
    ),
    before_key=r"KeyError(?:: |\()",
    quotes_others=True,
    joining=Joining(
        crash="Exception ignored ",
        frame=r"(?:Current t|T)hread 0x[\da-f]+ .*most recent call first",  # of faulthandler
        remark="Extension modules: ",
        title=f"{TRACEBACK}|{_STACK}|{_TITLE.pattern}",
        openings={_START: IN_FRAMES, _TITLE.pattern: IN_TITLE},
        # A pause or the end of a request may have cut off the start of a trace.
        fallback_openings={WARNING: _IN_WARNING, _CHAINED.pattern: IN_TITLE, _FRAME_LINE.pattern: IN_FRAMES},
        opening_suffixes={"Traceback (most recent call last):": IN_FRAMES},
        transitions={
            IN_TITLE: {f"{TRACEBACK}|{_STACK}": IN_FRAMES, java.ERROR.pattern: MESSAGE},
            IN_FRAMES: {_GROUP_END: IN_ERROR, "[│╰└]": IN_FRAMES, r"[^\W\d][\w.<>]*(?::|\s*$)": IN_ERROR},
            IN_ERROR: {_CHAINED.pattern: IN_TITLE, _STACK: BODY, _DETAIL: IN_ERROR},
            _IN_WARNING: {rf"(?!{_START})  \S": BODY},
        },
        state_after=_state_after,
        author=_author,
    ),
    fatal="Fatal Python error",
    uncaught=f"Exception in thread |{SYNTAX_ERROR}",
    warning=WARNING,
    warning_detail=r"\w*Warning: Enable tracemalloc |Object allocated at ",
    examples=[
        TraceExample(
            "Traceback (most recent call last):\n"
            '  File "/usr/lib/python3.11/asyncio/tasks.py", line 490, in wait_for\n'
            "    return fut.result()\n"
            "asyncio.exceptions.CancelledError\n\n"
            "The above exception was the direct cause of the following exception:\n\n"
            "Traceback (most recent call last):\n"
            '  File "/app/prices.py", line 10, in fetch\n'
            "    await asyncio.wait_for(asyncio.sleep(5), 0.01)\n"
            '  File "/usr/lib/python3.11/asyncio/tasks.py", line 492, in wait_for\n'
            "    raise exceptions.TimeoutError() from exc\n"
            "TimeoutError",
            kind="TimeoutError at prices.py:fetch",
        ),
        TraceExample(
            "Traceback (most recent call last):\n"
            '  File "/app/cart.py", line 2, in total\n'
            '    return sum(row["vat"] for row in rows)\n'
            '  File "/app/cart.py", line 2, in <genexpr>\n'
            '    return sum(row["vat"] for row in rows)\n'
            "KeyError: 'vat'",
            kind="KeyError at cart.py:total: vat",
        ),
    ],
)
