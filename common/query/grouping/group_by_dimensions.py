"""Names the dimensions that counts can group by, and encodes the values of a group as a single string.

A dimension is a field, `@shape(NAME)`, or one of COMPUTED, such as `@level`. `@service` and `@host` count as fields
here, because a stored field may supply them, and so do RECORD_VALUES. A group has one value for each dimension. Nodes
and facades add up groups by their *key*, which joins these values (`key_of`).

To add a dimension, name it in COMPUTED, and give its column in `nodes.query.evaluation.group_by_dimensions`.
"""

import re
from collections.abc import Iterable

from common.errors import InvalidMessageError

DIMENSIONS = 4  # limit on the dimensions of one count
LEVEL = "@level"  # the normalised level; plain `level` is the field as it is stored
PATTERN = "@pattern"  # nodes count by the forms of `values.masking_for_patterns`, and the facade merges similar ones
TOPIC = "@topic"  # the name by which users know the topic
CALLER, REMOTE_HOST = "@record(caller)", "@record(remote_host)"
EXCEPTION_PARTS = {f"@error({part})": part for part in ("type", "frame", "message", "kind")}
ERROR_PARTS = EXCEPTION_PARTS | {CALLER: "caller", REMOTE_HOST: "remote_host"}  # the attributes of a `RootCause`
RECORD_KIND = "@record(kind)"  # see `common.query.error_tracking`
# These are derived from the usual fields of loggers and shippers; see `common.query.records.derived_record_values`.
ENVIRONMENT, RELEASE, STATUS = "@record(environment)", "@record(release)", "@record(status)"
USER, TRACE = "@record(user)", "@record(trace)"
ROUTE, BROWSER = "@record(route)", "@record(browser)"
RECORD_VALUES = (ENVIRONMENT, RELEASE, STATUS, USER, TRACE, ROUTE, BROWSER)
RECORD_VALUE_NAME = f"(?:{'|'.join(map(re.escape, RECORD_VALUES))})"
ERROR_NAME = f"(?:{'|'.join(map(re.escape, (*ERROR_PARTS, RECORD_KIND)))})"  # These share their syntax.
RECORD_KEY = "@record(\0kind)"  # only for rules: the key behind RECORD_KIND
OF_ERRORS = (*ERROR_PARTS, RECORD_KIND, RECORD_KEY)
COMPUTED = (LEVEL, PATTERN, TOPIC, *OF_ERRORS)
TEXT = "msg"  # in `@shape(msg)`, the text of a message
VALUE_CHARACTERS = 100  # values are counted by this many of their first characters
COMPUTED_CHARACTERS = 1_000  # values that are not those of a field are counted by this many of their first characters
KEY_CHARACTERS = DIMENSIONS * (2 * COMPUTED_CHARACTERS + 2)

# In a key, each value is PRESENT, its text with ESCAPES, and END. An absent value is END alone.
PRESENT, END = "=", "\x1f"
ESCAPES = (("\x1e", "\x1e0"), (END, "\x1e1"))


def shape_field(dimension: str) -> str:
    """Return the field inside a dimension `@shape(FIELD)`: "path" for `@shape(path)`. Any other dimension gives ""."""
    match = re.fullmatch(r"(?s)@shape\((.+)\)", dimension)
    return match[1] if match else ""


def is_field(dimension: str) -> bool:
    return dimension not in COMPUTED and not shape_field(dimension)


def refuse_unknown(dimensions: Iterable[str]) -> None:
    """Raise InvalidMessageError for a dimension of rules that only a peer's release knows.

    It would otherwise be read as an absent field, so that the peer's rule would see one kind in all messages.
    """
    for dimension in dimensions:
        if dimension.startswith(("@error(\0", "@record(\0")) and dimension not in COMPUTED:
            raise InvalidMessageError("this node does not know the rule's way of telling kinds apart")


def characters_of(dimension: str) -> int:
    """The length to which the values of a dimension are truncated."""
    return VALUE_CHARACTERS if is_field(dimension) else COMPUTED_CHARACTERS


def key_of(values: Iterable[str | None]) -> str:
    return "".join(END if value is None else PRESENT + _replaced(value, ESCAPES) + END for value in values)


def values_of(key: str) -> list[str | None]:
    unescapes = [(escaped, plain) for plain, escaped in reversed(ESCAPES)]
    return [_replaced(part[1:], unescapes) if part else None for part in key.split(END)[:-1]]


def _replaced(text: str, replacements: Iterable[tuple[str, str]]) -> str:
    for old, new in replacements:
        text = text.replace(old, new)
    return text
