"""Faster ways to the results of the plain engine, one in each module. `nodes.query.hooks` explains the interface."""

import functools
import importlib
import pkgutil

NAMES = [module.name for module in pkgutil.iter_modules(__path__) if not module.ispkg]


@functools.cache
def load() -> None:
    """Register all shortcuts with their hooks. This imports pyarrow."""
    for name in NAMES:
        importlib.import_module(f"{__name__}.{name}")
