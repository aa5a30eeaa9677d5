"""Computes the *shape* of a value, which has `*` for each number and id, so that similar values can be grouped.

For example, `/api/orders/13802?full=1` becomes `/api/orders/*`. Users group and search by it with `@shape(NAME)`.
Facades apply the rules to single values, and nodes to columns. Both use RE2, so they agree.
"""

import re2

SHAPE_CHARACTERS = 1_000  # Only the start of a longer value is used.


def _with_digit(letter: str, length: int) -> str:
    """An expression for at least `length` letters and digits, of which one is a digit. RE2 has no lookahead."""
    early = (f"[{letter}]{{{before}}}[0-9][0-9{letter}]{{{length - before - 1},}}" for before in range(length - 1))
    return "|".join([*early, f"[{letter}]{{{length - 1},}}[0-9][0-9{letter}]*"])


_IDS = (
    r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}",  # a UUID
    r"[\w.+-]+(?:@|%40)[\w-]+(?:\.[\w-]+)+",  # an email address
    r"[0-9]+(?:[.:,-][0-9]+)*",  # a number, a date or an IP address
    r"[0-9a-fA-F]{8,}",
    _with_digit("a-fA-F", 4),  # `ec2` and `facade` are words
    _with_digit("a-zA-Z_", 16),  # a ULID or a token
    r"\w*[0-9]{4}\w*|\w+_[0-9]+|[a-uw-zA-Z][0-9]{2,}",  # ORD12345, order_7 or u42, but not sha256 or v10
    r"\w*[0-9][a-zA-Z]+[0-9]+[a-zA-Z]\w*|\w*[0-9][a-z]*[A-Z][a-zA-Z]*[0-9]\w*",  # a short token, but not v1beta1
)
# What gives away a random path segment, unlike `oauth2callback`, `getS3Object`, `OAuth2` or `getUserID`.
_RANDOM = (
    r"[\w-]+[A-Z]{2}[\w-]*[0-9]|[\w-]*[0-9][\w-]*(?:[A-Z]{2}|[A-Z][a-z]?[0-9]|[A-Z][a-z]?\b)",  # capitals and a digit
    r"[\w-]*[A-Z]{2}[a-z]+[A-Z]{2}",  # case that keeps changing
    r"(?:[a-uw-zA-Z][a-zA-Z]*|v[a-zA-Z]+)?[0-9]+[a-zA-Z]+[0-9]",  # digits at two places, but not v1beta1
)
# Each expression with its replacement, in the order in which they apply.
RULES = (
    (r"\?\S*|\b[#;]\S+", ""),  # a query string, a fragment or a session id
    (rf"\b(?:{'|'.join(_IDS)})\b", "*"),
    (rf"/(?:{'|'.join(_RANDOM)})[\w-]*", "/*"),
    (r"/(?:[\w%=+~-]+\*|\*[\w*%=+~-])[\w*%=+~-]*", "/*"),  # a path segment that contains an id is an id
)
_MASKING_RULES = [(re2.compile(expression), replacement) for expression, replacement in RULES]


def shape_of(value: str) -> str:
    """Remove the query string from a value, and replace each number and id by `*`.

    For example, `/api/orders/13802?full=1` becomes `/api/orders/*`. A long value is truncated first.
    """
    value = value[:SHAPE_CHARACTERS]
    for expression, replacement in _MASKING_RULES:
        value = expression.sub(replacement, value)
    return value
