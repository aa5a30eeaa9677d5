"""Imports the modules of `stages` and `functions` and finds their classes, so that a new one needs no registration."""

import importlib
import pkgutil
from typing import TypeVar

T = TypeVar("T")


def classes_in(package: str, base: type[T]) -> list[type[T]]:
    """Import every module of a package except `base`, and return the subclasses of `base` that they define."""
    classes = []
    for entry in pkgutil.iter_modules(importlib.import_module(package).__path__):
        if entry.name == "base":
            continue
        module = importlib.import_module(f"{package}.{entry.name}")
        for member in vars(module).values():
            if isinstance(member, type) and issubclass(member, base) and member.__module__ == module.__name__:
                classes.append(member)  # noqa: PERF401 (a comprehension would be harder to read)
    return classes
