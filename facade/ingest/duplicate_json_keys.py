"""Resolves duplicate names in a JSON object without losing a value: `{"a": 1, "a": 2}` gives a=2 and a_2=1."""

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC
from typing import Any

from common.formats.lossless_values import unique
from common.formats.unwrap_inner_message import TIME_NAMES
from common.query.levels.log_level_from_fields import SYSLOG, spelling
from common.query.levels.log_levels import level_fields, level_of
from common.text import times
from facade.ingest.cooperative_yielding import checkpoint


def object_of(pairs: Sequence[tuple[str, Any]]) -> dict[str, Any]:
    """Build a dict from (name, value) pairs in which a name may repeat: a=1, a=2 gives {"a": 2, "a_2": 1}.

    The last value keeps the name, as in most decoders, and the others are *displaced* to NAME_2 and so on. But a valid
    level is displaced only by another level, and a time only by a time. The loggers slog and zap write a user's
    attribute after their own, and in level=ERROR, level=gold the first one is the real level.
    """
    members = dict(pairs)
    if len(members) == len(pairs):
        return members

    owners = _best_pair_for_each_name(pairs)

    # The other pairs are displaced, and get numbered names unless they are empty.
    members = dict(pairs[index] for index in owners.values())
    displaced = [(name, value) for index, (name, value) in enumerate(pairs) if owners[name] != index and value != ""]
    # `unique` numbers the repeated names, but lets a later value replace an empty one. So each kept "" is swapped for
    # the placeholder `()` during the call, and put back afterwards.
    empty = {name: value for name, value in members.items() if value == ""}
    with_placeholders = members | dict.fromkeys(empty, ())
    return unique([*with_placeholders.items(), *displaced]) | empty


def _best_pair_for_each_name(pairs: Sequence[tuple[str, Any]]) -> dict[str, int]:
    """Return for each name in a JSON object the index of the (name, value) pair that keeps this name.

    If a name is repeated, the value that suits it best (by `_rank`) keeps it, and in a tie the last one does.

        index 0: user="ann"
        index 1: user="bob"      keeps "user", because it is the last one
        index 2: level="error"   keeps "level", because "gold" is not a log level
        index 3: level="gold"

    The result for these pairs is {"user": 1, "level": 2}.
    """
    best_index_by_name: dict[str, int] = {}
    best_rank_by_name: dict[str, int] = {}  # computed only for repeated names
    for index, (name, value) in enumerate(pairs):
        if name not in best_index_by_name:
            best_index_by_name[name] = index
            continue
        checkpoint()
        if name not in best_rank_by_name:
            _, first_value = pairs[best_index_by_name[name]]
            best_rank_by_name[name] = _rank(name, first_value)
        rank = _rank(name, value)
        if rank >= best_rank_by_name[name]:
            best_index_by_name[name] = index
            best_rank_by_name[name] = rank
    return best_index_by_name


def _rank(name: str, value: object) -> int:
    """Rate how well a value suits its name. Among the values of a repeated name, the highest rank keeps it.

     3  level="error"   the name of a level
     2  level=50        a numeric level that is not one of syslog's
     1  level=3         a number of syslog, which may as well be the level of a game
     1  time="2024-05-01T10:00:00Z", or any other readable time since the year 2000
     0  anything else, such as level="gold"
    -1  null
    """
    if value is None:
        return -1
    if not isinstance(value, str | int | float):
        return 0
    if name in TIME_NAMES:
        with suppress(ValueError, OverflowError):
            return int(times.ns_of_text(str(value), UTC) >= times.SINCE_S * 10**9)

    # This is true if the name is one under which loggers write levels, and the value is a valid level.
    if level_fields((name,)) and level_of("", {name: value}):
        level_text = spelling(str(value))
        if not level_text.isdecimal():
            return 3
        return 1 if level_text in SYSLOG else 2
    return 0
