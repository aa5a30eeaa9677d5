"""Separates an error of PostgreSQL from the lines that follow it, which differ with each statement and its values."""

from common.regex import lazy_regex

_LABELS = "DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT|BACKTRACE"
_DETAIL = rf".{{0,300}}?\b(?P<label>{_LABELS}):  "
# In the server's log, each part begins with `log_line_prefix`. A client that quotes the error repeats no prefix.
_ERROR_BEFORE_DETAILS = lazy_regex(
    r"(?=(?P<prefix>\S))(?>.{1,300}?\b(?:WARNING|ERROR|FATAL|PANIC):  ).++(?:\n\t.*+)*+"
    rf"(?=\n(?P=prefix){_DETAIL})"
)
_DETAIL_START = lazy_regex(rf"\n(?!\t){_DETAIL}")
# The key of a kind is one line in lower case.
_ERROR_IN_KEY = lazy_regex(
    rf"(?>(?P<prefix>.+?)\b(?:warning|error|fatal|panic): ).+?(?= (?P=prefix)(?:{_LABELS.lower()}):)"
)


def without_details(text: str) -> str:
    """An error or a warning of PostgreSQL without DETAIL, STATEMENT and the like. Any other text is unchanged."""
    error = _ERROR_BEFORE_DETAILS.match(text) if ":  " in text else None
    return error[0] if error else text


def with_inline_details(text: str) -> str:
    """Join the details of an error of PostgreSQL to it, without their prefixes. Any other text is unchanged."""
    error = without_details(text)
    return error + _DETAIL_START.sub(r" \g<label>: ", text[len(error) :])


def error_in_key(key: str) -> str:
    """The part of a kind's key before its details; "" if it is no error of PostgreSQL with details."""
    error = _ERROR_IN_KEY.match(key)
    return error[0] if error else ""
