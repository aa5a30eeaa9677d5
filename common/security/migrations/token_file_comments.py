"""Reads the settings that earlier releases stored in the comments of a token file.

Release 0.8.0 wrote the scope `edit` as `read`, with a comment `# may_edit = "HASH"`. The comment repeats the token's
hash, so that it cannot pass to another token when somebody edits the file. Releases up to 0.10.0 wrote the position key
in a comment while no token was limited to topics.
"""

import re
from typing import Any

_POSITION_KEY = re.compile('^# position_key = "([0-9a-f]{64})"', re.MULTILINE)
_EDITOR = re.compile('^[ \t]*# may_edit = "([0-9a-f]{64})"', re.MULTILINE)


def apply(text: str, tables: dict[str, Any]) -> None:
    """Add the settings in the comments of a file's `text` to its parsed `tables`, which are not validated yet."""
    if comment := _POSITION_KEY.search(text):
        tables.setdefault("position_key", comment[1])

    editors = set(_EDITOR.findall(text))
    tokens = tables.get("token")
    for token in tokens if isinstance(tokens, list) else ():
        match token:
            case {"sha256": str(digest), "scopes": list(scopes)} if digest in editors and "read" in scopes:
                token["scopes"] = ["edit", *(scope for scope in scopes if scope not in ("read", "edit"))]
