"""Changes single keys in the text of a config.toml, and keeps its comments and layout."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import tomli
import tomlkit
from tomlkit.exceptions import TOMLKitError

from common import config
from scripts.machine.files_programs_systemd import SetupError
from scripts.shared.toml_values import toml_value

KeyChanges = Mapping[tuple[str, str], object]  # new values by heading and key; None removes the key

_BOM = "\N{BYTE ORDER MARK}"


def edited(text: str, changes: KeyChanges) -> str:
    """Return the text of a config.toml with some keys changed, without a byte order mark and with Unix line breaks.

    `changes` maps (table, key) to the new value, as in {("metrics", "loopback"): True}. None removes the key. Raises
    SetupError unless a host would read exactly these changes from the result.
    """
    text = text.removeprefix(_BOM).replace("\r\n", "\n")
    values = values_in(text)
    for (heading, key), value in changes.items():
        if values.get((heading, key)) == value:
            continue
        values = {name: kept for name, kept in (values | {(heading, key): value}).items() if kept is not None}
        # tomlkit can misplace a key if the parts of a table are scattered, so the host's own parser checks the result.
        with suppress(TOMLKitError, ValueError):
            text = _with_value(text, heading, key, value)
            if values_in(text) == values:
                continue
        raise SetupError(f"cannot change {key} in config.toml: write its whole table under the heading [{heading}]")
    return text


def _with_value(text: str, heading: str, key: str, value: object) -> str:
    """Set or remove one key."""
    # A new table goes to the end. tomlkit would put it after the first of its siblings, and lose its keys there.
    with_new_table = f"{text.rstrip()}\n\n[{heading}]\n"
    with suppress(tomli.TOMLDecodeError):  # The table exists, or belongs inside an inline table.
        tomli.loads(with_new_table)
        text = with_new_table

    document = tomlkit.parse(text)
    table: Any = document
    for name in heading.split("."):
        table = table.setdefault(name, tomlkit.inline_table())
    if value is None:
        del table[key]
    else:
        table[key] = toml_value(value)
    return document.as_string()


def values_in(text: str) -> dict[tuple[str, str], Any]:
    """Return the values that the text of a config.toml sets, as in {("storage", "retention_days"): 30}."""
    tables = config.by_heading(tomli.loads(text))
    return {(heading, key): value for heading, table in tables.items() for key, value in table.items()}
