"""Defines the core's tables of config.toml.

`common.config` combines them with those of features, and loads the file.
"""

from typing import Annotated, Literal, Protocol

from msgspec import Meta, Struct, field

from common.hostport import Address, Addresses
from common.protocol.log_message import FIELDS_BYTES, MESSAGE_BYTES
from common.settings.path_and_secret_types import Location, Secret, SecretFile
from common.topics import (
    MOST_TOPICS,
    DropQueries,
    MaskNames,
    MaskPatterns,
    RetentionDays,
    RetentionGb,
)
from common.topics import NAME as TOPIC_NAME

PREFIX = "THREEFOLD_"  # The environment variables that override keys begin with this.
CONFIG_FILE = "THREEFOLD_CONFIG"  # names the configuration file
# The map may take this share of a member's heap. The rest is for Hazelcast itself, migrations and garbage.
MAP_SHARE = 0.4

Seconds = Annotated[float, Meta(gt=0, le=600)]
HeaderName = Annotated[str, Meta(pattern=r"^[A-Za-z0-9-]{1,64}\Z", title="a header name", examples=["Remote-User"])]
RoleTopic = Annotated[str, Meta(pattern=rf"^(\*|{TOPIC_NAME})\Z", title="`*` or a topic", examples=["audit"])]
ALL = "*"  # among the groups or topics of a role


class ServiceIps(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename="kebab"):
    """The addresses at which each service listens. `threefold serve` ignores them, and uses `--host` and `--port`."""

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
    clients: Annotated[
        Addresses, Meta(description="host:port of each member; logging node N starts member N; `serve` picks its own")
    ] = field(name="hazelcast-clients", default=("127.0.0.1:5701", "127.0.0.1:5702", "127.0.0.1:5703"))
    launch: Annotated[
        bool, Meta(description="true: each logging node starts its member; false: the members must already run")
    ] = True
    loopback: Annotated[
        bool,
        Meta(description="true: `serve` keeps its own map on loopback, as it does by default on the network"),
    ] = False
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
    """The registries, which list the addresses of each service. `threefold serve` ignores this table."""

    addresses: Annotated[
        Addresses,
        Meta(description="host:port of each registry; they share nothing, clients ask the next if one is unavailable"),
    ] = ("127.0.0.1:5005",)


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
    mask_patterns: Annotated[MaskPatterns, Meta(description="RE2 expressions to mask in all topics")] = ()
    seal: Annotated[
        bool | Literal["auto"],
        Meta(description="move history into compressed segments; auto: unless a release without them made the log"),
    ] = "auto"
    segment_records: Annotated[
        int, Meta(ge=10, le=1_000_000, description="records that are sealed into one segment; small ones are for tests")
    ] = 65_536
    hot_minutes: Annotated[
        float,
        Meta(ge=0, le=525_600, description="age in minutes at which a message leaves the map; 0: never"),
    ] = 0.0
    min_in_sync: Annotated[
        int, Meta(ge=1, le=100, description="logging nodes that must be in sync; with fewer, writes get 503")
    ] = 1
    assemble_s: Annotated[
        Seconds, Meta(description="seconds that a starting node waits for the other members of its last in-sync set")
    ] = 10.0
    mask_keys: Annotated[MaskNames, Meta(description="keys whose values are masked in all topics")] = ()
    detect_formats: Annotated[
        bool, Meta(description="guess built-in line formats; false: use only the formats that you have named")
    ] = True
    mask_secrets: Annotated[
        bool, Meta(description="mask passwords, tokens, keys and card numbers in all topics, by built-in rules")
    ] = True
    mask_secrets_except: Annotated[MaskNames, Meta(description="names whose values `mask_secrets` leaves alone")] = ()
    source_maps_gb: Annotated[
        float,
        Meta(ge=0.001, le=100, description="GB of compressed source maps, above which the oldest uploads are deleted"),
    ] = 1.0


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
        Meta(max_length=100, description="host:port for each logging node, in order; none: off; `serve` picks its own"),
    ] = ()
    loopback: Annotated[bool, Meta(description="true: under `serve`, they are served on loopback, not at `--host`")] = (
        False
    )


class Logs(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What processes write into their own logs."""

    texts: Annotated[
        bool, Meta(description="true: logged writes to `default` show the start of the text, which no erasure reaches")
    ] = False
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
    batch_messages: Annotated[
        int, Meta(ge=1, le=100_000, description="messages in one batch of our own API, not of shippers")
    ] = 10_000
    batch_bytes: Annotated[int, Meta(ge=1_024, le=104_857_600, description="body with a batch")] = 20_971_520
    key_characters: Annotated[int, Meta(ge=1, le=255, description="length of an Idempotency-Key")] = 255
    url_bytes: Annotated[int, Meta(ge=256, le=65_536, description="URL of a request; under `/loki/` always 64 KiB")] = (
        8_192
    )
    header_bytes: Annotated[
        int, Meta(ge=1_024, le=65_536, description="all headers of a request, with its first line")
    ] = 16_384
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
        Meta(ge=8, le=100_000, description="open connections; beyond that, requests get 503, except for monitoring"),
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
    """Authentication; see also [a host without tokens](security.md#a-host-without-tokens)."""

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
        tuple[Literal["read", "write", "edit", "admin"], ...],
        Meta(min_length=1, max_length=4, description="what the role allows, as for a token"),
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
    secrets: Annotated[str, Meta(description="the folder of `--secrets`, if `[facade] cluster_https` needs it")] = ""


class CoreFacadeSettings(Protocol):
    """What the core needs of `[facade]`, which also has settings of features."""

    @property
    def workers(self) -> int: ...

    @property
    def streams(self) -> int: ...

    @property
    def deadline_s(self) -> float: ...


class CoreConfig(Protocol):
    """What the core needs of `common.config.Config`."""

    @property
    def service_ips(self) -> ServiceIps: ...

    @property
    def hazelcast(self) -> Hazelcast: ...

    @property
    def registry(self) -> Registry: ...

    @property
    def serve(self) -> Serve: ...

    @property
    def storage(self) -> Storage: ...

    @property
    def security(self) -> Security: ...

    @property
    def facade(self) -> CoreFacadeSettings: ...

    @property
    def limits(self) -> Limits: ...

    @property
    def memory(self) -> Memory: ...

    def shared(self) -> dict[str, str]:
        """The settings that hosts compare, by key; see `common.cluster.settings_comparison`."""
