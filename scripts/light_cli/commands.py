"""Implements the commands `send`, `read`, `collect` and `setup` of the light client, an installation without a server.

They use argparse, because the client depends on urllib3 alone. What they store and print comes from the modules
`sending`, `printing`, `flags` and `collector`, which the full program uses, too.

Without the server's parsers, `send` has neither `--parse` nor `--dry-run`. `read` has no `--position-file`, and takes
times such as `1h`, `14:30` and `yesterday`, but not `yesterday 14:30`. A word that begins with a minus needs `--`.
"""

import argparse
import contextlib
import os
import sys
from collections.abc import Iterable, Iterator, Sequence
from datetime import date, datetime, time, timedelta
from typing import Any

from .. import installer
from ..client import rows
from ..client.client import Client, connection_of
from ..client.durations import typed_ns
from ..client.errors import Error, RefusedError
from ..client.flags import CONTEXT_MESSAGES, field_values, filter_parameters
from ..client.pipe_retries import PipeRetries, stdin_is_pipe
from ..client.printing import FORMATS, MessageFormatter, cut_note, escaped, has_colour, read_limit
from ..client.search import Parameters, Search, Time, stored_context, time_parameters
from ..client.sending import LINE_BYTES, Destination, cut_text, failure_text, file_name_note, store_lines
from ..client.suggestions import Option, Suggestion, command_line, corrected_arguments, reasons
from ..collector.options import OPTIONS
from ..collector.options import Option as CommandOption
from ..collector.source_settings import plan_of

DAYS_AGO = {"today": 0, "yesterday": 1}


class UsageError(Exception):
    """Raised for a wrong command line. The program then prints its usage, and exits with 2."""


def add_send_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("texts", nargs="*", default=[], metavar="TEXTS", help="Without TEXTS, or with `-`, each line of stdin.")
    add("--field", metavar="NAME=VALUE", action="append", default=[], help="Add this field to each message.")
    add("--retry", metavar="DURATION", type=_seconds, help="Retry for this long; by default while a pipe is open.")
    add("--topic", metavar="NAME", help="Store in this topic; by default the token's first one, else `default`.")


def send(options: argparse.Namespace) -> int:
    """Store the texts or the lines of stdin, and print their ids. Raises Error if a message was not stored."""
    with _checking_usage():
        fields = field_values(options.field)

    # The arguments are a single batch. Without any, or with `-`, the lines of stdin come in batches as they arrive.
    batches: Iterable[list[bytes]] = [[os.fsencode(text) for text in options.texts]]
    if options.texts in ([], ["-"]):
        batches = _lines_of_stdin()
    elif note := file_name_note(options.texts):
        _report(note)

    # `processed` counts all messages, including the failed ones. A result with a `message` is a failure.
    processed = 0
    failed = 0
    with _client(options, retry_s=options.retry or 0.0) as client:
        with _checking_usage():
            destination: Destination = client if options.topic is None else client.in_topic(options.topic)
        may_repeat = bool(options.retry)
        if options.retry is None and options.texts in ([], ["-"]) and stdin_is_pipe():
            destination = PipeRetries(destination, _report)
            may_repeat = True
        for lines in batches:
            results = store_lines(destination, lines, fields, may_repeat=may_repeat, why_no_text=_why_no_utf8)
            for result in results:
                if "message" in result:
                    _report(failure_text(processed, result["message"]))
                    failed += 1
                else:
                    _print(f"{result['id']}\n")  # If nobody reads the ids, the remaining lines are still stored.
                if "cut" in result:
                    _report(cut_text(processed, result["cut"]))
                processed += 1
    if failed:
        raise Error(f"{failed} of {processed} messages were not stored")
    return 0


def add_read_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("words", nargs="*", default=[], metavar="QUERY", help="Quote it, such as '\"disk full\" level>=warn'.")
    add("--contains", metavar="TEXT", action="append", default=[], help="The text contains TEXT.")
    add("--field", metavar="NAME=VALUE", action="append", default=[], help="A field has this value.")
    add(
        "--from",
        "--since",
        dest="since",
        metavar="TIME",
        default="",
        help="Start time, such as 1h (ago), 14:30 or 2026-11-24.",
    )
    add("--to", "--until", dest="until", metavar="TIME", default="", help="Only messages before this time.")
    add("--limit", metavar="N", type=_count, help="Maximum number; by default 100 at a terminal, else all.")
    add("--all", action="store_true", help="Print all, also at a terminal.")
    add("--order", choices=("asc", "desc"), default="asc", help="Sort order by time; by default asc.")
    add("-C", "--context", metavar="N", type=_context_count, default=0, help="Show N messages around each match.")
    add("--topic", metavar="NAME", action="append", default=[], help="Only messages of this topic.")
    add("--full", action="store_true", help="On a terminal, show all lines and fields.")
    add("-o", "--output", choices=FORMATS, default="table", help="Output format; by default table.")


def read(options: argparse.Namespace) -> int:
    """Print the messages that match the options, and return the exit code.

    If the server suggests a correction for an invalid or fruitless query, that is run on a terminal where it is safe,
    and is otherwise only offered.
    """
    try:
        return _read(options, may_correct=True)
    except RefusedError as error:
        if not error.suggestion:
            raise
        reason = reasons(str(error), error.suggestion)
        if not _can_run(error.suggestion):
            _report(f"threefold: {reason}")
            _offer(options, error.suggestion)
            return 1
        _report(f"hint: {reason}")
        return _read_corrected(options, error.suggestion)


def _read(options: argparse.Namespace, *, may_correct: bool) -> int:
    """Run one search, and print its messages and hints. With `may_correct`, an empty result may run a suggestion."""
    with _checking_usage():
        parameters = dict(filter_parameters(" ".join(options.words), options.contains, options.field))
        parameters |= time_parameters(_local_time(options.since), _local_time(options.until))
    parameters["order"] = options.order
    if options.words and options.output == "table" and has_colour():
        parameters["with"] = "matches"  # The server then says which parts to highlight.

    with _client(options, retry_s=0.0) as client:
        with _checking_usage():
            reader = client.in_topic(options.topic) if options.topic else client

        is_brief = options.output == "table" and sys.stdout.isatty() and not options.full
        formatter = MessageFormatter(for_terminal=rows.light_row) if is_brief else MessageFormatter()
        extras = {"with": rows.EXTRAS} if is_brief else {}

        def find(selection: Parameters, limit: int | None) -> Search:
            return reader.find({**selection, **extras}, limit)

        # Print the matches with their context. `_print` returns False if nobody reads the output any more.
        limit = read_limit(options.limit, wants_all=options.all)
        matches = find(parameters, limit)
        messages = stored_context(find, matches, options.context, newest_first=options.order == "desc")
        for piece in formatter.pieces(messages, options.output, with_context=options.context > 0):
            if not _print(piece):
                return 0

        # Then the notes on stderr: a hint, a corrected query, and whether the limit has cut the output.
        if matches.hint:
            _report(f"hint: {reasons(matches.hint, matches.suggestion)}")
        if matches.suggestion:
            if may_correct and not matches.count and _can_run(matches.suggestion):
                return _read_corrected(options, matches.suggestion)
            _offer(options, matches.suggestion)
        if limit is not None and matches.has_more():
            _report(f"note: {cut_note(limit)}")
    return 0


def _can_run(suggestion: Suggestion) -> bool:
    return sys.stdout.isatty() and suggestion.may_run and not suggestion.is_table


def _read_corrected(options: argparse.Namespace, suggestion: Suggestion) -> int:
    _report(f"running: {_corrected_command(options, suggestion)}")
    options.words = [suggestion]
    options.since = suggestion.parameters.get("from", options.since)
    return _read(options, may_correct=False)


def _offer(options: argparse.Namespace, suggestion: Suggestion) -> None:
    _report(f"try: {_corrected_command(options, suggestion)}")
    if suggestion.is_table:
        _report("note: the light client has no `query` command; use the web UI, or a full installation")


def _corrected_command(options: argparse.Namespace, suggestion: Suggestion) -> str:
    """Return the command line that runs a suggestion, with those of the user's options that are not defaults."""
    defaults = argparse.ArgumentParser()
    add_read_options(defaults)

    # A suggestion that is a table needs the command `query`, which has only these options in common with `read`.
    shared_with_query = ("contains", "field", "since", "until", "topic", "output", "url", "ca_file")
    given: list[Option] = []
    for key, value in vars(options).items():
        if (
            key in ("words", "incomplete")
            or value == defaults.get_default(key)
            or (suggestion.is_table and key not in shared_with_query)
        ):
            continue

        # Turn the key back into an option: a flag stands alone, and a list repeats the option for each item.
        name = {"since": "--from", "until": "--to"}.get(key, f"--{key.replace('_', '-')}")
        values = value if isinstance(value, list) else [value]
        given += [(name,) if item is True else (name, str(item)) for item in values]
    return command_line(["query" if suggestion.is_table else "read", *corrected_arguments(suggestion, given)])


def add_collect_options(parser: argparse.ArgumentParser) -> None:
    _add_patterns_and_options(parser, OPTIONS)


def add_setup_options(parser: argparse.ArgumentParser) -> None:
    _add_patterns_and_options(parser, installer.OPTIONS)


def _add_patterns_and_options(parser: argparse.ArgumentParser, options: Sequence[CommandOption]) -> None:
    """Add the positional PATTERNS, and an argument for each entry in a table of options, to a parser."""
    add = parser.add_argument
    add("patterns", nargs="*", default=[], metavar="PATTERNS", help="Quote them, such as '/var/log/nginx/*.log'.")
    for option in options:
        if option.is_repeated:
            add(option.name, metavar=option.metavar, help=option.help, action="append", default=[])
        elif option.metavar:
            add(option.name, metavar=option.metavar, help=option.help)
        else:
            add(option.name, help=option.help, action="store_true")


def collect(options: argparse.Namespace) -> int:
    """Run the collector, and return its exit code."""
    keys = ["patterns", *(option.key for option in OPTIONS)]
    with _checking_usage():
        plan = plan_of({key: getattr(options, key) for key in keys})
    from ..collector import run  # noqa: PLC0415 (it needs Linux, unlike the other commands)

    with _client(options) as client:
        return run.collect(connection_of(client), plan)


def set_up(options: argparse.Namespace) -> int:
    """Run `threefold setup`, which in the light client manages only a collector's service. Return the exit code."""
    if options.url or options.token:
        raise UsageError(installer.NO_CONNECTION_OPTIONS)
    if options.restart or options.remove:
        return _restart_or_remove(options)
    if options.add and (options.collector or not options.patterns):
        raise UsageError(installer.ADD_USAGE)
    if options.join and (options.collector or options.add or options.ca_file):
        raise UsageError(installer.JOIN_USAGE)
    if not options.collector and not options.add and not options.join:
        raise UsageError(
            "the light client sets up only a collector, with --join or --collector https://logs.example:5000"
        )
    from ..installer import collector_service, setup_join  # noqa: PLC0415 (the other commands must start quickly)
    from ..machine import files_programs_systemd  # noqa: PLC0415 (the other commands must start quickly)
    from ..machine.setup_plan import SetupPlan  # noqa: PLC0415

    modes = {
        "environment": options.environment,
        "no_start": options.no_start,
        "dry_run": options.dry_run,
        "yes": options.yes,
    }
    try:
        if options.add:
            collector_service.add_patterns(files_programs_systemd.Machine(), options.patterns, **modes)
        elif options.join:
            plan = SetupPlan(files_programs_systemd.Machine(), is_dry_run=options.dry_run)
            setup_join.join_as_collector(plan, setup_join.ask_code(options.patterns), options.patterns, **modes)
        else:
            collector_service.set_up_alone(
                files_programs_systemd.Machine(), options.collector, options.ca_file, options.patterns, **modes
            )
    except files_programs_systemd.SetupError as error:
        _report(f"threefold: {error}")
        return 1
    return 0


def _restart_or_remove(options: argparse.Namespace) -> int:
    """Run `setup --restart` or `setup --remove` for the collector's service, and return the exit code."""
    task = "--restart" if options.restart else "--remove"
    given = {option.name for option in installer.OPTIONS if getattr(options, option.key)}
    if options.patterns or given - {task, "--dry-run", "--yes"}:
        raise UsageError(installer.TASK_USAGE.format(task))
    from ..installer import collector_restart_remove  # noqa: PLC0415 (the other commands must start quickly)
    from ..machine import files_programs_systemd  # noqa: PLC0415 (the other commands must start quickly)
    from ..machine.setup_plan import SetupPlan  # noqa: PLC0415

    try:
        plan = SetupPlan(files_programs_systemd.Machine(), is_dry_run=options.dry_run)
        if plan.machine.command_of("threefold.service") is not None:
            plan.refuse(f"this machine is a host, so run {task} with the program of threefold.service")
        summary = (
            collector_restart_remove.plan_restart(plan)
            if options.restart
            else collector_restart_remove.plan_removal(plan)
        )
        plan.carry_out(is_confirmed=options.yes, summary=summary)
    except files_programs_systemd.SetupError as error:
        _report(f"threefold: {error}")
        return 1
    return 0


@contextlib.contextmanager
def _checking_usage() -> Iterator[None]:
    """Turn errors in the validation of arguments into UsageError. Outside this block, a ValueError is a bug."""
    try:
        yield
    except (ValueError, OverflowError) as error:  # A time in the year 1 may overflow in another zone.
        raise UsageError(str(error)) from error


def _client(options: argparse.Namespace, **settings: Any) -> Client:
    # A later --url is tried before an earlier one, which may come from a shell alias.
    urls = " ".join(reversed(options.url))
    ca_file = options.ca_file and os.path.expanduser(options.ca_file)  # noqa: PTH111
    with _checking_usage():
        client = Client(urls, options.token, ca_file=ca_file, proxy_loopback=False, **settings)
    client.on_incomplete(options.incomplete.note)
    return client


def _lines_of_stdin() -> Iterator[list[bytes]]:
    """Yield the lines of stdin that are not blank, as many at a time as have arrived."""
    incomplete = b""
    while chunk := os.read(sys.stdin.fileno(), LINE_BYTES):
        # Only LINE_BYTES of a line are sent, so cutting it there bounds the memory.
        *lines, incomplete = (incomplete[:LINE_BYTES] + chunk).split(b"\n")
        yield [line.removesuffix(b"\r") for line in lines if line.strip()]
    if incomplete.strip():
        yield [incomplete.removesuffix(b"\r")]


def _why_no_utf8(line: bytes) -> str:
    try:
        line.decode()
    except UnicodeDecodeError:
        return "is not UTF-8"
    return ""


def _local_time(text: str) -> Time:
    """A day or a time of day as a datetime, because the server does not know this machine's time zone.

    Any other text, such as `1h`, is returned as it is, for the server to read.
    """
    if text in DAYS_AGO:
        return datetime.combine(date.today() - timedelta(days=DAYS_AGO[text]), time.min)
    if text[4:5] == "-":  # 2026-11-24 or 2026-11-24T14:30
        with contextlib.suppress(ValueError):
            return datetime.fromisoformat(text)
    hour, colon, rest = text.partition(":")
    if colon:  # 14:30 or 9:30
        with contextlib.suppress(ValueError):
            return datetime.combine(date.today(), time.fromisoformat(f"{hour:0>2}:{rest}"))
    return text


def _seconds(text: str) -> float:
    nanoseconds = typed_ns(text, bare_seconds=True)
    if nanoseconds is None or nanoseconds > sys.float_info.max:
        raise argparse.ArgumentTypeError(f"{text!r} is not a duration such as 60s or 2m")
    return nanoseconds / 10**9


def _count(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a number such as 10")
    return int(text)


def _context_count(text: str) -> int:
    count = _count(text)
    if count > CONTEXT_MESSAGES:
        raise argparse.ArgumentTypeError(f"{text} is too large; use at most {CONTEXT_MESSAGES}")
    return count


def _print(text: str) -> bool:
    """Print a text at once. Returns False if nobody reads the output any more, as after `| head -1`.

    Raises:
        Error: the output cannot be written, for example because the disk is full.
    """
    try:
        sys.stdout.write(text)
        sys.stdout.flush()
    except OSError as error:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Else Python's flush at exit fails again.
        if isinstance(error, BrokenPipeError):
            return False
        raise Error(f"the output cannot be written: {error.strerror}") from error
    return True


def _report(text: str) -> None:
    sys.stderr.write(f"{escaped(text, sys.stderr)}\n")
