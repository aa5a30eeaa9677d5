"""Recognises and parses the stack traces of Ruby and Rails.

Ruby prints an uncaught exception on the same line as its first frame, and the root cause last. Loggers print the
exception above the frames instead.
"""

from common.formats.stack_trace_languages.language_interface import Frame, Raised, TraceExample, TraceLanguage
from common.formats.stack_trace_languages.line_joining_rules import Joining
from common.formats.stack_trace_languages.parsing_helpers import (
    NAME,
    above_frames,
    from_match,
    is_cancelled_by_timeout,
    without_class,
)
from common.text.lazy_regex import lazy_regex

_FRAME = lazy_regex(
    r"(?<!\S)(?P<place>(?P<path>\(eval at [^)]++\)|[^\s:]++|<internal:[^\s>]++>):\d++)"
    r":in [`'](?P<function>[^']*+)'(?:: (?P<text>.*))?"
)
_ERROR = lazy_regex(r"(?:.* -- \S*: )?(?P<message>.*) \((?P<type>[A-Z][A-Z\d:]*+[a-z][\w:]*+)\)$")
_RAILS_ERROR = lazy_regex(r"(?<!\S)(?P<type>[A-Z][\w:]++) \((?P<message>.*)\):$")
_WITHOUT_MESSAGE = lazy_regex(r"(?P<type>[A-Z][\w:]*+)(?P<message>)$")
# The message of such a class may go on in further lines.
_CLASS = lazy_regex(r"(?<!\S)(?P<type>[A-Z]\w*+(?:::\w++)++)(?:: | \(|:?$)(?P<message>.*)")
_BLOCK = lazy_regex(r"^(?:block|rescue|ensure) .*in ")
_TEMPLATE_METHOD = lazy_regex(r"__\d+_\d+$|__tilt_\d+$")  # A view is compiled under another name in each process.


def _read(lines: list[str]) -> Raised:
    """Parse a Ruby trace into its root cause, which is the last exception, and all frames, the cause's first."""
    lines_above_frames: list[str] = []
    root = None
    stacks: list[list[Frame]] = [[]]
    last_place = ""
    for line in lines:
        # A line may hold a frame, an exception, or both. Each exception starts a new stack and becomes the root.
        frame = _FRAME.search(line)
        if error := _error_in((frame["text"] or "") if frame else line, is_behind_frame=bool(frame)):
            # Ruby prints the cancelled work as the cause of a timeout, but the timeout is the real error.
            if root and is_cancelled_by_timeout(error, root):
                break
            root = error
            stacks.append([])
        if frame:
            stack = stacks[-1]
            # A built-in method such as `each` is printed with the file and line of its caller. So of two frames with
            # the same place, the first is built in and is dropped, unless it is a block.
            if stack and frame["place"] == last_place and not _BLOCK.match(stack[-1].function):
                stack.pop()
            stack.append(Frame(frame["path"], frame["function"]))
            last_place = frame["place"]
        elif not stacks[0]:
            lines_above_frames.append(line)

    # If no exception was recognised, look for one in the lines above the frames.
    root = root or above_frames(lines_above_frames)
    if not root.type and (named := next(filter(None, map(_CLASS.search, lines_above_frames)), None)):
        root = from_match(named)
    return root._replace(frames=[frame for stack in reversed(stacks) for frame in stack])


def _error_in(text: str, *, is_behind_frame: bool) -> Raised | None:
    match = _ERROR.match(text) or _RAILS_ERROR.search(text)
    if not match and is_behind_frame:
        match = _WITHOUT_MESSAGE.match("RuntimeError" if text == "unhandled exception" else text)
    return from_match(match) if match else None


def _stable_frame(frame: Frame) -> Frame:
    is_template = _TEMPLATE_METHOD.search(frame.function)
    return Frame(frame.path, "" if is_template else without_class(_BLOCK.sub("", frame.function)))


LANGUAGE = TraceLanguage(
    marks=(":in ",),
    read=_read,
    clue=":in ",
    extensions=(".rb", ".erb", ".rake"),
    library_paths=r"(?:^|/)(?:gems|lib(?:64)?/ruby)/",
    library_functions=r"(?:Integer|Float|String|Array|Hash|Kernel|Enumerable|Comparable|IO|File|Class)[#.]",
    generated_paths=r"^\((?:erb|eval|__TEMPLATE__)",
    stable_frame=_stable_frame,
    common_files=r".*\.(?:erb|haml|slim|j?builder)$",
    names=rf"\buninitialized constant {NAME}",
    before_key="key not found: ",
    joining=Joining(
        crash=r"[^\s:]++:\d++:in [`'][^']*+': (?:[A-Z][\w:]*+|unhandled exception)$",
        frame=r"\s+from \S+:\d+:in ",
        cause=r"\S+:\d+:in .*\([A-Z][\w:]*\)$",
    ),
    uncaught=r"[^\s:]+:\d+:in .*\([A-Z][\w:]*\)(?:\n|$)",
    warning=r"(?:[^\s:]+\.(?:rb|rake|ru|erb|gemspec)|<internal:[^>]++>):\d++: warning: |DEPRECATION WARNING: ",
    examples=[
        TraceExample(
            "cart.rb:3:in `/': divided by 0 (ZeroDivisionError)\n"
            "\tfrom cart.rb:3:in `a'\n"
            "\tfrom cart.rb:11:in `<main>'",
            kind="ZeroDivisionError at cart.rb:a",
        ),
        TraceExample(
            "cart.rb:4:in `fetch': key not found: :vat (KeyError)\n"
            "\tfrom cart.rb:4:in `block in b'\n"
            "\tfrom cart.rb:4:in `each'\n"
            "\tfrom cart.rb:4:in `b'\n"
            "\tfrom cart.rb:11:in `<main>'",
            kind="KeyError at cart.rb:b: not found",
        ),
        TraceExample(
            "cart.rb:5:in `c': Gone\n\tfrom cart.rb:11:in `<main>'",
            kind="Gone at cart.rb:c",
        ),
        TraceExample(
            "(erb):1:in `<main>': undefined method `name' for nil:NilClass (NoMethodError)\n"
            "\tfrom /usr/lib/ruby/3.1.0/erb.rb:905:in `eval'\n"
            "\tfrom /usr/lib/ruby/3.1.0/erb.rb:905:in `result'\n"
            "\tfrom cart.rb:6:in `d'\n"
            "\tfrom cart.rb:11:in `<main>'",
            kind="NoMethodError at cart.rb:d: name",
        ),
        TraceExample(
            "/var/lib/gems/pg/pg.rb:1:in `get': gone (PG::Error)\n\tfrom app/cart.rb:3:in 'block in Cart#pay'",
            kind="PG::Error at cart.rb:pay",
        ),
    ],
)
