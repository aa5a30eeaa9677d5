"""All that the plain engine knows about shortcuts.

A *hook* is a function or a method of the plain engine that is complete by itself. A *shortcut* is a module in
`shortcuts/` with faster functions for some hooks. Such a function takes the hook's arguments, and returns either a
result that gives the same answer, or None to decline:

    @hook                                       @shortcut_for(filters.may_match)
    def may_match(condition, part):             def _by_index(condition, part):
        return True                                 return False if ... else None

The environment variable QUERY_SHORTCUTS_OFF lists the shortcuts that a process does not take, as in "cubes,pruning",
or is "all".
"""

import functools
import os
from collections import Counter
from collections.abc import Callable
from typing import Any, ParamSpec, TypeVar, cast

P = ParamSpec("P")
R = TypeVar("R")

ALL = "all"

switched_off = set(os.environ.get("QUERY_SHORTCUTS_OFF", "").replace(",", " ").split())
taken = Counter[str]()  # how often each shortcut has given a result

_shortcuts: dict[Callable[..., Any], list[tuple[str, Callable[..., Any]]]] = {}


def hook(function: Callable[P, R]) -> Callable[P, R]:
    """Let shortcuts answer the calls of a function. It runs if they all decline."""
    shortcuts: list[tuple[str, Callable[P, R | None]]] = []

    @functools.wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        for name, shortcut in shortcuts:
            if name not in switched_off and ALL not in switched_off:
                result = shortcut(*args, **kwargs)
                if result is not None:
                    taken[name] += 1
                    return result
        return function(*args, **kwargs)

    _shortcuts[call] = shortcuts
    return call


def shortcut_for(hooked: Callable[..., R]) -> Callable[[Callable[P, R | None]], Callable[P, R | None]]:
    """Register a function for a hook, under the name of its module. Several are asked in no particular order."""

    def register(function: Callable[P, R | None]) -> Callable[P, R | None]:
        _shortcuts[hooked].append((function.__module__.rpartition(".")[2], function))
        return function

    return register


def plain(hooked: Callable[P, R]) -> Callable[P, R]:
    """The body of a hook, for a shortcut that only narrows its input."""
    return cast("Callable[P, R]", vars(hooked)["__wrapped__"])
