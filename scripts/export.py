"""`python -m scripts.export > messages.ndjson`: all messages of a cluster, one JSON object per line; and their import.

A line is `{"id", "time", "msg", "fields"}`. Messages keep their ids, so an import can be repeated.
"""

import asyncio
import itertools
import json
import os
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import click
import msgspec

from common import config, ids, keyring, process
from common.batches import batched
from common.cluster.gate import BlockingGate
from common.cluster.identity import IdFollower
from common.config import config_option
from common.errors import FatalError, InvalidMessageError, RequestError, ServiceError, without_pattern
from common.files import arriving_lines, why_no_text
from common.protocol.content import Message, MessageId, Text, canonical, content_bytes
from common.protocol.search import fields_of
from common.roster import RosterFile
from common.rpc.client import PooledTransport, WaitingTransport
from facade.client.client import Client, RetryPolicy
from facade.client.posts import Outcome
from facade.scheduler import Scheduler
from scripts import output

POLICY = RetryPolicy(attempt_timeout_s=5.0, deadline_s=60.0)  # a person waits, and a node may be starting
BATCH_BYTES, BATCH_MESSAGES = 65_536, 500  # limits of one request: bytes of text (encoded at most twice)
LINE_BYTES = 1_048_576  # longer lines are truncated; a fully escaped message needs half of this
KNOWN = (
    'expected a line of an export, like {"id": "01a20c21-40b9-743e-8cff-65c316df4a96", "msg": "hi"}; '
    "to store plain text, use `threefold send`"
)
SENDERS = 4  # limit of requests in flight

Report = Callable[[int], object]  # gets the number of messages that are done


@click.command()
@config_option
def main(path: Path) -> None:
    """Write every message to stdout as NDJSON (id, time, msg, fields), in id order."""
    visible = sys.stderr.isatty() and not sys.stdout.isatty()  # else the messages move on the same screen
    with (
        connected(config.load(path, os.environ), path.parent) as client,
        output.copy_progress(None, visible=visible) as progress,
    ):
        count = export_lines(client, sys.stdout.write, progress.count)
    click.echo(f"exported {count} messages", err=True)


@click.command()
@config_option
def import_command(path: Path) -> None:
    """Import the NDJSON of `threefold export` from stdin. Messages keep their ids, so it is safe to repeat."""
    settings = config.load(path, os.environ)
    retention_ms = int(settings.storage.retention_days * 86_400_000)
    with (
        connected(settings, path.parent) as client,
        output.copy_progress(sys.stdin, visible=sys.stderr.isatty() and not sys.stdin.isatty()) as progress,
    ):
        lines = itertools.chain.from_iterable(arriving_lines(progress.chunks(sys.stdin.buffer), longest=LINE_BYTES))
        oldest = ids.first_id(ids.now_ms() - retention_ms) if retention_ms else ""
        count = import_lines(client, lines, progress.count, oldest=oldest)
    click.echo(f"imported {count} messages", err=True)


@contextmanager
def connected(settings: config.Config, folder: Path) -> Iterator[Client]:
    """A client of a cluster; `folder` has the config.toml, to which the paths in `settings` are relative."""
    scheduler = Scheduler()
    pools = PooledTransport(process.keyring_of(settings, folder, keyring.OPERATOR), scheduler.loop)
    try:
        transport = BlockingGate(
            IdFollower.of(settings, RosterFile.of(settings, folder)),
            WaitingTransport(pools, scheduler.wait),
            scheduler.all,
        )
        yield Client(scheduler, transport, settings.registry.addresses, POLICY)
    finally:
        pools.close()
        scheduler.close()


def export_lines(client: Client, write: Callable[[str], object], report: Report = lambda _count: None) -> int:
    """Write all messages in id order, page by page; returns their number.

    Raises:
        FatalError: no node answered.
    """
    count, after = 0, ""
    try:
        while True:
            page = client.page(after)
            for entry in page.entries:
                line: dict[str, Any] = {"id": entry.id, "time": ids.time_text(entry.id), "msg": entry.msg}
                write(json.dumps(line | ({"fields": fields_of(entry.fields)} if entry.fields else {})) + "\n")
            count += len(page.entries)
            report(count)
            if page.next is None:
                return count
            after = page.next
    except ServiceError as error:
        raise FatalError(f"the export stopped after {count} messages: {error}") from error


def import_lines(
    client: Client, lines: Iterable[str | bytes], report: Report = lambda _count: None, *, oldest: str = ""
) -> int:
    """Store the message of each line under its id, so that an import can be repeated; returns their number.

    The first message with an id below `oldest` is reported, because retention will remove it.

    Raises:
        FatalError: a line is invalid (the error names it), or no node answered. Earlier messages may be stored.
    """
    requests: list[asyncio.Future[list[Outcome]]] = []
    count = 0
    refused: list[str] = []  # why messages were not stored, such as those that retention would remove at once

    def wait_until_in_flight(at_most: int) -> None:
        nonlocal count
        while len(requests) > at_most:
            for outcome in client.scheduler.wait(requests.pop(0)):
                if isinstance(outcome, ServiceError):
                    raise outcome
                if isinstance(outcome, RequestError):
                    refused.append(str(outcome))
                else:
                    count += 1
            report(count)

    try:
        for batch in batched(_messages(lines, oldest), content_bytes, max_bytes=BATCH_BYTES, max_items=BATCH_MESSAGES):
            requests.append(client.scheduler.started(partial(client.append_all, batch)))
            client.scheduler.sleep(0.0)  # send the request now: the next line may take long to arrive
            wait_until_in_flight(SENDERS)
        wait_until_in_flight(0)
    except ServiceError as error:
        raise FatalError(f"the import stopped after {count} messages and is safe to repeat: {error}") from error
    if refused:
        raise FatalError(f"imported {count} messages, but {len(refused)} were rejected; first reason: {refused[0]}")
    return count


class Line(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One line. An import ignores the members after `fields`, which `threefold read` prints."""

    id: MessageId
    msg: Text
    fields: dict[str, str | int | float | bool] = {}
    time: str = ""
    node: str = ""
    context: bool = False
    gap: bool = False


_decoder = msgspec.json.Decoder(Line | list[Line])  # `threefold -o json read` prints an array


def _messages(lines: Iterable[str | bytes], oldest: str) -> Iterator[Message]:
    for number, line in enumerate(lines, 1):
        if not line.strip():
            continue
        try:
            found = _decoder.decode(line)
            for one in found if isinstance(found, list) else [found]:
                message = Message(one.id, one.msg)
                if one.fields:
                    message = msgspec.convert(
                        message._replace(fields=canonical(one.fields)), Message
                    )  # checks their length
                content_bytes(message)  # raises for text that UTF-8 cannot carry
                if message.id < oldest:
                    when = f"line {number} is from {ids.time_text(message.id)}"
                    click.echo(f"{when}: that is older than retention_days, so it will be removed soon", err=True)
                    oldest = ""
                yield message
        except (msgspec.MsgspecError, InvalidMessageError, UnicodeDecodeError) as error:
            reason = why_no_text(line) if isinstance(line, bytes) else ""
            reason = reason or f"is not a valid message: {without_pattern(error)}"
            if "truncated" in reason:
                reason += " (`jq -c .` puts each JSON object on one line)"
            raise FatalError(f"line {number} {reason}; {KNOWN}") from error


if __name__ == "__main__":
    process.entry("export", main)(**process.HELP)
