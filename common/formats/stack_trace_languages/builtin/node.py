"""Recognises and parses the stack traces of Node.js, including those of bundled and minified code.

Node.js prints each error above its frames, and its cause among the properties below them.
"""

import functools
import itertools

from common.formats.stack_trace_languages.language_interface import Frame, Raised, TraceExample, TraceLanguage
from common.formats.stack_trace_languages.line_joining_rules import (
    ABOVE_MESSAGE,
    ANY_ERROR,
    ANY_FRAME,
    ERROR_NAME,
    FRAME,
    MESSAGE,
    BlockState,
    Joining,
)
from common.formats.stack_trace_languages.parsing_helpers import (
    CACHED_FRAMES,
    NAME,
    QUOTED_NAME,
    from_match,
    with_causes_below,
    without_class,
)
from common.text.lazy_regex import lazy_regex

MINIFIED_COLUMN = 200  # People write no lines of this length.

# A crash begins with the place at which the error was thrown.
PLACE = r"(?:(?:/|[A-Z]:\\|file:).*\.[cm]?[jt]s|node:[\w/]+|\[(?:eval|stdin)\]):\d+(?:\n|$)"
_ANY_PLACE = rf"{PLACE}|(?:/\S*|undefined|<anonymous_script>):\d+$"
_INDENTED_ERROR = rf" (?:\u2a2f)? \w*{ERROR_NAME}"  # by Koa, or after the cross of Next.js
IN_SOURCE = BlockState("the place of a crash, which its source line follows", holds=2, holds_source=True)

_EXTENSIONS = (".js", ".mjs", ".cjs", ".jsx", ".ts", ".mts", ".cts", ".tsx", ".vue", ".svelte", ".coffee", ".html")
_FRAME = lazy_regex(
    r"\s*+at (?:async )?(?:new )?(?:(?:[gs]et (?!\())?(?P<function>\S++)[^(]*+\()?"
    r"(?P<path>\S.*?(?=:(?P<line>\d++):(?P<column>\d++)\)?(?:$|[ ,\"]))|<anonymous>)"
)
_OTHER_PLACE = lazy_regex(r"\.[a-z]++$|(?:^|[ T])\d++$")  # a file of any language, or the hour of a time
_CAUSED_BY = lazy_regex(r"[Cc]aused by: |\s*+\[?cause\]?: \[?(?=\w*Error\b)|\s*+\[cause\]: ")
# The name of an error need not end in Error, and may be minified.
_BEHIND_TEXT = lazy_regex(r" (?P<type>[A-Z][a-z]\w*+|[A-Za-z_$][\w$]?)(?:: |$)(?P<message>.*)")
# Node.js prints `Class [name]` if the two differ. SDKs send only the name, and a minifier leaves it alone.
_OWN_NAME = lazy_regex(r"[\w$]++ \[(\w+(?:Error|Exception))\]")
_TEMPLATE_PLACE = lazy_regex(r"(\S+\.(?:ejs|pug|jade|html)|ejs|Pug):\d++$")
_ANONYMOUS = "<anonymous>"

# A hash is hexadecimal, or has digits, or is eight characters of base 64 that do not look like words.
_HASH = lazy_regex(
    r"(?:[._-]++(?=[a-f]*\d)[a-f\d]{5,}|[.-](?:[a-f]{8}|(?=[a-zA-Z]*\d)[a-zA-Z\d]{8,})"
    r"|[.-](?![A-Z]?[a-z]{3,}(?:[A-Z][a-z]{2,})?\.)(?=[\w-]*[A-Z])[\w-]{8}|[.-]v?\d+\.\d+\.\d+)"
    r"(?=(?:\.(?:min|chunk|bundle|_))*\.[cm]?js$)"
)
_CHUNK = lazy_regex(  # the whole name is a number or a hash
    r"(?<![^/])(?:\d+|(?=[a-f]*\d)[a-f\d]{6,}|[A-Z\d]{8}|(?:(?<=chunks/)|(?<=assets/)|(?<=_nuxt/))(?=.*[A-Z])[\w-]{8})"
    r"(?=(?:\.\w+)?\.[cm]?js$)"
)
_BUNDLE = lazy_regex(r"(?:\.min|bundle)\.[cm]?js$|/(?:dist|\.next|\.output|chunks)/")
_MINIFIED_NAME = lazy_regex(r"[\w$]{1,2}|[a-zA-Z_$][A-Z\d_$][a-z]|_0x\w+")
_RENAMED = lazy_regex(r"\$\d+$")  # Rollup numbers functions of the same name.


def _read(lines: list[str]) -> Raised:
    """Parse a Node.js trace into its root cause and frames.

    After the general parser, it handles the special cases: an error's name that follows a logger's text or its class,
    an error in an EJS or Pug template, and minified code, whose names change with each build.
    """
    raised = with_causes_below(lines, _frame_in, _CAUSED_BY)
    if not raised.frames:
        return raised
    if not raised.type and (named := _BEHIND_TEXT.search(raised.line)):
        raised = from_match(named)._replace(frames=raised.frames, printed=raised.line)
    if own_name := _OWN_NAME.match(raised.line):
        raised = raised._replace(type=own_name[1])
    if template := _TEMPLATE_PLACE.match(raised.message):
        raised = _template_error(raised, lines, template_path=template[1])
    if (frames := list(map(_as_v8_prints, raised.frames))) != raised.frames:
        raised = raised._replace(frames=frames, has_renamed_frames=True)
    bundles = set(filter(None, map(_bundle_in, lines)))
    return _without_minified_names(raised, bundles) if bundles else raised


@functools.lru_cache(CACHED_FRAMES)
def _as_v8_prints(frame: Frame) -> Frame:
    """Rename a frame of Firefox or Safari, so that a bug has the same frame in all browsers.

    Firefox names a callback after its surroundings, as in `pay/<` or `pay/total<`, and Safari says "global code".
    """
    path, function = frame
    # Sentry's SDK wraps each callback, and shares the application's bundle. Like a built-in function, it gets no file.
    if path == "[native code]" or function == "sentryWrapped":
        return Frame(_ANONYMOUS, function)
    if function in ("global", "module") or function.endswith("/<"):
        return Frame(path, _ANONYMOUS)
    return Frame(path, function.rpartition("/")[2].rpartition("*")[2].rstrip("<"))


def _template_error(raised: Raised, lines: list[str], template_path: str) -> Raised:
    """Correct the message and the frames of an error that was raised in an EJS or Pug template.

    Such an error starts with the template's path and an excerpt, where the message would normally be. The real message
    is the last line above the frames. The template is added as the innermost frame.
    """
    lines_above_frames = list(itertools.takewhile(lambda line: not _frame_in(line), lines))
    message = lines_above_frames[-1] if lines_above_frames else ""
    frames = list(raised.frames)
    is_file = "." in template_path  # A template without a file is just called "ejs" or "Pug".
    if is_file:
        frames.insert(0, Frame(template_path, ""))
    return Raised(raised.type, message, f"{raised.type}: {message}", frames)


def _without_minified_names(raised: Raised, bundles: set[str]) -> Raised:
    """Replace the names that a minifier has made up, so that an error looks the same after the next build.

    `bundles` are the paths of the minified files. A minifier renames functions and classes, but not methods. So if
    `checkout` calls the minified `s` in the same file, both frames are called `checkout`. A minified class of the
    exception becomes "Error".
    """
    frames = []
    nearest_caller_by_path: dict[str, str] = {}
    for path, function in reversed(raised.frames):  # from the outermost inwards
        is_renamed = path in bundles and (function.endswith(_ANONYMOUS) or _MINIFIED_NAME.fullmatch(function))
        if not is_renamed:
            nearest_caller_by_path[path] = function
        frames.append(Frame(path, nearest_caller_by_path.get(path, _ANONYMOUS)))
    frames.reverse()
    name = "Error" if _MINIFIED_NAME.fullmatch(raised.type) else raised.type
    return raised._replace(type=name, frames=frames, is_minified=True)


@functools.lru_cache(CACHED_FRAMES)
def _frame_in(line: str) -> Frame | None:
    """Parse a line such as `at total (/app/cart.js:3:43)`. Return None if it is not a frame of JavaScript."""
    match = _FRAME.match(line)
    if not match:
        return None
    path = match["path"].strip('"').partition("?")[0]
    if not match["function"] and _OTHER_PLACE.search(path) and not path.endswith(_EXTENSIONS):
        return None  # Rust and Swift also print `at file:line:column`.
    function = without_class(match["function"] or _ANONYMOUS)
    # In `at t [as total] (...)`, the minified `t` changes with each build, but the property `total` does not.
    if " [as " in line and _MINIFIED_NAME.fullmatch(function):
        function = line.partition(" [as ")[2].partition("]")[0]
    return Frame(path, function)


@functools.lru_cache(CACHED_FRAMES)
def _bundle_in(line: str) -> str:
    """Return the path in a frame if that file is probably a minified bundle of the application, or else "".

    The signs are a very long source line, a hash in the file's name, or a typical build folder.
    """
    match = _FRAME.match(line)
    if not match or not match["column"] or "node_modules" in line:
        return ""
    path = match["path"].partition("?")[0]
    is_long = int(match["column"]) >= MINIFIED_COLUMN
    return path if is_long or _HASH.search(path) or _CHUNK.search(path) or _BUNDLE.search(path) else ""


def _stable_frame(frame: Frame) -> Frame:
    path = _CHUNK.sub("chunk", _HASH.sub("", frame.path))
    return Frame(path, _RENAMED.sub("", without_class(frame.function)))


LANGUAGE = TraceLanguage(
    marks=("at ",),
    read=_read,
    clue=r"^\s*at ",
    extensions=_EXTENSIONS,
    library_paths=r"(?:^|/)node_modules/|^(?:node|ext|bun):|^internal/.*\.js$|^native$|/vendors?[.~-][^/]*\.\w*js$",
    bundled_paths=(
        r"/(?:node_modules_[^/]*|vendor-chunks/[^/]*|(?:webpack-|\[turbopack\]_)runtime|generated/.*runtime/[^/]*)\.js$"
    ),
    generated_paths=r"^eval at |^evalmachine\.|^(?:blob|data|wasm):",
    stable_frame=_stable_frame,
    names=(
        rf"\((?:reading|setting) {QUOTED_NAME}"
        rf"|(?<![\w$.]){NAME} is not (?:a function|a constructor|defined|iterable)\b"
    ),
    joining=Joining(
        crash=_ANY_PLACE,
        error=rf"\w*{ERROR_NAME}|{_INDENTED_ERROR}",
        frame=r"\s+at .*(?:\)|:\d+)(?: \{|,)?\s*$| ?\d\d?: 0x[\da-f]{5}",
        remark=r"Emitted '\w+' event ",
        last_line=r"Node\.js v\d[\d.]*$",
        indented_error=_INDENTED_ERROR,
        openings={_ANY_PLACE: IN_SOURCE},
        transitions={IN_SOURCE: {r"\s*\^+\s*$": ABOVE_MESSAGE, ANY_ERROR: MESSAGE, ANY_FRAME: FRAME}},
    ),
    uncaught=f"Uncaught |{PLACE}",
    warning=r"\(node:\d++\) (?:\[\w++\] )?\w*Warning: |npm (?:WARN|warn) ",
    warning_detail=r"\(Use `\S++ --trace-",
    examples=[
        TraceExample(
            "failed n: only 3 left\n    at Object.reserve (/app/shop-DU5kFNoy.js:1:197)",
            kind="Error at shop.js:reserve",
        ),
        TraceExample(
            "failed Error: no pay\n"
            "    at Object.b (/app/cart.js:3:43)\n"
            "    at Module.load (node:internal/modules/cjs/loader:1266:32) {\n"
            "  [cause]: 'ann'\n"
            "}",
            kind="Error at cart.js:b: no pay",
        ),
        TraceExample(
            "failed Gone [Error]\n    at Object.d (/app/cart.js:3:134)",
            kind="Gone at cart.js:d",
        ),
        TraceExample(
            "failed TypeError: /app/views/cart.ejs:1\n"
            " >> 1| <%= u.a.b %>\n\n"
            "Cannot read properties of undefined (reading 'b')\n"
            '    at eval ("/app/views/cart.ejs":10:30)\n'
            "    at cart (/app/node_modules/ejs/lib/cjs/ejs.js:649:23)",
            kind="TypeError at cart.ejs: b",
        ),
        TraceExample(
            "failed TypeError: Cannot read properties of undefined (reading 'id')\n"
            "    at s (/app/dist/cart-TUJNIT3P.js:1:312)\n"
            "    at /app/dist/cart-TUJNIT3P.js:1:615\n"
            "    at Array.map (<anonymous>)\n"
            "    at Object.checkout (/app/dist/cart-TUJNIT3P.js:1:608)\n"
            "    at /app/dist/cart-TUJNIT3P.js:1:787",
            kind="TypeError at cart.js:checkout: id",
        ),
        TraceExample(
            "Error: out of stock\n    at /app/cart.js:3:4",
            kind="Error at cart.js:<anonymous>: out of stock",
        ),
    ],
)
