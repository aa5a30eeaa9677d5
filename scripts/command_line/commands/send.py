"""`threefold send` stores texts, stdin or log files as messages, and `threefold bench` measures how fast that goes.

Storing yields one *result* for each message: a dict with its `id`, or with the reason for its failure as `message`.
"""

import os
import re
import select
import shlex
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import IO, Any

import click

from common import file_helpers
from common.errors import RequestError
from common.text import times
from common.text.bytes_to_text import codec_of_lines, recoded_chunks
from common.text.times import zone_of
from common.topics import DEFAULT
from scripts.client.client import Client
from scripts.client.messages import BATCH_MESSAGES
from scripts.client.pipe_retries import PipeRetries, stdin_is_pipe
from scripts.client.printing import Format
from scripts.client.sending import LINE_BYTES, Destination, cut_text, file_name_note
from scripts.command_line.commands.shared_options import NAME, Duration, Terminal, form_option, write_topic_option
from scripts.shared import load_generator, output, progress_bars
from scripts.shared.client_calls import ApiError, field_options, stored

LARGE_BYTES = 1_000_000  # a file of this size gets a progress bar
PAUSE_S = 0.5  # After this long without input, --parse stops waiting for the rest of a stack trace.

Results = Iterator[dict[str, Any]]
Store = Callable[[Iterable[bytes], Callable[[], bool]], Results]  # takes chunks, and a test for a pause in the input


@click.command()
@click.argument("texts", nargs=-1)
@click.option(
    "--retry",
    "retry_s",
    type=Duration(),
    help="Retry for this long, such as 60s; by default while a pipe is open. No message is stored twice.",
)
@click.option("--field", "fields", metavar="NAME=VALUE", multiple=True, help="Add this field to each message.")
@click.option(
    "--parse",
    is_flag=True,
    help="Turn JSON and CSV into fields and a timestamp into the time, and join stack traces. TEXTS may be files.",
)
@click.option("--format", "format_name", metavar="NAME", help="Parse by this line format; see `threefold formats`.")
@click.option(
    "--tz",
    type=zone_of,
    metavar="ZONE",
    help="With --parse: the zone of times without an offset, such as UTC or Europe/Berlin; by default local.",
)
@click.option("--encoding", metavar="NAME", help="The encoding of stdin or the files, such as gbk; by default UTF-8.")
@click.option(
    "--dry-run",
    is_flag=True,
    help="Send nothing; show what the topic would drop, mask and store, by config.toml or --config FILE.",
)
@click.option("--drop", metavar="QUERY", multiple=True, help="With --dry-run: also try this drop query.")
@write_topic_option
@form_option
@click.pass_obj
def send(
    terminal: Terminal,
    texts: tuple[str, ...],
    retry_s: float | None,
    fields: tuple[str, ...],
    *,
    parse: bool = False,
    format_name: str | None = None,
    tz: times.Zone | None = None,
    encoding: str | None = None,
    dry_run: bool = False,
    drop: tuple[str, ...] = (),
) -> None:
    """Store each of TEXTS as a message. Without TEXTS, or with `-`, store each line of stdin as it arrives."""
    parse = parse or bool(format_name)
    if tz and not parse:
        raise click.UsageError("--tz needs --parse")
    if drop and not dry_run:
        raise click.UsageError("--drop needs --dry-run; a topic or `threefold collect --drop` drops records")
    shared_fields = field_options(fields)
    report = _Report(terminal.form, _codec_of(encoding or ""))

    # Choose where the messages go. A dry run stands in for the client, and prints what would happen to them.
    client: Destination
    may_repeat = bool(retry_s)
    if dry_run:
        from scripts.command_line.commands.send_dry_run import DryRun  # noqa: PLC0415 (slow to import)

        client = DryRun(terminal.topics[0] if terminal.topics else DEFAULT, drop)
        choose_formats = partial(client.choose_formats)
        show = partial(client.print, form=terminal.form)
    else:
        client = server = terminal.client(retry_s or 0.0)
        retries = None
        if retry_s is None and texts in ((), ("-",)) and stdin_is_pipe():
            client = retries = PipeRetries(server, partial(click.echo, err=True))
            may_repeat = True
        choose_formats = partial(_formats_of_server, server, retries)
        show = partial(report.print)
    store_texts = partial(stored, client, fields=shared_fields, may_repeat=may_repeat)

    def store_lines(chunks: Iterable[bytes], _has_paused: object) -> Results:
        for lines in file_helpers.arriving_lines(chunks, longest=LINE_BYTES):
            yield from store_texts([line for line in lines if line.strip()])

    # Choose the input: files or stdin to parse, the plain lines of stdin, or the arguments themselves.
    if parse:
        from scripts.command_line.commands.send_parse import ParsingSender  # noqa: PLC0415 (slow to import)

        formats = partial(choose_formats, format_name, shared_fields)
        sender = ParsingSender(client, shared_fields, tz or "local", may_repeat=may_repeat, formats=formats)
        try:
            show(_store_parsed(texts, sender.send, report))
        finally:
            for note in sender.notes():
                click.echo(f"note: {note}", err=True)
    elif texts in ((), ("-",)):
        show(report.store_file(sys.stdin, store_lines))
    else:
        _report_file_names(texts, dry_run=dry_run)
        show(store_texts([os.fsencode(text) for text in texts]))


def _codec_of(encoding: str) -> str:
    try:
        return codec_of_lines(encoding)
    except RequestError as error:
        raise click.UsageError(f"--{error}") from error


def _formats_of_server(client: Client, retries: PipeRetries | None, name: str | None, fields: Mapping[str, str]) -> Any:
    from scripts.command_line.commands import send_parse  # noqa: PLC0415 (slow to import)

    fetch = partial(send_parse.formats_of_server, client)
    return send_parse.format_choice(retries.call(fetch) if retries else fetch(), name, fields)


def _report_file_names(texts: tuple[str, ...], *, dry_run: bool) -> None:
    """Print a note if the texts are names of files, because the user probably meant their lines.

    A dry run raises click.UsageError instead.
    """
    if dry_run and all(map(os.path.isfile, texts)):  # Path.is_file raises for a long text
        raise click.UsageError(f"to try the lines of the file: {NAME} send --dry-run --parse {shlex.quote(texts[0])}")
    if not dry_run and (note := file_name_note(texts)):
        click.echo(note, err=True)


class _Report:
    """Prints results and progress. On a terminal, the bar of a large file takes the place of its ids.

    `codec` is the encoding of the files, if the user has named one.
    """

    def __init__(self, form: Format, codec: str = "") -> None:
        self._codec = codec
        self._form = form
        self._sent = self._failed = self._dropped = 0
        self._hides_ids = False

    def store_file(self, file: IO[Any], store: Store) -> Results:
        """Pass the content of a file or a pipe to `store`, and yield its results.

        A progress bar is shown if stderr is a terminal. If stdout is one too, the bar would mix with the printed ids,
        so it is shown only for a large file in the table format, and then replaces the ids.
        """
        is_large = os.fstat(file.fileno()).st_size >= LARGE_BYTES
        can_show_bar = sys.stderr.isatty() and not file.isatty()
        has_room_for_bar = not sys.stdout.isatty() or (is_large and self._form == "table")
        visible = can_show_bar and has_room_for_bar
        if visible and sys.stdout.isatty():
            self._hides_ids = True

        def has_paused() -> bool:
            """Wait up to PAUSE_S for more input, and return True if none has arrived."""
            readable, _, _ = select.select([file], [], [], PAUSE_S)
            return not readable

        with progress_bars.copy_progress(file, visible=visible) as progress:
            chunks = progress.chunks(file)
            for result in store(recoded_chunks(chunks, self._codec) if self._codec else chunks, has_paused):
                yield result
                if visible:
                    progress.count(self._sent)

    def print(self, results: Results) -> None:
        """Print all results; raises ApiError if a message was not stored."""
        output.results(self._counted(results), self._form)
        if self._dropped:
            click.echo(f"note: the topic has dropped {self._dropped} of {self._sent} messages", err=True)
        if self._failed:
            raise ApiError(f"{self._failed} of {self._sent} messages were not stored")
        if self._hides_ids:
            click.echo(f"{self._sent - self._dropped} messages stored")

    def _counted(self, results: Results) -> Results:
        """Count the results. Yield each failure with its index, and the successes unless ids are hidden."""
        for result in results:
            if result.get("dropped"):
                self._dropped += 1
            if cut_names := result.get("cut"):
                click.echo(cut_text(self._sent, cut_names), err=True)
            if "message" in result:
                self._failed += 1
                yield result | {"index": self._sent}
            elif not self._hides_ids:
                yield result
            self._sent += 1


def _store_parsed(arguments: tuple[str, ...], store: Callable[..., Results], report: _Report) -> Results:
    """Parse and store each file that the arguments name, or else stdin, and yield the results.

    `store` parses and stores one input. It takes the input's chunks, and a function that says whether the input has
    paused. An argument that is not a file is stored as a log line if it contains whitespace or a brace. Otherwise it is
    probably a mistyped file name, and raises ApiError.
    """
    for argument in arguments or ("-",):
        try:
            file = click.open_file(argument, "rb")
        except OSError as error:
            is_log_line = not os.path.lexists(argument) and re.search(r"[\s{]", argument)
            if not is_log_line:
                raise ApiError(f"cannot read {argument}: {error.strerror}") from error
            yield from store([os.fsencode(argument)], lambda: False)  # A single chunk never pauses.
        else:
            path = "" if argument == "-" else str(Path(argument).absolute())
            with file:
                yield from report.store_file(file, partial(store, path=path))


@click.command()
@click.option("--clients", type=click.IntRange(1, 128), default=8, show_default=True, help="Concurrent connections.")
@click.option("--seconds", type=Duration(0.1, 600), default=5.0, show_default=True, help="How long, such as 30 or 2m.")
@click.option(
    "--batch", type=click.IntRange(1, BATCH_MESSAGES), default=1, show_default=True, help="Messages per request."
)
@write_topic_option
@form_option
@click.pass_obj
def bench(terminal: Terminal, clients: int, seconds: float, batch: int) -> None:
    """Store messages of 60 characters as fast as one Python process can. The messages stay in the log."""
    writers = load_generator.Writers(partial(terminal.new_client, 0.0), clients, batch=batch)
    with progress_bars.time_progress(seconds, "storing messages"), writers:
        time.sleep(seconds)
    output.record(load_generator.throughput(writers, seconds), terminal.form)
    if error := writers.first_error:
        raise ApiError(f"{len(writers.failures)} errors, the first: {error}") from error
