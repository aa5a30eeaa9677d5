"""Recognises and parses the stack traces of PHP, as PHP itself and as Monolog print them.

PHP prints the root cause first, and Monolog prints it last. A frame such as `#0 /app/Cart.php(11): pay()` names the
file from which the function was called, not the file that contains it. A *place* is such a file with a line number.
"""

import itertools

from common.formats.stack_trace_languages.language_interface import Frame, Raised, TraceExample, TraceLanguage
from common.formats.stack_trace_languages.line_joining_rules import BlockState, Joining
from common.formats.stack_trace_languages.parsing_helpers import NAME, from_match, without_class
from common.text.lazy_regex import lazy_regex

PLACE_CHARACTERS = 250  # This much of a long line's end is kept, because it has the path of the file.

_FRAME_LINE = r"#\d+ (?:\S.*\(\d+\): |\{main\}|\[internal function\])"
# The message of the previous exception and a title stand above its frames.
IN_FRAMES = BlockState(
    "a frame of PHP",
    holds=2,
    held_prefixes=("[previous exception]", "[stacktrace]", "Next ", "Stack trace:"),
    is_frame=True,
)

_PLACE = (
    r"(?<!thrown) (?:in|at) (?P<path>\S+\.ph(?:p|tml)(?:\(\d++\) : eval\(\)'d code)?)(?::|(?: on)? line )(?P<line>\d++)"
)
# The logger's own text may end like a class, as in `fees of Zoe: TypeError: …`.
_WORD_BEFORE_CLASS = r"(?<!Uncaught )(?!Error|Exception)[A-Z][a-z]++: [\w\\]*(?:Error|Exception): "
_CAPITALISED_CLASS = r"[A-Z][\w\\]*[a-z][\w\\]*+"
# A class may begin in lower case, but so do a logger's words. So it needs a sign: a word such as
# `Uncaught` before it, a namespace, or an ending such as `_exception`.
_OTHER_CLASS = (
    r"(?:(?<=Uncaught )|(?<=\[object\] \()|(?=\w++\\\w)|(?=\w+(?:_exception|_error|Exception|Error)\b))[a-z_][\w\\]*+"
)
# CakePHP puts the class in brackets, and only its later versions print the place.
_CAKE_ERROR = lazy_regex(
    rf"(?:^|[Ee]rror: |Caused by: )\[(?P<type>[\w\\]*(?:Exception|Error))\] (?P<message>.*?)(?:{_PLACE}|$)"
)
_CAKE_FATAL = lazy_regex(
    r"(?P<type>Fatal Error) \(\d++\): (?P<message>.*) in \[(?P<path>\S+\.php), line (?P<line>\d++)\]"
)
_BUILT_IN_CALL = lazy_regex(r"(?:PDO|mysqli|DateTime|Redis|Reflection|SimpleXML|DOM|Soap|Spl)\w*+(?:->|::)|\w++$")
_LAST_PLACE = lazy_regex(rf"{_PLACE}\)?$")
_TITLES = ("Stack trace:", "[stacktrace]")
_CAKE_TITLE = "Stack Trace:"
_MONOLOG_OBJECT = "[object] ("
_FRAME = lazy_regex(r"#\d++ (?:(?P<path>.*?)\((?P<line>\d++)\)|\[internal function\]): (?P<function>[^(]*+)")
_INTERNAL = "<internal>"
_COMPILED_TEMPLATE = lazy_regex(r"/[\da-f]{16,}\.php$|eval\(\)'d code")
_TEMPLATE_SOURCE = lazy_regex(r'\(View: ([^)]++)\)| in \\?"([^"]+\.twig)\\?" at line')  # in messages of Blade and Twig
_SMARTY_TEMPLATE = lazy_regex(r"/[\da-f^]{16,}_\d\.\w+?[._](.+)\.php$")
_CLASS = f"{_CAPITALISED_CLASS}|{_OTHER_CLASS}"
# An exception with its place
_ERROR = lazy_regex(
    rf"(?<![\w\\])(?!{_WORD_BEFORE_CLASS})"
    rf"(?P<type>(?:Fatal|Parse) error(?!: +Uncaught)|(?!Warning|Notice|Deprecated)(?:{_CLASS}))"
    rf"(?:\(code: \w++\))?:(?= ) *?(?P<message>(?:\S.*)?){_PLACE}"
)
# An exception without a message, or one whose place follows further lines of its message
_OPEN_ERROR = lazy_regex(
    rf"(?:Uncaught |\[object\] \(|^|(?<= )(?=\S++ in \S++$))(?P<type>{_CLASS})(?:\(code: \w++\))?"
    r"(?:: (?P<message>.*)|(?= in \S+:\d++$))"
)


def _read(printed: list[str], *, reads_cake: bool = True) -> Raised:
    """Parse a PHP trace into its root cause and frames.

    Each exception that it meets replaces the previous one, because Monolog prints the cause last. It stops at "Next ",
    after which PHP prints the exceptions that the cause led to. Frames in compiled templates are mapped back to the
    template's source file, if a message names it.
    """
    if not any(line.startswith("#") or " in " in line or " at " in line for line in printed):
        return Raised()  # It has neither a frame nor a place, like the many access lines that name a PHP file.
    lines = [line.replace("\\\\", "\\") for line in printed]  # Monolog doubles backslashes, as in JSON.
    root = Raised()
    unplaced = None  # the exception whose place has not come yet
    is_cake = False

    # A place is a (file, line). `places` begins with where the exception was thrown, followed by the call site of each
    # of the `functions`.
    places = [("", "")]
    functions: list[str] = []
    for line, below in itertools.pairwise([*lines, ""]):
        # Monolog puts the exception behind "[object] (". Skip the logger's own text before that.
        start = max(line.rfind(_MONOLOG_OBJECT), 0)
        if frame := _FRAME.match(line):
            functions.append(frame["function"])
            places.append((frame["path"] or _INTERNAL, frame["line"]))
        elif (root.type or functions) and line.startswith("Next "):
            break
        elif reads_cake and (error := _CAKE_ERROR.search(line) or _CAKE_FATAL.search(line)):
            # Without a place, the message may go on, and end with one.
            root, unplaced, is_cake = from_match(error), None if error["path"] else error, True
            places, functions = [(error["path"] or "", error["line"])], []
        elif error := _ERROR.search(line, start):
            root, unplaced = from_match(error), None
            places, functions = [(error["path"], error["line"])], []
        else:
            # The message may span several lines. Its place is then on the line above the title of the trace.
            unplaced = unplaced or _OPEN_ERROR.search(line, start)
            is_last = below in _TITLES or (is_cake and below == _CAKE_TITLE)
            if unplaced and is_last and (place := _LAST_PLACE.search(line)):
                root, unplaced = from_match(unplaced), None
                places, functions = [(place["path"], place["line"])], []

    has_place = bool(places[0][0])
    if not (has_place or functions):
        # A cause of CakePHP without a place or frames must not hide the exception above it.
        return _read(printed, reads_cake=False) if is_cake else Raised()
    if root.type and not has_place and _BUILT_IN_CALL.match(functions[0]):  # It has failed at the place of its call.
        places[0] = places[1]
    return root._replace(frames=_with_template_source(_frames(places, functions), lines))


def _with_template_source(frames: list[Frame], lines: list[str]) -> list[Frame]:
    """Replace the frames in compiled Blade or Twig templates by the source file, if the error's `lines` name it.

    For example, `/cache/196e092d992a55e5.php` becomes `cart.twig`. The name of a compiled file is only a hash.
    """
    if not any(_COMPILED_TEMPLATE.search(frame.path) for frame in frames):
        return frames
    source = _TEMPLATE_SOURCE.search("\n".join(lines))
    if not source:
        return frames
    blade_path, twig_path = source.groups()
    template = Frame(blade_path or twig_path, function="")
    return [template if _COMPILED_TEMPLATE.search(frame.path) else frame for frame in frames]


def _frames(places: list[tuple[str, str]], functions: list[str]) -> list[Frame]:
    """Build frames by pairing each function with the file that contains it.

    `places` starts with the (file, line) at which the exception was thrown, followed by the call site of each function.
    So function i runs at `places[i]`, and was called from `places[i + 1]`. Built-in functions and their callbacks are
    left out.
    """
    frames = []
    for function, (place, caller) in zip(functions, itertools.pairwise(places), strict=True):
        is_builtin = place == caller  # It has no source, so it is printed with the place of its call.
        is_callback = function.endswith("{closure}") and caller[0] == _INTERNAL  # as for array_map
        if not is_builtin and not is_callback:
            frames.append(Frame(place[0], function))
    return [*frames, Frame(places[-1][0], "")]


def _shortened(line: str, characters: int) -> str:
    """Shorten a long line by cutting out its middle, because the exception's file and line follow its message."""
    start = max(line.rfind(_MONOLOG_OBJECT), 0)
    end = start + characters
    return line[start:end] + line[end:][-PLACE_CHARACTERS:]


def _stable_frame(frame: Frame) -> Frame:
    """Reduce a frame to what stays the same between releases: no class, and no hash of a compiled Smarty template."""
    if template := _SMARTY_TEMPLATE.search(frame.path):
        return Frame(template[1], "")
    # Since PHP 8.4, a closure's name says where it is. `{closure:Cart::pay` (the name was cut at its "(") becomes
    # `pay`, and `{closure:/app/cart.php:12}` becomes `{closure}`. For any other function, `outer` is its whole name.
    _, closure, outer = frame.function.rpartition("{closure:")
    return Frame(frame.path, "{closure}" if closure and outer.endswith("}") else without_class(outer))


LANGUAGE = TraceLanguage(
    marks=(".php",),
    read=_read,
    shorten=_shortened,
    clue=r"\.php",
    evidence="^#| in | at ",  # the first test in `_read`
    extensions=(".php",),
    library_paths="^/usr/share/php/",
    generated_paths=rf"{_COMPILED_TEMPLATE.pattern}|/var/cache/\w+/Container|/__CG__",
    stable_frame=_stable_frame,
    common_files=r".*\.(?:blade\.php|twig)$",
    names=rf"\b(?:[Uu]ndefined (?:method|function|variable|property:)|member function) {NAME}",
    before_key="Undefined (?:array key|index:) ",
    joining=Joining(
        crash="(?:PHP )?(?i:fatal error): ",
        frame=_FRAME_LINE,
        frame_state=IN_FRAMES,
        transitions={IN_FRAMES: {_FRAME_LINE: IN_FRAMES}},
    ),
    warning="PHP (?:Warning|Notice|Deprecated): ",
    warning_detail=r"PHP Stack trace:|PHP ++\d++\. ",  # of Xdebug
    examples=[
        TraceExample(
            "app.ERROR: fees of Zoe: TypeError: no fee in /app/rent.php:10\n"
            "Stack trace:\n"
            "#0 /app/rent.php(20): fees()\n"
            "#1 {main}",
            kind="TypeError at rent.php:fees: no fee",
        ),
        TraceExample(
            "PHP Fatal error:  Uncaught Gone in /app/Cart.php:4\n"
            "Stack trace:\n"
            "#0 /app/Cart.php(11): b()\n"
            "#1 {main}\n"
            "  thrown in /app/Cart.php on line 4",
            kind="Gone at Cart.php:b",
        ),
        TraceExample(
            "PHP Fatal error:  Uncaught DivisionByZeroError: Division by zero in /app/Cart.php:5\n"
            "Stack trace:\n"
            "#0 /app/Cart.php(5): intdiv()\n"
            "#1 [internal function]: {closure}()\n"
            "#2 /app/Cart.php(5): array_map()\n"
            "#3 /app/Cart.php(11): c()\n"
            "#4 {main}\n"
            "  thrown in /app/Cart.php on line 5",
            kind="DivisionByZeroError at Cart.php:c: zero",
        ),
        TraceExample(
            "PHP Fatal error:  Uncaught Gone: two\n"
            "lines in /app/Cart.php:10\n"
            "Stack trace:\n"
            "#0 /app/Cart.php(11): g()\n"
            "#1 {main}\n"
            "  thrown in /app/Cart.php on line 10",
            kind="Gone at Cart.php:g",
        ),
        TraceExample(
            "PHP Fatal error:  Uncaught DivisionByZeroError: Division by zero in"
            " /app/cache/6d/196e092d992a55e5.php:37\n"
            "Stack trace:\n"
            "#0 /usr/share/php/Twig/Template.php(394): __TwigTemplate_8726afcff5beb328->doDisplay()\n"
            "#5 /app/Cart.php(7): Twig\\Environment->render()\n"
            "#6 /app/Cart.php(11): e()\n"
            "#7 {main}",
            kind="DivisionByZeroError at Cart.php:e: zero",
        ),
        TraceExample(
            "PHP Fatal error:  Uncaught PDOException: gone in /srv/vendor/Db.php:9\n"
            "Stack trace:\n"
            "#0 /srv/Cart.php(5): Db->get('a')\n"
            "#1 /srv/index.php(2): App\\Cart->pay()\n"
            "#2 {main}",
            kind="PDOException at Cart.php:pay",
        ),
        TraceExample(
            "PHP Fatal error:  Uncaught mysqli_sql_exception: gone away in /srv/cart.php:12\n"
            "Stack trace:\n"
            "#0 /srv/cart.php(12): mysqli->query()\n"
            "#1 /srv/index.php(4): total()\n"
            "#2 {main}",
            kind="mysqli_sql_exception at cart.php:total",
        ),
        TraceExample(
            "PHP Fatal error:  Memory exhausted in /srv/Db.php on line 9",
            kind="Fatal error at Db.php: exhausted",
        ),
    ],
)
