"""Removes the names that a minifier has made up from an exception, because its kind must outlast the build.

A source map restores frames, but not the `e` in "e.total is not a function". Only the printed stack trace, which the
kind is read from, gets the new wording. The record's text and its exceptions keep what was sent.
"""

from common.query.error_tracking import sentry_fields as names
from common.query.error_tracking.exceptions.browser_wordings import in_words_of_v8
from common.text.lazy_regex import lazy_regex
from facade.error_tracking.stored_events.exception_validation import Json, frames_of

MINIFIED_CHARACTERS = 3  # A longer name is not one that a minifier has made up.
MESSAGE_CHARACTERS = 1_000
UNNAMED = "(a value)"

# An expression has spaces only within parentheses, as in `(0 , r.total)` or `(intermediate value).total`.
_MISUSED_VALUE = lazy_regex(
    r"(?P<expression>[\w$.#?]++|\S*[(\[].*?) is not (?P<expected>a function|a constructor|(?:async )?iterable)\b"
)
_LAST_NAME = lazy_regex(r"(?P<dot>\.?)(?<![\w$])(?P<name>[\w$]++)(?P<is_import>\)?)$")


def without_minified_names(exception: Json) -> Json:
    """Reword an exception whose frames were mapped. Any other is returned as it is."""
    if "type" not in exception or not any(names.MINIFIED in frame for frame in frames_of(exception)):
        return exception
    if len(exception["type"]) <= MINIFIED_CHARACTERS:  # as after `this.name = this.constructor.name`
        return exception | {"type": "Error"}
    if exception["type"] != "TypeError":
        return exception

    message = exception.get("value", "")[:MESSAGE_CHARACTERS]
    misuse = _MISUSED_VALUE.match(in_words_of_v8("TypeError", message).removeprefix("TypeError: ") or message)
    if not misuse:
        return exception
    return exception | {"value": f"{_lasting_name(misuse['expression'])} is not {misuse['expected']}"}


def _lasting_name(expression: str) -> str:
    """Return the name with which an expression ends, such as `total` for `e.cart.total`, unless it may be minified."""
    last = _LAST_NAME.search(expression)
    if not last:
        return UNNAMED
    name = last["name"]
    # Properties keep their names, except that webpack shortens those of exports, as in `(0 , r.ab)` or `new r.A`.
    is_short_word = len(name) > 1 and name.isalpha() and name.islower()
    is_property = bool(last["dot"]) and not last["is_import"] and is_short_word
    return name if is_property or len(name) > MINIFIED_CHARACTERS else UNNAMED
