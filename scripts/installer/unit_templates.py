"""Reads the templates of the systemd units that `threefold setup` installs."""

import re
from collections.abc import Mapping
from pathlib import Path


def template(name: str, replacements: Mapping[str, str] | None = None) -> str:
    """Return the text of a file in the folder `units`, with each key of `replacements` replaced by its value.

    Callers use this to put this machine's paths in place of the usual ones.
    """
    text = (Path(__file__).parent / "units" / name).read_text()
    if not replacements:
        return text
    return re.sub("|".join(map(re.escape, replacements)), lambda match: replacements[match[0]], text)
