"""A frozen copy of the exception parser of release 0.6.0, including its bugs. Never correct or extend it.

A rule for new kinds of messages stores only hashes of the kinds that it has seen. Once retention has removed their
messages, only the parser that produced a hash can tell that a new message belongs to it; see `seen_message_kinds.py`.
So this copy keeps known errors from being reported as new after an upgrade. Delete it when upgrades from 0.6.0 are no
longer supported.

It reads stack traces of Python, Java, Node.js, .NET, Go, Ruby and PHP. Each language has a function that takes the
lines of a trace, and returns a `Raised`: the root cause, with its frames from the innermost one outwards.
"""

import functools
import itertools
import re
from collections.abc import Mapping, Sequence

from common.formats.ansi_colours import without_colours
from common.formats.exceptions import from_fields, stable_message_parts
from common.formats.exceptions.from_text import LINE_CHARACTERS, PANIC, PLACE_CHARACTERS, Raised
from common.formats.exceptions.identifying_stack_frame import CACHED_FRAMES, FRAME_CHARACTERS, Frame
from common.formats.root_cause_exception import CAUSE_CHARACTERS, ERROR_FIELDS, RootCause
from common.formats.unwrap_inner_message import as_unicode, unwrapped
from common.protocol.log_message import FieldValue
from common.query import masking_for_patterns
from common.query.exception_dimensions import AFTER_DOUBTFUL_NAME, BEFORE_NAMES, ErrorFeatures, kind_text
from common.query.message_matching import DecodedMessage
from common.text.lazy_regex import lazy_regex

_MESSAGE_FIELDS = ("panic", *ERROR_FIELDS)
_ESCAPES = (("\\r", ""), ("\\n", "\n"), ("\\t", "\t"), ('\\"', '"'))

_NAME = r"(?>(?:[\w$<>]++(?:\.|::|\\))*)[\w$+`]++"
# A lone `Error` is also an ordinary word, so it counts only above frames.
_EXCEPTION_NAME = rf"(?!(?:Error|Exception)\b){_NAME}(?:(?<=Error)|(?<=Exception))"
_CODE = r"(?: \[\w++\]| \((?:0x)?[\dA-F]++\))?"  # of Node.js and .NET
_BEFORE_NAME = r"(?<![\w$.<>\\/])"
_WHOLE_LINE = lazy_regex(rf"(?P<type>{_NAME}){_CODE}(?::(?: (?P<message>.*))?)?$")
_EXCEPTION_IN_TEXT = lazy_regex(
    rf"{_BEFORE_NAME}(?P<type>{_EXCEPTION_NAME}){_CODE}(?:(?:: | - | ?\()(?P<message>.*)|$)"
)
_LOOSE_EXCEPTION_IN_TEXT = lazy_regex(
    rf"{_BEFORE_NAME}(?P<type>Error|Exception|(?<=\" ){_NAME}|(?<=exception\. ){_NAME}){_CODE}(?:: (?P<message>.*)|$)"
)

_PYTHON_FRAME = lazy_regex(r'>? +File "([^"]*+)", line \d++(?:,? in (\S++))?|│ (\S+\.py):\d++ in (\S++)')
_PYTHON_MARGIN = lazy_regex(r" +\| ")  # in a group of exceptions

_JAVA_FRAME = lazy_regex(r"\s*+at (?:[^\s(]*/)?([^\s(]++)\((?:(\w++\.\w++)(?::\d++)?|Native Method|Unknown \w++)\)")
_DOTNET_FRAME = lazy_regex(r"\s*+at ([^\s(]++)\([^()]*+\)(?:\S*+ in (.*):line \d)?")
_NODE_FRAME = lazy_regex(r"\s*+at (?:async |new )?(?:(\S++)[^(]*+\()?(\S.*?(?=:\d++:\d++\)?(?:$|[ ,\"]))|<anonymous>)")
# An indented "Caused by" belongs to a suppressed exception of Java.
_CAUSED_BY = lazy_regex(
    r"[Cc]aused by: |\s*+\[?cause\]?: (?=\w*Error\b)|\s*+\[cause\]: |.*---> (?:\(Inner \w+ #\d+\) )?"
)

_GO_PLACE = lazy_regex(r"\t(.*\.(?:go|s)):\d")
_GO_CALL = lazy_regex(r"(?:created by )?(.*?)(?:\([^()]*+\)| in goroutine \d++)?$")
_GO_PANIC = lazy_regex(r"^(?P<type>panic|fatal error): |http: panic serving \S++ |(?=runtime error: )")

_RUBY_FRAME = lazy_regex(r"(?<!\S)([^\s:]++|<internal:[^\s>]++>):\d++:in [`']([^']*+)'(?:: (.*))?")
_RUBY_ERROR = lazy_regex(r"(?:.* -- \S*: )?(?P<message>.*) \((?P<type>[A-Z][A-Z\d:]*+[a-z][\w:]*+)\)$")
_RAILS_ERROR = lazy_regex(r"(?<!\S)(?P<type>[A-Z][\w:]++) \((?P<message>.*)\):$")
# The message of such a class may go on in further lines.
_RUBY_CLASS = lazy_regex(r"(?<!\S)(?P<type>[A-Z]\w*+(?:::\w++)++)(?:: | \()(?P<message>.*)")

_PHP_ERROR = lazy_regex(
    r"(?<![\w\\])"
    r"(?P<type>(?:Fatal|Parse) error(?!: +Uncaught)|(?!Warning|Notice|Deprecated)[A-Z][\w\\]*[a-z][\w\\]*+)"
    r"(?:\(code: \w++\))?: ++(?P<message>.*)(?<!thrown) (?:in|at) (?P<path>\S+\.php)(?::|(?: on)? line )\d"
)
_MONOLOG_OBJECT = "[object] ("
_PHP_FRAME = lazy_regex(r"#\d++ (?:(.*?)\(\d++\)|\[internal function\]): ([^(]*+)")

_LIBRARY_PATH = lazy_regex(
    r"(?:^|/)(?:site-packages|dist-packages|node_modules|vendor|gems|lib(?:64)?/(?:python[\d.]*|ruby)|Python\d+/Lib)/"
    r"|^node:|^internal/.*\.js$|^<|^native$"
    r"|@v\d+\.\d+\.\d[^/]*/.*\.go$|/(?:go(?:lang)?(?:[-/]?\d[\w.]*)?(?:/x64|/libexec)?)/src/[a-z\d]+/"
)
# Frames of Java and .NET have no telling path, nor have those of Go after `-trimpath`.
_LIBRARY_FUNCTION = lazy_regex(
    r"(?:javax?|jakarta|jdk|sun|kotlinx?|scala|groovy|clojure|akka|reactor|feign|okhttp3|okio|retrofit2|oracle|redis"
    r"|ch\.qos|software\.amazon|com\.(?:sun|google|fasterxml|zaxxer|mysql|microsoft|mongodb|amazonaws|rabbitmq)"
    r"|io\.(?:netty|grpc|vertx|quarkus|micronaut|micrometer|undertow|lettuce|ktor|javalin|opentelemetry|jsonwebtoken)"
    r"|org\.(?:apache|springframework|hibernate|eclipse|glassfish|jboss|postgresql|mariadb|sqlite|h2|jooq|json|yaml"
    r"|slf4j|aspectj|thymeleaf|quartz|elasticsearch)"
    r"|System|Microsoft|Newtonsoft|Npgsql|Dapper|Serilog|StackExchange|MySqlConnector|Polly|Azure|Amazon)\.\S+\."
    r"|(?:runtime|reflect|sync|strings|strconv|regexp|log|net/http|database/sql|encoding/json|internal)[./]\S+$"
    r"|.*\$\$.*CGLIB|lambda_method\d*$"
)
# Applications have many files with these names, so their folder belongs to the name, unless it may be a release's.
_COMMON_FILE = lazy_regex(
    r"(?:__init__|index|page|admin|api|(?:view|model|task|form|serializer|util|route|router|handler|service)s?)"
    r"\.(?:py|[cm]?[jt]sx?)$"
)
_PACKAGE = lazy_regex(r"(?!(?:app|src|dist|build|current|latest|releases?|blue|green|old|new)$)[a-z_]+$")
_HASH = lazy_regex(r"[.-](?=[a-zA-Z]*\d)[a-zA-Z\d]{8,}(?=\.[cm]?js$)|\?.*")  # that a bundler adds to a file's name
# Compilers number lambdas anew in each build. The groups have the method around one, in Java, .NET and Ruby.
_LAMBDA = lazy_regex(r"lambda\$(\w+)\$|<(\w+)>[$a-z]|^(?:block|rescue|ensure) .*in (.*)")
_TEMPLATE_METHOD = lazy_regex(r"__\d+_\d+$")  # Rails compiles a view under another name in each process.

_IDENTIFIER = r"([A-Za-z_$@#](?>(?:[\w$\\?!]|(?:\.|::|#)(?=\w))*))"
_QUOTE = r"\\?['\"`]"
# How runtimes and databases name an attribute, a method, a variable, a module or a column
_BEFORE_QUOTED_NAME = (
    r"\b(?i:attribute|keyword argument|positional arguments?:|module(?: named)?|import name|variable|method"
    r"|property|field|column(?: name)?|relation|table|constraint|object name|resolve keyword)"
    r"|\((?:reading|setting|Parameter)|^name|Cannot invoke|because(?: the return value of)?"
)
_BEFORE_BARE_NAME = (
    r"no such (?:column|table|function):|no column named|constraint failed:|uninitialized constant"
    r"|[Uu]ndefined (?:method|function|variable|property:)|member function"
)
_NAMED = lazy_regex(
    rf"(?:{_BEFORE_QUOTED_NAME}) {_QUOTE}{_IDENTIFIER}"
    rf"|\b(?:{_BEFORE_BARE_NAME}) {_IDENTIFIER}"
    rf"|\b(?:column|function) {_IDENTIFIER}(?:\([^()]*+\))? does not exist"
    rf"|(?<![\w$.]){_IDENTIFIER} is not (?:a function|a constructor|defined|iterable)\b"
    rf"|^{_IDENTIFIER}\(\) (?:missing|takes|got) "
)
_NUMBERED = lazy_regex(r"\d{3}|\d[a-z]+\d|[_-]\d")  # a name that was made from an id, unlike `address2`
_NODE_PROPERTY_ERRORS = ("Cannot read properties", "Cannot set properties")
_CLUE = lazy_regex(
    r'\n|\\n|[a-z0-9_.:\\]error|0rror|xception|panic|(?:runtime|fatal) error|\.php|:in |^\[["{]|^\s*at '
    r"|column|relation|no such|undefined|attribute|property|constraint"
)


def earlier_kind(text: str, fields: str, *, per_frame: bool) -> str:
    """Return the kind that release 0.6.0 gave a message with this text and these JSON-encoded fields."""
    message = DecodedMessage(text, fields)
    features = _features_of(text, message.fields, per_frame=per_frame)
    return kind_text(message.form, masking_for_patterns.form_of(features.cause), features, per_frame=per_frame)


class _EarlierCause(RootCause):
    @property
    def names(self) -> str:
        return super().names if stable_message_parts.missing_key(self.line) else _identifiers_in(self.message)


def _features_of(text: str, fields: Mapping[str, FieldValue], *, per_frame: bool) -> ErrorFeatures:
    """Return what told this error from others in release 0.6.0: a signature, and the line of its root cause.

    Errors with different signatures are different kinds. A signature has two parts:

      - The exception's type, such as `KeyError`. With the rule's option `per_frame`, the stack frame is added, as in
        `KeyError at cart.py:total`.
      - The identifiers that the message mentions, such as `price` in "no such column: price".
    """
    cause = _root_cause(text, fields)
    if cause and cause.type:
        return _features_of_exception(cause, per_frame=per_frame)

    # There is no exception type, as in the log of a database. So look for identifiers in the first line of the text
    # and of the error field.
    texts = filter(_may_describe_error, (text, masking_for_patterns.error_of(fields)))
    first_lines = " ".join(part[: masking_for_patterns.READ_CHARACTERS].partition("\n")[0] for part in texts)
    identifiers = _mark_as_possible_input(stable_message_parts.missing_key(first_lines)) or _identifiers_in(first_lines)
    frame = cause.frame if cause and per_frame else ""
    return ErrorFeatures(_signature(frame, identifiers), cause.line if cause else "")


def _features_of_exception(cause: RootCause, *, per_frame: bool) -> ErrorFeatures:
    """Return what told an exception with a known type from others in release 0.6.0; see `_features_of`.

    With `per_frame`, the text of the log message around the exception is ignored (`counts_text=False`).
    """
    identifiers = cause.names
    if per_frame and cause.frame:
        # `cause.kind` ends with the identifiers, as in `KeyError at cart.py:total: vat`.
        type_and_frame = cause.kind.removesuffix(identifiers)
        # Node.js prints the same "Cannot read properties" for `prefs.ann` and for `prefs[user]`, where `ann` is input.
        if cause.message.startswith(_NODE_PROPERTY_ERRORS):
            identifiers = _mark_as_possible_input(identifiers)
        return ErrorFeatures(_signature(type_and_frame, identifiers), counts_text=False)

    if not identifiers:
        # Fall back on the missing key, like `ann` in `KeyError: 'ann'`, which may be a user's input. 0.6.0 marked it as
        # such only if the error had no stack frame.
        identifiers = cause.doubtful_key if cause.frame else _mark_as_possible_input(cause.doubtful_key)
    return ErrorFeatures(_signature(cause.type, identifiers), cause.line, counts_text=not per_frame)


def _mark_as_possible_input(name: str) -> str:
    """Mark a name as one that may be a user's input: `ann` becomes `ann ?`. An empty name stays empty.

    A rule stops reporting an error sooner if it keeps coming with different marked names.
    """
    return name + AFTER_DOUBTFUL_NAME if name else ""


def _signature(place: str, names: str) -> str:
    """Join an error's type or frame (`place`) and the identifiers from its message, if there are any."""
    return f"{place}{BEFORE_NAMES}{names}" if names else place


def _identifiers_in(message: str) -> str:
    """Return the attributes, methods and columns that a message names, separated by spaces.

    Names that seem to be made from an id, such as `user_17`, are left out.
    """
    names = (name for match in _NAMED.finditer(message) for name in match.groups() if name)
    distinct_names = dict.fromkeys(name for name in names if not _NUMBERED.search(name))
    return " ".join(distinct_names)[: stable_message_parts.NAMES_CHARACTERS]


def _may_describe_error(text: str) -> bool:
    """A cheap prefilter: true if a text has several lines, as a stack trace does, or a word such as `exception`."""
    return "\n" in text or bool(_CLUE.search(text.lower()))


def _root_cause(text: str, fields: Mapping[str, object]) -> RootCause | None:
    """Return the root cause of the exception in a message's text or fields, or None if there is none.

    A stack trace is preferred. If it does not name the exception, that is taken from the fields or from a mention in
    the text.
    """
    text, members = unwrapped(text) if _may_describe_error(text) else ("", {})
    values = dict(from_fields.flattened({**members, **fields}))
    clues = {name: value for name, value in values.items() if _may_describe_error(value)}
    texts = [without_colours(value) for value in (text, *map(clues.get, from_fields.causes_first(clues))) if value]

    # An exception and its causes may have a trace each, and a logger may add that of its own call.
    traces = [(raised, trace) for trace in texts if (raised := _parse_any_trace(trace))]
    traces.sort(key=lambda found: not found[0].type)
    root, trace = traces[0] if traces else (Raised(), "")
    frames = [frame for raised, _ in traces for frame in raised.frames]

    if not (root.type and root.line):
        named = from_fields.declared_in(values) or next(filter(None, map(_mentioned_in, texts)), None)
        if named:
            root = named._replace(type=root.type or named.type)
            frames[:0] = named.frames
        elif not frames:
            return None
        elif not root.line:
            message = next(filter(None, map(values.get, _MESSAGE_FIELDS)), "").partition("\n")[0]
            root = root._replace(message=message, line=message or root.type)

    parts = root.type, root.message, root.line, _innermost_of_application(frames), root.printed or root.line
    name, message, line, frame, whole = (as_unicode(part.strip()[:CAUSE_CHARACTERS]) for part in parts)
    return _EarlierCause(name, message, line, frame, whole, trace)


def _parse_any_trace(text: str) -> Raised | None:
    """Parse a stack trace, or return None if the text has none.

    The trace may be plain text, a JSON array, or part of a JSON string, in which its line breaks are escaped.
    """
    if text.startswith(('["', "[{")):
        raised = from_fields.in_array(text, _parse_trace)
        if raised:
            return raised

    raised = _parse_trace(text)
    if raised:
        return raised

    has_escaped_line_breaks = "\\n" in text
    if not has_escaped_line_breaks:
        return None
    for escaped, character in _ESCAPES:
        text = text.replace(escaped, character)
    return _parse_trace(text)


def _innermost_of_application(frames: Sequence[Frame]) -> str:
    """The name of the first frame that is in no library. If all are, that of the first; "" if there is none."""
    application_frame = next(filter(_is_of_application, frames), None)
    return _frame_name(application_frame or frames[0]) if frames else ""


@functools.lru_cache(CACHED_FRAMES)
def _is_of_application(frame: Frame) -> bool:
    path = frame.path.replace("\\", "/")
    if path.startswith("/go/src/"):  # where Docker's images build an application
        path = path.removeprefix("/go/src")
    return not (_LIBRARY_PATH.search(path) or _LIBRARY_FUNCTION.match(frame.function))


@functools.lru_cache(CACHED_FRAMES)
def _frame_name(frame: Frame) -> str:
    """Return a name for a frame that stays the same between builds, such as `cart.py:total`.

    It has the file and the function, without a bundler's hash or the numbers that compilers give to lambdas.
    """
    *folders, file = frame.path.replace("\\", "/").split("/")
    file = _HASH.sub("", file)
    # A common file name gets its folder, as in `shop/views.py`.
    if folders and _COMMON_FILE.match(file) and _PACKAGE.match(folders[-1]):
        file = f"{folders[-1]}/{file}"

    function = frame.function
    if file.endswith(".go"):  # Go keeps the package, as in `cart.Total`, to tell equal file names apart.
        function = function.rpartition("/")[2].removeprefix("main.")
    elif not file:  # .NET without symbols, where the class stands for the file
        function = _dotnet_method_name(function)
    elif _TEMPLATE_METHOD.search(function):  # A Rails view is named by its folder and file, as its method name varies.
        file = "/".join([*folders[-1:], file])
        function = ""
    else:
        function = _bare_method_name(function)
    return ":".join(filter(None, (file, function)))[:FRAME_CHARACTERS]


def _dotnet_method_name(function: str) -> str:
    """Replace a .NET lambda with the method around it: `Shop.Cart.<Total>b__0` becomes `Shop.Cart.Total`."""
    lambda_match = _LAMBDA.search(function)
    if not lambda_match:
        return function
    class_prefix = function.partition("<")[0]
    enclosing_method = lambda_match[2] or ""
    return class_prefix + enclosing_method


def _bare_method_name(function: str) -> str:
    """Remove the class from a method's name, and replace a lambda with the method around it.

    Both `Cart#total` and `shop.Cart.lambda$total$0` become `total`.
    """
    lambda_match = _LAMBDA.search(function)
    if lambda_match:
        function = next(filter(None, lambda_match.groups()), "")  # The pattern has one group for each language.
    dotted_name = function.replace("#", ".").replace("->", ".").replace("::", ".")
    return dotted_name.rpartition(".")[2]


def _parse_trace(text: str) -> Raised | None:
    """Try each language's parser on a text, and return the first result that has frames, or None."""
    for required_text, parse in _PARSERS:
        if required_text in text:
            raised = parse([_shortened(line).rstrip() for line in text.split("\n")])
            if raised.frames:
                return raised
    return None


def _mentioned_in(text: str) -> Raised | None:
    """Find an exception that a text names without frames, as in `cannot pay: KeyError: 'total'`, or return None."""
    lines = [line[:LINE_CHARACTERS].rstrip() for line in text.split("\n", 3)[:3]]
    for line in lines:
        if match := _EXCEPTION_IN_TEXT.search(line):
            return Raised(match["type"], match["message"] or "", match[0])
    return _panic_in(lines)


def _shortened(line: str) -> str:
    """Truncate a long line. Of a PHP exception the end is kept too, because its file follows a message of any size."""
    if len(line) <= LINE_CHARACTERS or ".php" not in line:
        return line[:LINE_CHARACTERS]
    start = max(line.rfind(_MONOLOG_OBJECT), 0)
    end = start + LINE_CHARACTERS
    return line[start:end] + line[end:][-PLACE_CHARACTERS:]


def _exception_from_match(match: re.Match[str]) -> Raised:
    return Raised(match["type"], match["message"], f"{match['type']}: {match['message']}")


def _parse_exception_line(line: str) -> Raised:
    """Split a line that is known to name an exception into its type and message, whatever the type is called."""
    line = line.strip().removesuffix(" {")  # A brace may open a list of the error's properties.
    match = _WHOLE_LINE.match(line)
    return Raised(match["type"], match["message"] or "", line) if match else Raised("", line, line)


def _exception_above_frames(lines: list[str]) -> Raised:
    """Pick the exception from the lines above a trace's frames, which may contain other text too.

    It prefers the last line whose type ends in Error or Exception, then a last line with a dotted class name, then an
    exception that is mentioned within a line, and otherwise takes the last line.
    """
    parsed_bottom_up = []
    for line in filter(None, reversed(lines)):
        raised = _parse_exception_line(line)
        if raised.type.endswith(("Error", "Exception")):
            return raised
        parsed_bottom_up.append(raised)
    if not parsed_bottom_up:
        return Raised()

    last_line = parsed_bottom_up[0]
    if "." in last_line.type:
        return last_line

    for pattern in (_EXCEPTION_IN_TEXT, _LOOSE_EXCEPTION_IN_TEXT):
        for raised in parsed_bottom_up:
            if match := pattern.search(raised.line):
                return Raised(match["type"], match["message"] or "", line=match[0], printed=raised.line)
    return last_line


def _parse_python(lines: list[str]) -> Raised:
    """Parse a Python traceback, and return its root cause with all frames, the innermost first.

    Python prints the root cause first, each exception below its frames, and the innermost frame last. So frames are
    collected in `pending` until an unindented line names their exception, as the last line does here:

        Traceback (most recent call last):
          File "cart.py", line 7, in total
        KeyError: 'price'
    """
    root = None
    frames: list[Frame] = []
    group_frames: list[Frame] = []  # the frames of ExceptionGroups, which go last
    pending: list[Frame] = []
    raised_in_handler = False
    for raw_line in lines:
        # The lines inside an ExceptionGroup have a margin with `|`. Without it, a frame is indented as usual.
        margin = _PYTHON_MARGIN.match(raw_line) if "|" in raw_line else None
        line = raw_line[margin.end() :] if margin else raw_line

        starts_with_name = line[:1].isalpha() or line.startswith("_")
        if not starts_with_name:
            if frame := _python_frame(line):
                pending.append(frame)
            continue
        if line.startswith("During handling"):
            raised_in_handler = True
            continue

        # An exception is named below its frames. Only a member of an ExceptionGroup may have no frames.
        is_group_member = margin and group_frames and "Traceback (" not in line
        if not pending and not is_group_member:
            continue

        if line.partition(":")[0].endswith("ExceptionGroup"):  # It is not the root cause. Its members follow it.
            group_frames = [*reversed(pending), *group_frames]
        else:
            # The first exception is the root cause, unless it was only a KeyError that the program caught before
            # something else failed, as after a cache miss.
            if root and raised_in_handler and _is_cache_miss(root, pending):
                root = None
                frames = []
            if not root:
                root = _parse_exception_line(line)._replace(frames=pending)  # `_is_cache_miss` reads these frames.
            frames += reversed(pending)
            raised_in_handler = False
        pending = []
    return (root or Raised())._replace(frames=[*frames, *reversed(pending), *group_frames])


def _is_cache_miss(handled: Raised, later: list[Frame]) -> bool:
    """True if a function has caught a KeyError, and then called another one that failed. Outer frames come first."""
    return handled.type == "KeyError" and any(catcher in later[:-1] for catcher in handled.frames[:1])


@functools.lru_cache(CACHED_FRAMES)
def _python_frame(line: str) -> Frame | None:
    match = _PYTHON_FRAME.match(line)
    return Frame(match[1] or match[3] or "", match[2] or match[4] or "<module>") if match else None


def _parse_java_node_or_dotnet(lines: list[str]) -> Raised:
    """Parse a trace of Java, Node.js or .NET, and return its root cause with all frames, the root cause's first.

    The root cause is on the last "Caused by" line. Without such a line, it is the exception above the first frame.
    """
    header_lines: list[str] = []
    last_cause = ""
    stacks: list[list[Frame]] = [[]]  # the frames of each exception; each "Caused by" begins a new list
    for line in lines:
        if "at " in line and (frame := _frame_after_at(line)):
            stacks[-1].append(frame)
        elif caused_by := _CAUSED_BY.match(line):
            last_cause = line[caused_by.end() :]
            stacks.append([])
        elif not stacks[0]:  # The line is above the first frame.
            header_lines.append(line)
    frames = [frame for stack in reversed(stacks) for frame in stack]
    if not frames:
        return Raised()
    root = _parse_exception_line(last_cause) if last_cause else _exception_above_frames(header_lines)
    return root._replace(frames=frames)


@functools.lru_cache(CACHED_FRAMES)
def _frame_after_at(line: str) -> Frame | None:
    match = _JAVA_FRAME.match(line) or _DOTNET_FRAME.match(line) or _NODE_FRAME.match(line)
    return Frame(match[2] or "", match[1] or "<anonymous>") if match else None


def _parse_go(lines: list[str]) -> Raised:
    """Parse a Go stack trace, in which each frame takes two lines: the call, and below it the file.

        main.total(0x1)
            /app/cart.go:7 +0x1d

    If a logger has printed the trace for an ordinary error and not for a panic, the result has no type or message.
    """
    frames: list[Frame] = []
    raised = _panic_in(lines) or Raised()
    for call_line, file_line in itertools.pairwise(lines):
        if frames and call_line.startswith("goroutine "):  # Only the first goroutine has failed.
            break
        file_match = _GO_PLACE.match(file_line)
        call_match = _GO_CALL.match(call_line) if file_match else None
        if not (file_match and call_match):
            continue
        path, function = file_match[1], call_match[1]
        if function in ("panic", "runtime.gopanic"):
            # The frames so far have only handled the panic. Those that caused it follow.
            raised = raised._replace(type=PANIC)
            frames = []
        else:
            frames.append(Frame(path, function))
    return raised._replace(frames=frames)


def _panic_in(lines: list[str]) -> Raised | None:
    """Return the first Go panic or fatal error in these lines, without frames, or None if there is none."""
    for line in lines:
        if match := _GO_PANIC.search(line):
            message = line[match.end() :]
            if line.endswith('"', 0, match.start()):  # a quoted value, after which further pairs may follow
                message = message.partition('"')[0]
            return Raised(match["type"] or PANIC, message, line if match["type"] else message)
    return None


def _parse_ruby(lines: list[str]) -> Raised:
    """Parse a Ruby backtrace, and return its root cause with the frames.

    Ruby prints an uncaught exception on the line of its first frame, as in `cart.rb:7:in 'total': boom (TypeError)`,
    and the root cause last. Loggers print the exception above the frames.
    """
    header_lines: list[str] = []
    root = None
    stacks: list[list[Frame]] = [[]]  # the frames of each exception
    for line in lines:
        frame = None
        text = line
        if frame_match := _RUBY_FRAME.search(line):
            path, method, text_after_frame = frame_match.groups(default="")
            frame = Frame(path, method)
            text = text_after_frame

        exception_match = _RUBY_ERROR.match(text) or _RAILS_ERROR.search(text)
        if exception_match:
            root = _exception_from_match(exception_match)
            stacks.append([])
        if frame is not None:
            stacks[-1].append(frame)
        elif not stacks[0]:
            # `stacks[0]` has the frames before any recognised exception. The header is used only if none is recognised,
            # and is then the lines above the first frame.
            header_lines.append(line)

    root = root or _exception_above_frames(header_lines)
    if not root.type:  # As a last resort, take the first line that mentions a class such as `Net::ReadTimeout`.
        for line in header_lines:
            if class_match := _RUBY_CLASS.search(line):
                root = _exception_from_match(class_match)
                break
    return root._replace(frames=[frame for stack in reversed(stacks) for frame in stack])


def _parse_php(lines: list[str]) -> Raised:
    """Parse a PHP stack trace, and return its root cause with the frames.

    A line such as `#0 /app/shop.php(9): total()` has a function and the file that *called* it. The function's own file
    is on the line before. So `paths` begins with the exception's file, and is one ahead of `functions`.

    PHP prints the root cause first, and later exceptions after "Next ". The logger Monolog prints it last.
    """
    root = Raised()
    paths: list[str] = []
    functions: list[str] = []
    for raw_line in lines:
        line = raw_line.replace("\\\\", "\\")  # Monolog doubles backslashes, as in JSON.
        if frame_match := _PHP_FRAME.match(line):
            caller_path, function = frame_match.groups()
            functions.append(function)
            paths.append(caller_path or "<internal>")
            continue
        if paths and line.startswith("Next "):
            break

        # Monolog puts its own text before the exception, so search from its last marker, if there is one.
        search_start = max(line.rfind(_MONOLOG_OBJECT), 0)
        if exception_match := _PHP_ERROR.search(line, search_start):
            root = _exception_from_match(exception_match)
            paths = [exception_match["path"]]
            functions = []

    if paths and not root.type:  # Without the exception's line, the file of the first function is unknown.
        paths = ["", *paths]
    frames = [Frame(path, function) for path, function in itertools.zip_longest(paths, functions, fillvalue="")]
    return root._replace(frames=frames)


# Each reader with a text that all its traces have
_PARSERS = (
    (' File "', _parse_python),
    ("│ ", _parse_python),
    (".go:", _parse_go),
    ("at ", _parse_java_node_or_dotnet),
    (":in ", _parse_ruby),
    (".php", _parse_php),
)
