"""Optional optimisations of queries, one in each module. Each gives the same result as the plain engine, only faster.

A function with `@shortcut_for(f)` is tried before `f`, takes the same arguments, and returns None to decline; see
`nodes.query.shortcut_hooks`. Most shortcuts use the index of a *part*, which is a section of a stored file.
"""

import functools
import importlib
import pkgutil

from nodes.query.shortcuts import hourly_sums  # noqa: F401 (it serves nodes that have not imported pyarrow)

MODULES = [
    *(module.name for module in pkgutil.iter_modules(__path__) if not module.ispkg),
    *("error_tracking.kind_cells", "error_tracking.normalised_errors", "error_tracking.stored_kinds"),
]
NAMES = [module.rpartition(".")[2] for module in MODULES]


@functools.cache
def load() -> None:
    """Register all shortcuts with their hooks. This imports pyarrow."""
    for module in MODULES:
        importlib.import_module(f"{__name__}.{module}")
