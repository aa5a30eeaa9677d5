"""Defines the names and settings of topics, the separately configured parts of the log.

Records, requests and files use the empty string for the topic `default`. `shown_name` gives the name that users see,
and `stored_name` converts what they type.
"""

from collections.abc import Collection
from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import replace

DEFAULT = "default"
MOST_TOPICS = 100  # limit on the declared topics
MOST_RETENTION_DAYS, MOST_RETENTION_GB = 36_500, 1_000_000
MOST_DROP_QUERIES = 32  # One topic, or one request, may have this many queries that drop messages.
# What the name of a declared topic may be. It is safe in file names, SQL literals and URLs.
NAME = "[a-z0-9][a-z0-9_-]{0,63}"
NAME_RULE = "1 to 64 lower-case letters, digits, `-` and `_`, beginning with a letter or a digit"
INTERNAL = "_"  # begins the name of a topic for the cluster's own records, which a read covers only by name
ERASURES_TOPIC = f"{INTERNAL}erasures"  # has the records of erasures by query
ERASED_IDS_TOPIC = f"{INTERNAL}erased"  # has the records of erasures by id
TOKENS_TOPIC = f"{INTERNAL}tokens"  # has the additions and revocations of tokens and DSN keys
SIGN_OUTS_TOPIC = f"{INTERNAL}sign-outs"  # has the sign-ins of the web UI that were ended
ALERTS_TOPIC = f"{INTERNAL}alerts"  # has the alert rules, and the progress of their evaluation
GAPS_TOPIC = f"{INTERNAL}gaps"  # has the gaps in the log that collectors have reported
# Begins the name of an internal topic that has large content in pieces, which are erased by id. It is never compacted.
BLOBS_PREFIX = f"{INTERNAL}blobs-"
# Their messages may use the reserve of a full disk.
URGENT_TOPICS = (ERASURES_TOPIC, ERASED_IDS_TOPIC, TOKENS_TOPIC, SIGN_OUTS_TOPIC)
STORED_NAME = f"{INTERNAL}?{NAME}"
# What `mask_secrets` stores in place of a secret. Patterns and kinds ignore it, as they ignore most secrets, because it
# has a digit and no bracket. So a known error keeps its kind, even in stored marks.
BUILT_IN_MASK = "*masked-v1*"
# Ends a *strict* name in `mask_keys`, as in `password!`. Its value is masked even in doubt: after a path or a logger's
# name, and wherever the record repeats it, however short it is.
STRICT = "!"

Topic = Annotated[str, Meta(pattern=rf"^({STORED_NAME})?\Z")]
# The topics that a request covers. None: all that are not internal, also undeclared ones. Empty: none at all.
Topics = Annotated[tuple[Topic, ...], Meta(max_length=2 * MOST_TOPICS)] | None
RetentionDays = Annotated[float, Meta(ge=0, le=MOST_RETENTION_DAYS)]
RetentionGb = Annotated[float, Meta(ge=0, le=MOST_RETENTION_GB)]
# In `verbatim` lists, a single text is one value, because queries and regular expressions have commas.
DropQueries = Annotated[tuple[str, ...], Meta(max_length=MOST_DROP_QUERIES, extra={"verbatim": True})]
MaskPatterns = Annotated[tuple[str, ...], Meta(max_length=32, extra={"verbatim": True})]
MaskNames = Annotated[tuple[str, ...], Meta(max_length=100)]


class TopicSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings of a topic that nodes apply and exchange."""

    retention_days: Annotated[
        RetentionDays, Meta(description="days after which a message of the topic is deleted; 0: never")
    ] = 0.0
    retention_gb: Annotated[
        RetentionGb,
        Meta(description="GB of the topic, archive included, above which its oldest messages are deleted; 0: off"),
    ] = 0.0
    erasable: Annotated[bool, Meta(description="false: no message of the topic can be erased, by id or by query")] = (
        True
    )


class DeclaredTopic(TopicSettings, frozen=True, kw_only=True):
    """A [topic](../use/topics.md): a part of the log with its own settings. `[storage]` configures `default`."""

    drop: Annotated[DropQueries, Meta(description="queries whose matching records are not stored")] = ()
    mask_patterns: Annotated[MaskPatterns, Meta(description="RE2 expressions whose matches are masked")] = ()
    mask_keys: Annotated[MaskNames, Meta(description="keys whose values are masked before they are stored")] = ()


class FilterSettings(Struct, frozen=True):
    """What facades do to the records of a topic before they are stored. Nodes do not need these settings."""

    drop: tuple[str, ...] = ()
    mask_patterns: tuple[str, ...] = ()
    mask_keys: tuple[str, ...] = ()
    mask_secrets: bool = False
    mask_secrets_except: tuple[str, ...] = ()

    @property
    def has_own_masks(self) -> bool:
        """True if the user has listed names or patterns to mask. The built-in `mask_secrets` does not count."""
        return bool(self.mask_keys or self.mask_patterns)

    def with_masks_of(self, other: "FilterSettings") -> "FilterSettings":
        return replace(
            self,
            mask_patterns=tuple(dict.fromkeys(self.mask_patterns + other.mask_patterns)),
            mask_keys=tuple(dict.fromkeys(self.mask_keys + other.mask_keys)),
        )


def plain_and_strict(mask_keys: Collection[str]) -> tuple[list[str], list[str]]:
    """Split the names of `mask_keys`: ["pin", "password!"] gives (["pin"], ["password"])."""
    plain = [name for name in mask_keys if not name.endswith(STRICT)]
    strict = [name.removesuffix(STRICT) for name in mask_keys if name.endswith(STRICT)]
    return plain, strict


def stored_name(name: str) -> str:
    """The name in records of the topic that users call `name`."""
    return "" if name == DEFAULT else name


def shown_name(topic: str) -> str:
    """The name by which users know the topic of a record."""
    return topic or DEFAULT


def is_internal(topic: str) -> bool:
    """True for a topic of the cluster's own records."""
    return topic.startswith(INTERNAL)


def has_blobs(topic: str) -> bool:
    """True for an internal topic that may be large. See BLOBS_PREFIX."""
    return topic.startswith(BLOBS_PREFIX)


def includes(topics: Collection[str] | None, topic: str) -> bool:
    """True if a request for some Topics covers a topic."""
    return not is_internal(topic) if topics is None else topic in topics


def intersection(first: Topics, second: Topics) -> Topics:
    """The topics that are in both, where None sets no limit."""
    if first is None or second is None:
        return second if first is None else first
    return tuple(topic for topic in first if topic in second)


def key_prefix(topic: str) -> str:
    """The prefix of a topic's idempotency keys. A client's key has no space, so keys of two topics never collide."""
    return f"{topic} " if topic else ""


def is_within(read: Topics, limit: Topics) -> bool:
    """True if `limit` allows all topics of `read`."""
    return limit is None or (read is not None and set(read) <= set(limit))
