"""The configuration: config.toml, and the variables of the environment that override its keys.

Each `__main__` and the launcher call `load`; all other code gets the settings that it needs as arguments.
"""

from common.config.environment import ADDRESS, CONFIG_FILE, overrides, variable_of, without_overrides
from common.config.loading import (
    CHECKOUT,
    NAME,
    PACKAGED,
    config_option,
    default_path,
    is_set,
    load,
    readable,
    state_folder,
    tables_in,
)
from common.config.schema import (
    ALL_TABLES,
    HIDDEN,
    AlertSettings,
    Archive,
    Config,
    Facade,
    Hazelcast,
    Limits,
    NotifySettings,
    ServiceIps,
    Storage,
    TopicSettings,
    by_heading,
    certificate_copy,
    is_secret,
    metrics_of,
)
from common.config.validation import check, expanded, with_service_ips

__all__ = [
    "ADDRESS",
    "ALL_TABLES",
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
    "by_heading",
    "certificate_copy",
    "check",
    "config_option",
    "default_path",
    "expanded",
    "is_secret",
    "is_set",
    "load",
    "metrics_of",
    "overrides",
    "readable",
    "state_folder",
    "tables_in",
    "variable_of",
    "with_service_ips",
    "without_overrides",
]
