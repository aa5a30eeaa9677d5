"""The tables and keys of config.toml, with their types and defaults. It generates docs/reference/config-keys.md."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Literal, TypeVar

from msgspec import Meta, Struct, field
from msgspec.structs import fields

from common.destinations.settings import NotifySettings
from common.formats.lines.description import FormatDescription
from common.hostport import Address, Addresses, HostNames, Origins, local_url, split
from common.protocol.content import FIELDS_BYTES, MESSAGE_BYTES
from common.setting_types import Location, Secret, SecretFile
from common.topics import (
    MOST_TOPICS,
    DeclaredTopic,
    DropQueries,
    FilterSettings,
    MaskFields,
    MaskPatterns,
    RetentionDays,
    RetentionGb,
    TopicSettings,
)
from common.topics import NAME as TOPIC_NAME

PREFIX = "THREEFOLD_"  # The environment variables that override keys begin with this.
# The map may take this share of a member's heap. The rest is for Hazelcast itself, migrations and garbage.
MAP_SHARE = 0.4

S = TypeVar("S", bound=Struct)
Seconds = Annotated[float, Meta(gt=0, le=600)]
LabelName = Annotated[
    str, Meta(pattern=r"^[A-Za-z_][A-Za-z0-9_]{0,127}\Z", title="the name of a label", examples=["k8s_pod_name"])
]
HeaderName = Annotated[str, Meta(pattern=r"^[A-Za-z0-9-]{1,64}\Z", title="a header name", examples=["Remote-User"])]
RoleTopic = Annotated[str, Meta(pattern=rf"^(\*|{TOPIC_NAME})\Z", title="`*` or a topic", examples=["audit"])]
ALL = "*"  # among the groups or topics of a role
LOKI_LABELS = (
    *("service_name", "job", "instance", "app", "host", "namespace"),
    *("container", "container_name", "env", "unit", "filename"),
)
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
    """The cluster's name, and the optional [map](../internals/map.md) of the newest messages."""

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
        return int((self.map_mb or self.heap_mb * MAP_SHARE) * 1_048_576)


class Registry(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The registries, which list the addresses of each service."""

    addresses: Annotated[
        Addresses,
        Meta(description="host:port of each registry; they share nothing, clients ask the next if one is unavailable"),
    ] = ("127.0.0.1:5005",)


class Facade(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The HTTP server."""

    address: Annotated[Address, Meta(description="host:port at which the server listens")] = "127.0.0.1:5000"
    tls_cert: Annotated[
        Location, Meta(description="PEM certificate, then its chain: turns on HTTPS; relative to config.toml's folder")
    ] = ""
    tls_key: Annotated[
        Location, Meta(description="PEM key of `tls_cert`, without a passphrase; relative to config.toml's folder")
    ] = ""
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
        HostNames,
        Meta(description="names that browsers may use without tokens, such as `logs.example`, or `*`; else 421"),
    ] = ()
    cors_origins: Annotated[Origins, Meta(description="other sites whose pages may use this server in a browser")] = ()
    loki_labels: Annotated[
        tuple[LabelName, ...],
        Meta(
            min_length=1,
            max_length=16,
            description="fields that Grafana shows as labels, for records that were not pushed to Loki's API",
        ),
    ] = LOKI_LABELS
    loki_prefer_collector: Annotated[
        bool,
        Meta(description="true: in LogQL, the collector's `host` wins over a line's, and JSON lines are shown whole"),
    ] = False
    attempt_timeout_s: Annotated[
        Seconds, Meta(description="seconds after which a silent node is left for the next one; longer for a batch")
    ] = 1.0
    deadline_s: Annotated[Seconds, Meta(description="seconds for which a request may make no progress; then 503")] = (
        10.0
    )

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
        Meta(description="hazelcast adds the map; if unset, `serve` runs embedded unless the map is installed"),
    ] = "hazelcast"
    directory: Annotated[
        Location,
        Meta(description="folder of journals and logs; relative to the folder of config.toml"),
    ] = "data"
    retention_days: Annotated[
        RetentionDays, Meta(description="days after which a message of `default` is deleted; 0: never")
    ] = 0.0
    retention_gb: Annotated[
        RetentionGb,
        Meta(description="GB of `default`, archive included, above which its oldest messages are deleted; 0: off"),
    ] = 0.0
    drop: Annotated[DropQueries, Meta(description="queries whose matches in `default` are not stored")] = ()
    mask_fields: Annotated[
        MaskFields,
        Meta(description="like `mask_keys`, but also after a path or a logger's name, as in `/oauth/token: 502`"),
    ] = ()
    mask_patterns: Annotated[MaskPatterns, Meta(description="RE2 expressions to mask in `default`")] = ()
    seal: Annotated[
        bool | Literal["auto"],
        Meta(description="move history into compressed segments; auto: unless an earlier version made the log"),
    ] = "auto"
    allow_rollback: Annotated[
        bool,
        Meta(description="has no effect: the previous release can always open the data"),
    ] = True
    segment_records: Annotated[
        int, Meta(ge=10, le=1_000_000, description="records that are sealed into one segment; small ones are for tests")
    ] = 65_536
    hot_minutes: Annotated[
        float,
        Meta(ge=0, le=525_600, description="age in minutes at which a message leaves the map; 0: never"),
    ] = 0.0
    hot_messages: Annotated[
        int, Meta(ge=1_000, description="has no effect; it is accepted so that older configurations stay valid")
    ] = 50_000
    min_in_sync: Annotated[
        int, Meta(ge=1, le=100, description="logging nodes that must be in sync; with fewer, writes get 503")
    ] = 1
    assemble_s: Annotated[
        Seconds, Meta(description="seconds that a starting node waits for the other members of its last in-sync set")
    ] = 10.0
    mask_keys: Annotated[MaskFields, Meta(description="keys whose values are masked in `default`")] = ()
    masks_for_all_topics: Annotated[
        bool, Meta(description="true: the masks of `[storage]` apply in every topic, not only in `default`")
    ] = False
    drop_whole_entries: Annotated[
        bool, Meta(description="true: a drop in `default` also takes the lines that were joined to a matching line")
    ] = False
    detect_formats: Annotated[
        bool,
        Meta(description="true: recognise more programs' logs, also by names such as `postgresql.log`, in all topics"),
    ] = False


class AlertSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The links in notifications, and the [heartbeat](../use/destinations.md#the-heartbeat)."""

    public_url: Annotated[
        str, Meta(description="URL at which people open the web page, for links; empty: this host's server")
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


class Memory(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The [memory](../operate/small-hosts.md) of this host."""

    budget_mb: Annotated[
        int,
        Meta(
            ge=0,
            le=16_777_216,
            description="MiB for all its processes; 0: 80 % of its container's limit or of the machine",
        ),
    ] = 0


class Metrics(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename="kebab"):
    """The addresses at which logging nodes serve metrics for Prometheus; the server has its own at `/metrics`."""

    logging_service: Annotated[
        tuple[Address, ...],
        Meta(max_length=100, description="host:port of each logging node's metrics, in the same order; none: off"),
    ] = ()


class Logs(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What processes write into their own logs."""

    texts: Annotated[bool, Meta(description="true: nodes log the start of each text, where no erasure reaches it")] = (
        False
    )
    writes: Annotated[
        bool, Meta(description="true: `threefold serve` logs each write, as `threefold cluster up` always does")
    ] = False


class Limits(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Limits on what a server accepts from clients, which can read them at `/v1/limits`."""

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
    url_bytes: Annotated[
        int, Meta(ge=256, le=65_536, description="first line of a request; under `/loki/` always 64 KiB")
    ] = 8_192
    header_bytes: Annotated[int, Meta(ge=1_024, le=65_536, description="all headers of a request")] = 16_384
    receive_s: Annotated[Seconds, Meta(description="seconds to receive the head of a request; then 408")] = 5.0
    body_bytes_per_s: Annotated[
        int,
        Meta(
            ge=1, le=1_048_576, description="bytes a second that an upload must reach on average; a slower one gets 408"
        ),
    ] = 1_024
    stalled_s: Annotated[
        Seconds, Meta(description="seconds in which a client reads nothing of its answer, before it is disconnected")
    ] = 15.0
    queued: Annotated[int, Meta(ge=1, le=10_000, description="requests that wait; one more gets 503 at once")] = 256
    connections: Annotated[
        int,
        Meta(
            ge=8, le=100_000, description="open connections; beyond that, only health checks and the status are served"
        ),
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
    require_token: Annotated[
        bool,
        Meta(description="true: if `threefold serve` has no token, it makes an admin token and prints it once"),
    ] = False
    admin_token: Annotated[
        Secret, Meta(description="the admin token of `threefold serve`, instead of one that it makes")
    ] = ""
    admin_token_file: Annotated[SecretFile, Meta(description="a file with that token; read at each start")] = ""


class SsoSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """[Single sign-on](../operate/single-sign-on.md) by a reverse proxy."""

    secret_sha256: Annotated[
        str,
        Meta(
            pattern=r"^([0-9a-f]{64})?\Z",
            title="64 hexadecimal digits",
            examples=["those of `printf %s SECRET | sha256sum`"],
            extra={"hidden": True},
            description="SHA-256 of the secret that the proxy sends in `X-Proxy-Secret`; empty: off",
        ),
    ] = ""
    user_header: Annotated[HeaderName, Meta(description="header with the user's name")] = "Remote-User"
    groups_header: Annotated[HeaderName, Meta(description="header with the user's groups")] = "Remote-Groups"
    groups_separator: Annotated[str, Meta(min_length=1, max_length=4, description="text between two groups")] = ","


class RoleSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What some users of single sign-on may do."""

    groups: Annotated[
        tuple[Annotated[str, Meta(min_length=1, max_length=256)], ...],
        Meta(min_length=1, max_length=1_000, description="groups whose members have the role; `*`: every user"),
    ]
    scopes: Annotated[
        tuple[Literal["read", "write", "admin"], ...],
        Meta(min_length=1, max_length=3, description="what the role allows, as for a token"),
    ]
    topics: Annotated[
        tuple[RoleTopic, ...],
        Meta(min_length=1, max_length=MOST_TOPICS + 1, description="topics in which the scopes apply; `*`: all"),
    ]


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
    memory: Memory = Memory()
    metrics: Metrics = Metrics()
    logs: Logs = Logs()
    limits: Limits = Limits()
    security: Security = Security()
    sso: SsoSettings = SsoSettings()
    alerts: AlertSettings = AlertSettings()
    topics: dict[str, DeclaredTopic] = {}
    notify: dict[str, NotifySettings] = {}
    roles: dict[str, RoleSettings] = {}
    formats: dict[str, FormatDescription] = {}

    @property
    def logs_writes(self) -> bool:
        """True if the processes log each write."""
        return self.logs.writes or not self.serve.host

    @property
    def authenticates_clients(self) -> bool:
        """True if HTTP clients need a token or single sign-on."""
        return bool(self.security.tokens or self.sso.secret_sha256)

    @property
    def all_topics(self) -> dict[str, TopicSettings]:
        """The settings of `default` and of each declared topic, by the name in records."""
        default = TopicSettings(retention_days=self.storage.retention_days, retention_gb=self.storage.retention_gb)
        return {"": default} | {name: _only(TopicSettings, topic) for name, topic in self.topics.items()}

    @property
    def filters(self) -> dict[str, FilterSettings]:
        """The settings of the topics that drop or mask anything, by the name in records."""
        tables = {"": self.storage, **self.topics}
        filters = {name: _only(FilterSettings, table) for name, table in tables.items()}
        if self.storage.masks_for_all_topics:
            filters |= {name: filters[name].with_masks_of(filters[""]) for name in self.topics}
        return {name: settings for name, settings in filters.items() if settings != FilterSettings()}


def _only(kind: type[S], table: object) -> S:
    """A `kind` with the values that a table has for its keys."""
    return kind(**{key: getattr(table, key) for key in kind.__struct_fields__})


# Such as [topics.audit]: each of their keys names a table of this type.
NAMED_TABLES: dict[str, type[Struct]] = {
    "topics": DeclaredTopic,
    "notify": NotifySettings,
    "roles": RoleSettings,
    "formats": FormatDescription,
}
SECRET_KEYS = ("url", "heartbeat_url", "secret_sha256", "admin_token")  # of the tables in `is_secret`
TABLES = {table.encode_name: table.type for table in fields(Config) if table.name not in NAMED_TABLES}


def named_type(table: str) -> type[Struct]:
    """The type with all keys of one of the NAMED_TABLES."""
    if table == "notify":
        from common.destinations.catalog import settings_type  # noqa: PLC0415 (the kinds import the query parser)

        return settings_type()
    return NAMED_TABLES[table]


def all_tables() -> dict[str, type[Struct]]:
    """The type of each table, by its heading in the manual."""
    return TABLES | {f"{table}.NAME": named_type(table) for table in NAMED_TABLES}


def by_heading(tables: Mapping[str, Any]) -> dict[str, Any]:
    """Checked tables by their headings in a file, such as `storage` and `topics.audit`."""
    named = {f"{table}.{name}": keys for table in NAMED_TABLES for name, keys in tables.get(table, {}).items()}
    return {table: keys for table, keys in tables.items() if table not in NAMED_TABLES} | named


def is_secret(heading: str, key: str) -> bool:
    """True if the value of a key must not be shown."""
    return heading.partition(".")[0] in ("notify", "alerts", "sso", "security") and key in SECRET_KEYS


def metrics_of(config: Config, node: str) -> str | None:
    """The address (host:port) at which a logging node serves metrics; None if none is configured."""
    return dict(zip(config.service_ips.logging_service, config.metrics.logging_service, strict=False)).get(node)


def certificate_copy(config: Config, folder: Path, facade: str) -> Path:
    """The file in which the facade at host:port keeps the certificates in use; `folder` is that of config.toml."""
    return folder / config.storage.directory / f"facade-{split(facade)[1]}.crt"
