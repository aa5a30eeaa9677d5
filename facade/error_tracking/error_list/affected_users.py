"""Counts the distinct users of each row in the list of errors.

Usually a row is one kind, whose users the nodes count. But distinct counts cannot be added or subtracted. So if a row
merges kinds, or a mark hides some of its lines, the names of its users are read.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from common.error_tracking.logged_copies import condition_for
from common.error_tracking.marks.error_states import Occurrences
from common.error_tracking.marks.mark_limits import DIMENSION_OF, LimitValues, limit_values_in
from common.error_tracking.marks.mark_storage import MarkScope
from common.error_tracking.marks.search_conditions import narrowed_search
from common.errors import CostlyQueryError, TableLimitError
from common.query.conditions.condition_tree import And, Condition
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import ENVIRONMENT, RECORD_KIND, TOPIC, USER
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.summary_requests import Classify
from common.query.syntax.parser import parse

MOST_NAMES = 100_000  # limit on the combinations of a kind, a place and a user that are read

_HAS_USER = staged_of(encoded_search(parse(f"{USER} = *"))).condition  # Indexes skip the parts without users.
_TOO_MANY = "There are too many users to count, so some rows show too few; narrow the query or the time range."

_Place = tuple[str, MarkScope, str | None, LimitValues]  # The texts are the kind and the environment.


class UserCounter:
    """Counts users in the `parts` of a range. `read` computes a table, and what is left out is added to `notes`."""

    def __init__(
        self, read: Callable[[Classify, str], Iterator[list[Any]]], parts: Sequence[Classify], notes: list[str]
    ) -> None:
        self._read = read
        self._parts = parts
        self._notes = notes

    def by_row(
        self,
        keys_by_row: Mapping[str, list[str]],
        listed: Mapping[str, list[Occurrences]],
        unlisted: Mapping[str, list[Occurrences]],
    ) -> dict[str, int]:
        """Return the number of users of each row that has any.

        `listed` has the lines of each key that the list shows, and `unlisted` has those that it leaves out.
        """
        users_by_kind = Counter[str]()
        for kind, users in self._rows(_HAS_USER, f"| stats distinct({USER}) by {RECORD_KIND}"):
            users_by_kind[kind] = max(users_by_kind[kind], int(users))
        if not users_by_kind:
            return {}

        counts = {}
        unclear: dict[str, str] = {}  # the template of each key whose users must be read by name
        for template, keys in keys_by_row.items():
            users_by_key = {key: users for key in keys if (users := users_by_kind[classify_record.spelled(key)])}
            if whole := [users for key, users in users_by_key.items() if key not in unlisted]:
                counts[template] = max(whole)
            if len(users_by_key) > 1 or len(whole) < len(users_by_key):
                unclear |= {key: template for key in users_by_key if key in listed}
        names = self._names_by_row(unclear, listed, unlisted) if unclear else {}
        return counts | {row: max(len(users), counts.get(row, 0)) for row, users in names.items()}

    def _names_by_row(
        self,
        template_of: Mapping[str, str],
        listed: Mapping[str, list[Occurrences]],
        unlisted: Mapping[str, list[Occurrences]],
    ) -> dict[str, set[str]]:
        """Read the users of the listed lines of some keys, and collect them by the template of their row."""
        shown = [lines for key in template_of for lines in listed[key]]
        left_out = [lines for key in template_of for lines in unlisted.get(key, ())]

        # A place is all that decides whether a mark hides a line. Its row is None if the list leaves it out.
        row_of_place: dict[_Place, str | None] = dict.fromkeys(map(_place_of, left_out))
        row_of_place |= {_place_of(lines): template_of[lines.key] for lines in shown}
        used_limits = {name for lines in shown + left_out for name, _ in lines.limit_values}
        limits = [name for name in DIMENSION_OF if name in used_limits]

        by = ", ".join([RECORD_KIND, TOPIC, "@service", ENVIRONMENT, USER, *(DIMENSION_OF[name] for name in limits)])
        rows = self._rows(And((_HAS_USER, condition_for(shown))), f"| stats count() by {by} | limit {MOST_NAMES}")
        if len(rows) >= MOST_NAMES:
            self._notes.append(_TOO_MANY)
        names = defaultdict[str, set[str]](set)
        for kind, topic, service, environment, user, *cells, _ in rows:
            scope = MarkScope.of(topic, service)
            values = limit_values_in(dict(zip(limits, cells, strict=True)), limits)
            undivided = row_of_place.get((kind, scope, environment, ()))  # for a kind without a limited mark
            if template := row_of_place.get((kind, scope, environment, values), undivided):
                names[template].add(user)
        return names

    def _rows(self, condition: Condition, stages: str) -> list[list[Any]]:
        rows: list[list[Any]] = []
        try:
            for part in self._parts:
                rows += self._read(replace(part, search=narrowed_search(part.search, condition)), stages)
        except (CostlyQueryError, TableLimitError):  # The list is still of use without its users.
            self._notes.append(_TOO_MANY)
        return rows


def _place_of(lines: Occurrences) -> _Place:
    return lines.kind, lines.scope, lines.environment, lines.limit_values
