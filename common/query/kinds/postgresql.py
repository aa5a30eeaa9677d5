"""Separates an error of PostgreSQL from the lines that follow it, which differ with each statement and its values."""

from common.regex import lazy_regex

_DETAIL = r".{0,300}?\b(?P<label>DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT|BACKTRACE):  "
# In the server's log, each part begins with `log_line_prefix`. A client that quotes the error repeats no prefix.
_ERROR_BEFORE_DETAILS = lazy_regex(
    r"(?=(?P<prefix>\S))(?>.{1,300}?\b(?:WARNING|ERROR|FATAL|PANIC):  ).++(?:\n\t.*+)*+"
    rf"(?=\n(?P=prefix){_DETAIL})"
)
_DETAIL_START = lazy_regex(rf"\n(?!\t){_DETAIL}")


def without_details(text: str) -> str:
    """An error or a warning of PostgreSQL without DETAIL, STATEMENT and the like. Any other text is unchanged."""
    error = _ERROR_BEFORE_DETAILS.match(text) if ":  " in text else None
    return error[0] if error else text


def with_inline_details(text: str) -> str:
    """Join the details of an error of PostgreSQL to it, without their prefixes. Any other text is unchanged."""
    error = without_details(text)
    return error + _DETAIL_START.sub(r" \g<label>: ", text[len(error) :])
