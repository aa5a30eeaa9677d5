"""Hooks for the ways in which a process ends without running `atexit`. Python offers no hook for them."""

import contextlib
import functools
import multiprocessing
import os
import signal
from collections.abc import Callable
from types import ModuleType
from typing import Any

# RQ, Celery, socketserver and multiprocessing end their children with os._exit, and reloaders call exec. After a
# graceful shutdown, uvicorn restores the default action of SIGTERM and calls raise_signal.
ENDING = ((os, "_exit"), (os, "execv"), (os, "execve"), (signal, "raise_signal"))


class ExitHooks:
    """Calls `before_exit` ahead of the functions in ENDING, and when SIGTERM is about to kill the process."""

    def __init__(self, before_exit: Callable[[], None]) -> None:
        self._before_exit = before_exit
        self._has_wrapped = False

    def install(self) -> None:
        """Install the hooks that are missing. A SIGTERM handler of the program is never replaced."""
        if not self._has_wrapped:
            self._has_wrapped = True
            for module, name in ENDING:
                self._wrap(module, name)
        # A pool must be able to terminate a worker in a C function, where no Python signal handler runs.
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL and not multiprocessing.current_process().daemon:
            with contextlib.suppress(ValueError):  # only the main thread may do this
                signal.signal(signal.SIGTERM, self._on_sigterm)

    def release_sigterm(self) -> bool:
        """Restore the default action of SIGTERM; False if the program has installed a handler of its own."""
        if is_ours := signal.getsignal(signal.SIGTERM) == self._on_sigterm:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        return is_ours

    def _wrap(self, module: ModuleType, name: str) -> None:
        original = getattr(module, name)

        @functools.wraps(original)
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            with contextlib.suppress(BaseException):  # a forked child must never return into the code of its parent
                if module is os or signal.getsignal(*args) == signal.SIG_DFL:
                    self._before_exit()
            return original(*args, **kwargs)

        wrapper.__module__ = module.__name__  # pickle looks for it there
        setattr(module, name, wrapper)

    def _on_sigterm(self, number: int, _frame: object) -> None:
        if self.release_sigterm():  # else the program's handler has called this one, and decides about the exit
            signal.raise_signal(number)
