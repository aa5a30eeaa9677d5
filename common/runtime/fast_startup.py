"""Makes a process start faster. It imports no library, so that it can run before all of them."""

import gc
import importlib
import os
import signal
import sys


def speed_up_imports() -> None:
    """Call this before a program imports its libraries; a later call is harmless."""
    tune_gc()
    if "rich" not in sys.modules:
        _import_structlog_without_rich()


def stop_early_as_init() -> None:
    """In process 1, make SIGTERM end the program until it has its own handler. The kernel would drop the signal."""
    if os.getpid() == 1:
        signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))


def tune_gc() -> None:
    """Run the cyclic garbage collector less often.

    Python's defaults (700, 10, 10) scan the same objects again and again: those of the imports, which is about a fifth
    of the CPU time of a start, and those of a batch, which is 2 to 8 % of its CPU time.
    """
    gc.set_threshold(20_000, 20, 50)


def _import_structlog_without_rich() -> None:
    """Import structlog while rich is hidden. Importing rich takes 80 ms, and its tracebacks show local variables."""
    sys.modules["rich"] = None  # type: ignore[assignment]  # makes `import rich` raise ImportError
    try:
        importlib.import_module("structlog")
    finally:
        del sys.modules["rich"]
