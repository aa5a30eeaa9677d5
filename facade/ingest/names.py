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
    if len(members := dict(pairs)) == len(pairs):
        return members
    owners: dict[str, int] = {}
    ranks: dict[str, int] = {}
    for index, (name, value) in enumerate(pairs):
        if owners.setdefault(name, index) != index:
            checkpoint()
            if name not in ranks:
                ranks[name] = _rank(*pairs[owners[name]])
            if (rank := _rank(name, value)) >= ranks[name]:
                owners[name], ranks[name] = index, rank
    members = dict(pairs[index] for index in owners.values())
    others = [pair for index, pair in enumerate(pairs) if owners[pair[0]] != index and pair[1] != ""]
    empty = {name: value for name, value in members.items() if value == ""}  # `unique` would replace them
    return unique([*(members | dict.fromkeys(empty, ())).items(), *others]) | empty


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
