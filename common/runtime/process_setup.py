"""Sets up each Threefold program: logging, signals and limits, and a one-line error instead of a traceback."""

import asyncio
import contextlib
import ctypes
import errno
import gc
import io
import os
import re
import resource
import signal
import sys
from collections.abc import Callable, Coroutine
from functools import partial, wraps
from pathlib import Path
from typing import Any, ParamSpec, TextIO

import click
import structlog

from common.errors import ConfigError, FatalError
from common.file_helpers import explained
from common.runtime import fast_startup, file_ownership
from common.security.curve_keyring import PUBLIC, SECRET, Keyring
from common.security.tokens import Tokens
from common.settings import CONFIG_FILE, CoreConfig
from common.telemetry import logs, tracing

log = structlog.get_logger()

HELP = {"help_option_names": ["-h", "--help"]}  # for the context of a program; click knows the long one alone
P = ParamSpec("P")

# C0 without tab and line feed, DEL, C1, and Unicode's line separators and controls of direction, which reorder a line.
# Joiners and the marks of direction stay, because emoji and many scripts need them.
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u206f]")
_OUTPUT_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO, errno.EBADF)
# The requested limit: 4,096 connections of a server, three descriptors for each outgoing connection, 2,048 connections
# of clients, and files.
DESCRIPTORS = 16_384
RESERVED_DESCRIPTORS = 1_024  # descriptors for files and for connections to other processes, which take three each
PRIVATE_UMASK, SHARED_UMASK = 0o077, 0o022


def entry(name: str, main: Callable[P, None], *, serves: bool = False, umask: int = PRIVATE_UMASK) -> Callable[P, None]:
    """Wrap a `main`: configure logs and traces, and on a FatalError print its sentence and exit with code 1.

    Args:
        name: of the program; the sentence starts with it.
        main: the program.
        serves: the program is a server, which ignores SIGHUP: it outlives the terminal in which it was started.
        umask: the permissions that files and folders do not get; by default only their owner may read them.
    """

    @wraps(main)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        """Prepare the process, run `main`, and turn expected errors into a message and an exit code."""
        os.umask(umask)
        _open_standard_streams()
        if serves:
            signal.signal(signal.SIGHUP, signal.SIG_IGN)
        logs.configure(name)
        fast_startup.tune_gc()
        gc.freeze()  # modules live as long as the process, so collections and the exit can skip them
        output = sys.stdout
        if not serves:
            sys.argv[1:] = _move_config_to_environment(sys.argv[1:])
        try:
            _raise_descriptor_limit()
            tracing.configure(name)
            _run_and_flush(partial(main, *args, **kwargs))
        except SystemExit:
            if sys.stdout is not output:  # click has replaced it, because nobody reads it any more, as after `head -1`
                sys.exit(0)
            raise
        except FatalError as error:
            sys.exit(f"{name}: {printable(str(error), sys.stderr)}")
        except OSError as error:
            _exit_for(error, name, serves=serves)
            raise

    return run


def _exit_for(error: OSError, name: str, *, serves: bool) -> None:
    """Exit with one sentence if an error is about permissions or the output. Any other is a defect."""
    if isinstance(error, PermissionError) and error.filename:
        sys.exit(f"{name}: {printable(explained(error), sys.stderr)}")
    if error.errno == errno.EPIPE and not serves:  # Nobody reads the output any more, which is not a failure.
        discard_output()
        sys.exit(0)
    # An OSError does not say whether it came from stdout. So any write error that names no file is taken for one.
    if error.errno in _OUTPUT_ERRORS and error.filename is None:
        discard_output()
        sys.exit(f"{name}: the output cannot be written: {error.strerror}")


def _move_config_to_environment(arguments: list[str]) -> list[str]:
    """Move `--config PATH` from any position of a command line into the environment, and return the other arguments.

    The settings take the path from there, so a command needs no such option of its own.
    """
    path, rest = take_option("--config", arguments)
    if path is not None:
        os.environ[CONFIG_FILE] = path
    return rest


def take_option(name: str, arguments: list[str]) -> tuple[str | None, list[str]]:
    """Extract an option, as `--name VALUE` or `--name=VALUE`, from anywhere before `--` in a command line.

    Return its value and the remaining arguments, or None and all arguments if it is absent or has no value.
    """
    options_end = arguments.index("--") if "--" in arguments else len(arguments)
    index = next(
        (position for position, argument in enumerate(arguments[:options_end]) if argument.partition("=")[0] == name),
        options_end,
    )
    if index == options_end:
        return None, arguments

    # The option takes up one argument with `=`, and two without.
    _, equals, value = arguments[index].partition("=")
    if not equals:
        if index + 1 == options_end:
            return None, arguments  # click reports the missing value
        value = arguments[index + 1]
    return value, [*arguments[:index], *arguments[index + (1 if equals else 2) :]]


def _run_and_flush(main: Callable[[], None]) -> None:
    """Run a program and then flush stdout, because a write error could not be handled during Python's flush at exit."""
    try:
        main()
    except SystemExit:
        try:
            sys.stdout.flush()
        except BrokenPipeError:  # This must not replace the program's own exit code.
            discard_output()
        raise
    sys.stdout.flush()


def discard_output() -> None:
    """Redirect a broken stdout to the null device, so that Python's flush at exit does not fail again."""
    with contextlib.suppress(OSError):
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)


def _raise_descriptor_limit() -> None:
    """Raise the limit on open descriptors to DESCRIPTORS, or as far as the system allows; shells start with 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = DESCRIPTORS if hard == resource.RLIM_INFINITY else min(hard, DESCRIPTORS)
    if soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    if wanted < DESCRIPTORS:
        log.warning("the limit on open files is low: connections may be refused", allowed=wanted, wanted=DESCRIPTORS)


def connections_for_clients(wanted: int) -> int:
    """Return how many client connections fit the limit on open files, up to `wanted`. Log a warning if it is fewer.

    With more, accepting a connection would fail, and the pending connection would keep the accept loop busy.
    """
    allowed, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    room = allowed - min(RESERVED_DESCRIPTORS, allowed // 2)
    if allowed == resource.RLIM_INFINITY or wanted <= room:
        return wanted
    log.warning("accepting fewer connections: the limit on open files is low", taken=room, limit=wanted)
    return room


def in_background(*coroutines: Coroutine[Any, Any, None]) -> "list[asyncio.Task[None]]":
    """Start coroutines that run until they are cancelled; a defect that ends one is logged, and the others go on."""

    def ended(task: "asyncio.Task[None]") -> None:
        if not task.cancelled() and (error := task.exception()):
            log.error("a background task crashed; restart this process to resume it", exc_info=error)

    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    for task in tasks:
        task.add_done_callback(ended)
    return tasks


def printable(text: str, stream: TextIO) -> str:
    """Escape the control characters in a text if the stream is a terminal, which would execute them as commands.

    Line ends and tabs are kept. For a pipe or a file, the text is returned unchanged.
    """
    return _CONTROL.sub(_escape, text) if stream.isatty() else text


def _escape(control: re.Match[str]) -> str:
    code = ord(control[0])
    return f"\\x{code:02x}" if control[0] <= "\xff" else f"\\u{code:04x}"


def _open_standard_streams() -> None:
    """Reopen closed standard streams on the null device, so that no later file or socket gets their descriptors."""
    for number, name, mode in ((0, "stdin", "r"), (1, "stdout", "w"), (2, "stderr", "w")):
        try:
            os.fstat(number)
        except OSError:
            opened = os.open(os.devnull, os.O_RDWR)
            if opened != number:
                os.dup2(opened, number)
                os.close(opened)
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(number, mode, closefd=False))
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # UTF-8 in every locale
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")


def write_as_owner_of(folder: Path) -> None:
    """If root runs the present command, let all files that it creates from now on belong to a data folder's owner."""
    click.get_current_context().with_resource(file_ownership.as_owner_of(folder))


def keyring_of(settings: CoreConfig, folder: Path, own: str) -> Keyring | None:
    """Load the keys of the process `own` (host:port, or OPERATOR), or return None if `[security] keys` is not set.

    Args:
        settings: the configuration.
        folder: the folder of config.toml.
        own: the name of the keys of this process.

    Raises:
        ConfigError: as Keyring, or the public and the secret key do not belong together.
    """
    if not settings.security.keys:
        return None
    from common.rpc import sockets  # noqa: PLC0415 (most commands do not need ZeroMQ)

    ring = Keyring(folder / settings.security.keys, own)
    if sockets.public_half(ring.secret) != ring.public:
        raise ConfigError(
            f"{own}{PUBLIC} and {own}{SECRET} in {folder / settings.security.keys} do not belong together: "
            "copy both from the same source, or recreate them with `threefold keys make --replace`"
        )
    return ring


def tokens_of(settings: CoreConfig, folder: Path) -> Tokens | None:
    """Load the tokens that a facade accepts, or return None if it checks none. `folder` contains config.toml.

    Raises:
        ConfigError: as Tokens, or the settings ask for a token that only `threefold serve` would provide.
    """
    security = settings.security
    if security.tokens:
        return Tokens(folder / security.tokens)
    if security.require_token or security.admin_token or security.admin_token_file:
        raise ConfigError(
            "[security] require_token and admin_token work only with `threefold serve`: for this server, run "
            '`threefold tokens add admin --scope admin`, and set [security] tokens = "tokens.toml"'
        )
    return None


def stop_on_signal() -> asyncio.Event:
    """Return an event that is set when the process receives SIGTERM or SIGINT."""
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    return stop


def exit_on_signal(name: str) -> None:
    """Make SIGTERM and SIGHUP raise SystemExit, so that `finally` blocks stop the processes that this one started."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(f"{name}: stopped by a signal"))


def die_with_parent() -> Callable[[], None] | None:
    """Return a `preexec_fn` that makes Linux kill the child when this process dies, or None on other systems."""
    if sys.platform != "linux":
        return None
    prctl, parent = ctypes.CDLL(None).prctl, os.getpid()

    def in_child() -> None:  # pragma: no cover (runs between fork and exec)
        file_ownership.reset()
        prctl(file_ownership.PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:  # the parent died before prctl
            os._exit(1)

    return in_child
