"""Defines the patterns and states with which a language says which lines belong to one stack trace.

`stack_trace_state_machine` uses them to join those lines. Most traces consist of a first line, further lines of
its message, and frames. For these, `crash` or `error`, and `frame` are enough. Indented lines continue a trace without
any pattern. A language with another order adds its own states.

A *block* is a run of lines that were printed together. An unknown line may be *held*: it joins the block only if a
later line, such as a frame, continues that block.
"""

import enum
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple, Protocol

HELD_LINES = 50  # limit on the lines of an exception's message
ERROR_NAME = r"(?:Error|Exception)(?: \[\w++\])?: "
# In `transitions`, these stand for the `error`, the `frame` and the `last_line` of all languages.
ANY_ERROR = "<any error>"
ANY_FRAME = "<any frame>"
ANY_LAST_LINE = "<any last line>"


@dataclass(frozen=True, eq=False, slots=True)
class BlockState:
    """What the last line of a block is.

    Attributes:
        holds: the number of unknown lines that may precede a line that continues the block.
        held_prefixes: if there are any, only lines that start with one are held.
        holds_source: the held lines are source code, which may look like an error or a logged line.
        is_frame: the line belongs to the frames.
        is_indented: every indented line continues the block, and no other does without a transition.
        is_open_ended: in a log with timestamps, any undated text below it belongs to the same record.
        takes_reasons: an indented line below one held line continues the block, as validators print their reasons.
        function_of: the function in a line, or "". The outermost one of a trace is given to `Joining.author`.
    """

    name: str
    holds: int = 0
    held_prefixes: tuple[str, ...] = ()
    holds_source: bool = False
    is_frame: bool = False
    is_indented: bool = False
    is_open_ended: bool = False
    takes_reasons: bool = False
    function_of: Callable[[str], str] | None = None


TEXT = BlockState("a text that indented lines do not continue")
BODY = BlockState("a text that indented lines continue, such as a printed object", is_open_ended=True)
ABOVE_MESSAGE = BlockState("a line that the message follows, whatever that looks like")
MESSAGE = BlockState("the message of an exception whose frames follow", holds=HELD_LINES, is_open_ended=True)
FRAME = BlockState("a frame", is_frame=True)
END = BlockState("the last line")


class Author(enum.Enum):
    """Who may have printed a block."""

    ANYBODY = enum.auto()  # it is a text without a stack trace
    LOGGER = enum.auto()  # it is a stack trace as loggers print it below a line of any level
    PRINT = enum.auto()  # it is a stack trace that programs rather print by itself, as with `console.error`
    TOP_LEVEL = enum.auto()  # the main script has either crashed, or caught the exception outside any function
    CRASH = enum.auto()  # the runtime or the shell


class OpenBlock(Protocol):
    """What a language may know of a block."""

    first_line: str
    last_line: str
    state: BlockState
    has_stack: bool
    top_function: str


class Joining(NamedTuple):
    """Regular expressions that are matched against the start of a line without its colours.

    Attributes:
        crash: the first line of an uncaught error, which always begins a record. If a logger may print the same
            line for a caught error, use `error`.
        error: the first line of an exception, which continues a line that has logged it. Up to HELD_LINES unknown
            lines between it and a frame of any language become its message, so it should not match mere warnings.
        frame: a frame, or the title above the frames.
        cause: begins the message of a further exception in the same trace.
        remark: a line without indentation between or below the frames.
        last_line: ends the trace.

    Attributes for unusual traces:
        frame_state: the state after a `frame`. In a state of the language's own, its `transitions` replace `frame`,
            `cause`, `remark` and `last_line`.
        transitions: for each of its own states, the lines that continue the block, each with the next state.
        openings: first lines, each with the state after it. They are tried before `crash` and `error`.
        fallback_openings: like `openings`, but tried after the `crash` and `error` of all languages.
        opening_suffixes: like `fallback_openings`, but each key is a plain text at the end of a line.
        title: those of the `openings` that certainly begin a trace.
        indented_error: an `error` that is indented although it does not continue the line above it.
        logged_frames: plain prefixes of the frames that loggers print at any level.
        state_after: a transition that depends on earlier lines. It is tried first, in every state.
        author: who has printed a block with frames, if the language can tell.
    """

    crash: str = ""
    error: str = ""
    frame: str = ""
    cause: str = ""
    remark: str = ""
    last_line: str = ""
    frame_state: BlockState = FRAME
    transitions: Mapping[BlockState, Mapping[str, BlockState]] = {}
    openings: Mapping[str, BlockState] = {}
    fallback_openings: Mapping[str, BlockState] = {}
    opening_suffixes: Mapping[str, BlockState] = {}
    title: str = ""
    indented_error: str = ""
    logged_frames: tuple[str, ...] = ()
    state_after: Callable[[OpenBlock, str], BlockState | None] | None = None
    author: Callable[[OpenBlock], Author | None] | None = None
