"""Separates an error of PostgreSQL from the lines that follow it, which differ with each statement and its values."""

from common.regex import lazy_regex

# In the server's log, each part begins with `log_line_prefix`. A client that quotes the error repeats no prefix.
_ERROR_BEFORE_DETAILS = lazy_regex(
    r"(?=(?P<prefix>\S))(?>.{1,300}?\b(?:WARNING|ERROR|FATAL|PANIC):  ).++(?:\n\t.*+)*+"
    r"(?=\n(?P=prefix).{0,300}?\b(?:DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT|BACKTRACE):  )"
)


def without_details(text: str) -> str:
    """An error or a warning of PostgreSQL without DETAIL, STATEMENT and the like. Any other text is unchanged."""
    error = _ERROR_BEFORE_DETAILS.match(text) if ":  " in text else None
    return error[0] if error else text
