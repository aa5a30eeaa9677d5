"""Finds the DSN key in the places of a request where Sentry's clients put it."""

import re
from urllib.parse import urlsplit

_KEY_IN_HEADER = re.compile(r"\bsentry_key=([^,\s]+)")


def key_in_header(value: str | None) -> str:
    """Return the key in a header such as `Sentry sentry_version=7, sentry_key=KEY`, or "" if it has none."""
    match = _KEY_IN_HEADER.search(value or "")
    return match[1] if match else ""


def key_in_dsn(dsn: str) -> str:
    """Return the key of a DSN such as `https://KEY@HOST/PROJECT`, or "" if it is invalid."""
    try:
        return urlsplit(dsn).username or ""
    except ValueError:
        return ""
