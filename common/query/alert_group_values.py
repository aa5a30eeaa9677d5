"""Normalises the values that identify a group of an alert rule, so that different types of request agree on them."""

from collections.abc import Iterable

from common.query import group_by_dimensions, masking_for_patterns


def normalised(by: Iterable[str], values: Iterable[str | None]) -> tuple[str | None, ...]:
    """Convert the values of an alert group to one form, so that those from a table and from single messages are equal.

    `by` names the dimension of each value. A pattern gets its readable spelling, and each value is truncated to its
    dimension's limit. None and "" stay as they are.
    """
    converted: list[str | None] = []
    for name, value in zip(by, values, strict=False):
        if not value:
            converted.append(value)
            continue
        text = masking_for_patterns.spelled(value) if name == group_by_dimensions.PATTERN else value
        converted.append(text[: group_by_dimensions.characters_of(name)])
    return tuple(converted)
