"""The configuration: config.toml, and the variables of the environment that override its keys.

Each `__main__` and the launcher call `load`; all other code gets the settings that it needs as arguments.
"""

from common.alerts.destinations.settings import NotifySettings
from common.alerts.settings import AlertSettings
from common.config.loading import (
    ADDRESS,
    CHECKOUT,
    NAME,
    PACKAGED,
    config_option,
    default_path,
    is_of_checkout,
    is_set,
    load,
    overrides,
    readable,
    server_option,
    state_folder,
    tables_in,
    variable_of,
    with_override,
    with_server,
    without_overrides,
)
from common.config.schema import HIDDEN, Config, Facade, all_tables, by_heading, certificate_copy, is_secret, metrics_of
from common.config.validation import check, expanded, with_service_ips
from common.settings import CONFIG_FILE, Archive, Hazelcast, Limits, ServiceIps, Storage
from common.topics import TopicSettings

__all__ = [
    "ADDRESS",
    "CHECKOUT",
    "CONFIG_FILE",
    "HIDDEN",
    "NAME",
    "PACKAGED",
    "AlertSettings",
    "Archive",
    "Config",
    "Facade",
    "Hazelcast",
    "Limits",
    "NotifySettings",
    "ServiceIps",
    "Storage",
    "TopicSettings",
    "all_tables",
    "by_heading",
    "certificate_copy",
    "check",
    "config_option",
    "default_path",
    "expanded",
    "is_of_checkout",
    "is_secret",
    "is_set",
    "load",
    "metrics_of",
    "overrides",
    "readable",
    "server_option",
    "state_folder",
    "tables_in",
    "variable_of",
    "with_override",
    "with_server",
    "with_service_ips",
    "without_overrides",
]
