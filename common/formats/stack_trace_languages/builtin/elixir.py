"""Recognises and parses the stack traces of Elixir.

Elixir prints `** (Type) message` above the frames. The reason for an exit follows the exit, further indented.
"""

import itertools

from common.formats.stack_trace_languages.language_interface import Frame, Raised, TraceExample, TraceLanguage
from common.formats.stack_trace_languages.line_joining_rules import (
    ANY_FRAME,
    FRAME,
    MESSAGE,
    BlockState,
    Joining,
)
from common.formats.stack_trace_languages.parsing_helpers import NAME
from common.text.lazy_regex import lazy_regex

_ERROR = lazy_regex(
    r"(?<!\S)\*\* \((?P<type>[A-Z]\w*[a-z.][\w.]*+|exit|EXIT|stop|throw)(?: from [^)]*+)?\)(?: (?P<message>.*)|$)"
)
_FRAME = lazy_regex(
    r" {4,}+(?:\((?P<application>\w++)[^)]*+\) )?(?P<path>[^\s:]+\.(?:exs?|erl|[hl]?eex)|nofile|iex)(?::\d++)?: "
    r"(?:anonymous fn\S.*? in )?(?P<function>\(\w++\)|[A-Z:][^\s(]*+)"
)
_FUNCTION = lazy_regex(r'(?:[A-Z:]\w*+\.)++"?-?([^/"]++)')  # The compiler calls a closure "-total/1-fun-0-".

# The logger reports the end of a process with a title above the error, and with details below the frames.
_TITLE = r"(?:\S++ ){0,8}?\[error\] .*(?: terminating| terminated| raised an exception| an exception was raised:)$"
_DETAIL = r"Last message(?: \(from .*\))?: |State: |Client .* is (?:alive|dead)|Function: [#&]|Initial Call: "
_IN_TITLE = BlockState("the title of a report", holds=3, held_prefixes=("Server: ", "Request: "), is_open_ended=True)
_IN_FRAMES = BlockState("a frame of Elixir", is_frame=True)


def _read(lines: list[str]) -> Raised:
    """Parse an Elixir trace: the last `** (Type) message` above the first frame, and the frames below it."""
    lines_above_frames = list(itertools.takewhile(lambda line: not _FRAME.match(line), lines))
    frames = []
    for line in lines[len(lines_above_frames) :]:
        # A crashed GenServer then prints the stack of its client, which has not failed.
        if line.startswith("Last message"):
            break
        if frame := _FRAME.match(line):
            # A path such as `lib/repo.ex` is relative to its application, so only the application's name shows whether
            # it is a library.
            path = f"{frame['application']}/{frame['path']}" if frame["application"] else frame["path"]
            frames.append(Frame(path, frame["function"]))
    return (_error_in(lines_above_frames) or Raised())._replace(frames=frames)


def _error_in(lines: list[str]) -> Raised | None:
    error = next(filter(None, map(_ERROR.search, reversed(lines))), None)
    return Raised(error["type"].replace("EXIT", "exit"), error["message"] or "") if error else None


def _stable_frame(frame: Frame) -> Frame:
    function = _FUNCTION.match(frame.function)
    return Frame(frame.path, function[1] if function else "")


LANGUAGE = TraceLanguage(
    marks=("** (", ".ex:", ".exs:"),
    read=_read,
    read_without_frames=_error_in,
    joining=Joining(
        frame=_FRAME.pattern,
        frame_state=_IN_FRAMES,
        openings={_TITLE: _IN_TITLE, r"(?:\S++ ){0,8}?\[error\] \*\* \(": MESSAGE},
        transitions={_IN_TITLE: {r"\*\* \(": MESSAGE, ANY_FRAME: FRAME}, _IN_FRAMES: {_DETAIL: _IN_FRAMES}},
    ),
    clue=r"\*\* \(",
    extensions=(".ex", ".exs"),
    library_paths=(
        r"^(?:elixir|stdlib|kernel|erts|logger|mix|eex|iex|ex_unit|phoenix(?:_(?:live_view|html|template|view|ecto))?"
        r"|plug(?:_cowboy|_crypto)?|ecto(?:_sql)?|db_connection|postgrex|myxql|cowboy|ranch|bandit|thousand_island"
        r"|jason|poison|decimal|telemetry|oban|finch|mint|req|tesla|httpoison|absinthe|redix)/|(?:^|/)deps/|\.erl$"
    ),
    generated_paths="^nofile$",
    stable_frame=_stable_frame,
    common_files=r"(?:index|show|form_component)\.|.*eex$",
    names=rf"^key :{NAME} not found|^function {NAME}/\d++ is undefined|clause matching in {NAME}/|^assign {NAME} not",
    uncaught=r"\*\* \(\w",
    examples=[
        TraceExample(
            "** (ArgumentError) errors were found at the given arguments:\n\n"
            "  * 1st argument: not a textual representation of an integer\n\n"
            '    :erlang.binary_to_integer("x")\n'
            "    cart.exs:7: Shop.Cart.num/1\n"
            "    (elixir 1.14.0) lib/code.ex:1245: Code.require_file/2",
            kind="ArgumentError at cart.exs:num",
        ),
        TraceExample(
            "** (FunctionClauseError) no function clause matching in Shop.Cart.rate/1\n\n"
            "    The following arguments were given to Shop.Cart.rate/1:\n\n"
            "        # 1\n"
            '        "b"\n\n'
            "    cart.exs:8: Shop.Cart.rate/1\n"
            "    (elixir 1.14.0) lib/code.ex:1245: Code.require_file/2",
            kind="FunctionClauseError at cart.exs:rate: Shop.Cart.rate",
        ),
        TraceExample(
            "21:20:45.658 [error] GenServer #PID<0.103.0> terminating\n"
            "** (KeyError) key :price not found in: %{}\n"
            "    cart.exs:6: anonymous fn/1 in Shop.Cart.total/1\n"
            '    (elixir 1.14.0) lib/enum.ex:1658: Enum."-map/2-lists^map/1-0-"/2\n'
            "    cart.exs:5: Shop.Cart.handle_call/3\n"
            "    (stdlib 4.2) gen_server.erl:1149: :gen_server.try_handle_call/4\n"
            "Last message (from #PID<0.96.0>): %{}\n"
            "State: []\n"
            "Client #PID<0.96.0> is alive\n\n"
            "    (stdlib 4.2) gen.erl:256: :gen.do_call/4\n"
            "    cart.exs:14: (file)",
            kind="KeyError at cart.exs:total: price",
        ),
        TraceExample(
            "** (exit) exited in: GenServer.call(#PID<0.103.0>, :slow, 10)\n"
            "    ** (EXIT) time out\n"
            "    (elixir 1.14.0) lib/gen_server.ex:1038: GenServer.call/3\n"
            "    (elixir 1.14.0) lib/code.ex:1245: Code.require_file/2",
            kind="exit at gen_server.ex:call: out",
        ),
    ],
)
