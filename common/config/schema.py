"""Defines the structure of config.toml, by combining the tables of the core and of each feature into `Config`.

docs/reference/config-keys.md is generated from these types. `[facade]` is defined here, because it has keys of both the
core and the features.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Literal, TypeVar

from msgspec import Meta, Struct
from msgspec.structs import fields

from common.alerts.destinations.settings import NotifySettings
from common.alerts.settings import AlertSettings
from common.cluster.settings_comparison import (
    ADVISED,
    ARCHIVE_URL,
    DETECT_FORMATS,
    DROP,
    FORMATS,
    MAP_ON_LOOPBACK,
    MASKS,
    MIN_IN_SYNC,
    NOT_SET,
    NOTIFY,
    ROLES,
    TOKENS,
    as_written,
    digest_of,
)
from common.formats.lines.format_schema import FormatDescription
from common.hostport import Address, HostNames, Origins, local_url, split
from common.query.loki.settings import LOKI_LABELS, LokiLabels
from common.settings import (
    Archive,
    Hazelcast,
    Limits,
    Logs,
    Memory,
    Metrics,
    Registry,
    RoleSettings,
    Seconds,
    Security,
    Serve,
    ServiceIps,
    SsoSettings,
    Storage,
)
from common.settings.path_and_secret_types import Location
from common.topics import (
    DeclaredTopic,
    FilterSettings,
    TopicSettings,
    plain_and_strict,
)

S = TypeVar("S", bound=Struct)
HIDDEN = "(hidden)"  # is shown in place of a secret


class Facade(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The HTTP server."""

    address: Annotated[
        Address, Meta(description="host:port at which the server listens; if unset, `serve` uses `--host` and `--port`")
    ] = "127.0.0.1:5000"
    server: Annotated[
        Literal["built-in", "waitress"],
        Meta(description="the HTTP server; waitress has no HTTPS and no WebSockets; `cluster up` prefers waitress"),
    ] = "built-in"
    tls_cert: Annotated[
        Location, Meta(description="PEM certificate, then its chain: turns on HTTPS; relative to config.toml's folder")
    ] = ""
    tls_key: Annotated[
        Location, Meta(description="PEM key of `tls_cert`, without a passphrase; relative to config.toml's folder")
    ] = ""
    cluster_https: Annotated[
        bool, Meta(description="true: `serve` also serves HTTPS with the cluster's CA, at `--host` and `--port` + 443")
    ] = False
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
    loki_labels: LokiLabels = LOKI_LABELS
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
        return {"": default} | {name: _copy_as(TopicSettings, topic) for name, topic in self.topics.items()}

    @property
    def filters(self) -> dict[str, FilterSettings]:
        """The drop and mask settings of each topic that has any, by the topic's stored name ("" for `default`)."""
        tables = {"": self.storage, **self.topics}
        # The built-in masks are set in `[storage]` alone, and apply to every topic.
        exempt = self.storage.mask_secrets_except if self.storage.mask_secrets else ()
        built_in = {"mask_secrets": self.storage.mask_secrets, "mask_secrets_except": exempt}
        filters = {name: _copy_as(FilterSettings, table, **built_in) for name, table in tables.items()}
        filters |= {name: filters[name].with_masks_of(filters[""]) for name in self.topics}
        return {name: settings for name, settings in filters.items() if settings != FilterSettings()}

    def shared(self) -> dict[str, str]:
        """Return the settings that should be the same on all hosts, as texts by key, for comparing them.

        For example, "[storage] min_in_sync" maps to "2". Long values become digests, and secret ones "set" or "not
        set".
        """
        texts = {
            ARCHIVE_URL: as_written(self.archive.url.rstrip("/")),
            MIN_IN_SYNC: as_written(self.storage.min_in_sync),
            DETECT_FORMATS: as_written(self.storage.detect_formats),
        }

        # Hosts can work together although these settings differ, but they are advised to agree.
        for table, keys in ADVISED.items():
            for key in keys:
                texts[f"[{table}] {key}"] = as_written(getattr(getattr(self, table), key))
        if self.storage.engine == "hazelcast" and self.serve.host:
            texts[MAP_ON_LOOPBACK] = as_written(self.hazelcast.loopback)

        # These may be long, so only their digests are compared. The order within their lists does not matter.
        # During an upgrade, hosts of two releases compare them, so the form of what is hashed must stay the same.
        if self.roles:
            texts[ROLES] = digest_of(self.roles)
        drops = {topic: sorted(settings.drop) for topic, settings in self.filters.items() if settings.drop}
        texts[DROP] = digest_of(drops)
        texts[MASKS] = self._digest_of_masks()
        texts[FORMATS] = digest_of(self.formats)
        texts[NOTIFY] = ", ".join(f"{name} ({self.notify[name].kind})" for name in sorted(self.notify)) or "empty"

        switches = {  # only whether they are set: paths may differ, and the hash is secret
            TOKENS: self.security.tokens,
            "[facade] tls_cert": self.facade.tls_cert,
            "[sso] secret_sha256": self.sso.secret_sha256,
        }
        if self.facade.cluster_https:  # Each host has HTTPS then, and a certificate of the user is an addition.
            del switches["[facade] tls_cert"]
        for key, value in switches.items():
            texts[key] = "set" if value else NOT_SET
        return texts

    def _digest_of_masks(self) -> str:
        masks: dict[str, object] = {}
        for topic, settings in self.filters.items():
            if settings.has_own_masks:
                plain, strict = plain_and_strict(settings.mask_keys)
                masks[topic] = [sorted(strict), sorted(settings.mask_patterns), *sorted(plain)]
        if self.storage.mask_secrets:
            masks["[storage] mask_secrets"] = sorted(self.storage.mask_secrets_except)
        return digest_of(masks)


def _copy_as(struct_type: type[S], table: object, **given: object) -> S:
    """Build a Struct of the type `struct_type` from the `given` values, taking its other fields from `table`."""
    return struct_type(
        **given, **{key: getattr(table, key) for key in struct_type.__struct_fields__ if key not in given}
    )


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
    """Return the Struct type for the tables of a group in NAMED_TABLES, such as `[topics.NAME]`."""
    if table == "notify":
        from common.alerts.destinations.catalog import settings_type  # noqa: PLC0415 (the kinds import the query parser)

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
