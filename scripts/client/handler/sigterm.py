"""Sends the queued log records at a SIGTERM that the program does not handle, and then lets that signal end it.

Python runs a signal handler only in the main thread, between two steps of Python code. A long call into C, such as a
database query or the loop of a GUI, would therefore delay the end of the process. So the handler is *armed* only while
records are queued. At other times it stays in Python's table, but the kernel has the default action. That switch uses
Python's C API, because `signal.signal` works only in the main thread, and another thread empties the queue.
"""

import _thread
import contextlib
import functools
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

LATEST_END_S = 8.0  # The process ends this long after the signal, whatever hangs. `docker stop` kills it after 10 s.


class SigtermHook:
    """Calls `before_exit` ahead of the default action of SIGTERM, while `is_needed` returns True."""

    def __init__(self, before_exit: Callable[[], None], is_needed: Callable[[], bool]) -> None:
        self._before_exit = before_exit
        self._is_needed = is_needed
        self._handler = self._end_process  # Each access to a method makes another object, so keep one to compare.
        self._get_handler, self._set_handler = signal.getsignal, signal.signal
        self._c_handler: int | None = None  # the address of the function by which Python catches signals
        self._is_ending = False
        self._lock = threading.RLock()  # A signal handler may log while its thread holds this.
        self._forking = threading.local()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=self._block, after_in_parent=self._unblock, after_in_child=self._reset_child)

    def update(self) -> None:
        """Arm or disarm the handler. The first call in the main thread installs it, unless the program has its own."""
        # Some interpreters lack the C API, and a subinterpreter cannot handle signals.
        with contextlib.suppress(ImportError, AttributeError, ValueError), self._lock:
            handler = self._get_handler(signal.SIGTERM)
            if self._is_ending or handler not in (signal.SIG_DFL, self._handler):
                return
            get_action, set_action = _c_api()
            action = get_action(signal.SIGTERM)
            if action not in (None, self._c_handler):  # Python does not see the handler of C code, such as uWSGI.
                return
            if handler is not self._handler:
                if threading.current_thread() is not threading.main_thread():
                    return
                self._set_handler(signal.SIGTERM, self._handler)
                if not self._c_handler:
                    self._hide_from_program()
                action = self._c_handler = get_action(signal.SIGTERM)
            wanted = self._c_handler if self._is_needed() else None
            if action != wanted:
                set_action(signal.SIGTERM, wanted)

    def _end_process(self, *_signal: object) -> None:
        if self._get_handler(signal.SIGTERM) is not self._handler:
            return  # The program's own handler has called its predecessor, and decides itself when to end.
        self._is_ending = True
        self._set_handler(signal.SIGTERM, signal.SIG_DFL)  # A second signal ends the process at once.
        try:
            # The interrupted code may hold any lock, even one that `threading` needs to start a thread.
            with contextlib.suppress(RuntimeError):
                _thread.start_new_thread(_terminate, (LATEST_END_S,))
            self._before_exit()
        finally:
            _terminate(0)
        self._is_ending = False  # The first process of a container survives, as it would without this handler.

    def _hide_from_program(self) -> None:
        """Make the functions of `signal` return SIG_DFL instead of this handler.

        Programs install their own handler only if there is none, or pass the signal on to the previous one.
        """

        def hiding(original: Callable[..., Any]) -> Callable[..., Any]:
            @functools.wraps(original)
            def wrapper(*args: Any, **kwargs: Any) -> Any:
                # Without the lock, `update` could replace a handler that the program has just installed. At its very
                # end, Python stops other threads, even one that holds the lock.
                with contextlib.nullcontext() if sys.is_finalizing() else self._lock:
                    handler = original(*args, **kwargs)
                return signal.SIG_DFL if handler is self._handler else handler

            return wrapper

        for name in ("getsignal", "signal"):
            setattr(signal, name, hiding(getattr(signal, name)))

    def _block(self) -> None:
        """Hold the signal back during a fork, because Python discards one that a child catches right after it."""
        self._forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    def _unblock(self) -> None:
        if signal.SIGTERM not in getattr(self._forking, "mask", [signal.SIGTERM]):
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])

    def _reset_child(self) -> None:
        self._lock = threading.RLock()  # Another thread of the parent may have held it.
        if self._get_handler(signal.SIGTERM) is self._handler:
            self.update()  # The child has no queue of its own yet.
        self._unblock()


@functools.cache
def _c_api() -> tuple[Callable[[int], int | None], Callable[[int, int | None], object]]:
    """Return the functions that get and set the kernel's action for a signal: an address, or None for the default."""
    import ctypes  # noqa: PLC0415 (Python can be built without it)

    get_type = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)
    set_type = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int, ctypes.c_void_p)
    return get_type(("PyOS_getsig", ctypes.pythonapi)), set_type(("PyOS_setsig", ctypes.pythonapi))


def _terminate(after_s: float) -> None:
    time.sleep(after_s)
    os.kill(os.getpid(), signal.SIGTERM)
