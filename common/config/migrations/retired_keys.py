"""Lists the keys that earlier releases had, and converts them while a configuration is validated.

That covers config.toml, serve.toml and the THREEFOLD_* variables. No file is changed, because the previous release must
still be able to read it after a rollback. A conversion must never mask less, drop more or remove more than the old key.
"""

from collections.abc import Callable, Mapping
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from common.topics import STRICT

Table = Mapping[str, Any]


class RetiredKey(NamedTuple):
    """A key that today's settings lack.

    Attributes:
        heading: its table's heading, such as `storage`, or `topics.*` for every topic.
        convert: takes its value and the table's other keys, and returns the keys to set instead.
        like: the key of today whose type it had. Both values are then validated before the conversion. Other values
            are not validated yet, and those of variables may be texts.
    """

    heading: str
    name: str
    convert: Callable[[Any, Table], Table]
    like: str = ""


def _ignore(_value: object, _table: Table) -> Table:
    return {}


def _as_strict_names(names: list[str], table: Table) -> Table:
    """Convert `mask_fields`, which masked exactly what the strict names of `mask_keys` do."""
    return {"mask_keys": [*table.get("mask_keys", ()), *(name + STRICT for name in names)]}


RETIRED_KEYS = (
    RetiredKey("storage", "allow_rollback", _ignore),  # It had no effect in 0.10.0.
    RetiredKey("storage", "hot_messages", _ignore),  # It had no effect in 0.10.0.
    RetiredKey("storage", "masks_for_all_topics", _ignore),  # `false` masked less.
    RetiredKey("storage", "drop_whole_entries", _ignore),  # `true` dropped more.
    RetiredKey("topics.*", "drop_whole_entries", _ignore),
    RetiredKey("facade", "loki_prefer_collector", _ignore),  # It affected only answers.
    RetiredKey("storage", "mask_fields", _as_strict_names, like="mask_keys"),
    RetiredKey("topics.*", "mask_fields", _as_strict_names, like="mask_keys"),
)


def converted(heading: str, table: Table, checked: Callable[[str, object, str], object]) -> Table:
    """Return the keys of a table, such as `topics.audit`, with today's in place of the retired ones.

    `checked` takes a key's name, its value, and the key of today whose type it has. It returns the validated value.
    """
    keys = dict(table)
    for retired in RETIRED_KEYS:
        if retired.name in keys and fnmatchcase(heading, retired.heading):
            if retired.like:
                for name in keys.keys() & {retired.name, retired.like}:
                    keys[name] = checked(name, keys[name], retired.like)
            value = keys.pop(retired.name)
            keys |= retired.convert(value, keys)
    return keys
