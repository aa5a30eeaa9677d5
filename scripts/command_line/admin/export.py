"""`threefold export` writes all messages of a cluster to stdout, and `threefold import` stores such an export.

An export has one JSON object per line. `fields` is left out if there are none, and `topic` for the default topic:

    {"id": "01a20c21-...", "time": "...", "msg": "disk full", "fields": {"host": "web-1"}, "topic": "audit"}

Messages keep their ids, so an import can safely be repeated. With `--iceberg`, the export goes to a table instead; see
`scripts.iceberg`. Both commands talk to the logging nodes directly, and not to the HTTP server.
"""

import itertools
import json
import os
import re
import shlex
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import click
import msgspec

from common import config, ids
from common.client.log_client import RetryPolicy
from common.cluster.cluster_id_gate import BlockingGate
from common.cluster.host_roster import RosterFile
from common.cluster.process_cluster_id import IdFollower
from common.config import config_option
from common.errors import FatalError, InvalidMessageError, RequestError, ServiceError, without_pattern
from common.extras import install_hint
from common.file_helpers import arriving_lines
from common.flow_control.batches import batched
from common.formats import lossless_values
from common.incomplete_log import why_incomplete
from common.protocol.log_message import (
    Message,
    MessageId,
    Text,
    content_bytes,
    raw_fields,
)
from common.protocol.requests_and_replies import Page
from common.rpc.client import PooledTransport, WaitingTransport
from common.runtime import process_setup
from common.security import curve_keyring
from common.text.bytes_to_text import why_no_text
from common.topics import DEFAULT, NAME, NAME_RULE, shown_name, stored_name
from facade.client.client import Client
from facade.greenlet_scheduler import Scheduler
from facade.ingest.local import ImportMasker, fields_to_store
from facade.query import long_entries
from facade.status.status_collection import StatusCollector
from scripts.client.durations import typed_ms
from scripts.command_line.commands.http_client_setup import incomplete_answers
from scripts.shared import progress_bars

POLICY = RetryPolicy(attempt_timeout_s=5.0, deadline_s=60.0)  # Generous, because a node may still be starting.
# The limits of one import request. The bytes are those of the text, which encoding at most doubles.
BATCH_BYTES, BATCH_MESSAGES = 65_536, 500
LINE_BYTES = 1_048_576  # longer lines are truncated; a fully escaped message needs half of this
EXPECTED_FORMAT = (
    'expected a line of an export, like {"id": "01a20c21-40b9-743e-8cff-65c316df4a96", "msg": "hi"}; '
    "to store plain text, use `threefold send`"
)
STATUS_S = 1.0  # The timeout for asking the nodes which retention limits apply.
EVERY = "30s"  # Each round of --follow with new messages adds a snapshot and a file to the table.
SENDERS = 4  # limit of requests in flight

Report = Callable[[int], object]  # gets the number of messages that are done


@click.command()
@click.option("--topic", "names", multiple=True, metavar="NAME", help="Only this topic; repeat it, or use commas.")
@click.option("--iceberg", "table", metavar="NAMESPACE.TABLE", help="Write new messages to this Iceberg table instead.")
@click.option("--catalog", metavar="NAME", help="The table's catalog in pyiceberg's configuration, if not its default.")
@click.option("--cluster", metavar="NAME", help="This cluster's name in the table, from its first run on; else its id.")
@click.option("--follow", is_flag=True, help="Keep the table up to date until interrupted.")
@click.option("--every", metavar="DURATION", help=f"The pause between the rounds of --follow; by default {EVERY}.")
@click.option("--maintain", is_flag=True, help="Also merge the table's small files, and expire its old snapshots.")
@click.option("--keep-snapshots", metavar="DURATION", help="How long --maintain keeps old snapshots; by default 1h.")
@config_option
def main(path: Path, names: tuple[str, ...] = (), table: str | None = None, **table_options: Any) -> None:
    """Write every message to stdout as NDJSON (id, time, msg, fields, topic), in id order.

    If a segment is damaged, it writes all other messages, says which are missing, and exits with 1.

    With --iceberg, it adds the new messages to a table, and deletes the erased ones there.
    """
    settings = config.load(path, os.environ)
    topics = _parse_topics(names)
    if table is not None:
        export_table = _table_export(table, **table_options)
        with connected(settings, path.parent) as client:
            _check_topics(client, settings, topics)
            export_table(client.within(topics or None))
            _fail_if_incomplete("the table has what this host knows")
        return

    # The remaining options apply only to a table.
    for name, value in table_options.items():
        if value:
            raise click.UsageError(f"--{name.replace('_', '-')} needs a table, as in --iceberg logs.shop")

    # The progress bar is hidden if the messages are printed to the terminal too.
    visible = sys.stderr.isatty() and not sys.stdout.isatty()
    with connected(settings, path.parent) as client, progress_bars.copy_progress(None, visible=visible) as progress:
        _check_topics(client, settings, topics)
        hosts = RosterFile.of(settings, path.parent)
        nodes = hosts.roster.nodes if hosts else settings.service_ips.logging_service
        pages = _DamageTolerantReader(client.within(topics or None), has_peers=len(nodes) > 1)
        count = export_lines(pages, sys.stdout.write, progress.count)

    # An export that has skipped damaged segments must not look complete.
    for sentence in pages.skipped:
        click.echo(f"not exported: up to {sentence}", err=True)
    if pages.skipped:
        data = shlex.quote(str((path.parent / settings.storage.directory).resolve()))
        raise FatalError(
            f"exported {count} messages, but not those of damaged segments: "
            f"stop the host, and run `threefold repair --data {data}`"
        )
    _fail_if_incomplete(f"exported {count} messages")
    click.echo(f"exported {count} messages", err=True)


def _fail_if_incomplete(outcome: str) -> None:
    """Raise FatalError if any of the command's reads may have lacked the messages of a missing host."""
    if incomplete_answers(click.get_current_context()).reasons:
        raise FatalError(f"{outcome}, but the log may be incomplete")


@click.command()
@click.option("--topic", "name", default=DEFAULT, metavar="NAME", help="The topic for lines that have none.")
@config_option
def import_command(path: Path, name: str = DEFAULT) -> None:
    """Import the NDJSON of `threefold export` from stdin. Messages keep their ids, so it is safe to repeat.

    Secrets are masked, as in new messages.
    """
    from facade.feature_wiring import ADAPTERS  # noqa: PLC0415 (slow to import)

    settings = config.load(path, os.environ)
    topic = stored_name(name)
    if not name or topic not in settings.all_topics:
        raise click.UsageError(_undeclared(name, settings.all_topics))

    if any(filters.drop for filters in settings.filters.values()):
        click.echo("note: an import drops no messages", err=True)
    masker = ImportMasker(settings, [adapter.steps for adapter in ADAPTERS])
    with (
        connected(settings, path.parent) as client,
        progress_bars.copy_progress(sys.stdin, visible=sys.stderr.isatty() and not sys.stdin.isatty()) as progress,
    ):
        # The import warns about messages that are so old that retention will remove them.
        lowest_id_by_topic = _lowest_retained_ids(client, settings)
        lines = itertools.chain.from_iterable(arriving_lines(progress.chunks(sys.stdin.buffer), longest=LINE_BYTES))
        count = import_lines(client, lines, progress.count, topic=topic, declared=lowest_id_by_topic, masker=masker)
    if masker.incomplete:
        which = "a long entry" if masker.incomplete == 1 else f"{masker.incomplete:,} long entries"
        click.echo(f"warning: the input lacks parts of {which}, so a secret at such a gap may not be masked", err=True)
    click.echo(f"imported {count} messages", err=True)


def _table_export(
    table: str,
    *,
    catalog: str | None,
    cluster: str | None,
    follow: bool,
    every: str | None,
    maintain: bool = False,
    keep_snapshots: str | None = None,
) -> Callable[[Client], None]:
    """Validate the options of `--iceberg`, and return a function that runs that export with a given client.

    Raises:
        click.UsageError: an option is invalid, or lacks another option that it needs.
        FatalError: pyiceberg is not installed, or cannot read its configuration.
    """
    if not re.fullmatch(r"[\w-]+(\.[\w-]+)+", table):
        raise click.UsageError(f"--iceberg needs a namespace and a table, such as logs.shop, not {table[:80]!r}")
    if cluster is not None and not re.fullmatch(r"[\w.-]{1,64}", cluster):
        raise click.UsageError("--cluster needs up to 64 letters, digits, dots, dashes or underscores, such as eu-west")

    # `typed_ms` converts a duration such as "5m" to milliseconds, and returns None for any other text.
    every_ms = typed_ms(every or EVERY, bare_seconds=True)
    if not every_ms or (every and not follow):
        raise click.UsageError("--every needs --follow and a duration, as in --follow --every 5m")
    keep_ms = None
    if keep_snapshots is not None:
        keep_ms = typed_ms(keep_snapshots)
        if keep_ms is None or not maintain:
            raise click.UsageError(
                "--keep-snapshots needs --maintain and a duration, as in --maintain --keep-snapshots 6h"
            )

    # The options are valid. Load the optional dependency only now.
    try:
        from scripts.iceberg.export_command import export_table  # noqa: PLC0415 (optional, and slow to import)
    except ImportError as error:
        raise FatalError(f"--iceberg needs the `iceberg` extra ({error}): {install_hint('iceberg')}") from error
    except Exception as error:  # pyiceberg parses its configuration when it is imported.
        raise FatalError(f"pyiceberg cannot start; check .pyiceberg.yaml and PYICEBERG_*: {error}") from error
    every_s = every_ms / 1_000 if follow else None
    return partial(
        export_table, name=table, catalog=catalog, cluster=cluster, every_s=every_s, maintains=maintain, keep_ms=keep_ms
    )


def _check_topics(client: Client, settings: config.Config, topics: Iterable[str]) -> None:
    """Raise UsageError for a topic that is not declared and has no messages, because its name is probably mistyped."""
    for topic in topics:  # an undeclared one may still have messages
        if topic not in settings.all_topics and not _has_messages(client, topic):
            raise click.UsageError(f"{_undeclared(topic, settings.all_topics)}, and no message has that topic")


def _lowest_retained_ids(client: Client, settings: config.Config) -> dict[str, str]:
    """Return the lowest message id that retention keeps, for each declared topic.

    Ids sort by time, so a message with a lower id is too old. The id is "" if the topic has no age limit.
    """
    oldest = dict.fromkeys(settings.all_topics, "")
    collector = StatusCollector(client, answer_s=STATUS_S)
    for topic, configured in settings.all_topics.items():
        if not configured.retention_days:
            continue
        # Ask the cluster for the limit in force, because a configured one applies only once all hosts agree.
        days = collector.retention_days(topic)
        if days:
            oldest_kept_ms = ids.now_ms() - int(days * 86_400_000)
            oldest[topic] = ids.first_id(max(oldest_kept_ms, 0))
    return oldest


@contextmanager
def connected(settings: config.Config, folder: Path) -> Iterator[Client]:
    """Yield a client that talks to the cluster's nodes directly with the operator's key, and close it afterwards.

    `folder` contains the config.toml. The paths in `settings` are relative to it. Like the HTTP client, this one makes
    the running command warn if the log may be incomplete.
    """
    scheduler = Scheduler()
    pools = PooledTransport(process_setup.keyring_of(settings, folder, curve_keyring.OPERATOR), scheduler.loop)
    try:
        # Make the asynchronous connections usable from blocking code, and call only processes that have this cluster's
        # id, which the IdFollower learns.
        transport = BlockingGate(
            IdFollower.of(settings, RosterFile.of(settings, folder)),
            WaitingTransport(pools, scheduler.wait),
            scheduler.all,
        )
        client = Client(scheduler, transport, settings.registry.addresses, POLICY)
        if context := click.get_current_context(silent=True):
            answers = incomplete_answers(context)
            client.session.on_missing = lambda nodes: answers.note(why_incomplete(nodes))
        yield client
    finally:
        pools.close()
        scheduler.close()


class _DamageTolerantReader:
    """Reads pages of messages like a client, but skips damaged segments if no node can return the whole page.

    There are two ways to read. `client.page` fails over to other nodes until one has the whole page.
    `client.intact_page` leaves out the damaged segments, and describes them. Those descriptions are collected as the
    keys of `skipped`.
    """

    def __init__(self, client: Client, *, has_peers: bool) -> None:
        self._readers: list[Callable[[str], Page]] = [client.intact_page]
        if has_peers:  # A plain read tries all nodes until one has the page whole.
            self._readers.insert(0, client.page)
        self.skipped: dict[str, None] = {}

    def page(self, after: str) -> Page:
        """Return the page of messages after the id `after`, and note in `skipped` any damaged segments that it lacks.

        `_readers` has one or two ways to read, the preferred one first: asking all nodes for the whole page, and
        reading only what is intact. If the first fails, the two swap places, also for later pages. If the second is
        refused too, the first error is raised.
        """
        try:
            page = self._readers[0](after)
        except (ServiceError, RequestError) as error:
            if len(self._readers) == 1:  # A host without peers has no other way.
                raise
            self._readers.reverse()
            try:
                page = self._readers[0](after)
            except RequestError:
                raise error from None
        # The dict serves as an ordered set of what the pages have skipped.
        self.skipped |= dict.fromkeys(page.skipped)
        return page


def export_lines(
    client: Client | _DamageTolerantReader, write: Callable[[str], object], report: Report = lambda _count: None
) -> int:
    """Write the messages of the client's topics as JSON lines in id order, and return their number.

    After each page, `report` is called with the number written so far.

    Raises:
        FatalError: no node answered.
    """
    count, after = 0, ""
    try:
        while True:
            page = client.page(after)
            for entry in page.entries:
                write(_line_of(entry))
            count += len(page.entries)
            report(count)
            if page.next is None:
                return count
            after = page.next
    except ServiceError as error:
        raise FatalError(f"the export stopped after {count} messages: {error}") from error


def _line_of(entry: Message) -> str:
    """Encode a message as `json.dumps` would, but without decoding its fields."""
    document: dict[str, Any] = {"id": entry.id, "time": ids.time_text(entry.id), "msg": entry.msg}
    if entry.fields:
        document["fields"] = raw_fields(entry.fields) or {}
    # The default topic is left out. A release without topics refuses a line that has one, and so cannot import it into
    # the wrong topic.
    if entry.topic:
        document["topic"] = entry.topic
    line = msgspec.json.encode(document)
    if line.isascii() and b"\x7f" not in line:
        return msgspec.json.format(line, indent=0).decode() + "\n"
    return json.dumps(json.loads(line)) + "\n"  # msgspec cannot escape these characters


def import_lines(
    client: Client,
    lines: Iterable[str | bytes],
    report: Report = lambda _count: None,
    *,
    topic: str = "",
    declared: Mapping[str, str] | None = None,
    masker: ImportMasker | None = None,
) -> int:
    """Store the messages of an export under their original ids, and return how many were stored.

    Args:
        client: a client of the cluster.
        lines: the lines of the export.
        report: is called from time to time with the number of messages stored so far.
        topic: the topic for lines that name none.
        declared: maps each topic of the cluster to the lowest id that retention keeps. A warning is printed for a
            topic's first message below that id. None means that only the default topic exists.
        masker: masks the secrets in the messages.

    Raises:
        FatalError: a line is invalid or has an undeclared topic, messages were rejected, or no node answered.
            Earlier messages may have been stored.
    """
    # Add the default topic, which always exists. Its stored name is "", and the lowest id "" means no age limit.
    lowest_id_by_topic = {"": "", **(declared or {})}
    messages = _parse_messages(lines, topic, lowest_id_by_topic)
    if masker:
        messages = masker.to_store(client, messages, long_entries.parts_of)
    batches = batched(messages, content_bytes, max_bytes=BATCH_BYTES, max_items=BATCH_MESSAGES)
    count = 0
    refused: list[str] = []  # why messages were not stored, such as those that retention would remove at once
    try:
        # Finish all requests before reading more: reading blocks the event loop, so they could time out.
        while True:
            requests = [partial(client.append_all, batch) for batch in itertools.islice(batches, SENDERS)]
            if not requests:
                break
            # Each batch has one outcome per message. An outage ends the import, but a rejected message does not.
            for outcomes in client.scheduler.all(requests):
                for outcome in outcomes:
                    if isinstance(outcome, ServiceError):
                        raise outcome
                    if isinstance(outcome, RequestError):
                        refused.append(str(outcome))
                    else:
                        count += 1
                report(count)
    except ServiceError as error:
        raise FatalError(f"the import stopped after {count} messages and is safe to repeat: {error}") from error
    if refused:
        raise FatalError(f"imported {count} messages, but {len(refused)} were rejected; first reason: {refused[0]}")
    return count


class Line(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One line of an export. An import ignores the members after `topic`, which `threefold read` prints."""

    id: MessageId
    msg: Text
    fields: dict[str, str | int | float | bool] = {}
    topic: str | None = None
    time: str = ""
    node: str = ""
    context: bool = False
    gap: bool = False


_decoder = msgspec.json.Decoder(Line | list[Line])  # `threefold -o json read` prints an array
_lossless_decoder = msgspec.json.Decoder(float_hook=lossless_values.number)


def _decode_line(line: str | bytes) -> list[tuple[Line, str]]:
    """Decode one line of an export into its messages, each paired with its fields as the JSON text to store."""
    decoded = _decoder.decode(line)
    items = decoded if isinstance(decoded, list) else [decoded]  # A line of `read -o json` is an array of messages.
    fields = [item.fields for item in items]
    has_floats = any(type(value) is float for members in fields for value in members.values())
    if has_floats:
        # The first decoder has turned 19.90 into 19.9, so the line is decoded again, keeping such spellings.
        lossless = _lossless_decoder.decode(line)
        lossless_items = lossless if isinstance(lossless, list) else [lossless]
        fields = [item.get("fields", {}) for item in lossless_items]
    return list(zip(items, map(fields_to_store, fields), strict=True))


def _parse_messages(
    lines: Iterable[str | bytes], topic: str, lowest_id_by_topic: Mapping[str, str]
) -> Iterator[Message]:
    """Parse and validate the lines of an export, and yield their messages.

    Args:
        lines: the lines of the export. Blank ones are skipped.
        topic: the topic for lines that name none.
        lowest_id_by_topic: maps each declared topic to the lowest id that retention keeps. Ids sort by time, so a
            message with a lower id is too old. A warning is printed for the first such message of each topic.

    Raises:
        FatalError: a line is invalid, or names an undeclared topic.
    """
    warned_topics = set()
    for number, line in enumerate(lines, 1):
        if not line.strip():
            continue
        try:
            # A line of `read -o json` has several messages. `fields` is `item.fields` as the JSON text to store.
            for item, fields in _decode_line(line):
                message = Message(item.id, item.msg, topic=stored_name(item.topic) if item.topic else topic)
                if message.topic not in lowest_id_by_topic:
                    problem = _undeclared(message.topic, lowest_id_by_topic)
                    raise FatalError(
                        f"line {number}: {problem}. Declare it on all hosts, or change or "
                        "remove `topic` in the lines; the import is safe to repeat"
                    )

                # `convert` raises if the fields are too long, and `content_bytes` if UTF-8 cannot encode the text.
                if item.fields:
                    message = msgspec.convert(message._replace(fields=fields), Message)
                content_bytes(message)

                if message.id < lowest_id_by_topic[message.topic] and message.topic not in warned_topics:
                    when = f"line {number} is from {ids.time_text(message.id)}"
                    click.echo(f"{when}: that is older than retention_days, so it will be removed soon", err=True)
                    warned_topics.add(message.topic)
                yield message
        except (msgspec.MsgspecError, InvalidMessageError, UnicodeDecodeError) as error:
            raise FatalError(f"line {number} {_why_invalid(line, error)}; {EXPECTED_FORMAT}") from error


def _why_invalid(line: str | bytes, error: Exception) -> str:
    """Say why a line could not be decoded. If it is not text at all, that helps more than the decoder's `error`."""
    reason = why_no_text(line) if isinstance(line, bytes) else ""
    if not reason:
        reason = f"is not a valid message: {without_pattern(error)}"
    if "truncated" in reason:
        reason += " (`jq -c .` puts each JSON object on one line)"
    return reason


def _parse_topics(names: Iterable[str]) -> tuple[str, ...]:
    """Split and validate the values of `--topic`, and return the distinct topics under their stored names.

    The default topic is stored as "", so ["web,default", "web"] gives ("web", "").
    """
    topics = []
    for value in names:
        for name in value.split(","):
            if not re.fullmatch(NAME, name):
                raise click.UsageError(f"--topic {name!r} is not the name of a topic, which has {NAME_RULE}")
            topics.append(stored_name(name))
    return tuple(dict.fromkeys(topics))


def _has_messages(client: Client, topic: str) -> bool:
    """Check whether a topic has at least one message. Raises FatalError if no node answers."""
    try:
        return bool(client.within((topic,)).page("", limit=1).entries)
    except ServiceError as error:
        raise FatalError(f"the export stopped after 0 messages: {error}") from error


def _undeclared(name: str, declared: Iterable[str]) -> str:
    """Return the error text for the unknown topic `name`, with a list of the `declared` topics."""
    return f"the topic {name[:80]!r} is not declared (the topics are {', '.join(map(shown_name, declared))})"
