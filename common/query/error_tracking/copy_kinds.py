"""Decides whether the kind of a logged line fits an event's *quote*, which is the kind that its copy should have.

A copy may tell less or more than its event. Its trace may end earlier, only Node.js's log has an error's code, and
Next.js prints the original file of a frame, but not its function. What both tell must agree.
"""

from common.query.error_tracking import classify_record, kind_details
from common.text.lazy_regex import lazy_regex

_FUNCTION = lazy_regex(r"(\.[cm]?[jt]sx?):[^\s:]++")
_UNKNOWN_FUNCTION = lazy_regex(r"\.[cm]?[jt]sx?:(?:<unknown>|[\w$]{1,2})(?![^\s:])")  # or a minified one


def outline(kind: str) -> str:
    """Return the part of a kind that is equal for a quote and all kinds that fit it."""
    return _FUNCTION.sub(r"\1", classify_record.without_code(kind_details.split(kind)[0]))


def fits(kind: str, quote: str) -> bool:
    """True if a line's kind contradicts a quote in nothing."""
    base, details = kind_details.parsed(kind)
    quoted_base, quoted_details = kind_details.parsed(quote)
    if not (_agree(base, quoted_base) or _agree(classify_record.without_code(base), quoted_base)):
        return False
    return all(_agree(details[label], quoted_details[label]) for label in details.keys() & quoted_details.keys())


def _agree(logged: str, quoted: str) -> bool:
    if _UNKNOWN_FUNCTION.search(logged):
        return _FUNCTION.sub(r"\1", logged) == _FUNCTION.sub(r"\1", quoted)
    return logged == quoted
