"""The configuration: config.toml, and the variables of the environment that override its keys.

Each `__main__` and the launcher call `load`; all other code gets the settings that it needs as arguments.

THREEFOLD_FACADE__ADDRESS overrides `address` in the table `[facade]`: two underscores separate table and key, `-` is
written `_`, and upper and lower case are the same.
"""

import contextlib
import functools
import math
import os
import re
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from typing import Annotated, Any, Literal

import click
import msgspec
import structlog
import tomli
from msgspec import Meta, Struct, field, inspect
from msgspec.structs import FieldInfo, fields

from common.config.urls import SCHEMES, WEB, why_no_url
from common.errors import ConfigError, suggestion
from common.files import read_text
from common.hostport import HIGHEST_PORT, Address, Addresses, HostNames, Origins, local_url, split
from common.protocol.content import FIELDS_BYTES, MESSAGE_BYTES
from common.topics import DEFAULT, MOST_TOPICS, NAME_RULE
from common.topics import NAME as TOPIC_NAME

log = structlog.get_logger()

NAME = "config.toml"
PACKAGED = Path(__file__).parents[1] / "default.toml"  # config.toml of the checkout, without the texts in logs
CHECKOUT = Path(__file__).parents[2] / NAME

PREFIX = "THREEFOLD_"
CONFIG_FILE = "THREEFOLD_CONFIG"  # names the configuration file
ADDRESS = "THREEFOLD_ADDRESS"  # names the process that `scripts.launcher.ping` asks
MAP_SHARE = 0.4  # of a member's heap; the rest is for Hazelcast itself, migrations and garbage
SHOWN_CHARACTERS = 80  # of a wrong value
PUBLIC_URL_CHARACTERS = 500  # leaves room for the search in a link
# Kubernetes sets these in each container for a service whose name begins with `threefold`.
_SERVICE_LINK = re.compile(r"THREEFOLD_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP)(_\w+)?)?)")
NO_ENVIRONMENT: Mapping[str, str] = MappingProxyType({})

Seconds = Annotated[float, Meta(gt=0, le=600)]
Location = Annotated[str, Meta(extra={"path": True})]  # `~` is the home folder
Secret = Annotated[str, Meta(extra={"hidden": True})]  # no error and no command shows its value
SecretFile = Annotated[str, Meta(extra={"path": True, "hidden": True})]  # errors hide it: it may be the secret itself
Mailbox = Annotated[
    str,
    Meta(
        pattern=r"^([A-Za-z0-9._%+=-]{1,64}@[A-Za-z0-9.-]{1,180})?\Z",
        title="an e-mail address",
        examples=["ops@example.org"],
    ),
]
HIDDEN = "(hidden)"  # is shown in place of a secret


class ServiceIps(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename="kebab"):
    """The addresses at which each service listens; the registry starts with these."""

    messages_service: Annotated[Addresses, Meta(description="host:port of each messages node")] = ("127.0.0.1:5001",)
    logging_service: Annotated[Addresses, Meta(description="host:port of each logging node")] = (
        "127.0.0.1:5002",
        "127.0.0.1:5003",
        "127.0.0.1:5004",
    )


class Hazelcast(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The Hazelcast cluster, whose map holds the messages in memory."""

    cluster_name: Annotated[
        str,
        Meta(min_length=1, max_length=64, description="name of the cluster, the same for all its members and clients"),
    ] = field(name="hazelcast-cluster-name", default="microservice")
    clients: Annotated[Addresses, Meta(description="host:port of each member; logging node N starts member N")] = field(
        name="hazelcast-clients", default=("127.0.0.1:5701", "127.0.0.1:5702", "127.0.0.1:5703")
    )
    launch: Annotated[
        bool, Meta(description="true: each logging node starts its member; false: the members must already run")
    ] = True
    heap_mb: Annotated[
        int,
        Meta(
            ge=64,
            le=1_048_576,
            description="Java heap of each member in MiB",
        ),
    ] = 256
    map_mb: Annotated[
        int,
        Meta(
            ge=0,
            le=1_048_576,
            description="MiB for one copy of the map; a message takes its text and 240 bytes; 0: 40 % of `heap_mb`",
        ),
    ] = 0

    @property
    def map_bytes(self) -> int:
        """The memory budget of the map."""
        return int((self.map_mb or self.heap_mb * MAP_SHARE) * 1_048_576)


class Registry(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The registries, which list the addresses of each service."""

    addresses: Annotated[
        Addresses,
        Meta(description="host:port of each registry; they share nothing, clients ask the next if one is unavailable"),
    ] = ("127.0.0.1:5005",)


class Facade(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The facade, which serves HTTP."""

    address: Annotated[Address, Meta(description="host:port at which the facade listens")] = "127.0.0.1:5000"
    tls_cert: Annotated[
        Location, Meta(description="PEM certificate, then its chain: turns on HTTPS; relative to config.toml's folder")
    ] = ""
    tls_key: Annotated[Location, Meta(description="PEM key of `tls_cert`, without a passphrase; relative likewise")] = (
        ""
    )
    threads: Annotated[
        int, Meta(ge=1, le=1_000, description="requests handled at once; open `streams` do not count")
    ] = 128
    workers: Annotated[
        int,
        Meta(
            ge=1,
            le=64,
            description="processes at this address, each with its own threads, streams, failure detector and metrics",
        ),
    ] = 1
    streams: Annotated[
        int,
        Meta(
            ge=1,
            le=2_000,
            description="open streams (lines, events, long reads), in addition to `threads`; one more gets 503",
        ),
    ] = 32
    hosts: Annotated[
        HostNames, Meta(description="more names of this facade, `*`: any; without tokens, browsers get 421 for others")
    ] = ()
    cors_origins: Annotated[Origins, Meta(description="other sites whose pages may use this facade in a browser")] = ()
    attempt_timeout_s: Annotated[
        Seconds, Meta(description="seconds for one attempt at one node, except with a batch; then the next is tried")
    ] = 1.0
    deadline_s: Annotated[Seconds, Meta(description="seconds for all attempts of one request; then 503")] = 10.0

    @property
    def has_tls(self) -> bool:
        """True if the facade serves HTTPS instead of HTTP."""
        return bool(self.tls_cert)

    @property
    def local_url(self) -> str:
        """The URL at which a program on this machine reaches the facade."""
        return local_url(self.address, tls=self.has_tls)


class Storage(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The storage engine, and its files."""

    engine: Annotated[
        Literal["hazelcast", "embedded"],
        Meta(description="hazelcast: journals and a Hazelcast map; embedded: the same without the map, needs no Java"),
    ] = "hazelcast"
    directory: Annotated[
        Location,
        Meta(description="folder of journals and logs; relative to the folder of config.toml"),
    ] = "data"
    retention_days: Annotated[
        float, Meta(ge=0, le=36_500, description="days after which a message of `default` is deleted; 0: never")
    ] = 0.0
    retention_gb: Annotated[
        float,
        Meta(
            ge=0,
            le=1_000_000,
            description="GB of `default`, archive included, above which its oldest messages are deleted; 0: off",
        ),
    ] = 0.0
    seal: Annotated[
        bool | Literal["auto"],
        Meta(description="move history into compressed segments; auto: unless an earlier version made the log"),
    ] = "auto"
    allow_rollback: Annotated[
        bool,
        Meta(description="keep a journal of 0.2.0 readable for that version; its segments take a tenth more space"),
    ] = True
    segment_records: Annotated[
        int, Meta(ge=10, le=1_000_000, description="records that are sealed into one segment; small ones are for tests")
    ] = 65_536
    hot_minutes: Annotated[
        float,
        Meta(ge=0, le=525_600, description="age in minutes at which a message leaves the Hazelcast map; 0: never"),
    ] = 0.0
    hot_messages: Annotated[
        int, Meta(ge=1_000, description="accepted for older files and ignored: the whole map is refilled")
    ] = 50_000
    min_in_sync: Annotated[
        int, Meta(ge=1, le=100, description="replicas that must be in sync; with fewer, writes get 503")
    ] = 1
    assemble_s: Annotated[
        Seconds, Meta(description="seconds that a starting node waits for the other members of its last in-sync set")
    ] = 10.0


class TopicSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A topic: a part of the log with its own limits, files and readers. `default` has the limits of `[storage]`."""

    retention_days: Annotated[
        float, Meta(ge=0, le=36_500, description="days after which a message of the topic is deleted; 0: never")
    ] = 0.0
    retention_gb: Annotated[
        float,
        Meta(
            ge=0,
            le=1_000_000,
            description="GB of the topic, archive included, above which its oldest messages are deleted; 0: off",
        ),
    ] = 0.0
    erasable: Annotated[bool, Meta(description="false: no message of the topic can be erased, by id or by query")] = (
        True
    )


class NotifySettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A [destination](destinations.md) of alerts. Its files are relative to the folder of config.toml."""

    kind: Annotated[
        Literal["webhook", "slack", "ntfy", "alertmanager", "email"], Meta(description="the service that is notified")
    ]
    url: Annotated[Secret, Meta(description="its address; for email `smtp://HOST:PORT` or `smtps://HOST:PORT`")] = ""
    url_file: Annotated[SecretFile, Meta(description="file with the URL, instead of `url`")] = ""
    url_env: Annotated[str, Meta(description="environment variable with the URL, instead of `url`")] = ""
    token_file: Annotated[SecretFile, Meta(description="file with a bearer token; not for slack and email")] = ""
    token_env: Annotated[str, Meta(description="environment variable with that token")] = ""
    user: Annotated[str, Meta(description="name for HTTP basic authentication or the SMTP login; not for slack")] = ""
    password_file: Annotated[SecretFile, Meta(description="file with the password of `user`")] = ""
    password_env: Annotated[str, Meta(description="environment variable with that password")] = ""
    ca_file: Annotated[Location, Meta(description="PEM certificates to trust instead of those of the system")] = ""
    timeout_s: Annotated[float, Meta(gt=0, le=60, description="seconds for the whole of one attempt")] = 10.0
    sender: Annotated[Mailbox, Meta(description="email: the address of the sender")] = field(name="from", default="")
    to: Annotated[tuple[Mailbox, ...], Meta(max_length=50, description="email: the addresses of the recipients")] = ()
    starttls: Annotated[bool, Meta(description="email: false lets `smtp://` send without encryption")] = True


class AlertSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The links in notifications, and the [heartbeat](destinations.md#the-heartbeat)."""

    public_url: Annotated[
        str, Meta(description="URL at which people open the web page, for links; empty: this host's facade")
    ] = ""
    heartbeat_url: Annotated[Secret, Meta(description="URL that is requested while alerts work; empty: none")] = ""
    heartbeat_url_file: Annotated[
        SecretFile, Meta(description="file with that URL instead; relative to the folder of config.toml")
    ] = ""
    heartbeat_url_env: Annotated[str, Meta(description="environment variable with that URL instead")] = ""
    heartbeat_s: Annotated[float, Meta(gt=0, le=86_400, description="seconds between two heartbeats")] = 60.0

    @property
    def has_heartbeat(self) -> bool:
        """True if a heartbeat URL is configured in any way."""
        return bool(self.heartbeat_url or self.heartbeat_url_file or self.heartbeat_url_env)


class Archive(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """History in object storage, for a log that is larger than a disk."""

    url: Annotated[
        str,
        Meta(
            pattern="^(s3://[A-Za-z0-9._-]+(/[^?#]*)?|file:///.+)?$",
            title="a bucket with a prefix, or a shared folder",
            examples=["s3://logs/production or file:///mnt/archive"],
            description="`s3://BUCKET/PREFIX`, with the usual AWS_* variables, or `file:///FOLDER`; empty: no archive",
        ),
    ] = ""
    local_gb: Annotated[
        float, Meta(ge=0, le=1_000_000, description="GB of segments that each node keeps on its disk, the newest ones")
    ] = 20.0
    interval_minutes: Annotated[
        float, Meta(gt=0, le=10_080, description="minutes between uploads while too few messages arrive for a segment")
    ] = 60.0


class Metrics(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename="kebab"):
    """The addresses at which logging nodes serve metrics for Prometheus; a facade serves its own at `/metrics`."""

    logging_service: Annotated[
        tuple[Address, ...],
        Meta(max_length=100, description="host:port of each logging node's metrics, in the same order; none: off"),
    ] = ()


class Logs(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What processes write into their own logs."""

    texts: Annotated[bool, Meta(description="true: nodes log the start of each text, where no erasure reaches it")] = (
        False
    )


class Limits(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Limits on what a facade accepts from clients, which can read them at `/v1/limits`."""

    message_bytes: Annotated[int, Meta(ge=1, le=MESSAGE_BYTES, description="one message in UTF-8")] = MESSAGE_BYTES
    body_bytes: Annotated[
        int, Meta(ge=1_024, le=1_048_576, description="body with one message; JSON escapes can be 6 times as long")
    ] = 1_048_576
    fields: Annotated[int, Meta(ge=1, le=256, description="fields of one message")] = 128
    fields_bytes: Annotated[int, Meta(ge=2, le=FIELDS_BYTES, description="fields of one message as JSON")] = (
        FIELDS_BYTES
    )
    batch_messages: Annotated[int, Meta(ge=1, le=100_000, description="messages in one request")] = 10_000
    batch_bytes: Annotated[int, Meta(ge=1_024, le=104_857_600, description="body with a batch")] = 20_971_520
    key_characters: Annotated[int, Meta(ge=1, le=255, description="length of an Idempotency-Key")] = 255
    url_bytes: Annotated[int, Meta(ge=256, le=65_536, description="first line of a request")] = 8_192
    header_bytes: Annotated[int, Meta(ge=1_024, le=65_536, description="all headers of a request")] = 16_384
    receive_s: Annotated[Seconds, Meta(description="seconds to receive the head of a request; then 408")] = 5.0
    body_bytes_per_s: Annotated[int, Meta(ge=1, le=1_048_576, description="slowest rate of a body; then 408")] = 1_024
    stalled_s: Annotated[
        Seconds, Meta(description="seconds in which a client reads nothing of its answer, before it is disconnected")
    ] = 15.0
    queued: Annotated[int, Meta(ge=1, le=10_000, description="requests that wait; one more gets 503 at once")] = 256
    connections: Annotated[
        int, Meta(ge=8, le=100_000, description="open connections; a few more for health and status only")
    ] = 2_048
    client_rate: Annotated[
        str,
        Meta(
            pattern="^([1-9][0-9]{0,8}/(second|minute|hour|day))?$",
            title="a number and a unit",
            examples=["100/second"],
            description="requests of one client (by token, else by IP address), such as `100/second`; more get 429",
        ),
    ] = ""


class Security(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Authentication; without a setting, anyone who can reach the port has access."""

    keys: Annotated[
        Location,
        Meta(
            description="folder of the CURVE keys of all processes, made by `threefold keys`; relative to the "
            "folder of config.toml"
        ),
    ] = ""
    tokens: Annotated[
        Location,
        Meta(description="file of the clients' tokens, made by `threefold tokens`; relative to the same folder"),
    ] = ""


class Serve(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`threefold serve` writes this table for the processes that it starts; leave it out of your own file."""

    host: Annotated[
        str,
        Meta(description="host:port of this host; the addresses of the others are in hosts.json of its data folder"),
    ] = ""


class Config(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The content of config.toml; what a file lacks has its default."""

    service_ips: ServiceIps = ServiceIps()
    hazelcast: Hazelcast = Hazelcast()
    registry: Registry = Registry()
    serve: Serve = Serve()
    facade: Facade = Facade()
    storage: Storage = Storage()
    archive: Archive = Archive()
    metrics: Metrics = Metrics()
    logs: Logs = Logs()
    limits: Limits = Limits()
    security: Security = Security()
    alerts: AlertSettings = AlertSettings()
    topics: dict[str, TopicSettings] = {}
    notify: dict[str, NotifySettings] = {}

    @property
    def all_topics(self) -> dict[str, TopicSettings]:
        """The settings of `default` and of each declared topic, by the name in records."""
        default = TopicSettings(retention_days=self.storage.retention_days, retention_gb=self.storage.retention_gb)
        return {"": default, **self.topics}


# Such as [topics.audit]: each of their keys names a table of this type.
NAMED_TABLES: dict[str, type[Struct]] = {"topics": TopicSettings, "notify": NotifySettings}
SECRET_KEYS = ("url", "heartbeat_url")  # of [notify.NAME] and [alerts]
TABLES = {table.encode_name: table.type for table in fields(Config) if table.name not in NAMED_TABLES}
ALL_TABLES = TABLES | {f"{table}.NAME": kind for table, kind in NAMED_TABLES.items()}  # as the manual lists them
_KEYS = {name: {key.encode_name: key for key in fields(kind)} for name, kind in TABLES.items()}


def load(path: Path = PACKAGED, environ: Mapping[str, str] = NO_ENVIRONMENT) -> Config:
    """Read and check the configuration: a file, and the variables of the environment that override it.

    Raises:
        ConfigError: the file is missing, unreadable or not TOML, or a key is unknown, mistyped or contradicts another.
    """
    found = overrides(environ)
    tables = tables_in(file := readable(path, environ))
    for one in found:
        table = tables.get(one.table, {})
        if isinstance(table, dict):  # else the check of the whole names it
            tables[one.table] = {**table, one.key: one.value}
    try:
        return check(tables)
    except ConfigError as error:
        raise ConfigError(f"{', '.join([str(file), *(one.variable for one in found)])}: {error}") from error


def by_heading(tables: Mapping[str, Any]) -> dict[str, Any]:
    """Checked tables by their headings in a file, such as `storage` and `topics.audit`."""
    named = {f"{table}.{name}": keys for table in NAMED_TABLES for name, keys in tables.get(table, {}).items()}
    return {table: keys for table, keys in tables.items() if table not in NAMED_TABLES} | named


def is_secret(heading: str, key: str) -> bool:
    """True if the value of a key must not be shown."""
    return heading.partition(".")[0] in ("notify", "alerts") and key in SECRET_KEYS


def is_set(path: Path, environ: Mapping[str, str], table: str, key: str) -> bool:
    """True if the file or the environment sets a key, even to its default; raises ConfigError as `load` does."""
    in_file = tables_in(readable(path, environ)).get(table)
    in_environ = any((one.table, one.key) == (table, key) for one in overrides(environ))
    return in_environ or (isinstance(in_file, dict) and key in in_file)


def check(tables: Mapping[str, object]) -> Config:
    """The configuration in TOML tables as tomli returns them.

    Raises:
        ConfigError: a key is unknown, has a wrong value or contradicts another one.
    """
    checked: dict[str, dict[str, object]] = {}
    for table, keys in tables.items():
        if table in NAMED_TABLES:
            checked[table] = _checked_names(table, keys)
        elif table in TABLES:
            checked[table] = _checked_table(table, keys, TABLES[table])
        else:
            raise ConfigError(f"unknown table {table!r}; {suggestion(table, [*TABLES, *NAMED_TABLES])}")
    config = msgspec.convert(checked, Config)
    _refuse_inconsistent(config)
    for name, destination in config.notify.items():
        _refuse_wrong_destination(f"notify.{name}", destination)
    _refuse_wrong_alerts(config.alerts)
    return config


def _checked_table(table: str, keys: object, kind: type[Struct]) -> dict[str, object]:
    if not isinstance(keys, dict):
        raise ConfigError(f"{table} is {keys!r}: it must be a table, which begins with [{table}]")
    known = {key.encode_name: key for key in fields(kind)}
    checked = {}
    for key, value in keys.items():
        if key not in known:
            raise ConfigError(f"unknown key in [{table}] {key!r}; {suggestion(key, [*known])}")
        checked[key] = _checked(f"[{table}] {key}", value, known[key])
    for key, info in known.items():
        if info.required and key not in checked:
            raise ConfigError(f"[{table}] has no {key}: it must be {allowed(inspect.type_info(info.type))}")
    return checked


def _checked_names(table: str, named: object) -> dict[str, object]:
    """The tables [TABLE.NAME] of one of the NAMED_TABLES."""
    if not isinstance(named, dict) or not all(isinstance(keys, dict) for keys in named.values()):
        raise ConfigError(f"[{table}] may hold only tables, each of which begins with [{table}.NAME]")
    if table == "topics" and DEFAULT in named:
        raise ConfigError(f"[topics.{DEFAULT}] cannot be declared: that topic has the limits of [storage]")
    if len(named) > MOST_TOPICS:
        raise ConfigError(f"[{table}] has {len(named)} tables, over the limit of {MOST_TOPICS}")
    for name in named:
        if not re.fullmatch(TOPIC_NAME, name):
            raise ConfigError(f"[{table}.{name[:SHOWN_CHARACTERS]}]: a name has {NAME_RULE}, such as audit-2")
    return {name: _checked_table(f"{table}.{name}", keys, NAMED_TABLES[table]) for name, keys in named.items()}


def _checked(name: str, value: object, key: FieldInfo) -> object:
    """The value of a key. A text may stand for a number, a boolean or, with commas, a list, as in the environment.

    Raises:
        ConfigError: it is not valid; the text has `name`, the value, and what is right.
    """
    extra: dict[Any, Any] = {}
    kind = whole = inspect.type_info(key.type)
    while isinstance(kind, inspect.Metadata):
        extra, kind = kind.extra or extra, kind.type
    shown = f"{name} is {HIDDEN if extra.get('hidden') else repr(value)[:SHOWN_CHARACTERS]}"
    if isinstance(value, str) and not (isinstance(kind, inspect.StrType) and kind.pattern is None):
        value = value.strip()
        if isinstance(kind, inspect.BoolType | inspect.LiteralType | inspect.UnionType):
            value = value.lower()  # such as True
        if isinstance(kind, inspect.VarTupleType) and not value.startswith("["):
            value = [part.strip() for part in value.split(",") if part.strip()]
        elif not isinstance(kind, inspect.StrType | inspect.LiteralType):
            with contextlib.suppress(ValueError, RecursionError):  # a text with lines may have more keys
                (value,) = tomli.loads(f"value = {value}").values()
    if extra.get("path") and isinstance(value, str):
        if value.startswith("$"):
            raise ConfigError(f"{shown}: variables are not expanded; write ~ for the home folder")
        value = str(expanded(value)) if value else value
    try:
        msgspec.convert(value, key.type)
    except msgspec.ValidationError as error:
        if isinstance(kind, inspect.VarTupleType) and (place := re.search(r"at `\$\[(\d+)", str(error))):
            shown, whole = f"{name} has {value[int(place[1])]!r}", kind.item_type  # type: ignore[index]
        raise ConfigError(f"{shown}: it must be {allowed(whole)}") from error
    return value


def allowed(kind: inspect.Type) -> str:
    """What a value of a type may be, in words and with an example."""
    schema: dict[str, Any] = {}
    while isinstance(kind, inspect.Metadata):
        schema, kind = schema | (kind.extra_json_schema or {}), kind.type
    match kind:
        case inspect.BoolType():
            return "true or false"
        case inspect.LiteralType():
            return " or ".join(map(str, kind.values))
        case inspect.UnionType():
            return " or ".join(map(allowed, kind.types))
        case inspect.IntType() | inspect.FloatType():
            limits = (("over", kind.gt), ("at least", kind.ge), ("at most", kind.le))
            number = "a whole number" if isinstance(kind, inspect.IntType) else "a number"
            return ", ".join([number, *(f"{word} {limit:,}" for word, limit in limits if limit is not None)])
        case inspect.VarTupleType():
            return f"a list of {kind.min_length or 0} to {kind.max_length} values, each {allowed(kind.item_type)}"
        case inspect.StrType():
            text = f"a text of {kind.min_length} to {kind.max_length} characters" if kind.max_length else "a text"
            return f"{schema['title']}, such as {schema['examples'][0]}" if "examples" in schema else text
    raise AssertionError(kind)


def with_service_ips(config: Config, services: dict[str, list[str]]) -> Config:
    """A copy of the configuration with other addresses for the named services, checked like the file.

    Raises:
        ConfigError: an address is not host:port, or contradicts another key.
    """
    tables = msgspec.to_builtins(config)
    tables["service_ips"].update(services)
    return check(tables)


def metrics_of(config: Config, node: str) -> str | None:
    """The address (host:port) at which a logging node serves metrics; None if none is configured."""
    return dict(zip(config.service_ips.logging_service, config.metrics.logging_service, strict=False)).get(node)


def certificate_copy(config: Config, folder: Path, facade: str) -> Path:
    """The file in which the facade at host:port keeps the certificates in use; `folder` is that of config.toml."""
    return folder / config.storage.directory / f"facade-{split(facade)[1]}.crt"


def _refuse_half_of_tls(facade: Facade) -> None:
    if bool(facade.tls_cert) != bool(facade.tls_key):
        given, missing = ("cert", "key") if facade.tls_cert else ("key", "cert")
        raise ConfigError(
            f"[facade] tls_{given} is set without tls_{missing}: HTTPS needs both, "
            f'so add tls_{missing} = "{missing}.pem", or `--tls-{missing} {missing}.pem` to `threefold serve`'
        )


def _refuse_oversized_map(hazelcast: Hazelcast) -> None:
    if hazelcast.launch and hazelcast.map_mb > hazelcast.heap_mb * MAP_SHARE:
        raise ConfigError(
            f"[hazelcast] map_mb is {hazelcast.map_mb}, over {MAP_SHARE:.0%} of heap_mb: "
            f"set heap_mb = {math.ceil(hazelcast.map_mb / MAP_SHARE)} or more"
        )


def _secret_key(table: str, keys: Mapping[str, Any], secret: str) -> str:
    """The one of SECRET, SECRET_file and SECRET_env that a table sets; "" if none."""
    given = [key for key in (secret, f"{secret}_file", f"{secret}_env") if keys.get(key)]
    if len(given) > 1:
        raise ConfigError(f"[{table}] has both {given[0]} and {given[1]}: remove one of them")
    if re.match(r"\w+:/", keys[f"{secret}_file"]):
        raise ConfigError(f"[{table}] {secret}_file must be the path of a file, such as secrets/{secret}")
    variable = keys[f"{secret}_env"]
    if variable and (not re.fullmatch("[A-Za-z_][A-Za-z0-9_]*", variable) or variable.upper().startswith(PREFIX)):
        raise ConfigError(
            f"[{table}] {secret}_env must be the name of a variable that does not begin with {PREFIX}, "
            f"such as OPS_{secret.upper()}"
        )
    return given[0] if given else ""


def _refuse_wrong_destination(table: str, destination: NotifySettings) -> None:
    keys, kind = msgspec.to_builtins(destination), destination.kind
    url, token, password = (_secret_key(table, keys, secret) for secret in ("url", "token", "password"))
    if not url:
        raise ConfigError(f"[{table}] needs url, url_file or url_env")
    if destination.url and (reason := why_no_url(destination.url, SCHEMES[kind])):
        raise ConfigError(f"[{table}] url {reason}")
    of_email = [key for key in ("from", "to") if keys[key]] + ["starttls"] * (not destination.starttls)
    unused = {"email": [token], "slack": [token, password, *of_email]}.get(kind, of_email)
    if any(unused):
        raise ConfigError(f"[{table}] has {next(filter(None, unused))}, which the kind {kind} does not use: remove it")
    if bool(destination.user) != bool(password):
        raise ConfigError(f"[{table}] needs both user and password_file or password_env, or none of them")
    if token and password:
        raise ConfigError(f"[{table}] has both {token} and {password}: remove one of them")
    if kind == "email" and not (destination.sender and destination.to and all(destination.to)):
        raise ConfigError(f'[{table}] needs from and to, such as from = "logs@example.org", to = ["ops@example.org"]')


def _refuse_wrong_alerts(alerts: AlertSettings) -> None:
    _secret_key("alerts", msgspec.to_builtins(alerts), "heartbeat_url")
    for key in ("public_url", "heartbeat_url"):
        if (url := getattr(alerts, key)) and (reason := why_no_url(url, WEB)):
            raise ConfigError(f"[alerts] {key} {reason}")
    if len(alerts.public_url) > PUBLIC_URL_CHARACTERS or re.search("[?#<>|]", alerts.public_url):
        raise ConfigError(
            f"[alerts] public_url must have at most {PUBLIC_URL_CHARACTERS} characters and no query, "
            "such as https://logs.example.org/"
        )


def _refuse_inconsistent(config: Config) -> None:
    nodes, members = config.service_ips.logging_service, config.hazelcast.clients
    name = config.hazelcast.cluster_name
    if name != name.strip() or not name.isprintable():
        raise ConfigError(f"[hazelcast] hazelcast-cluster-name is {name!r}: remove outer spaces and control characters")
    if config.hazelcast.launch and len(nodes) > len(members):
        raise ConfigError(
            f"[service_ips] logging-service has {len(nodes)} addresses and [hazelcast] hazelcast-clients has "
            f"{len(members)}: each logging node starts the member of the same number, so none may be missing"
        )
    _refuse_oversized_map(config.hazelcast)
    _refuse_half_of_tls(config.facade)
    if 0 < len(config.metrics.logging_service) < len(nodes):
        raise ConfigError(
            f"[service_ips] logging-service has {len(nodes)} addresses and [metrics] logging-service has "
            f"{len(config.metrics.logging_service)}: give each node one, or leave it out"
        )
    if config.facade.attempt_timeout_s > config.facade.deadline_s:
        raise ConfigError(
            f"[facade] attempt_timeout_s is {config.facade.attempt_timeout_s}, over deadline_s, which is "
            f"{config.facade.deadline_s}"
        )
    for less, more in (("message_bytes", "body_bytes"), ("body_bytes", "batch_bytes")):
        if (small := getattr(config.limits, less)) > (large := getattr(config.limits, more)):
            raise ConfigError(f"[limits] {less} is {small}, over {more}, which is {large}")
    listeners = [
        *((address, "[service_ips] messages-service") for address in config.service_ips.messages_service),
        *((address, "[service_ips] logging-service") for address in nodes),
        *((address, "[hazelcast] hazelcast-clients") for address in members),
        *((address, "[registry] addresses") for address in config.registry.addresses),
        (config.facade.address, "[facade] address"),
        *((address, "[metrics] logging-service") for address in config.metrics.logging_service),
    ]
    keys: dict[str, str] = {}
    for address, key in listeners:
        if split(address)[1] > HIGHEST_PORT:
            raise ConfigError(f"{key}: {address} has a port over {HIGHEST_PORT}")
        if address in keys:
            raise ConfigError(f"{keys[address]} and {key} both have {address}; each listener needs its own address")
        keys[address] = key


# The file


def default_path(environ: Mapping[str, str], *, checkout: Path = CHECKOUT, folder: Path = Path()) -> Path:
    """The configuration file of a program that was given none.

    That is the file of the checkout from which it runs; else the one in the current folder; else the one in the state
    folder, which need not exist (`readable`).

    Args:
        environ: the environment variables.
        checkout: the file in a checkout of the project; an installed package has none.
        folder: the current folder.
    """
    existing = (path for path in (checkout, folder / NAME) if path.is_file())
    return next(existing, state_folder(environ) / NAME)


def state_folder(environ: Mapping[str, str]) -> Path:
    """The folder for the data of a cluster that was installed and never configured.

    An account without a home directory, as in some containers, uses one below the folder for temporary files.
    """
    if (configured := Path(environ.get("XDG_STATE_HOME", ""))).is_absolute():  # others are ignored (XDG base folders)
        return configured / "threefold"
    try:
        return Path.home() / ".local" / "state" / "threefold"
    except RuntimeError:
        return Path(tempfile.gettempdir()) / f"threefold-state-{os.getuid()}"


def readable(path: Path, environ: Mapping[str, str]) -> Path:
    """The file to read for a configuration at `path`: PACKAGED if `path` is in the state folder and does not exist."""
    missing = path.resolve() == (state_folder(environ) / NAME).resolve() and not path.exists()
    return PACKAGED if missing else path


def tables_in(path: Path) -> dict[str, object]:
    """The tables in a file.

    Raises:
        ConfigError: the file is missing, unreadable or not TOML.
    """
    try:
        text = read_text(path)
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot read the configuration {path}: {getattr(error, 'strerror', error)}") from error
    if not text.strip():
        raise ConfigError(f"{path} is empty, as after a failed write; for the defaults, write a comment into it")
    try:
        return tomli.loads(text)
    except tomli.TOMLDecodeError as error:
        line = re.sub(r"(://|(?:token|password)\s*=).*", rf"\1{HIDDEN}", error.doc.split("\n")[error.lineno - 1])
        raise ConfigError(f"{path} is not valid TOML: {error}: {line[:SHOWN_CHARACTERS]!r}") from error


def expanded(path: str | Path) -> Path:
    """The path, with the home folder for `~`, which shells replace only at the begin of a word."""
    try:
        return Path(path).expanduser()
    except RuntimeError as error:
        raise ConfigError(f"{path}: there is no such home folder") from error


config_option = click.option(
    "--config",
    "path",
    type=click.Path(path_type=Path),
    callback=lambda _context, _option, path: expanded(path),
    default=lambda: default_path(os.environ),
    envvar=CONFIG_FILE,
    help=f"Configuration file; default from the environment variable {CONFIG_FILE}.",
)


# The environment


@dataclass(frozen=True, slots=True)
class Override:
    """The value of a key that an environment variable has.

    Attributes:
        variable: the name of the variable, as it was written.
        table: the table of config.toml.
        key: the key in it.
        value: the value, as tomli would return it.
    """

    variable: str
    table: str
    key: str
    value: object


def variable_of(table: str, key: str) -> str:
    """The environment variable that overrides a key of config.toml."""
    return f"{PREFIX}{table}__{key}".replace("-", "_").upper()


_VARIABLES = {variable_of(table, key): (table, key) for table, keys in _KEYS.items() for key in keys}


def overrides(environ: Mapping[str, str]) -> tuple[Override, ...]:
    """The keys that the environment sets.

    Raises:
        ConfigError: a variable that begins with THREEFOLD_ and has two underscores is unknown, or has a wrong value.
    """
    found: dict[str, Override] = {}
    for variable, text in environ.items():
        name = variable.upper()
        if name in _VARIABLES:
            if name in found:
                raise ConfigError(f"{found[name].variable} and {variable} are the same setting: remove one of them")
            table, key = _VARIABLES[name]
            found[name] = Override(variable, table, key, _checked(variable, text, _KEYS[table][key]))
        elif name.startswith(PREFIX) and variable not in (CONFIG_FILE, ADDRESS) and not _SERVICE_LINK.fullmatch(name):
            if "__" in name:
                raise ConfigError(f"unknown environment variable {variable}; {suggestion(name, [*_VARIABLES])}")
            near = (one for one in _VARIABLES if one.replace("__", "_") == name)
            _warn_once(variable, next(near, f"{PREFIX}TABLE__KEY"))
    return tuple(found.values())


def without_overrides(environ: Mapping[str, str]) -> dict[str, str]:
    """The environment without any setting, for a cluster that must not depend on the one that is configured."""
    return {name: text for name, text in environ.items() if not name.upper().startswith(PREFIX)}


@functools.cache
def _warn_once(variable: str, meant: str) -> None:
    """Log that a variable is no setting; another program may use it."""
    log.warning("ignoring an environment variable that is not a setting", variable=variable, settings_are_like=meant)
