"""Normalises the values that identify a group of an alert rule, so that different types of request agree on them."""

from collections.abc import Iterable

from common.query.grouping import group_by_dimensions
from common.query.values import masking_for_patterns


def normalised(by: Iterable[str], values: Iterable[str | None]) -> tuple[str | None, ...]:
    """Bring the values that identify an alert's group into one form, so that equal groups compare equal.

    The values may come from a table or from single messages, which spell and truncate them differently. `by` has the
    name of each value, such as `@service`. A text pattern is converted to the form that users see, and each value is
    truncated to the limit for its name. None and "" stay as they are.
    """
    converted: list[str | None] = []
    for name, value in zip(by, values, strict=False):
        if not value:
            converted.append(value)
            continue
        text = masking_for_patterns.spelled(value) if name == group_by_dimensions.PATTERN else value
        converted.append(text[: group_by_dimensions.characters_of(name)])
    return tuple(converted)
