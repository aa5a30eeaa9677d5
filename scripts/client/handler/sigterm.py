"""Sends the queued log records at a SIGTERM that the program does not handle, and then lets that signal end it.

Python runs a signal handler only in the main thread, between two steps of Python code. So only that thread can install
it, and a long call into C delays it.
"""

import _thread
import contextlib
import functools
import os
import re
import signal
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

LATEST_END_S = 8.0  # The process ends this long after the signal, whatever hangs. `docker stop` kills it after 10 s.


class SigtermHook:
    """Calls `before_exit` ahead of the default action of SIGTERM."""

    def __init__(self, before_exit: Callable[[], None]) -> None:
        self._before_exit = before_exit
        self._handler = self._end_process  # Each access to a method makes another object, so keep one to compare.
        self._get_handler, self._set_handler = signal.getsignal, signal.signal
        self._is_prepared = False
        self._is_unwanted = False  # C code handles the signal, or the process is ending
        self._forking = threading.local()

    def install(self) -> None:
        """Handle SIGTERM from now on, if it has its default action and this is the main thread."""
        if self._is_unwanted or threading.current_thread() is not threading.main_thread():
            return
        if self._get_handler(signal.SIGTERM) != signal.SIG_DFL:
            return
        if _is_caught_by_c_code():
            self._is_unwanted = True
            return
        if not self._is_prepared:
            self._is_prepared = True
            self._hide_from("getsignal")
            self._hide_from("signal")
            if hasattr(os, "register_at_fork"):
                os.register_at_fork(before=self._block, after_in_parent=self._unblock, after_in_child=self._reset_child)
        with contextlib.suppress(ValueError):  # A subinterpreter cannot handle signals.
            self._set_handler(signal.SIGTERM, self._handler)

    def _end_process(self, *_signal: object) -> None:
        if self._get_handler(signal.SIGTERM) is not self._handler:
            return  # The program's own handler has called its predecessor, and decides itself when to end.
        self._is_unwanted = True
        self._set_handler(signal.SIGTERM, signal.SIG_DFL)  # A second signal ends the process at once.
        try:
            # The interrupted code may hold any lock, even one that `threading` needs to start a thread.
            with contextlib.suppress(RuntimeError):
                _thread.start_new_thread(_terminate, (LATEST_END_S,))
            self._before_exit()
        finally:
            _terminate(0)
        self._is_unwanted = False  # The first process of a container survives, as it would without this handler.

    def _hide_from(self, name: str) -> None:
        """Make a function of `signal` return SIG_DFL instead of this handler.

        Programs install their own handler only if there is none, or pass the signal on to the previous one.
        """
        original = getattr(signal, name)

        @functools.wraps(original)
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            handler = original(*args, **kwargs)
            return signal.SIG_DFL if handler is self._handler else handler

        setattr(signal, name, wrapper)

    def _block(self) -> None:
        """Hold the signal back during a fork, because Python discards one that a child catches right after it."""
        self._forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    def _unblock(self) -> None:
        if signal.SIGTERM not in getattr(self._forking, "mask", ()):
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])

    def _reset_child(self) -> None:
        """Give a child the default action until it logs, so that a pool can terminate workers that compute in C."""
        if self._get_handler(signal.SIGTERM) is self._handler:
            self._set_handler(signal.SIGTERM, signal.SIG_DFL)
        self._unblock()


def _terminate(after_s: float) -> None:
    time.sleep(after_s)
    os.kill(os.getpid(), signal.SIGTERM)


def _is_caught_by_c_code() -> bool:
    """True if Linux knows of a handler for SIGTERM. Python does not see one that a server such as uWSGI installs."""
    with contextlib.suppress(OSError):
        if caught := re.search(rb"SigCgt:\s*(\w+)", Path("/proc/self/status").read_bytes()):
            return bool(int(caught[1], 16) & 1 << (signal.SIGTERM - 1))
    return False
