"""Lists the keys that earlier releases had, and converts them while a configuration is validated.

That covers config.toml, serve.toml and the THREEFOLD_* variables. No file is changed, because the previous release must
still be able to read it after a rollback. A conversion must never mask less, drop more or remove more than the old key.
"""

from collections.abc import Callable, Mapping
from fnmatch import fnmatchcase
from typing import NamedTuple

Table = Mapping[str, object]


class RetiredKey(NamedTuple):
    """A key that today's settings lack.

    Attributes:
        heading: that of its table, such as `storage`, or `topics.*` for every topic.
        convert: takes its value and the table's other keys, and returns the keys to set instead. The values are not
            validated yet, and those of variables may be texts.
    """

    heading: str
    name: str
    convert: Callable[[object, Table], Table]


def _ignore(_value: object, _table: Table) -> Table:
    return {}


RETIRED_KEYS = (
    RetiredKey("storage", "allow_rollback", _ignore),  # It had no effect in 0.10.0.
    RetiredKey("storage", "hot_messages", _ignore),  # It had no effect in 0.10.0.
)


def converted(heading: str, table: Table) -> Table:
    """Return the keys of a table, such as `topics.audit`, with today's in place of the retired ones."""
    keys = dict(table)
    for retired in RETIRED_KEYS:
        if retired.name in keys and fnmatchcase(heading, retired.heading):
            value = keys.pop(retired.name)
            keys |= retired.convert(value, keys)
    return keys
