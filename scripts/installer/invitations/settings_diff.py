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
        chosen = {key: value for key, value in new.items() if key.heading == heading and _is_chosen(key, value)}
        keys = [f"{key.name} = {_shown(key, value)}" for key, value in chosen.items()]
        yield f"[{heading}] is new: {', '.join(keys)}"
    for key, value in new.items():
        if key in old and old[key] != value:
            yield f"{key}: {_shown(key, old[key])} -> {_shown(key, value)}"


def losses(old: config.Config, new: config.Config) -> Iterator[str]:
    """Yield a phrase for each change by which messages could be deleted, not be stored, or become unreadable."""
    for topic, wanted in new.all_topics.items():
        name = shown_name(topic)
        current = old.all_topics.get(topic, UNDECLARED)  # A topic may still have messages from an earlier declaration.
        for key in LIMIT_KEYS:
            limit = getattr(wanted, key)
            current_limit = getattr(current, key) or float("inf")  # 0 means no limit.
            if 0 < limit < current_limit:
                yield f"a lower retention in the topic {name}: {key} = {as_written(limit)}"
        if topic in old.topics and wanted.erasable and not current.erasable:
            yield f"the topic {name} becomes erasable"

    for topic, filters in new.filters.items():
        name = shown_name(topic)
        current_filters = old.filters.get(topic, FilterSettings())
        for query in filters.drop:
            if query not in current_filters.drop:
                yield f"a new drop in the topic {name}: {query}"
        if filters.drop and filters.drop_whole_entries and not current_filters.drop_whole_entries:
            yield f"the drops in the topic {name} now apply to whole entries"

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
