"""Decodes a log record that was posted as a URL-encoded form, usually by Python's `logging.handlers.HTTPHandler`.

That handler sends `str()` of each attribute of a record. So its text arrives as a template and the `repr` of its
arguments, and is formatted here: `msg=paid %s` with `args=(7,)` becomes `paid 7`.
"""

import ast
import re
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import parse_qs

from common.errors import TooLargeError
from common.formats.lossless_values import merged
from common.text.bytes_to_text import AS_WINDOWS_1252

MEDIA_TYPE = "application/x-www-form-urlencoded"
FORM_BYTES = 524_288  # a form is one record, and is decoded in one step
ARGUMENT_CHARACTERS = 10_000  # longer arguments are not parsed, and remain a field
PLACEHOLDERS = 100  # the same for a template with more; each could repeat the longest argument

_FORM = re.compile(rb"(?:[\w.%+-]++=[^&\s]*+&){0,100}?(?:msg|message)=[^=&\n]*+(?:&[^\n]*+)?\Z")
_HUGE_WIDTH = re.compile(r"[%)][-+ #\d.]*?(?:\d{4}|\*)")
_STRING_OR_OBJECT = re.compile(r"""'(?:[^'\\]|\\.)*+'?|"(?:[^"\\]|\\.)*+"?|(<(?>(?:[^<>]++|<[^<>]*+>)*)>)""")
_REDUNDANT = ("msecs", "relativeCreated", "asctime")  # `created` has the time
_OPTIONAL = ("args", "exc_info", "exc_text", "stack_info", "taskName")


def parse(body: bytes) -> dict[str, str]:
    """Decode a form that has `msg` or `message`. Return {} for any other body, since curl labels all as forms."""
    if not _FORM.match(body, 0, FORM_BYTES):
        return {}
    if len(body) > FORM_BYTES:
        raise TooLargeError(f"the form is over the limit of {FORM_BYTES} bytes")
    values = parse_qs(body.decode(errors=AS_WINDOWS_1252), keep_blank_values=True, errors=AS_WINDOWS_1252)
    return {name: "\n".join(repeated) for name, repeated in values.items()}


def is_of_handler(form: Mapping[str, object]) -> bool:
    """True if a form has the attributes of a Python log record."""
    return form.keys() >= {"msg", "levelname", "created"}


def record_in(form: dict[str, str]) -> dict[str, str]:
    """Convert a form from Python's HTTPHandler to the members of a log record. Return any other form unchanged.

    The message is formatted with its arguments and joined with any traceback. Empty and redundant attributes are
    dropped.
    """
    if not is_of_handler(form):
        return form

    members = {}
    for name, value in form.items():
        is_empty = name in _OPTIONAL and value in ("None", "()")  # the handler has applied `str` to each value
        if name not in _REDUNDANT and not is_empty:
            members[name] = value

    # Find the final text. If the template cannot be formatted, it stays as it is, and `args` stays a field.
    text = members.pop("msg")
    if "message" in members:  # another handler has formatted the record
        text = members.pop("message")
        members.pop("args", None)
    elif "args" in members and (formatted := _formatted(text, members["args"])):
        text = formatted
        del members["args"]

    # Tracebacks go below the text, as Python's own formatter prints them.
    traces = [members.pop(name) for name in ("exc_text", "stack_info") if name in members]
    created = members.pop("created")
    return merged({"message": "\n".join((text, *traces)), "@timestamp": created}, members)


def _formatted(template: str, arguments: str) -> str:
    """`template % arguments`, given the `repr` of the arguments; "" if that fails. Only literals are evaluated."""
    # Refuse input that would take much time or memory to format, such as `%999999999s`.
    if len(arguments) > ARGUMENT_CHARACTERS or template.count("%") > PLACEHOLDERS or _HUGE_WIDTH.search(template):
        return ""
    # A `repr` such as <User 7> is not Python. Outside of strings, it is put into quotes.
    source = _STRING_OR_OBJECT.sub(lambda match: repr(match[1]) if match[1] else match[0], arguments)
    with suppress(SyntaxError, ValueError, TypeError, LookupError, OverflowError, RecursionError, MemoryError):
        tree = ast.parse(source, mode="eval").body
        # The arguments are a tuple, or else a dict for placeholders such as %(name)s.
        values: object = tuple(map(_value, tree.elts)) if isinstance(tree, ast.Tuple) else ast.literal_eval(tree)
        return template % values
    return ""


class _Source(str):
    """A `repr` that `%r` does not quote again."""

    __slots__ = ()
    __repr__ = str.__str__


def _value(node: ast.expr) -> object:
    """The value of a literal, or else its source, such as `UUID('…')`."""
    try:
        return ast.literal_eval(node)
    except ValueError:
        return _Source(ast.unparse(node))
