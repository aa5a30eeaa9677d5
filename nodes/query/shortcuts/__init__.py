"""Faster ways to the results of the plain engine, one in each module. `nodes.query.hooks` explains the interface."""

import functools
import importlib
import pkgutil

from nodes.query.shortcuts import hourly_sums  # noqa: F401 (it serves nodes that have not imported pyarrow)

NAMES = [module.name for module in pkgutil.iter_modules(__path__) if not module.ispkg]


@functools.cache
def load() -> None:
    """Register all shortcuts with their hooks. This imports pyarrow."""
    for name in NAMES:
        importlib.import_module(f"{__name__}.{name}")
