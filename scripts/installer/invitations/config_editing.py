"""Changes single keys in the text of a config.toml, and keeps its comments and layout."""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import tomli

from common import config
from scripts.machine.files_programs_systemd import SetupError

KeyChanges = Mapping[tuple[str, str], object]  # new values by heading and key; None removes the key


def edited(text: str, changes: KeyChanges) -> str:
    """Return the text of a config.toml with some keys changed, keeping its comments and layout.

    `changes` maps (table, key) to the new value, as in {("metrics", "loopback"): True}. None removes the key. The edits
    use regular expressions, so the text is parsed after each, and SetupError is raised unless exactly that key has
    changed.
    """
    for (heading, key), value in changes.items():
        expected = values_in(text)

        # Skip a key that has the wanted value already. Otherwise `expected` becomes what the edit must yield.
        if expected.pop((heading, key), None) == value:
            continue
        line = ""
        if value is not None:
            expected[heading, key] = value
            line = f"{key} = {config.as_toml(value)}\n"
        text = _with_line(text.removesuffix("\n") + "\n", heading, key, line)
        with suppress(tomli.TOMLDecodeError):
            if values_in(text) == expected:
                continue
        raise SetupError(
            f"cannot change {key} in config.toml: write its table under the heading [{heading}], with one key per line"
        )
    return text


def _with_line(text: str, heading: str, key: str, line: str) -> str:
    """Replace the line of `key` in the table `heading` with `line`. A missing key or table is added."""
    # Group 1 is the table's body: all lines after its heading, up to the next line that begins with "[".
    table = re.search(rf"(?m)^[ \t]*\[ *{re.escape(heading)} *\].*\n((?:(?![ \t]*\[).*\n)*)", text)
    if not table:
        return f"{text}\n[{heading}]\n{line}"

    body = table[1]
    if start := re.search(rf"(?m)^[ \t]*{re.escape(key)}[ \t]*=", body):
        body = body[: start.start()] + line + _without_first_key(body[start.start() :])
    else:
        body = line + body
    return text[: table.start(1)] + body + text[table.end(1) :]


def _without_first_key(text: str) -> str:
    """Remove the key at the start of a text, whose value may have several lines, as a list often does.

    The value ends where the leading lines first parse as TOML. If they never do, the text is returned unchanged.
    """
    lines = text.splitlines(keepends=True)
    for count in range(1, len(lines) + 1):
        with suppress(tomli.TOMLDecodeError):
            tomli.loads("".join(lines[:count]))
            return "".join(lines[count:])
    return text


def values_in(text: str) -> dict[tuple[str, str], Any]:
    """Return the values that the text of a config.toml sets, as in {("storage", "retention_days"): 30}."""
    tables = config.by_heading(tomli.loads(text))
    return {(heading, key): value for heading, table in tables.items() for key, value in table.items()}
