"""Validates the settings that drop records or mask their values, and explains common mistakes in them.

This module imports RE2, so it is imported only if the configuration has such a setting.
"""

import re
from collections.abc import Callable
from functools import partial

from common.config.schema import Config
from common.errors import ConfigError, RequestError
from common.protocol.log_message import NAME_CHARACTERS
from common.query.conditions.condition_tree import PATTERN_INSTRUCTIONS, compiled
from common.query.migrations.earlier_grammar import mistake_of_earlier_drop
from common.query.records import service_and_host
from common.query.syntax.ingestion_drop_queries import parse_drop
from common.topics import STRICT

SHOWN_CHARACTERS = 80  # An error shows at most this much of a wrong value.
MAX_STARS = 2  # in a name; each multiplies the time of a search
ORDINARY_TEXTS = ("a", "Z", "7", "order")  # a pattern that matches all of them is taken to match any word
VALUE_GROUP = "value"  # If a pattern has a group of this name, only that part of a match is masked.


def check_filters(config: Config) -> None:
    """Raise ConfigError if a topic has an invalid `drop` query, field name to mask, or masking pattern."""
    checks: dict[str, Callable[[str], object]] = {
        "drop": partial(_check_drop, has_topics=bool(config.topics)),
        "mask_keys": lambda name: _check_name(name.removesuffix(STRICT)),
        "mask_patterns": _check_pattern,
        "mask_secrets_except": _check_name,
    }
    for topic, settings in config.filters.items():
        table = f"[topics.{topic}]" if topic else "[storage]"
        for key, check in checks.items():
            for value in getattr(settings, key):
                try:
                    check(value)
                except (RequestError, ValueError) as error:
                    raise ConfigError(f"{table} {key} has {value[:SHOWN_CHARACTERS]!r}: {error}") from error


def _check_drop(query: str, *, has_topics: bool) -> None:
    if not mistake_of_earlier_drop(query, has_topics=has_topics):
        parse_drop(query, has_topics=has_topics)


def _check_name(name: str) -> None:
    """Raise ValueError, with advice, unless `name` is a valid name of a field to mask, such as `*token*`."""
    if name in service_and_host.DERIVED:
        raise ValueError("this name is derived from other fields; name those, such as host")
    if name.lower() in ("msg", "message"):
        raise ValueError(
            "the text of a record is not a field; use mask_patterns, or a longer name such as error.message"
        )
    if name.startswith(("*.", ".*")) or name.endswith(".*"):
        raise ValueError("write password or *password*, without the dot: a name applies at any depth and to members")
    has_letters = all(re.search(r"[^\W_]", part) for part in name.split("."))
    if not has_letters or name != name.strip() or len(name) > NAME_CHARACTERS or name.count("*") > MAX_STARS:
        raise ValueError("it must be the name of a field, with at most two stars, such as user.email or *token*")
    if name.endswith(":") or re.search(r"""["']""", name):
        raise ValueError('it must be the name alone, without quotes or a colon, as in ["password"]')
    if name.startswith("/") or re.search(r"[,=\\^$|?()\[\]]", name):
        raise ValueError('it must be one name, as in ["password", "token"]; put expressions into mask_patterns')


def _check_pattern(pattern: str) -> None:
    """Raise ValueError if a pattern for masking is invalid, shows a common mistake, or would mask far too much."""
    example = "Example: 'Bearer (?P<value>[A-Za-z0-9._-]+)'"
    if "\b" in pattern:
        raise ValueError("in double quotes, TOML reads \\b as a backspace; write the expression in single quotes")
    if re.search(r"(?<!\\)\\\\[dswDSW][{+*]", pattern):
        raise ValueError(f"in single quotes, write each backslash once, as in '\\d+'. {example}")
    if re.fullmatch(r"/.+/(?:g|i|gi|ig|gm)", pattern):
        raise ValueError(f"write the expression without slashes around it, and (?i) at its start for /i. {example}")
    if re.search(r"(?<!\\)\(\?<?[=!]", pattern):
        raise ValueError(f"RE2 cannot look ahead or behind; put what is to be masked into the group value. {example}")
    try:
        expression = compiled(pattern, captures=True)
    except ValueError as error:
        raise ValueError(f"RE2 does not accept this regular expression ({error}). {example}") from error
    if expression.programsize > PATTERN_INSTRUCTIONS:
        raise ValueError(r"this regular expression is too large; write + instead of {1,999}, and \S instead of \p{L}")

    # Try it on a few ordinary texts, such as "a" and "7", to catch an expression that matches anywhere.
    matches = [expression.search(text) for text in ORDINARY_TEXTS]
    if any(match and not match[0] for match in (expression.search(""), *matches)):
        raise ValueError(f"this regular expression matches the empty text. {example}")
    if all(matches):
        raise ValueError(f"this regular expression would mask every word. {example}")
