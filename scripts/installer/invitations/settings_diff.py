"""Compares the settings with which a host runs with those that it is about to get, for the plan of a restart."""

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from common import config
from common.alerts.destinations import catalog
from common.cluster.settings_comparison import LIMIT_KEYS, UNDECLARED, as_written
from common.config.settings_shared_by_hosts import SECRETS, SettingKey
from common.topics import FilterSettings, shown_name

Values = Mapping[SettingKey, Any]


def changed_values(old: Values, new: Values) -> Iterator[str]:
    """Yield a line for each shared setting that changes, such as `[storage] retention_days: 30 -> 60`.

    No line shows a secret.
    """
    old_tables = {key.heading for key in old}
    new_tables = {key.heading for key in new}
    for heading in sorted(old_tables - new_tables):
        yield f"[{heading}] is removed"
    for heading in sorted(new_tables - old_tables):
        assignments = []
        for key, value in new.items():
            if key.heading == heading and _is_chosen(key, value):
                assignments.append(f"{key.name} = {_shown(key, value)}")
        yield f"[{heading}] is new: {', '.join(assignments)}"
    for key, value in new.items():
        if key in old and old[key] != value:
            yield f"{key}: {_shown(key, old[key])} -> {_shown(key, value)}"


def losses(old: config.Config, new: config.Config) -> Iterator[str]:
    """Yield a phrase for each change by which messages could be deleted, not be stored, or become unreadable."""
    for topic, new_topic in new.all_topics.items():
        name = shown_name(topic)
        # A topic that the old settings do not declare may still have messages from an earlier declaration.
        old_topic = old.all_topics.get(topic, UNDECLARED)
        for key in LIMIT_KEYS:  # These are retention limits, for which 0 means no limit.
            new_limit = getattr(new_topic, key)
            old_limit = getattr(old_topic, key) or float("inf")
            if 0 < new_limit < old_limit:
                yield f"a lower retention in the topic {name}: {key} = {as_written(new_limit)}"
        # Topics are erasable by default, so merely declaring a new one does not count as a loss.
        if topic in old.topics and new_topic.erasable and not old_topic.erasable:
            yield f"the topic {name} becomes erasable"

    # A topic does not store the messages that match one of its `drop` queries.
    for topic, new_filters in new.filters.items():
        name = shown_name(topic)
        old_filters = old.filters.get(topic, FilterSettings())
        for query in new_filters.drop:
            if query not in old_filters.drop:
                yield f"a new drop in the topic {name}: {query}"

    if new.archive.url.rstrip("/") != old.archive.url.rstrip("/"):
        yield f"another archive: {new.archive.url or 'none'}"


def _is_chosen(key: SettingKey, value: object) -> bool:
    """Check whether a value in a newly added table is worth showing, because somebody has chosen it.

    In a `[notify.NAME]` table, that is any value other than the default. Elsewhere, it is any value that is not empty,
    zero or false.
    """
    if key.heading.startswith("notify."):
        defaults = {field.encode_name: field.default for field in msgspec.structs.fields(catalog.settings_type())}
        return bool(value != defaults.get(key.name, ""))
    return bool(value)


def _shown(key: SettingKey, value: object) -> str:
    """Format a setting's value for the plan, with a placeholder instead of a secret."""
    is_secret = config.is_secret(*key) or (key.heading.startswith("notify.") and key.name in SECRETS)
    return config.HIDDEN if value and is_secret else as_written(value)
