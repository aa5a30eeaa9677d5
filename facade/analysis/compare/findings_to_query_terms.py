"""Turns the findings of a comparison into query terms and titles, and recognises special fields by name.

For example, the group with the values ("status", "500") and ("path", "/cart") becomes `status=500 path=/cart`. The
special fields are levels, clocks and measurements, which say little about the cause of a problem.
"""

import re
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import cast

from common.error_tracking.divided_kinds import DividedKinds, kind_terms
from common.query.conditions.condition_tree import Condition
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import PATTERN, RECORD_KIND, shape_field
from common.query.protocol.sample_encoding import SAMPLED_CHARACTERS
from common.query.syntax import parser
from common.query.syntax.quoting import quoted
from common.query.values import masking_for_patterns
from facade.analysis.compare.significance import DimensionValue, Group

TERM_CHARACTERS = SAMPLED_CHARACTERS - 1  # a longer value is selected by its beginning
SETTING_VALUES = 20  # a duration or a size with no more values may be configured, not measured

_BARE_NAME = re.compile(r"@?\w+(?:[.-]\w+)*", re.ASCII)
_BARE_VALUE = re.compile(r"[\w/][\w./:@-]*", re.ASCII)
_LEVEL_NAME = re.compile(r"(?i:(?:log\W?|log_|syslog.|@)?(?:level|lvl|severity)_?(?:name|no|text|number)?)|@l|PRIORITY")
_TIME = re.compile(r"\d{4}[-/]\d\d[-/]\d\d[T ]\d\d|(?<![\w:])\d\d:\d\d(?::\d\d)?(?![\w:])|/\d{4}:\d\d:\d\d")
_CLOCK_NAME = re.compile(
    r"(?i)(?:^|[\W_])(?:ts|timestamp|epoch|uptime|date|day|hour|minute|second|at)(?:_m?s)?$|^time$"
)
_BODY_SIZE_NAME = re.compile(r"(?i)content.?length$|bytes.sent$|^bytes$")  # No setting has such a name.
_MEASUREMENT_NAME = re.compile(
    r"(?i:took|elapsed|duration|latency|bytes|(?:dur|size|length|time|seconds|_[mun]?s)$)|Ms$"
)


@dataclass(frozen=True, slots=True)
class Terms:
    """Converts groups to queries and conditions. The condition is parsed from the query, so both always agree."""

    has_topics: bool
    divided_kinds: DividedKinds = field(default_factory=DividedKinds)

    def query(self, group: Group) -> str:
        return " ".join(map(self._terms_of, group))

    def condition(self, group: Group) -> Condition:
        return cast("Condition", parser.parse(self.query(group), has_topics=self.has_topics))

    def _terms_of(self, value: DimensionValue) -> str:
        if dimension_of(value) == RECORD_KIND:
            return kind_terms(value.text, excludes_parts=self.divided_kinds.has_parts(value.text))
        return _term(value)


def title(group: Group) -> str:
    """The headline of a finding, such as `messages like "quota … exceeded", version=2`."""
    return ", ".join(map(_value_title, group))


def dimension_of(value: DimensionValue) -> str:
    """The name under which a query selects a value. The column of patterns may also have exceptions and requests."""
    is_kind = value.field == PATTERN and classify_record.category_of(value.text) != "pattern"
    return RECORD_KIND if is_kind else value.field


def shown(value: DimensionValue) -> str:
    """Format a value for display. A long field value is truncated."""
    if value.field == PATTERN:
        return classify_record.shown(value.text)
    if len(value.text) > TERM_CHARACTERS:
        return value.text[:TERM_CHARACTERS] + "…"
    return value.text


def states_level(name: str) -> bool:
    return bool(_LEVEL_NAME.fullmatch(name))


def is_clock(name: str, values: Collection[str]) -> bool:
    """True if a field tells the time, so that its values always differ from the earlier ones."""
    return bool(_CLOCK_NAME.search(name)) or all(map(_TIME.search, values))


def is_measurement(name: str, values: int) -> bool:
    """Check whether a field is a measured duration or size, given its name and its number of distinct values.

    Errors change such fields, so they are not reported as causes.
    """
    if _BODY_SIZE_NAME.search(name):
        return True
    return values > SETTING_VALUES and bool(_MEASUREMENT_NAME.search(name))


def naming_rank(group: Group) -> int:
    """The sort key for groups that select the same messages: ordinary fields, then patterns, then measurements."""
    if any(_MEASUREMENT_NAME.search(value.field) for value in group):
        return 2
    return 1 if group[0].field == PATTERN else 0


def _value_title(value: DimensionValue) -> str:
    """Describe one value of a finding for people, such as `messages like "quota … exceeded"` or `version=2`."""
    if dimension_of(value) == RECORD_KIND:
        return shown(value)
    if value.field == PATTERN:
        text = shown(value).replace(masking_for_patterns.WILDCARDS[masking_for_patterns.ANY_WORD], "…")
        return f'messages like "{text}"'
    if name := shape_field(value.field):
        return f"{name} like {shown(value)}"
    return _term(value)


def _term(value: DimensionValue) -> str:
    """The term of a query that selects one value other than a kind, such as `status=500`."""
    name, text = value

    # Patterns are stored with internal placeholders. `spelled` writes these as the wildcards of a query.
    if name == PATTERN:
        return f"{name}={quoted(masking_for_patterns.spelled(text))}"

    # A dimension such as `@shape(path)` is written as it is.
    if shape_field(name):
        return f"{name}={quoted(text)}"

    # Without quotes, `level` and `msg` would mean the message's level and text, and not the fields with these names.
    if name in ("level", "msg") or not _BARE_NAME.fullmatch(name):
        name = quoted(name)

    # The sample may have truncated so long a value, so select it by its beginning.
    if len(text) > TERM_CHARACTERS:
        return f"{name}={quoted(text[:TERM_CHARACTERS])}*"
    return f"{name}={text if _BARE_VALUE.fullmatch(text) else quoted(text)}"
