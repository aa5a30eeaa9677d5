"""Defines `Handler`, which stores the records of Python's `logging` in Threefold.

A log call only queues its record, and a `Sender` sends the queue in a thread. This module also makes sure that the
queues are sent before the process ends.
"""

import atexit
import codecs
import contextlib
import logging
import math
import multiprocessing
import multiprocessing.util
import os
import sys
import weakref
from collections.abc import Mapping, Sequence
from typing import Any

from ..client import Client
from ..log_record_json import LONGEST, line_of, text_of
from . import configuration
from .exits import ExitHooks
from .sender import BATCH, GATHER_S, STALLED_S, WAITING, WAITING_BYTES, Sender, is_sending, report
from .sigterm import SigtermHook

__all__ = ["BATCH", "CLOSE_S", "GATHER_S", "LONGEST", "WAITING", "WAITING_BYTES", "Handler"]

CLOSE_S = 10.0  # the end of a program waits this long for queued records: longer than the restart of a server
FAILING_EXIT_S = 1.0  # os._exit waits this long once requests fail, because a forking worker waits in every job
SIGTERM_S = 5.0  # SIGTERM waits at most this long for a failing server
SECRETS = frozenset({"api_key", "auth", "credentials", "headers", "password"})  # arguments of other handlers


class Handler(logging.Handler):
    """Stores log records as messages, with the fields `level`, `logger`, `handler.host` and those in `extra`.

        logging.getLogger().addHandler(threefold.Handler("http://localhost:5000"))

    A thread sends the records in batches, with idempotency keys. Failures are reported on stderr. Like a FileHandler,
    the handler keeps working after `close`, which every `dictConfig` calls.

    Args:
        client: a Client, or the URLs for a new one. Records go into its topic: `Handler(Client(topic="audit"))`.
        token, url, urls, ca_file: arguments of a new Client; by default it uses FACADE_URL and FACADE_TOKEN.
            Beside a Client, `url` and `urls` are fields.
        level: records below this level are ignored. A text that names no level is a field.
        wait_s: seconds for which a log call waits for room in the queue, and in a daemon process until its record is
            stored. By default it waits only while the server responds.
        retry_s: seconds for which `flush`, `close` and the end of the program wait for a failing server. By default
            10, and 1 at `os._exit`; a server that is slow but ready then gets up to 60.
        exit_hooks: also send queued records before `os._exit`, `os.exec*` and `signal.raise_signal`, and for up to 8 s
            at a SIGTERM that the program does not handle.
        fields: fields of every message.
        more: further fields, each as an argument: `Handler(url, service="shop")`.

    Raises:
        ValueError: an argument is invalid, or contradicts another one.
    """

    def __init__(
        self,
        client: Client | str | Sequence[str] | Mapping[str, Any] | None = None,
        token: str | None = None,
        *,
        url: str | Sequence[str] = "",
        urls: str | Sequence[str] = "",
        ca_file: str | os.PathLike[str] | None = None,
        level: int | str = logging.NOTSET,
        wait_s: float | None = None,
        retry_s: float | None = None,
        exit_hooks: bool = True,
        fields: Mapping[str, object] | None = None,
        **more: object,
    ) -> None:
        # Unknown arguments become fields of every message, so one such as `password=` must not get through.
        _drop_secrets(more)
        levels = logging.getLevelNamesMapping()
        if isinstance(level, str) and level not in levels:
            if level.upper() not in levels:  # it names no level, so it is a field
                more["level"] = level
            level = levels.get(level.upper(), logging.NOTSET)

        # `client` may be a Client, anything else with its method `store`, one URL or several, or a table of dictConfig.
        if isinstance(client, Mapping):  # dictConfig does not call a nested factory, which it names under "()"
            client = Client(**{name: client[name] for name in client if name != "()"})
        if hasattr(client, "store"):  # beside a client, these two arguments are fields
            more |= {name: value for name, value in (("url", url), ("urls", urls)) if value}
            url = urls = ""
        elif "topic" in more:  # As a field, it would leave restricted records in a topic that everybody reads.
            raise ValueError(
                'to log into a topic, write Handler(Client(url, topic="audit")); '
                'for a field with that name, write fields={"topic": "orders"}'
            )

        # At most one argument may name the server. Make a Client unless one was given.
        given = [argument for argument in (client, url, urls) if argument]
        if len(given) > 1 or (isinstance(client, Client) and (token or ca_file)):
            raise ValueError(
                'give either a client or its arguments, such as Handler(url="http://localhost:5000"); '
                "a field with the name of an argument goes in fields={...}"
            )
        if client is None or isinstance(client, Sequence):
            client = Client(client or url or urls, token, ca_file=ca_file)
        elif not hasattr(client, "store"):
            raise ValueError(
                'expected a client or a URL first, such as Handler("http://localhost:5000", level="ERROR")'
            )

        # An explicit `retry_s` is a firm limit: it applies at every exit, and is not extended for a slow server.
        self._client = client
        self._wait_s = None if wait_s is None else float(wait_s)
        self._retry_s = CLOSE_S if retry_s is None else float(retry_s)
        self._failing_exit_s = FAILING_EXIT_S if retry_s is None else self._retry_s
        self._is_patient = retry_s is None
        self._exit_hooks = exit_hooks
        self._fields = {**(fields or {}), **more}
        self._senders: dict[int, Sender] = {}  # by process id: a fork copies the queue of its parent, but no thread

        # Set when a flush times out, so that the `close` which follows does not wait for the same records again.
        self._flushed_in_vain = False
        super().__init__(level)
        # urllib3 logs about this handler's own requests. Each such record would cause another request.
        for module in ("connection", "connectionpool", "response", "util.retry"):
            logging.getLogger(f"urllib3.{module}").addFilter(_is_foreign)

        # Create the sender of this process now.
        self._sender()

    @property
    def lost(self) -> int:
        """The number of records of this process that were not stored."""
        return self._sender().lost

    def handle(self, record: logging.LogRecord) -> bool:
        """Filter and queue a record, without the handler's lock: a call that waits must not block other threads."""
        if is_sending() and (record.levelno < logging.WARNING or record.name.startswith(("urllib3", "py.warnings"))):
            return False  # This was logged during our own request. Storing it would cause the next request, and so on.
        if passed := self.filter(record):
            # Since Python 3.12, a filter may return a replacement for the record.
            self.emit(passed if isinstance(passed, logging.LogRecord) else record)
        return bool(passed)

    def emit(self, record: logging.LogRecord) -> None:
        """Queue a record for sending. It is sent at once instead if the process is exiting."""
        try:
            sender, line = self._sender(), self._line(record)

            # There is a new record, so `close` must wait for the queue even if the last flush timed out.
            self._flushed_in_vain = False
            if _process.is_exiting or sys.is_finalizing():
                sender.send_now(line, self._retry_s)
                return

            # Each `dictConfig` empties the list of handlers that `logging.shutdown` closes, so rejoin that list.
            configuration.register(self)

            # Waiting would deadlock if the sending thread needs this one to proceed, as during a `dictConfig`.
            if not _may_wait():
                sender.put(line, 0.0)
            else:
                sender.put(line, self._wait_s)
                # A daemon process, such as a pool's worker, is killed without warning, so wait until the record is
                # sent. `patience_s` deducts the time that the current request has already taken.
                if multiprocessing.current_process().daemon:
                    sender.flush(sender.patience_s(STALLED_S if self._wait_s is None else self._wait_s))
            if self._exit_hooks:
                _process.sigterm.update()
        except Exception:
            self.handleError(record)

    def flush(self, timeout_s: float | None = None) -> None:
        """Wait until the records logged so far are sent: at most `timeout_s`, or `retry_s` without progress."""
        if not _may_wait():
            return
        if timeout_s is None:
            self._flushed_in_vain = not self._sender().drain(self._retry_s)
        else:
            self._sender().flush(timeout_s)

    def close(self) -> None:
        """Flush, and report lost records. When a new logging configuration calls this, sending simply continues."""
        if _may_wait():
            self._sender().finish(0.0 if self._flushed_in_vain else self._retry_s)  # logging.shutdown calls both
        elif configuration.is_configuring():
            configuration.watch(self, Handler)
        super().close()

    def _sender(self) -> Sender:
        if (sender := self._senders.get(pid := os.getpid())) is None:
            on_empty = _process.sigterm.update if self._exit_hooks else list
            sender = self._senders.setdefault(
                pid, Sender(self._client, self._fields, is_patient=self._is_patient, on_empty=on_empty)
            )
            _process.add(sender, self._retry_s, self._failing_exit_s, exit_hooks=self._exit_hooks)
        return sender

    def _line(self, record: logging.LogRecord) -> bytes:
        """Format a record as a line of JSON. If formatting fails, use its raw message, and add the error as a field."""
        try:
            return line_of(record, text_of(self.format(record)), self._fields)
        except Exception as error:  # such as arguments that do not fit the format
            text = text_of(record.msg) + (f" {text_of(record.args)}" if record.args else "")
            if record.exc_info:
                with contextlib.suppress(Exception):
                    text += "\n" + logging.Formatter().formatException(record.exc_info)
            return line_of(record, text, self._fields | {"threefold.format_error": error})


class _Process:
    """Empties the queues of this process before it ends, including those of handlers that were discarded."""

    def __init__(self) -> None:
        self.is_exiting = False
        self._senders = weakref.WeakKeyDictionary[Sender, tuple[int, float, float]]()  # process id, and time limits
        self._hooks = ExitHooks(self._finish)
        self.sigterm = SigtermHook(lambda: self._finish(most_s=SIGTERM_S), self._has_queued_records)
        codecs.lookup("idna")  # sockets import it on first use, which fails while the interpreter exits
        atexit.register(self._exit)

    def add(self, sender: Sender, retry_s: float, failing_exit_s: float, *, exit_hooks: bool) -> None:
        self._senders[sender] = os.getpid(), retry_s, failing_exit_s
        if exit_hooks:
            self._hooks.install()
            self.sigterm.update()
        else:
            self._add_finalizer()

    def _has_queued_records(self) -> bool:
        pid = os.getpid()
        # `keyrefs` copies the keys in one step, so another thread may add a sender meanwhile.
        senders = filter(None, (reference() for reference in self._senders.keyrefs()))
        return any(not sender.is_empty and self._senders[sender][0] == pid for sender in senders)

    def _add_finalizer(self) -> None:
        """Make child processes of `multiprocessing` send their queues before they end.

        They end with os._exit, which skips `atexit`. They also drop the finalizers that were added before their start,
        so the parent arranges for this method to run again after the fork.
        """
        if multiprocessing.parent_process():
            multiprocessing.util.Finalize(None, self._finish, exitpriority=0)
        else:
            multiprocessing.util.register_after_fork(self, _Process._add_finalizer)

    def _finish(self, function: str = "", most_s: float = math.inf) -> None:
        """Send the queues of this process, waiting at most `most_s` for a batch.

        `function` names the function that is about to end the process, such as "_exit".
        """
        with configuration.unlocked():
            for sender, (pid, retry_s, failing_exit_s) in list(self._senders.items()):
                # A forked child has copies of its parent's queues, which only the parent must send.
                if pid == os.getpid():
                    sender.finish(min(retry_s, most_s), failing_exit_s if function == "_exit" else retry_s)

    def _exit(self) -> None:
        self.is_exiting = True  # other exit functions may still log
        self._finish()


def _may_wait() -> bool:
    """False if the sending thread cannot proceed until the caller does."""
    return not (configuration.is_configuring() or is_sending() or sys.is_finalizing())


def _drop_secrets(arguments: dict[str, object]) -> None:
    """Remove the unknown arguments that may be meant as credentials, because they would be stored with each message."""
    for name in sorted(SECRETS & arguments.keys()):
        del arguments[name]
        report(
            f'{name} is ignored, because it may be a secret: authenticate with token="..." or with '
            f'url="http://user:password@localhost:5000", or store it with fields={{"{name}": ...}}'
        )


def _is_foreign(_record: logging.LogRecord) -> bool:
    """Hide urllib3's records about our requests from all handlers: a QueueHandler would pass them back to ours."""
    return not is_sending()


_process = _Process()
