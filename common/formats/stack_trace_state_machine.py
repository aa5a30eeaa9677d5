"""A state machine that finds the lines which a program printed together, such as the lines of one stack trace.

Such a run of lines is a *block*. It may also be a text with an indented continuation. Nothing announces the end of a
block, so a line continues it only if the current state has a transition for that line.

The message of an exception may contain arbitrary lines. So some states *hold* an unknown line: it joins the block only
if a later line, such as a frame, continues the block.

The patterns and most states come from the files in `stack_trace_languages`. The module `line_joiner` turns blocks into
log records.
"""

import re
from collections.abc import Iterable, Sequence

from common.formats import crash_patterns as crashes
from common.formats import runtime_warning_patterns as notices
from common.formats.key_value_pairs import SQL
from common.formats.stack_trace_languages.builtin.python import may_name_exception
from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import any_of
from common.formats.stack_trace_languages.line_joining_rules import (
    ABOVE_MESSAGE,
    ANY_ERROR,
    ANY_FRAME,
    ANY_LAST_LINE,
    BODY,
    END,
    ERROR_NAME,
    FRAME,
    HELD_LINES,
    MESSAGE,
    TEXT,
    Author,
    BlockState,
    Joining,
)
from common.text.lazy_regex import lazy_regex

__all__ = [
    "GRAMMAR",
    "HELD_LINES",
    "Author",
    "Block",
    "BlockState",
    "has_detached_frames",
    "is_unfinished",
    "may_join",
    "may_name_exception",
    "starts_trace",
]

_HAS_ERROR = lazy_regex(ERROR_NAME)
_HAS_TIME_OR_LEVEL = lazy_regex(r"\[?\d+[-/.:]\d|.{0,40}\b(?:DEBUG|INFO|WARN|WARNING)\b")

_CLOSING = lazy_regex(r"\"?[\]})]|</")
_OPENING = lazy_regex(r"[\[{(]\s*$|\[?\{'")
_SQL_CLAUSE = lazy_regex(r"(?:FROM|WHERE|SET|VALUES|(?:[A-Z]++ )*?JOIN|(?:GROUP|ORDER) BY|HAVING|LIMIT|AND|OR)\b")
_CONTINUES_TEXT = lazy_regex(f"{_SQL_CLAUSE.pattern}|{notices.WARNING_DETAIL.pattern}")

# These rules have no single language's file: crashes with a level, Lua's title, the shell's and Django's notices.
_SHARED = Joining(
    crash=f"{crashes.FATAL_CRASH}|{crashes.UNCAUGHT_ERROR}",
    frame="stack traceback:$",
    openings={crashes.KILLED: END},
    fallback_openings={notices.REQUEST_WITH_TRACE.pattern: BODY},
)


class TraceGrammar:
    """The patterns of some languages, combined. A log may mix languages, and a first line seldom tells which it is.

    Attributes:
        transitions: for each state, the lines that continue a block, each with the next state. The first match counts.
    """

    def __init__(self, languages: Sequence[Joining]) -> None:
        # Join the languages' patterns for each type of line. Frames with a state of their own stay separate.
        crash = any_of(language.crash for language in languages)
        error = any_of(language.error for language in languages)
        cause = any_of(language.cause for language in languages)
        remark = any_of(language.remark for language in languages)
        last_line = any_of(language.last_line for language in languages)
        frame = any_of(language.frame for language in languages if language.frame_state is FRAME)
        frames = [(frame, FRAME)]
        frames += [
            (language.frame, language.frame_state) for language in languages if language.frame_state is not FRAME
        ]
        placeholders = {ANY_ERROR: error, ANY_FRAME: frame, ANY_LAST_LINE: last_line}

        def compiled(steps: Iterable[tuple[str, BlockState]]) -> list[tuple[re.Pattern[str], BlockState]]:
            return [(lazy_regex(placeholders.get(pattern, pattern)), state) for pattern, state in steps]

        # The transitions that all languages share come first, and then each language's own.
        self.transitions = {
            TEXT: compiled(frames),
            BODY: compiled(frames),
            ABOVE_MESSAGE: compiled([("", MESSAGE)]),
            MESSAGE: compiled([*frames, (cause, MESSAGE), (last_line, END)]),
            FRAME: compiled([(cause, MESSAGE), *frames, (remark, FRAME), (last_line, END)]),
        }
        for language in languages:
            for state, steps in language.transitions.items():
                self.transitions.setdefault(state, []).extend(compiled(steps.items()))

        # These choose the state of a new block from its first line.
        openings = [step for language in languages for step in language.openings.items()]
        fallbacks = [step for language in languages for step in language.fallback_openings.items()] + frames
        self._first_states = compiled([*openings, (crash, MESSAGE), (error, MESSAGE), *fallbacks])
        self._states_by_suffix = [step for language in languages for step in language.opening_suffixes.items()]

        # The rest are tests for single lines, which do not change a state.
        self.crash = lazy_regex(crash)
        self.cause = lazy_regex(cause)
        self.usual_frame = lazy_regex(frame)
        self.any_frame = lazy_regex(any_of(pattern for pattern, state in fallbacks if state.is_frame))
        self.stack_opening = lazy_regex(any_of(pattern for pattern, state in openings if state.is_frame))
        self.indented_error = lazy_regex(any_of(language.indented_error for language in languages))
        self.start = lazy_regex(any_of([*(language.title for language in languages), error, crash]))
        self.possible_start = lazy_regex(any_of(pattern.pattern for pattern, _ in self._first_states))
        self.logged_frames = tuple(prefix for language in languages for prefix in language.logged_frames)
        self.state_rules = [language.state_after for language in languages if language.state_after]
        self.author_rules = [language.author for language in languages if language.author]

    def starts_trace(self, line: str) -> bool:
        """True for the first line of a stack trace, or of the report of a crash."""
        return bool(self.start.match(line))

    def first_state(self, line: str, *, takes_indented: bool) -> BlockState:
        """Return the state of a block that begins with `line`.

        For ordinary text, `takes_indented` says whether indented lines should continue it.
        """
        if self.possible_start.match(line):
            return next(state for pattern, state in self._first_states if pattern.match(line))
        for suffix, state in self._states_by_suffix:
            if line.rstrip().endswith(suffix):
                return state

        # MESSAGE is an error's message, which frames may follow. BODY is a text that indented lines continue, and TEXT
        # one that they do not.
        if _HAS_ERROR.search(line):
            return MESSAGE
        return BODY if takes_indented or is_unfinished(line) else TEXT


GRAMMAR = TraceGrammar([*(language.joining for language in LANGUAGES.values()), _SHARED])
starts_trace = GRAMMAR.starts_trace


class Block:
    """A growing run of lines that were printed together. It stores their indexes, not the lines.

    It starts with one line, and the caller passes each following line that is not blank to `offer`.

    Args:
        index, line: its first line.
        takes_indented: indented lines continue that line, even if it does not look unfinished.

    Attributes:
        start, stop: the range of its lines, without the held ones.
        held: the number of lines after `stop` that may yet turn out to belong to it.
        has_stack: whether it contains stack frames.
        top_function: the outermost function of its last trace, if its language reports that.
    """

    def __init__(self, index: int, line: str, *, takes_indented: bool) -> None:
        self.first_line = line
        self.start = index
        self.stop = index + 1
        self.held = 0
        self.state = GRAMMAR.first_state(line, takes_indented=takes_indented)
        self.has_stack = self.state.is_frame
        self._has_ended = False
        self.last_line = line
        self._has_logger_style_frames = (
            False  # its frames are those of a language whose loggers print them at any level
        )
        self.top_function = ""

    @property
    def takes_indented(self) -> bool:
        """True if an indented line is a part of it, even one that shows a time or looks like a record."""
        return self.state not in (TEXT, END) and not self.held

    @property
    def author(self) -> Author:
        """Who probably printed this block: a crashing runtime, a logger, a print statement, or anybody."""
        if GRAMMAR.crash.match(self.first_line):
            return Author.CRASH
        if not self.has_stack:
            return Author.ANYBODY
        for rule in GRAMMAR.author_rules:
            if author := rule(self):
                return author
        return Author.LOGGER if self._has_logger_style_frames else Author.PRINT

    @property
    def starts_trace(self) -> bool:
        return GRAMMAR.starts_trace(self.first_line)

    @property
    def has_own_text(self) -> bool:
        """True if the program has put words before the error, as `console.error("payment failed", error)` does."""
        line = self.first_line
        return bool(_HAS_ERROR.search(line)) and not self.starts_trace and not GRAMMAR.cause.match(line)

    def offer(self, index: int, line: str) -> bool:
        """Try to add the next line to the block, and return whether it was taken or held.

        A line that certainly continues the block is taken, together with all lines held before it. An unknown line is
        held if the state allows that. False means that the block has ended, and that the held lines are not part of it.
        """
        if self._has_ended:
            return False
        state = self._state_after(line)
        if state is None:
            may_be_message = self.held < self.state.holds and not self._cannot_be_message(line)
            if may_be_message:
                self.held += 1
            return may_be_message

        if state.function_of:
            # Remember the outermost function, which is in the first frame after the state was entered. Each further
            # traceback resets it, because causes come first, and only the last one reaches the top of the program.
            if self.state is not state:
                self.top_function = ""
            elif not self.top_function:
                self.top_function = state.function_of(line)
        if state.is_frame:
            self.has_stack = True

            # `author` later uses this to tell a logged trace from a printed one.
            self._has_logger_style_frames |= state is not FRAME or line.startswith(GRAMMAR.logged_frames)
        self.state = state
        self.stop = index + 1
        self.held = 0
        self.last_line = line
        return True

    def keep(self, index: int) -> None:
        """Accept a line that says nothing about the block. It is included at once unless earlier lines are held."""
        if not self.held:
            self.stop = index + 1

    def take(self, index: int) -> None:
        """Extend the block through the line at `index`, which certainly belongs to it.

        The undecided (*held*) lines above that line thereby become part of the block too.
        """
        self.stop = index + 1
        self.held = 0

    def end(self) -> None:
        """Give up the held lines, and take no others."""
        self.held = 0
        self._has_ended = True

    def _state_after(self, line: str) -> BlockState | None:
        """Return the block's state after `line`, or None unless the line certainly continues the block.

        The state says what the last line was: TEXT is a plain line, BODY a plain text that goes on, and END the last
        line of a trace. Held lines are doubtful ones that wait to see whether the block continues after them.
        """
        if state := self._state_by_pattern(line):
            return state
        if self.state is END:
            return None
        if line[0].isspace():
            return self.state if self._takes_as_indented(line) else None

        # An unindented line needs a language's pattern, tried above, to follow held lines or an indented section.
        if self.held or self.state.is_indented:
            return None

        # A closing bracket or tag ends a printed object.
        if _CLOSING.match(line) and self.state is not TEXT:
            return self.state
        return BODY if not self.has_stack and self._continues_text(line) else None

    def _state_by_pattern(self, line: str) -> BlockState | None:
        """Return the next state if a language's rule or pattern says that `line` continues the block, or else None."""
        for rule in GRAMMAR.state_rules:
            if state := rule(self, line):
                return state
        if notices.WARNING_DETAIL.match(line) and notices.WARNING.match(self.first_line):
            return BODY
        for pattern, state in GRAMMAR.transitions.get(self.state, ()):
            if pattern.match(line):
                return state
        return None

    def _takes_as_indented(self, line: str) -> bool:
        """Check whether an indented line continues the block.

        It usually does, unless it starts a new stack trace or a new error, which some runtimes print indented.
        """
        if self.state.is_indented:
            return True
        if GRAMMAR.stack_opening.match(line):
            return False

        # An indented error is a new one below a single logged line, or below a trace that began the same way. It is
        # only a value if the line above ends in the middle of an object or a list.
        if GRAMMAR.indented_error.match(line) and not is_unfinished(self.last_line):
            is_single_line = self.state is BODY and self.stop == self.start + 1
            if is_single_line or (self.has_stack and GRAMMAR.indented_error.match(self.first_line)):
                return False
        # Validators print the name of each wrong value, which is held as doubtful, and the reason indented below it.
        is_reason = self.state.takes_reasons and self.held == 1 and line.startswith(("  ", "\t"))
        return is_reason or self.takes_indented

    def _continues_text(self, line: str) -> bool:
        """Check whether an unindented line continues plain text: as an object below its title, or as an SQL clause."""
        if self.state not in (TEXT, BODY):
            return False
        if _OPENING.match(line):
            return self.last_line.rstrip().endswith((":", "Array", "Object"))  # the last two are of PHP's print_r
        return bool(_SQL_CLAUSE.match(line) and SQL.search(self.first_line))

    def _cannot_be_message(self, line: str) -> bool:
        """Check whether an unrecognised line inside a stack trace is certainly not more of the exception's message.

        If it might be, the caller holds it back until a later frame shows that the trace goes on. Normally, a line is
        ruled out if it starts another trace, looks like a log record or names an error. Some positions in a trace
        differ: they expect source code, or only lines with certain prefixes.
        """
        if self.state.holds_source:  # source code may have any words
            return GRAMMAR.starts_trace(line)
        if self.state.held_prefixes:
            return not line.startswith(self.state.held_prefixes)
        return GRAMMAR.starts_trace(line) or bool(_HAS_TIME_OR_LEVEL.match(line) or _HAS_ERROR.search(line))


def has_detached_frames(lines: list[str]) -> bool:
    """True if the lines below a log line have a stack trace, which does not simply continue an error in that line."""
    if not lines or GRAMMAR.usual_frame.match(lines[0]):
        return False
    return any(map(GRAMMAR.any_frame.match, lines))


def may_join(line: str) -> bool:
    """False for a line that neither starts a trace nor continues a plain text."""
    return not line[:1].isalnum() or bool(GRAMMAR.possible_start.match(line) or _CONTINUES_TEXT.match(line))


def is_unfinished(line: str) -> bool:
    """True for a line that ends within an object or a list, or before a value."""
    is_wrapped_string = line.startswith(("{'", "[{'")) and line.endswith(("'", '"'))  # by Python's pprint
    return is_wrapped_string or line.rstrip().endswith(("{", "[", "(", ",", ":", ">", "="))
