"""Recognises and parses the stack traces of .NET.

.NET prints the messages of all exceptions first, with the root cause last, and then the frames of that cause.
"""

import functools

from common.formats.stack_trace_languages.builtin import java
from common.formats.stack_trace_languages.language_interface import Frame, TraceExample, TraceLanguage
from common.formats.stack_trace_languages.line_joining_rules import (
    Joining,
)
from common.formats.stack_trace_languages.parsing_helpers import (
    CACHED_FRAMES,
    QUOTED_NAME,
    with_causes_below,
    without_class,
)
from common.text.lazy_regex import lazy_regex

# The parentheses have typed parameters, where Java has a file.
_FRAME = lazy_regex(
    r"\s*+at ([^\s(]++)\((?!Native Method|Unknown |<generated>|[\w$-]++\.[\w.]++\))[^():]*+\)(?:\S*+ in (.*):line \d)?"
)
_CAUSED_BY = lazy_regex(r".*---> (?:\(Inner \w+ #\d+\) )?")
# The compiler's names for a local function, and for a lambda or an async method
_LOCAL_FUNCTION = lazy_regex(r">g__(\w+)\|")
_LAMBDA = lazy_regex(r"<(\w+)>[$a-z]")


@functools.lru_cache(CACHED_FRAMES)
def _frame_in(line: str) -> Frame | None:
    match = _FRAME.match(line)
    return Frame(match[2] or "", match[1]) if match else None


def _stable_frame(frame: Frame) -> Frame:
    """Replace a compiler-generated name, such as `<Pay>d__4.MoveNext`, by the name of the method in the source."""
    function = frame.function
    if written := _LOCAL_FUNCTION.search(function) or _LAMBDA.search(function):
        function = function.partition("<")[0] + written[1]
    # Without symbols, the class stands for the file.
    return Frame(frame.path, without_class(function) if frame.path else function)


LANGUAGE = TraceLanguage(
    marks=("at ",),
    read=lambda lines: with_causes_below(lines, _frame_in, _CAUSED_BY),
    clue=r"^\s*at ",
    extensions=(".cs", ".fs", ".vb", ".cshtml", ".razor"),
    library_functions=(
        r"(?:System|Microsoft|Internal|Newtonsoft|Npgsql|Dapper|Serilog|StackExchange|MySqlConnector|Polly|Azure|Amazon"
        r"|Castle|CompiledRazorTemplates)\.\S+\.|Interop[.+]|lambda_method\d*$|InvokeStub_|CallSite\.Target"
    ),
    generated_paths=r"\.g\.cs$|/App_Web_[^/]*$",
    stable_frame=_stable_frame,
    names=rf"\(Parameter {QUOTED_NAME}",
    before_key="The given key ",
    joining=Joining(
        error=java.ERROR.pattern, frame=r"\s+at .*:line \d+(?: \{|,)?\s*$", cause=" ---> ", remark="--- End of "
    ),
    uncaught="Unhandled [Ee]xception",
    examples=[
        TraceExample(
            "Unhandled exception. System.IO.FileNotFoundException: Could not find file '/app/rates.json'.\n"
            "   at Interop.ThrowExceptionForIoErrno(ErrorInfo errorInfo, String path, Boolean isDirError)\n"
            "   at Program.<<Main>$>g__Load|0_1() in /src/Program.cs:line 9",
            kind="System.IO.FileNotFoundException at Program.cs:Load: not find",
        ),
        TraceExample(
            "System.Threading.Tasks.TaskCanceledException: The request was canceled.\n"
            " ---> System.TimeoutException: A task was canceled.\n"
            " ---> System.Threading.Tasks.TaskCanceledException: A task was canceled.\n"
            "   at Shop.Bank.Call() in /src/Bank.cs:line 4",
            kind="System.TimeoutException at Bank.cs:Call",
        ),
        TraceExample(
            "Unhandled exception. System.Exception: no\n"
            " ---> System.FormatException: bad date\n"
            "   at System.DateTime.Parse(String s)\n"
            "   at Shop.Cart.<Pay>d__4.MoveNext() in C:\\r7\\Cart.cs:line 9\n"
            "   --- End of inner exception stack trace ---\n"
            "   at Program.Main() in C:\\r7\\Program.cs:line 2",
            kind="System.FormatException at Cart.cs:Pay: bad date",
        ),
        TraceExample(
            "A.Gone: a\n   at lambda_method7(Closure)\n   at A.Cart.<Pay>d__4.MoveNext()",
            kind="A.Gone at A.Cart.Pay",
        ),
    ],
)
