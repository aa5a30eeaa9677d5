"""`threefold dsn` adds, lists and revokes the keys with which Sentry's SDKs send events."""

import sys
from collections.abc import Iterator
from urllib.parse import urlsplit

import click

from common import hostport
from common.security.sentry_dsn_keys import MAX_RATE, SERVER_RATE, WEB_RATE, WEB_TOPIC
from common.topics import DEFAULT
from scripts.client import dsn_keys
from scripts.client.connection import checked_url
from scripts.command_line.commands.query_command_base import notify
from scripts.command_line.commands.shared_options import Terminal, form_option
from scripts.shared import output
from scripts.shared.click_help_group import CommandGroup

MAX_DSN_CHARACTERS = 2_000
COLUMNS = ("name", "project", "service", "topic", "origins", "rate", "state", "changed", "changed_by")


@click.group(cls=CommandGroup)
def dsn() -> None:
    """Add, list and revoke the DSNs of Sentry's SDKs."""


def _validate_url(_context: click.Context, _option: click.Parameter, url: str | None) -> str:
    """Refuse an invalid URL as wrong usage."""
    try:
        return checked_url(url) if url else ""
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


def _read_key(_context: click.Context, _option: click.Parameter, text: str | None) -> str | None:
    """Return the value of `--key`, or standard input for `-`. Refuse an invalid key as wrong usage."""
    if text is None:
        return None
    if text == "-":
        text = sys.stdin.readline(MAX_DSN_CHARACTERS)
    try:
        dsn_keys.parse(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
    return text


def _validate_not_empty(_context: click.Context, _argument: click.Parameter, text: str) -> str:
    """Refuse an empty argument, such as that of an unset shell variable."""
    if not text:
        raise click.BadParameter("it is empty; give a name such as shop")
    return text


@dsn.command()
@click.argument("service", callback=_validate_not_empty)
@click.option("--topic", metavar="NAME", help=f"Topic for its events. Default: {DEFAULT}, or {WEB_TOPIC} with --web.")
@click.option(
    "--web",
    "origins",
    multiple=True,
    metavar="ORIGIN",
    help="Create a key for web pages on this site, such as https://shop.example; may be repeated. "
    "Its topic needs its own retention_gb.",
)
@click.option(
    "--rate",
    type=click.IntRange(1, MAX_RATE),
    metavar="N",
    help=f"Events per minute that each server accepts. Default: {SERVER_RATE}, or {WEB_RATE} with --web.",
)
@click.option("--name", default="", help="Name of the key, if a service has several. Default: SERVICE.")
@click.option(
    "--public-url",
    metavar="URL",
    callback=_validate_url,
    help="URL at which the SDK reaches the cluster, such as a load balancer. Default: the URL of this command.",
)
@click.option(
    "--key",
    metavar="KEY|DSN",
    callback=_read_key,
    help="Use this key or DSN instead of a new one, as after a restore; - reads it from standard input.",
)
@form_option
@click.pass_obj
def add(
    terminal: Terminal,
    service: str,
    *,
    topic: str | None,
    origins: tuple[str, ...],
    rate: int | None,
    name: str,
    public_url: str,
    key: str | None,
) -> None:
    """Create a key that can only send events for SERVICE, and print its DSN.

    The DSN cannot be shown again, because only the hash of its key is stored. If the server has tokens, this needs an
    admin token.

    Example: threefold dsn add shop
    """
    if topic is None:
        topic = WEB_TOPIC if origins else DEFAULT
    client = terminal.client()
    added = client.add_dsn(service, topic=topic, origins=origins, rate=rate, name=name, public_url=public_url, key=key)
    if terminal.form == "table":
        click.echo(added["dsn"])
    else:
        new_key = {**added["keys"][0], "dsn": added["dsn"]}
        output.listing({"keys": [new_key]}, "keys", terminal.form)
    notify("warning", added.get("warning", ""))
    has_public_url = bool(public_url or (key and dsn_keys.parse(key).url))
    for note in _notes(added["dsn"], is_for_web=bool(origins), has_public_url=has_public_url):
        notify("note", note)


@dsn.command("list")
@form_option
@click.pass_obj
def list_keys(terminal: Terminal) -> None:
    """List the valid and the revoked keys. A key's project is the number at the end of its DSN."""
    response = terminal.client().dsn_keys()
    notify("warning", response.get("warning", ""))
    if terminal.form != "table":
        output.listing({"keys": response["keys"]}, "keys", terminal.form)
        return
    rows = []
    for key in response["keys"]:
        values = {**key, "origins": ",".join(key["origins"])}
        rows.append([str(values[column] or "-") for column in COLUMNS])
    output.rows(COLUMNS, rows)


@dsn.command()
@click.argument("name", callback=_validate_not_empty)
@click.pass_obj
def revoke(terminal: Terminal, name: str) -> None:
    """Revoke the key NAME permanently, on all hosts. Its stored events are kept."""
    notify("warning", terminal.client().revoke_dsn(name).get("warning", ""))
    click.echo(f"revoked {name}")


def _notes(new_dsn: str, *, is_for_web: bool, has_public_url: bool) -> Iterator[str]:
    """Yield the reasons why an SDK might not reach the server of a DSN. The SDK itself would fail silently.

    `is_for_web` means that the key has allowed origins, so browsers will use it. `has_public_url` means that the user
    has chosen the DSN's address, with `--public-url` or a whole DSN.
    """
    server = urlsplit(new_dsn)
    host = server.hostname or ""
    is_local = hostport.is_loopback(hostport.join(host, 1))  # The check needs host:port, and any port will do.
    if is_local and not has_public_url:
        yield "this DSN works only on this machine; elsewhere, replace its host with this server's address"
    if ":" in host:
        yield "older SDKs for JavaScript cannot parse an IPv6 address; for them, replace it with this server's name"
    if server.scheme == "https" and not has_public_url:
        yield "if this server's certificate is from a private CA, such as the cluster's, the SDK must trust that CA"
    if server.scheme == "http" and is_for_web and not is_local:
        yield "browsers do not let an https:// page send to this DSN; such a page needs a server or proxy with HTTPS"
