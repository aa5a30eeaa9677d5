"""Validates the tables of config.toml, and checks that their keys do not contradict each other.

Each error says what is wrong, and what would be right.
"""

import contextlib
import functools
import math
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
import tomli
from msgspec import Struct, inspect
from msgspec.structs import FieldInfo, fields, replace

from common.alerts.settings import check_alerts, check_destination
from common.config.migrations import retired_keys
from common.config.schema import HIDDEN, NAMED_TABLES, TABLES, Config, Facade, named_type
from common.errors import ConfigError, suggestion
from common.hostport import HIGHEST_PORT, split
from common.settings import MAP_SHARE, Hazelcast
from common.topics import DEFAULT, MOST_TOPICS, NAME_RULE, FilterSettings
from common.topics import NAME as TOPIC_NAME

SHOWN_CHARACTERS = 80  # An error shows at most this much of a wrong value.

_type_info = functools.cache(inspect.type_info)  # One command, such as `setup`, may check many configurations.


def check(tables: Mapping[str, object]) -> Config:
    """Validate TOML tables, as tomli returns them, and convert them into a Config.

    Raises:
        ConfigError: a key is unknown, has a wrong value or contradicts another one.
    """
    checked: dict[str, dict[str, object]] = {}
    for table, keys in tables.items():
        if table in NAMED_TABLES:
            checked[table] = _checked_named_tables(table, keys)
        elif table in TABLES:
            checked[table] = _checked_table(table, keys, TABLES[table])
        else:
            raise ConfigError(f"unknown table {table!r}; {suggestion(table, [*TABLES, *NAMED_TABLES])}")
    # `Config` knows only the keys that all types of destinations share, so the `[notify.NAME]` tables are converted
    # separately, with a type that has all keys.
    notify = {name: msgspec.convert(keys, named_type("notify")) for name, keys in checked.pop("notify", {}).items()}
    config = replace(msgspec.convert(checked, Config), notify=notify)
    _refuse_inconsistent(config)
    for name, destination in config.notify.items():
        check_destination(f"notify.{name}", destination)
    check_alerts(config.alerts)
    _refuse_incomplete_sso(config)

    # Filters and formats are checked only if some are configured, because that needs heavy imports.
    if any(settings != FilterSettings(mask_secrets=True) for settings in config.filters.values()):
        from common.config.drop_and_mask_validation import check_filters  # noqa: PLC0415 (most processes need no query parser)

        check_filters(config)
    if config.formats:
        from common.config.line_format_validation import check_formats  # noqa: PLC0415 (most processes need no line formats)

        check_formats(config)
    return config


def _checked_table(table: str, keys: object, table_type: type[Struct]) -> dict[str, object]:
    """Validate one table against its Struct type, and return its converted values. Raises ConfigError."""
    if not isinstance(keys, dict):
        raise ConfigError(f"{table} is {keys!r}: it must be a table, which begins with [{table}]")
    known = _keys_of(table_type)

    def checked_like(key: str, value: object, like: str) -> object:
        return checked_value(f"[{table}] {key}", value, known[like])

    checked = {}
    for key, value in retired_keys.converted(table, keys, checked_like).items():
        if key not in known:
            raise ConfigError(f"unknown key in [{table}] {key!r}; {suggestion(key, [*known])}")
        checked[key] = checked_value(f"[{table}] {key}", value, known[key])
    for key, info in known.items():
        if info.required and key not in checked:
            raise ConfigError(f"[{table}] has no {key}: it must be {allowed(inspect.type_info(info.type))}")
    return checked


@functools.cache
def _keys_of(table_type: type[Struct]) -> Mapping[str, FieldInfo]:
    """Return the keys of a table by their names in TOML. msgspec evaluates all annotations anew for each call."""
    return {key.encode_name: key for key in fields(table_type)}


def _checked_named_tables(table: str, named: object) -> dict[str, object]:
    """Validate a group of named tables, such as all `[topics.NAME]`, and return their converted values by name."""
    if not isinstance(named, dict) or not all(isinstance(keys, dict) for keys in named.values()):
        raise ConfigError(f"[{table}] may hold only tables, each of which begins with [{table}.NAME]")
    if table == "topics" and DEFAULT in named:
        raise ConfigError(
            f"[topics.{DEFAULT}] cannot be declared: that topic has the limits of [storage], and its filters"
        )
    # The limit and the naming rule of topics also apply to the other groups, such as `[notify.NAME]`.
    if len(named) > MOST_TOPICS:
        raise ConfigError(f"[{table}] has {len(named)} tables, over the limit of {MOST_TOPICS}")
    for name in named:
        if not re.fullmatch(TOPIC_NAME, name):
            raise ConfigError(f"[{table}.{name[:SHOWN_CHARACTERS]}]: a name has {NAME_RULE}, such as audit-2")
    return {name: _checked_table(f"{table}.{name}", keys, named_type(table)) for name, keys in named.items()}


def checked_value(name: str, value: object, key: FieldInfo) -> object:
    """Validate the value of a key, and return it converted.

    A text may stand for a number, a boolean or, with commas, a list, because environment variables have only texts.

    Raises:
        ConfigError: it is not valid; the text has `name`, the value, and what is right.
    """
    # A type may be annotated with flags: `hidden` for a secret, `path`, and `verbatim` for a list that is not split at
    # commas.
    annotated_type = _type_info(key.type)
    plain_type = annotated_type
    flags: dict[Any, Any] = {}
    while isinstance(plain_type, inspect.Metadata):
        flags = plain_type.extra or flags
        plain_type = plain_type.type
    shown_value = HIDDEN if flags.get("hidden") else repr(value)[:SHOWN_CHARACTERS]

    takes_any_text = isinstance(plain_type, inspect.StrType) and plain_type.pattern is None
    if isinstance(value, str) and not takes_any_text:
        value = _parse_verbatim_list(value) if flags.get("verbatim") else _parse_text(value.strip(), plain_type)
    if flags.get("path") and isinstance(value, str) and value:
        if value.startswith("$"):
            raise ConfigError(f"{name} is {shown_value}: variables are not expanded; write ~ for the home folder")
        value = str(expanded(value))

    try:
        msgspec.convert(value, key.type)
    except msgspec.ValidationError as error:
        # Of a list, name only the wrong item. msgspec gives its index in the text of the error, as in "at `$[2]`".
        position = re.search(r"at `\$\[(?P<index>\d+)", str(error))
        if position and isinstance(plain_type, inspect.VarTupleType):
            item = value[int(position["index"])]  # type: ignore[index]
            raise ConfigError(f"{name} has {item!r}: it must be {allowed(plain_type.item_type)}") from error
        raise ConfigError(f"{name} is {shown_value}: it must be {allowed(annotated_type)}") from error
    return value


def _parse_text(text: str, value_type: inspect.Type) -> object:
    """Convert a text, as from an environment variable, to the expected type: "3" to 3, or "a,b" to ["a", "b"].

    A text that cannot be converted is returned as it is, so that validation reports it.
    """
    if isinstance(value_type, inspect.BoolType | inspect.LiteralType | inspect.UnionType):
        text = text.lower()  # such as True
    if isinstance(value_type, inspect.VarTupleType) and not text.startswith("["):
        return [part.strip() for part in text.split(",") if part.strip()]
    if not isinstance(value_type, inspect.StrType | inspect.LiteralType):
        # Let TOML parse it as a value. If a line break in the text adds further keys, unpacking raises ValueError too.
        with contextlib.suppress(ValueError, RecursionError):
            (value,) = tomli.loads(f"value = {text}").values()
            return value
    return text


def _parse_verbatim_list(text: str) -> object:
    """Convert a text to a list whose items may contain commas: `["a", "b"]` gives two items, but `a,b` only one."""
    looks_like_array = re.match(r"""\s*\[\s*["'\]]""", text)  # `[` and then a quote or `]`
    if looks_like_array:
        with contextlib.suppress(ValueError, RecursionError):
            # A text that is not valid TOML, or defines further keys, raises ValueError and so becomes a single item.
            (value,) = tomli.loads(f"value = {text}").values()
            return value
    return [text] if text else []


def allowed(info: inspect.Type) -> str:
    """Describe the valid values of a type in words, with an example."""
    schema: dict[str, Any] = {}  # may have a title and examples, which describe a text better than its pattern does
    while isinstance(info, inspect.Metadata):
        schema |= info.extra_json_schema or {}
        info = info.type
    match info:
        case inspect.BoolType() | inspect.DictType():
            return "true or false" if isinstance(info, inspect.BoolType) else 'a table such as { E = "error" }'
        case inspect.LiteralType():
            return " or ".join(map(str, info.values))
        case inspect.UnionType():
            return " or ".join(map(allowed, info.types))
        case inspect.IntType() | inspect.FloatType():
            number = "a whole number" if isinstance(info, inspect.IntType) else "a number"
            limits = {"over": info.gt, "at least": info.ge, "at most": info.le}
            phrases = [f"{word} {limit:,}" for word, limit in limits.items() if limit is not None]
            return ", ".join([number, *phrases])
        case inspect.VarTupleType():
            return f"a list of {info.min_length or 0} to {info.max_length} values, each {allowed(info.item_type)}"
        case inspect.StrType():
            text = "a text"
            if "examples" in schema:
                text = f"{schema['title']}, such as {schema['examples'][0]}"
            elif info.max_length:
                text = f"a text of {info.min_length} to {info.max_length} characters"
            return text
    raise AssertionError(info)


def with_service_ips(config: Config, services: dict[str, list[str]]) -> Config:
    """Return a validated copy of the configuration in which some services have other addresses.

    Raises:
        ConfigError: an address is not host:port, or contradicts another key.
    """
    tables = msgspec.to_builtins(config)
    tables["service_ips"].update(services)
    return check(tables)


def expanded(path: str | Path) -> Path:
    """Replace a leading `~` with the home folder. Shells do not do that in an argument such as `--config=~/a`."""
    try:
        return Path(path).expanduser()
    except RuntimeError as error:
        raise ConfigError(f"{path}: there is no such home folder") from error


def _refuse_incomplete_tls(facade: Facade) -> None:
    """Raise ConfigError if only one of the certificate and its key is configured."""
    if bool(facade.tls_cert) != bool(facade.tls_key):
        given, missing = ("cert", "key") if facade.tls_cert else ("key", "cert")
        raise ConfigError(
            f"[facade] tls_{given} is set without tls_{missing}: HTTPS needs both, "
            f'so add tls_{missing} = "{missing}.pem", or `--tls-{missing} {missing}.pem` to `threefold serve`'
        )


def _refuse_https_on_waitress(facade: Facade) -> None:
    if facade.server == "waitress" and (facade.has_tls or facade.cluster_https):
        keys = "tls_cert and tls_key" if facade.has_tls else "cluster_https"
        raise ConfigError(
            'waitress cannot serve HTTPS: use [facade] server = "built-in" or `--server built-in`, '
            f"or terminate TLS in a proxy and remove {keys}"
        )


def _refuse_incomplete_sso(config: Config) -> None:
    """Raise ConfigError if there are roles without single sign-on, or single sign-on without roles."""
    if config.roles and not config.sso.secret_sha256:
        raise ConfigError("[roles] needs [sso] secret_sha256: set it to the digits of `printf %s SECRET | sha256sum`")
    if config.sso.secret_sha256 and not config.roles:
        raise ConfigError(
            '[sso] needs a role, such as [roles.staff] with groups = ["*"], scopes = ["read"], topics = ["*"]'
        )


def _refuse_oversized_map(hazelcast: Hazelcast) -> None:
    """Raise ConfigError if the map would take more than MAP_SHARE of the heap of a member that we start."""
    if hazelcast.launch and hazelcast.map_mb > hazelcast.heap_mb * MAP_SHARE:
        raise ConfigError(
            f"[hazelcast] map_mb is {hazelcast.map_mb}, over {MAP_SHARE:.0%} of heap_mb: "
            f"set heap_mb = {math.ceil(hazelcast.map_mb / MAP_SHARE)} or more"
        )


def _refuse_inconsistent(config: Config) -> None:
    """Raise ConfigError if keys that are each valid contradict each other."""
    nodes = config.service_ips.logging_service
    members = config.hazelcast.clients
    name = config.hazelcast.cluster_name
    if name != name.strip() or not name.isprintable():
        raise ConfigError(f"[hazelcast] hazelcast-cluster-name is {name!r}: remove outer spaces and control characters")
    if config.hazelcast.launch and len(nodes) > len(members):
        raise ConfigError(
            f"[service_ips] logging-service has {len(nodes)} addresses and [hazelcast] hazelcast-clients has "
            f"{len(members)}: each logging node starts the member of the same number, so none may be missing"
        )
    _refuse_oversized_map(config.hazelcast)
    _refuse_incomplete_tls(config.facade)
    _refuse_https_on_waitress(config.facade)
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
    for smaller_key, larger_key in (("message_bytes", "body_bytes"), ("body_bytes", "batch_bytes")):
        smaller = getattr(config.limits, smaller_key)
        larger = getattr(config.limits, larger_key)
        if smaller > larger:
            raise ConfigError(f"[limits] {smaller_key} is {smaller}, over {larger_key}, which is {larger}")
    _refuse_wrong_listeners(config)


def _refuse_wrong_listeners(config: Config) -> None:
    """Raise ConfigError if a port is too high, or if two processes would listen on the same address."""
    addresses_by_key = {
        "[service_ips] messages-service": config.service_ips.messages_service,
        "[service_ips] logging-service": config.service_ips.logging_service,
        "[hazelcast] hazelcast-clients": config.hazelcast.clients,
        "[registry] addresses": config.registry.addresses,
        "[facade] address": (config.facade.address,),
        "[metrics] logging-service": config.metrics.logging_service,
    }
    taken_by: dict[str, str] = {}
    for key, addresses in addresses_by_key.items():
        for address in addresses:
            _host, port = split(address)
            if port > HIGHEST_PORT:
                raise ConfigError(f"{key}: {address} has a port over {HIGHEST_PORT}")
            if address in taken_by:
                raise ConfigError(
                    f"{taken_by[address]} and {key} both have {address}; each listener needs its own address"
                )
            taken_by[address] = key
