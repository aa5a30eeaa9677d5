"""Keeps a logging handler working when the program configures `logging` again, as with `dictConfig`.

This relies on private names of the `logging` module, such as its lock and its list of handlers.
"""

import contextlib
import logging
import threading
import weakref
from collections.abc import Iterator
from typing import Any

from .sender import report

REATTACH_S = 0.1  # a program has this long after a new configuration to add a handler again

_lock: Any = getattr(logging, "_lock", threading.RLock())


def is_configuring() -> bool:
    """True if this thread holds the lock of `logging`, as in `dictConfig`. urllib3 needs that lock to send."""
    return _is_held(_lock)


@contextlib.contextmanager
def unlocked() -> Iterator[None]:
    """Release the lock of `logging` for the block, if this thread holds it.

    The sending thread needs that lock, and a process may end in the middle of a configuration.
    """
    with contextlib.ExitStack() as stack:
        while is_configuring():
            _lock.release()
            stack.callback(_lock.acquire)
        yield


def register(handler: logging.Handler) -> None:
    """Keep a handler in the list of those that `shutdown` and `dictConfig` close. Each `dictConfig` empties it."""
    if weakref.ref(handler) not in (handlers := getattr(logging, "_handlerList", [])):
        handlers.insert(0, weakref.ref(handler, getattr(logging, "_removeHandlerRef", None)))


def watch(handler: logging.Handler, handler_class: type[logging.Handler]) -> None:
    """Warn on stderr if the logging configuration in progress removes `handler` without replacing it.

    A replacement is any handler of the class `handler_class`. The check runs in a timer thread after REATTACH_S.
    """
    # Find the loggers that use the handler now. `dictConfig` closes it while it is still attached, and holds its lock.
    # `basicConfig` does not hold that lock, and has already detached it from the root logger.
    loggers = _loggers_of(handler) if _is_held(handler.lock) else [logging.root]

    def check() -> None:
        with _lock:  # The configuration holds the lock of `logging`, so this waits until it is complete.
            register(handler)
            if _loggers_of(handler) or all(_reaches(logger, handler_class) for logger in loggers):
                return
        report("a new logging configuration removed the handler: add threefold.Handler to it, or attach it afterwards")

    with contextlib.suppress(RuntimeError):
        threading.Timer(REATTACH_S, check).start()


def _is_held(lock: object) -> bool:
    return bool(getattr(lock, "_is_owned", bool)())


def _loggers_of(handler: logging.Handler) -> list[logging.Logger]:
    loggers = [logging.root, *logging.root.manager.loggerDict.values()]
    return [logger for logger in loggers if isinstance(logger, logging.Logger) and handler in logger.handlers]


def _reaches(logger: logging.Logger, handler_class: type[logging.Handler]) -> bool:
    if any(isinstance(handler, handler_class) for handler in logger.handlers):
        return True
    return logger.propagate and logger.parent is not None and _reaches(logger.parent, handler_class)
