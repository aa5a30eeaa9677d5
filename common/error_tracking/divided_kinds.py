"""Selects a kind without its parts, wherever these are counted separately; see `kind_details.py`.

A filter on a kind also finds its parts. So the query of a row excludes them, but only if there are any, because people
read and copy these queries.
"""

from collections.abc import Iterable

from common.error_tracking.marks.message_kind_hashes import Wildcards, masked_kind, wildcards_of
from common.query.error_tracking import classify_record, kind_details
from common.query.error_tracking.exception_dimensions import AROUND_QUOTE
from common.query.grouping.group_by_dimensions import RECORD_KIND
from common.query.syntax.quoting import quoted


class DividedKinds:
    """The kinds of which some of the given keys are parts."""

    def __init__(self, keys: Iterable[str] = ()) -> None:
        parts = (classify_record.spelled(key) for key in keys if "; " in key or AROUND_QUOTE in key)
        self._kinds = {ancestor for part in parts for ancestor in kind_details.ancestors(part)}
        self._templates: dict[Wildcards, set[str]] = {}

    def has_parts(self, key: str) -> bool:
        """True if the kind with this key, or one that fits this template, is divided."""
        if not self._kinds:
            return False
        kind = classify_record.spelled(key)
        wildcards = wildcards_of(kind)
        if wildcards not in self._templates:
            masked = (masked_kind(divided, wildcards, keeps_trouble=False) for divided in self._kinds)
            self._templates[wildcards] = set(map(str.casefold, masked))
        return kind.casefold() in self._templates[wildcards]


def kind_terms(key: str, *, excludes_parts: bool) -> str:
    """Return the terms of a query that select the kind or the template with this key."""
    kind = classify_record.spelled(key)
    term = f"{RECORD_KIND} = {quoted(kind)}"
    return f"{term} -{RECORD_KIND} = {quoted(kind + kind_details.ALL_PARTS)}" if excludes_parts else term
