"""Compares the settings on which the hosts of a cluster should agree, and says what each difference leads to."""

import hashlib
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from common.protocol.admin import ConfirmedLimit, LimitKey
from common.topics import TopicSettings

MIN_IN_SYNC, ARCHIVE_URL, TOKENS = "[storage] min_in_sync", "[archive] url", "[security] tokens"
NOTIFY = "[notify]"  # the names and kinds of the destinations; `Profile.values` covers their other keys
ROLES = "[roles]"  # a digest, because they may be long
# These are digests, too. They also cover the topic `default`, whose settings are in `[storage]`.
# Hosts match their digests by these texts, so those must not change.
DROP, MASKS = "[topics] drop", "[topics] mask_fields and mask_patterns"
FORMATS = "[formats]"  # a digest
DETECT_FORMATS = "[storage] detect_formats"
MAP_ON_LOOPBACK = "[hazelcast] loopback"
NOT_SET = "not set"
UNREADABLE = "unreadable"  # in place of a secret whose file or variable is missing
DIGEST_PREFIX = "version "
NO_ARCHIVE = json.dumps("")  # the value of ARCHIVE_URL
LIMIT_KEYS: tuple[LimitKey, ...] = ("retention_days", "retention_gb")
UNDECLARED = TopicSettings(erasable=False)  # nothing is removed from a topic that a node does not know

# If one of these settings differs between hosts, the status is not `safe`. Each value is the reason.
PROMISED = {
    ARCHIVE_URL: "not every host can read archived messages",
    MIN_IN_SYNC: "some hosts acknowledge fewer copies",
    TOKENS: "some hosts let anyone read and write",
}
# If one of these differs, the status warns with the consequence. It still says `safe`, because they differ
# during each rolling restart that changes them.
FILTERED = {
    DROP: "whether a record is stored depends on the host that receives it",
    MASKS: "some hosts store values that others mask",
    FORMATS: "the fields of a record depend on the host that receives it",
    DETECT_FORMATS: "how a line is read depends on the host that receives it",
}
# If one of these differs, the status warns. So it does for every other key of `common.config.settings_shared_by_hosts`,
# but only these are also in the summary that each node reports.
ADVISED = {
    "storage": ("engine", "seal", "assemble_s"),
    "logs": ("texts",),
    "facade": ("cluster_https",),
    "limits": (
        "message_bytes",
        "body_bytes",
        "fields",
        "fields_bytes",
        "batch_messages",
        "batch_bytes",
        "key_characters",
    ),
}


class Difference(NamedTuple):
    """A setting that is not the same everywhere, and the addresses that have each of its values."""

    key: str
    addresses: Mapping[str, Sequence[str]]


def digest_of(tables: Mapping[str, object]) -> str:
    """A short text that stands for some tables when hosts compare them."""
    if not tables:
        return NOT_SET
    return f"{DIGEST_PREFIX}{hashlib.sha256(msgspec.json.encode(tables, order='sorted')).hexdigest()[:8]}"


def as_written(value: object) -> str:
    """A value as it is written in config.toml."""
    return json.dumps(value, ensure_ascii=False).removesuffix(".0")


def differences(settings: Mapping[str, Mapping[str, str]]) -> Iterator[Difference]:
    """Yield each setting that differs between processes, given {address: {key: value}}.

    A process that does not report a key, because its release lacks it, is ignored for that key.
    """
    for key in dict.fromkeys(key for values in settings.values() for key in values):
        addresses: dict[str, list[str]] = {}
        for address, values in settings.items():
            if key in values:
                addresses.setdefault(values[key], []).append(address)
        if len(addresses) > 1:
            yield Difference(key, addresses)


def settings_in_force(topic: str, hosts: Sequence[TopicSettings]) -> TopicSettings:
    """Return the settings that apply to a topic, given the settings that each host has for it.

    Each limit is the most generous one that any host has, so a typo on one host deletes nothing. Erasure is allowed
    only if all hosts allow it, and always in `default`. No other code makes this decision.
    """
    return TopicSettings(
        retention_days=_most_generous([host.retention_days for host in hosts]),
        retention_gb=_most_generous([host.retention_gb for host in hosts]),
        erasable=not topic or all(host.erasable for host in hosts),
    )


def _most_generous(limits: Sequence[float]) -> float:
    """The highest limit, where 0 means that there is none."""
    return max(limits, default=0.0) if all(limits) else 0.0


def format_limit(limit: ConfirmedLimit) -> str:
    """A limit as `threefold cluster confirm-retention` takes it: `retention_gb=50` or `debug.retention_days=3`."""
    prefix = f"{limit.topic}." if limit.topic else ""
    return f"{prefix}{limit.key}={as_written(limit.value)}"


def why_not_join(own: Mapping[str, str], cluster: Sequence[Mapping[str, str]]) -> str:
    """Return the reason why a new host with the settings `own` must not join the cluster, or "" if it may.

    The only such reason is an archive URL that differs from those of all existing hosts.
    """
    urls = [values[ARCHIVE_URL] for values in cluster if ARCHIVE_URL in values]
    if urls and own[ARCHIVE_URL] not in urls and NO_ARCHIVE not in urls:
        return (
            f"{ARCHIVE_URL} is {own[ARCHIVE_URL]} here and {urls[0]} in the cluster, so this host could not read "
            f"archived messages: set it to {urls[0]} here, or pass the --config of the other hosts"
        )
    return ""
