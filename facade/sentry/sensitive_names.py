"""Masks whatever has a sensitive name in the data of a Sentry event, as the users of Sentry's SDKs expect.

The built-in masks leave doubtful values alone, because a log line often says `token=abc` or `session: 7` harmlessly.
But an SDK sends local variables and request bodies that nobody has chosen to log, so there the name alone decides:

    {"credentials": {"a": "x", "is_valid": true}}  becomes  {"credentials": {"a": "*masked-v1*", "is_valid": true}}

The words are those of https://docs.sentry.io/security-legal-pii/scrubbing/server-side-scrubbing/, and the names of
session and CSRF cookies, which the SDKs filter.
"""

import re
from collections.abc import Callable
from typing import Any

from common.text.lazy_regex import lazy_regex
from common.topics import BUILT_IN_MASK
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.filters.nested_masking import is_named_pair, requoted, unquoted
from facade.ingest.filters.secret_detection.name_value_secrets import name_before

_AUTH = "auth(?!or(?!i[sz]))"  # `authorization`, but not `author`
_WORDS = f"password|passwd|secret|api[_-]?key|{_AUTH}|credentials|mysql_pwd|private[_-]?key|token|bearer|[cx]srf"
_SENSITIVE_NAME = lazy_regex(rf"(?i){_WORDS}|session\Z")
# A text may have such names too: as a query string or a form, or as JSON or the `repr` of a Python object.
_NAMED_IN_TEXT = lazy_regex(
    rf"""(?:(?:{_WORDS})[\w-]{{0,40}}|session)
    (?:
        \]?= (?: b?["'](?![,)\]}}]) )?  # `token=`, `user[token]=` or `token='`, but no closing quote as in `?token=")`
        | ["'][ ]?:[ ]?\[? (?: b?["'] )?  # `"token": `, `"token": "` or `"token": ["`
    )
    (?P<value>
        (?<=")(?:[^"\\]|\\.)++ | (?<=')(?:[^'\\]|\\.)++  # up to the closing quote
        | (?<==)[^\s&;,"'=]+  # up to the next parameter
        | \d+
    )""",
    re.VERBOSE | re.IGNORECASE,
)
_NAME = lazy_regex(r"[\w.-]{1,64}")
# These reveal nothing, and help to understand an error. A mask may follow a scheme such as `Bearer`.
_HARMLESS = lazy_regex(
    rf"(?i)|none|null|nil|undefined|true|false|\d{{1,3}}|\[filtered\]|\[masked\]|(?:\w+ )?{re.escape(BUILT_IN_MASK)}=*"
)


def masked_by_name(value: Any, name: str, is_exempt: Callable[[str], bool], *, is_sensitive: bool = False) -> Any:
    """Copy a JSON value, with a mask for each string or number that lies below a sensitive name.

    Values such as `true` or a number of up to three digits stay readable. Strings below other names are searched for
    pairs such as `token=abc`.

    Args:
        value: it may be nested.
        name: the name of the value, or "" for an item of an array.
        is_exempt: True for a name that the user has excepted from the masks.
        is_sensitive: an object around the value has a sensitive name.
    """
    checkpoint()
    is_sensitive = is_sensitive or bool(_SENSITIVE_NAME.search(name))
    if is_sensitive and name and is_exempt(name):
        return value
    if isinstance(value, dict):
        return {key: masked_by_name(member, key, is_exempt, is_sensitive=is_sensitive) for key, member in value.items()}
    if not is_sensitive and (pair_name := _name_of_pair(value)):
        written_name, pair_value = value
        return [written_name, masked_by_name(pair_value, pair_name, is_exempt)]
    if isinstance(value, list):
        return [masked_by_name(item, "", is_exempt, is_sensitive=is_sensitive) for item in value]
    if is_sensitive:
        return value if _HARMLESS.fullmatch(str(unquoted(value))) else requoted(value, BUILT_IN_MASK)
    return _masked_in_text(value, is_exempt) if isinstance(value, str) else value


def _name_of_pair(value: Any) -> str:
    """Return "token" for a name and its value, such as `["token", "abc"]`, and "" for anything else."""
    if not is_named_pair(value):
        return ""
    name: str = unquoted(value[0])
    return name if _NAME.fullmatch(name) else ""


def _masked_in_text(text: str, is_exempt: Callable[[str], bool]) -> str:
    """Mask the values of sensitive names in a text such as `page=2&token=abc` or `{"token": "abc"}`."""
    if "=" not in text and ":" not in text:
        return text

    def masked(pair: re.Match[str]) -> str:
        """Return the matched text with its value masked, unless that is harmless or the user has exempted its name."""
        checkpoint()
        if _HARMLESS.fullmatch(pair["value"]) or is_exempt(name_before(text, pair.start("value"))):
            return pair[0]
        return pair[0].removesuffix(pair["value"]) + BUILT_IN_MASK

    return _NAMED_IN_TEXT.sub(masked, text)
