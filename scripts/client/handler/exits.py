"""Wraps the functions that end a process without running `atexit`, so that queued log records are sent first.

Python offers no hook for `os._exit`, `os.exec*` and `signal.raise_signal`.
"""

import contextlib
import functools
import os
import signal
from collections.abc import Callable
from types import ModuleType
from typing import Any

# RQ, Celery, socketserver and multiprocessing end their children with os._exit, and reloaders call exec. After a
# graceful shutdown, uvicorn restores the default action of SIGTERM and calls raise_signal.
ENDING = ((os, "_exit"), (os, "execv"), (os, "execve"), (signal, "raise_signal"))


class ExitHooks:
    """Calls `before_exit` ahead of each function in ENDING, with the name of that function."""

    def __init__(self, before_exit: Callable[[str], None]) -> None:
        self._before_exit = before_exit
        self._has_wrapped = False

    def install(self) -> None:
        """Wrap the functions, unless that is done."""
        if not self._has_wrapped:
            self._has_wrapped = True
            for module, name in ENDING:
                self._wrap(module, name)

    def _wrap(self, module: ModuleType, name: str) -> None:
        """Replace a function such as `os._exit` with a wrapper that first calls `before_exit`.

        For `signal.raise_signal`, it does so only if the signal has its default action, since a signal that is handled
        or ignored does not end the process.
        """
        original = getattr(module, name)

        @functools.wraps(original)
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            with contextlib.suppress(BaseException):  # a forked child must never return into the code of its parent
                if module is os or signal.getsignal(*args) == signal.SIG_DFL:
                    self._before_exit(name)
            return original(*args, **kwargs)

        wrapper.__module__ = module.__name__  # pickle looks for it there
        setattr(module, name, wrapper)

        # Programs test `os.execve in os.supports_fd` to learn whether it accepts a file descriptor.
        if original in os.supports_fd:
            os.supports_fd.add(wrapper)
