"""Decides which value gets a name that an object has more than once."""

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC
from typing import Any

from common import times
from common.formats.values import unique
from common.formats.wrappers import TIME_NAMES
from common.query.level_fields import SYSLOG, spelling
from common.query.levels import level_fields, level_of
from facade.ingest.turns import checkpoint


def object_of(pairs: Sequence[tuple[str, Any]]) -> dict[str, Any]:
    """The pairs as a dict. The last value of a name keeps it, as in most decoders; the others get NAME_2 and so on.

    Only a level displaces a level, and only a time a time: slog and zap write an attribute `level` after their own.
    """
    members = dict(pairs)
    if len(members) == len(pairs):
        return members

    owners: dict[str, int] = {}  # for each name, the index of the pair that keeps it
    ranks: dict[str, int] = {}  # the rank of that pair, computed only for repeated names
    for index, (name, value) in enumerate(pairs):
        if name not in owners:
            owners[name] = index
            continue
        checkpoint()
        if name not in ranks:
            ranks[name] = _rank(*pairs[owners[name]])
        rank = _rank(name, value)
        if rank >= ranks[name]:
            owners[name] = index
            ranks[name] = rank

    members = dict(pairs[index] for index in owners.values())
    displaced = [(name, value) for index, (name, value) in enumerate(pairs) if owners[name] != index and value != ""]
    # `unique` would give the name of an empty value to a displaced one. So a placeholder holds that name meanwhile.
    empty = {name: value for name, value in members.items() if value == ""}
    with_placeholders = members | dict.fromkeys(empty, ())
    return unique([*with_placeholders.items(), *displaced]) | empty


def _rank(name: str, value: object) -> int:
    """The claim of a value to its name: 3 for the name of a level, 2 or 1 for its number, 1 for a time, -1 for null.

    A number of syslog ranks below the others, because an attribute such as a game's `level` is often as small.
    """
    if value is None:
        return -1
    if not isinstance(value, str | int | float):
        return 0
    if name in TIME_NAMES:
        with suppress(ValueError, OverflowError):
            return int(times.ns_of_text(str(value), UTC) >= times.SINCE_S * 10**9)
    if level_fields((name,)) and level_of("", {name: value}):
        spelled = spelling(str(value))
        if not spelled.isdecimal():
            return 3
        return 1 if spelled in SYSLOG else 2
    return 0
