"""Finds the lines that a program has certainly printed together: a stack trace, or a text with its indented rest.

Such lines are a *block*. Nothing marks its end, so a line continues it only if there is a transition for that line.
The message of an exception may have any further lines, so some states *hold* unknown lines until a later one decides.

All patterns are matched against the start of a line without its colours. `traces` makes records of blocks.
"""

import enum
import re
from typing import NamedTuple

from common.formats import crashes, notices
from common.formats.plain import SQL
from common.regex import lazy_regex

HELD_LINES = 50  # limit on the lines of an exception's message
WARNING_LINES = 12  # limit on the further lines of a warning's message


class BlockState(enum.Enum):
    """What the last line of a block is."""

    TEXT = enum.auto()  # which indented lines do not continue
    BODY = enum.auto()  # a text that they do continue, such as a printed object
    MESSAGE = enum.auto()  # of an exception whose frames follow
    FRAME = enum.auto()  # of Java, Node.js, .NET, Ruby and most others
    GO_FRAME = enum.auto()
    PHP_FRAME = enum.auto()
    NODE_SOURCE = enum.auto()  # the place of a crash, which its source line follows
    ABOVE_MESSAGE = enum.auto()  # the mark below that line, or the place of a panic of Rust
    PYTHON_TITLE = enum.auto()  # a line that a traceback follows
    PYTHON_FRAME = enum.auto()
    PYTHON_ERROR = enum.auto()
    PYTHON_WARNING = enum.auto()  # its message, which its source line follows
    END = enum.auto()


class Author(enum.Enum):
    """Who may have printed a block."""

    ANYBODY = enum.auto()  # it is a text without a stack trace
    LOGGER = enum.auto()  # it is a stack trace as loggers print it below a line of any level
    PRINT = enum.auto()  # it is a stack trace that programs rather print by itself, as with `console.error`
    TOP_LEVEL = enum.auto()  # Python's main script has either crashed, or caught the exception outside any function
    CRASH = enum.auto()  # the runtime or the shell


_TRACEBACK = lazy_regex(rf"{crashes.TRACEBACK}|Stack \(most recent call last\):")
_PYTHON_START = lazy_regex(f"{_TRACEBACK.pattern}|{crashes.PYTHON_SYNTAX_ERROR}")
_PYTHON_TITLE = lazy_regex(r"Exception in (?:thread [^\"]|callback )|Exception ignored |Process [\w:-]+:$")
_PYTHON_FRAME = lazy_regex(r'[ |]++File ".*", line \d+(?:,? in (?P<function>\S+))?')
_PYTHON_STACK = lazy_regex(r"Stack \(most recent call last\):")
_CHAINED = lazy_regex("During handling of the above exception|The above exception was the direct cause")
_RAISED = lazy_regex(r"[^\W\d][\w.<>]*(?::|\s*$)")
_EXCEPTION_LINE = lazy_regex(r"(?![A-Z]++:)[^\W\d][\w.<>]*+(?:: |:?\s*$)")  # unlike _RAISED, it is no `INFO: text`
_SOURCE_LINE = lazy_regex(rf"(?!{_PYTHON_START.pattern})  \S")
_PYTHON_DETAIL = lazy_regex(r"\[SQL: |\[parameters: |\(Background on this error|DETAIL: |HINT: |LINE \d+: ")
_GROUP_END = lazy_regex(r"    \+-{36}")
_BOX = lazy_regex("[│╰└]")
_ENTRY_POINTS = ("_run_module_as_main", "_bootstrap", "_bootstrap_inner")  # of `python -m`, processes and threads

_JAVA_ERROR = lazy_regex(r"(?>(?:[\w$]++\.)+)[\w$]*(?:Exception|Error|Throwable|Failure)[\w$]*(?::|\s*$)")
_ERROR_NAME = r"(?:Error|Exception)(?: \[\w++\])?: "
_INDENTED_ERROR = lazy_regex(rf" (?:\u2a2f)? \w*{_ERROR_NAME}")  # by Koa, or after the cross of Next.js
_ERROR = lazy_regex(rf"{_JAVA_ERROR.pattern}|\w*{_ERROR_NAME}|{_INDENTED_ERROR.pattern}")
_HAS_ERROR = lazy_regex(_ERROR_NAME)
_FRAME = lazy_regex(
    r"\s+at (?:\S+\(|.*(?:\)|:\d+|:line \d+)(?: \{|,)?\s*$)|at [\w$./<>]+\("
    r"|\s*\.\.\. \d+ (?:more|common frames)|\s+from \S+:\d+:in "
    r"|stack (?:traceback|backtrace):$| ?\d\d?: 0x[\da-f]{5}|(?:Current t|T)hread 0x[\da-f]+ .*most recent call first"
)
_CAUSE = lazy_regex(r"\s*(?:[Cc]aused by|Suppressed|Wrapped by):| ---> |\S+:\d+:in .*\([A-Z][\w:]*\)$")
_BETWEEN_FRAMES = lazy_regex(r"Emitted '\w+' event |--- End of |Extension modules: ")
_GO_FRAME = lazy_regex(r"\t.*\.(?:go|s):\d+(?: |$)|goroutine \d+ .*\]:$|runtime stack:$")
_GO_CALL = lazy_regex(r"[\w/-]++\.\S+\(.*\)$")
_RUST_PLACE = lazy_regex(r"thread '.*' .*panicked at \S+:$")
_PHP_FRAME = lazy_regex(r"#\d+ (?:\S.*\(\d+\): |\{main\}|\[internal function\])")
_NODE_PLACE = lazy_regex(rf"{crashes.NODE_PLACE}|(?:/\S*|undefined|<anonymous_script>):\d+$")
_CARET = lazy_regex(r"\s*\^+\s*$")
_LAST_LINE = lazy_regex(r"Node\.js v\d[\d.]*$|exit status \d+$|note: .*RUST_BACKTRACE")
_KILLED = lazy_regex(crashes.KILLED)
_CRASH = lazy_regex(
    rf"{crashes.FATAL_CRASH}|{crashes.UNCAUGHT_ERROR}|{_NODE_PLACE.pattern}|Exception ignored "
    r"|panic: |(?:PHP )?(?i:fatal error): "
)
_STARTS_TRACE = lazy_regex(f"{_TRACEBACK.pattern}|{_PYTHON_TITLE.pattern}|{_ERROR.pattern}|{_CRASH.pattern}")
_LOGGED = lazy_regex(r"\[?\d+[-/.:]\d|.{0,40}\b(?:DEBUG|INFO|WARN|WARNING)\b")

_CLOSING = lazy_regex(r"\"?[\]})]|</")
_OPENING = lazy_regex(r"[\[{(]\s*$|\[?\{'")
_SQL_CLAUSE = lazy_regex(r"(?:FROM|WHERE|SET|VALUES|(?:[A-Z]++ )*?JOIN|(?:GROUP|ORDER) BY|HAVING|LIMIT|AND|OR)\b")
_CONTINUES_TEXT = lazy_regex(f"{_SQL_CLAUSE.pattern}|{notices.WARNING_DETAIL.pattern}")
_ANY = lazy_regex("")


class _Transitions(NamedTuple):
    """What may follow in one state.

    Attributes:
        states: the patterns of the lines that continue the block, each with the next state.
        holds: the number of unknown lines that may precede such a line.
    """

    states: dict[re.Pattern[str], BlockState]
    holds: int = 0


_FRAMES = {_FRAME: BlockState.FRAME, _GO_FRAME: BlockState.GO_FRAME, _PHP_FRAME: BlockState.PHP_FRAME}
_NEXT = {
    BlockState.TEXT: _Transitions(_FRAMES),
    BlockState.BODY: _Transitions(_FRAMES),
    BlockState.MESSAGE: _Transitions({**_FRAMES, _CAUSE: BlockState.MESSAGE, _LAST_LINE: BlockState.END}, HELD_LINES),
    BlockState.FRAME: _Transitions(
        {_CAUSE: BlockState.MESSAGE, **_FRAMES, _BETWEEN_FRAMES: BlockState.FRAME, _LAST_LINE: BlockState.END}
    ),
    # The name of a function stands above each frame, and a remark on omitted frames may stand above that.
    BlockState.GO_FRAME: _Transitions(
        {_GO_FRAME: BlockState.GO_FRAME, _GO_CALL: BlockState.GO_FRAME, _LAST_LINE: BlockState.END}, 2
    ),
    # The message of the previous exception and a title stand above its frames.
    BlockState.PHP_FRAME: _Transitions({_PHP_FRAME: BlockState.PHP_FRAME}, 2),
    BlockState.NODE_SOURCE: _Transitions(
        {_CARET: BlockState.ABOVE_MESSAGE, _ERROR: BlockState.MESSAGE, _FRAME: BlockState.FRAME}, 2
    ),
    BlockState.ABOVE_MESSAGE: _Transitions({_ANY: BlockState.MESSAGE}),
    BlockState.PYTHON_TITLE: _Transitions({_TRACEBACK: BlockState.PYTHON_FRAME, _JAVA_ERROR: BlockState.MESSAGE}, 1),
    BlockState.PYTHON_FRAME: _Transitions(
        {_GROUP_END: BlockState.PYTHON_ERROR, _BOX: BlockState.PYTHON_FRAME, _RAISED: BlockState.PYTHON_ERROR}
    ),
    BlockState.PYTHON_ERROR: _Transitions(
        {_CHAINED: BlockState.PYTHON_TITLE, _PYTHON_STACK: BlockState.BODY, _PYTHON_DETAIL: BlockState.PYTHON_ERROR},
        HELD_LINES,
    ),
    BlockState.PYTHON_WARNING: _Transitions({_SOURCE_LINE: BlockState.BODY}, WARNING_LINES),
    BlockState.END: _Transitions({}),
}
_FIRST_STATES = {
    _PYTHON_START: BlockState.PYTHON_FRAME,
    _PYTHON_TITLE: BlockState.PYTHON_TITLE,
    _NODE_PLACE: BlockState.NODE_SOURCE,
    _RUST_PLACE: BlockState.ABOVE_MESSAGE,
    _KILLED: BlockState.END,
    _CRASH: BlockState.MESSAGE,
    _ERROR: BlockState.MESSAGE,
    notices.PYTHON_WARNING: BlockState.PYTHON_WARNING,
    notices.REQUEST_WITH_TRACE: BlockState.BODY,
    # The start of these traces is missing, because a pause or the end of a request has cut it off.
    _CHAINED: BlockState.PYTHON_TITLE,
    _PYTHON_FRAME: BlockState.PYTHON_FRAME,
    **_FRAMES,
}
_MAY_BE_TRACE = lazy_regex("|".join(pattern.pattern for pattern in _FIRST_STATES))
_IN_STACK = (BlockState.FRAME, BlockState.GO_FRAME, BlockState.PHP_FRAME, BlockState.PYTHON_FRAME)


class Block:
    """Consecutive lines, by their indexes. It starts with one, and is offered the following ones that are not blank.

    Args:
        index, line: its first line.
        takes_indented: indented lines continue that line, even if it does not look unfinished.

    Attributes:
        start, stop: the range of its lines, without the held ones.
        held: the number of lines after these that may yet turn out to belong to it.
        has_stack: it has frames.
    """

    def __init__(self, index: int, line: str, *, takes_indented: bool) -> None:
        self.first_line = line
        self.start = index
        self.stop = index + 1
        self.held = 0
        self.state = _first_state(line, takes_indented=takes_indented)
        self.has_stack = self.state in _IN_STACK
        self._has_ended = False
        self._last_line = line
        self._is_logged_form = False  # its frames are those of a language whose loggers print them at any level
        self._top_function = ""  # of the first frame in its last traceback of Python

    @property
    def takes_indented(self) -> bool:
        """True if an indented line is a part of it, even one that shows a time or looks like a record."""
        return self.state not in (BlockState.TEXT, BlockState.END) and not self.held

    @property
    def author(self) -> Author:
        if self._top_function in _ENTRY_POINTS or _CRASH.match(self.first_line):
            return Author.CRASH
        if not self.has_stack:
            return Author.ANYBODY
        if self._top_function == "<module>" or self.first_line.startswith(("╭", "┌")):
            return Author.TOP_LEVEL
        return Author.LOGGER if self._is_logged_form or _JAVA_ERROR.match(self.first_line) else Author.PRINT

    @property
    def has_own_text(self) -> bool:
        """True if the program has put words before the error, as `console.error("payment failed", error)` does."""
        line = self.first_line
        return bool(_HAS_ERROR.search(line)) and not starts_trace(line) and not _CAUSE.match(line)

    def offer(self, index: int, line: str) -> bool:
        """Take or hold the next line. False means that the block has ended, without the lines that it held."""
        if self._has_ended:
            return False
        state = self._state_after(line)
        if state is None:
            may_be_message = self.held < _NEXT[self.state].holds and not self._rules_out(line)
            if may_be_message:
                self.held += 1
            return may_be_message

        if state is BlockState.PYTHON_FRAME:
            # Causes come first, so only the last traceback reaches the top.
            if self.state is not BlockState.PYTHON_FRAME:
                self._top_function = ""
            elif not self._top_function and (frame := _PYTHON_FRAME.match(line)):
                self._top_function = frame["function"] or "?"
        if state in _IN_STACK:
            self.has_stack = True
            self._is_logged_form |= state is not BlockState.FRAME or line.startswith("\tat ")
        self.state = state
        self.stop = index + 1
        self.held = 0
        self._last_line = line
        return True

    def keep(self, index: int) -> None:
        """Take or hold a line that tells nothing about the block."""
        if not self.held:
            self.stop = index + 1

    def end(self) -> None:
        """Give up the held lines, and take no others."""
        self.held = 0
        self._has_ended = True

    def _state_after(self, line: str) -> BlockState | None:
        """The next state; None unless the line certainly continues the block."""
        if state := self._state_by_pattern(line):
            return state
        if self.state is BlockState.END:
            return None
        if line[0].isspace():
            return self.state if self._takes_as_indented(line) else None
        if self.held or self.state is BlockState.PYTHON_FRAME:
            return None
        if _CLOSING.match(line) and self.state is not BlockState.TEXT:
            return self.state
        return BlockState.BODY if not self.has_stack and self._continues_text(line) else None

    def _state_by_pattern(self, line: str) -> BlockState | None:
        """The state of `_NEXT`, or that of a transition which also depends on an earlier line."""
        # Python prints a cause that was never raised without a traceback, so only its chain shows what it is.
        if _CHAINED.match(line) and self._may_be_cause():
            return BlockState.PYTHON_TITLE
        if self.state is BlockState.PYTHON_TITLE and _CHAINED.match(self._last_line) and may_name_exception(line):
            return BlockState.PYTHON_ERROR
        if notices.WARNING_DETAIL.match(line) and notices.WARNING.match(self.first_line):
            return BlockState.BODY
        for pattern, state in _NEXT[self.state].states.items():
            if pattern.match(line):
                return state
        return None

    def _may_be_cause(self) -> bool:
        """True if the block is only the type and the message of an exception, perhaps below the name of a thread."""
        has_title = self.state is BlockState.MESSAGE and _PYTHON_TITLE.match(self.first_line)
        return not self.has_stack and (bool(has_title) or may_name_exception(self.first_line))

    def _takes_as_indented(self, line: str) -> bool:
        if self.state is BlockState.PYTHON_FRAME:
            return True
        if _PYTHON_START.match(line):
            return False
        if _INDENTED_ERROR.match(line) and not is_unfinished(self._last_line):
            is_single_line = self.state is BlockState.BODY and self.stop == self.start + 1
            if is_single_line or (self.has_stack and _INDENTED_ERROR.match(self.first_line)):
                return False
        # Validators print the name of each wrong value, and the reason below it.
        is_reason = self.state is BlockState.PYTHON_ERROR and self.held == 1 and line.startswith(("  ", "\t"))
        return is_reason or self.takes_indented

    def _continues_text(self, line: str) -> bool:
        """True for an object below its title, and for the next clause of an SQL statement."""
        if self.state not in (BlockState.TEXT, BlockState.BODY):
            return False
        if _OPENING.match(line):
            return self._last_line.rstrip().endswith((":", "Array", "Object"))  # the last two are of PHP's print_r
        return bool(_SQL_CLAUSE.match(line) and SQL.search(self.first_line))

    def _rules_out(self, line: str) -> bool:
        """True for a line that is no part of a message, because it starts another error or has been logged."""
        if self.state is BlockState.NODE_SOURCE:  # source code may have any words
            return starts_trace(line)
        if self.state is BlockState.PHP_FRAME:
            return not line.startswith(("[previous exception]", "[stacktrace]", "Next ", "Stack trace:"))
        return starts_trace(line) or bool(_LOGGED.match(line) or _HAS_ERROR.search(line))


def starts_trace(line: str) -> bool:
    """True for the first line of a stack trace, or of the report of a crash."""
    return bool(_STARTS_TRACE.match(line))


def may_name_exception(line: str) -> bool:
    """True for a line like the last one of Python's traceback, such as `shop.Declined: no funds`."""
    return bool(_EXCEPTION_LINE.match(line))


def has_detached_frames(lines: list[str]) -> bool:
    """True if the lines below a log line have a stack trace, which does not simply continue an error in that line."""
    if not lines or _FRAME.match(lines[0]):
        return False
    return any(pattern.match(line) for line in lines for pattern in (*_FRAMES, _PYTHON_FRAME))


def may_join(line: str) -> bool:
    """False for a line that neither starts a trace nor continues a plain text."""
    return not line[:1].isalnum() or bool(_MAY_BE_TRACE.match(line) or _CONTINUES_TEXT.match(line))


def is_unfinished(line: str) -> bool:
    """True for a line that ends within an object or a list, or before a value."""
    is_wrapped_string = line.startswith(("{'", "[{'")) and line.endswith(("'", '"'))  # by Python's pprint
    return is_wrapped_string or line.rstrip().endswith(("{", "[", "(", ",", ":", ">", "="))


def _first_state(line: str, *, takes_indented: bool) -> BlockState:
    if _MAY_BE_TRACE.match(line):
        return next(state for pattern, state in _FIRST_STATES.items() if pattern.match(line))
    if line.rstrip().endswith("Traceback (most recent call last):"):
        return BlockState.PYTHON_FRAME
    if _HAS_ERROR.search(line):
        return BlockState.MESSAGE
    return BlockState.BODY if takes_indented or is_unfinished(line) else BlockState.TEXT
