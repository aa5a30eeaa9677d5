"""Separates a PostgreSQL error from its DETAIL, STATEMENT and similar lines, which differ with each occurrence.

Titles and rankings use it to treat all occurrences of one error alike.
"""

from common.text.lazy_regex import lazy_regex

_SEVERITIES = "WARNING|ERROR|FATAL|PANIC"
_LABELS = "DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT|BACKTRACE"
_DETAIL = rf".{{0,300}}?\b(?P<label>{_LABELS}):  "
# In the server's log, each part begins with `log_line_prefix`. A client that quotes the error repeats no prefix.
_ERROR_BEFORE_DETAILS = lazy_regex(
    rf"(?=(?P<prefix>\S))(?>.{{1,300}}?\b(?:{_SEVERITIES}):  ).++(?:\n\t.*+)*+"
    rf"(?=\n(?P=prefix){_DETAIL})"
)
_DETAIL_START = lazy_regex(rf"\n(?!\t){_DETAIL}")
# The key of a kind is one line in lower case. A prefix of one value does not count, since any number would repeat it.
_ERROR_IN_KEY = lazy_regex(
    rf"(?!0 (?:{_SEVERITIES.lower()}):)(?>(?P<prefix>.+?)\b(?:{_SEVERITIES.lower()}): )"
    rf".+?(?= (?P=prefix)(?:{_LABELS.lower()}):)"
)
_PREFIX_IN_PATTERN = lazy_regex(rf".{{1,300}}?\b(?=(?:{_SEVERITIES}): )")


def without_details(text: str) -> str:
    """An error or a warning of PostgreSQL without DETAIL, STATEMENT and the like. Any other text is unchanged."""
    error = _ERROR_BEFORE_DETAILS.match(text) if ":  " in text else None
    return error[0] if error else text


def with_inline_details(text: str) -> str:
    """Join the details of an error of PostgreSQL to it, without their prefixes. Any other text is unchanged."""
    error = without_details(text)
    return error + _DETAIL_START.sub(r" \g<label>: ", text[len(error) :])


def without_repeated_prefixes(pattern: str, example: str) -> str:
    """In the pattern of an error of PostgreSQL, shorten the prefix of each detail. Any other pattern is unchanged."""
    if without_details(example) != example and (prefix := _PREFIX_IN_PATTERN.match(pattern)):
        for label in _LABELS.split("|"):
            pattern = pattern.replace(f" {prefix[0]}{label}:", f" … {label}:")
    return pattern


def error_in_key(key: str) -> str:
    """The part of a kind's key before its details; "" if it is not a PostgreSQL error with details."""
    error = _ERROR_IN_KEY.match(key)
    return error[0] if error else ""
