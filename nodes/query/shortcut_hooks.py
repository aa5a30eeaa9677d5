"""The mechanism by which optional optimisations ("shortcuts") plug into the query engine, which works without them.

A *hook* is a function or a method of the engine that is complete by itself. A *shortcut* is a module in `shortcuts/`
with faster functions for some hooks. Such a function takes the hook's arguments, and returns either a result that gives
the same answer, or None to decline:

    @hook
    def may_match(search: Search, part: PartIndex) -> bool:
        return True

    @shortcut_for(searching.may_match)
    def _skip_part(search: Search, part: PartIndex) -> bool | None:
        return False if index_rules_out(search, part) else None

The environment variable QUERY_SHORTCUTS_OFF lists the shortcuts that a process does not take, as in "cubes,pruning", or
is "all".
"""

import bisect
import functools
import os
from collections import Counter
from collections.abc import Callable
from typing import Any, ParamSpec, TypeVar, cast

P = ParamSpec("P")
R = TypeVar("R")
OwnerT = TypeVar("OwnerT")

ALL = "all"

# All shortcuts, by the names of their modules. A hook that has several tries them in this order.
ORDER = (
    "cubes",  # before `listed_values` and `ranking`
    "listed_values",
    "ranking",
    "joined_parts",  # before `remembered_parts`
    "remembered_parts",  # before `kind_cells`
    "kind_cells",
    "shared_matches",  # before `pruning`
    "pruning",
    "stored_kinds",  # before `normalised_extract`
    "normalised_extract",
    "number_places",  # before `undecoded_pages`
    "undecoded_pages",
    # The others share no hook.
    "bounds",
    "cutting",
    "empty_cubes",
    "normalised_errors",
    "few_matches",
    "few_records",
    "hourly_sums",
    "label_columns",
    "line_sizes",
    "omissions",
    "prefilter",
    "rare_words",
    "readability",
    "required_words",
    "series_lists",
    "normalised_from_index",
    "unique_keys",
    "normalised_words",
)

switched_off = set(os.environ.get("QUERY_SHORTCUTS_OFF", "").replace(",", " ").split())
taken = Counter[str]()  # how often each shortcut has given a result

_shortcuts: dict[Callable[..., Any], list[tuple[str, Callable[..., Any]]]] = {}


def hook(function: Callable[P, R]) -> Callable[P, R]:
    """Decorate a function so that its registered shortcuts are tried first. It runs only if they all return None."""
    shortcuts: list[tuple[str, Callable[P, R | None]]] = []

    @functools.wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        """Return the result of the first shortcut that is switched on and does not decline, or else the function's."""
        for name, shortcut in shortcuts:
            if not switched_off or switched_off.isdisjoint((name, ALL)):
                result = shortcut(*args, **kwargs)
                if result is not None:
                    taken[name] += 1
                    return result
        return function(*args, **kwargs)

    _shortcuts[call] = shortcuts
    return call


def shortcut_for(hooked: Callable[..., object]) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Register a function for a hook, under the name of its module. Raises ValueError if ORDER lacks that name."""

    def register(function: Callable[P, R]) -> Callable[P, R]:
        name = function.__module__.rpartition(".")[2]
        if name not in ORDER:
            raise ValueError(f"the shortcut {name} is missing from {__name__}.ORDER")
        bisect.insort(_shortcuts[hooked], (name, function), key=lambda shortcut: ORDER.index(shortcut[0]))
        return function

    return register


def without_shortcuts(hooked: Callable[P, R]) -> Callable[P, R]:
    """The body of a hook, for a shortcut that leaves some of the work to it."""
    return cast("Callable[P, R]", vars(hooked)["__wrapped__"])


def once_per_object(create: Callable[[OwnerT], R]) -> Callable[[OwnerT], R]:
    """Decorate a function so that it runs once for each object, and its result is cached on that object.

    A shortcut uses this to keep its state for one scan on the scan's reducer.
    """
    name = f"{create.__module__}.{create.__name__}"

    @functools.wraps(create)
    def get(owner: OwnerT) -> R:
        states: dict[str, R] = owner.__dict__
        return states[name] if name in states else states.setdefault(name, create(owner))

    return get
