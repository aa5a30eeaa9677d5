"""Makes SQLite cheaper for tests, which open thousands of journals."""

import _sqlite3
import ctypes
import sys
from contextlib import suppress

SQLITE_CONFIG_MEMSTATUS = 9  # <sqlite3.h>


def disable_memory_statistics():
    """They take a lock for each allocation, and the product does not read them. No connection may be open."""
    if sys.platform != "linux":
        return
    with suppress(AttributeError):  # Some builds of Python do not export SQLite's functions.
        library = ctypes.CDLL(_sqlite3.__file__)
        library.sqlite3_shutdown()
        library.sqlite3_config(SQLITE_CONFIG_MEMSTATUS, 0)
        library.sqlite3_initialize()
