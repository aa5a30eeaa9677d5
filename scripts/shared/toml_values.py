"""Converts the value of a setting into TOML. This imports tomlkit, which a host's other processes do not need."""

from typing import Any

import tomlkit
from tomlkit.items import Item


def toml_value(value: Any) -> Item:
    """Return a value in the form that fits after `key = `, so a dictionary becomes an inline table."""
    if isinstance(value, dict):
        table = tomlkit.inline_table()
        table.update(value)
        return table
    item: Item = tomlkit.item(value)
    return item
