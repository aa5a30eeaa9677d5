"""Counts the distinct users of each row in the list of errors.

Usually a row is one kind, whose users the nodes count. But distinct counts cannot be added or subtracted. So if a row
merges kinds, or a mark hides some of its lines, the names of its users are read.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from common.error_tracking.logged_copies import condition_for
from common.error_tracking.marks.error_states import Occurrences
from common.error_tracking.marks.mark_storage import MarkScope
from common.error_tracking.marks.search_conditions import narrowed_search
from common.errors import CostlyQueryError, TableLimitError
from common.query.condition_tree import And, Condition
from common.query.error_tracking import classify_record
from common.query.group_by_dimensions import ENVIRONMENT, RECORD_KIND, TOPIC, USER
from common.query.parser import parse
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.summary_requests import Classify

MOST_NAMES = 100_000  # limit on the combinations of a kind, a place and a user that are read

_HAS_USER = staged_of(encoded_search(parse(f"{USER} = *"))).condition  # Indexes skip the parts without users.
_TOO_MANY = "There are too many users to count, so some rows show too few; narrow the query or the time range."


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
        unlisted_keys: Collection[str],
    ) -> dict[str, int]:
        """Return the number of users of each row that has any.

        `listed` has the lines of each key that the list shows, and `unlisted_keys` also have lines that it leaves out.
        """
        users_by_kind = Counter[str]()
        for kind, users in self._rows(_HAS_USER, f"| stats distinct({USER}) by {RECORD_KIND}"):
            users_by_kind[kind] = max(users_by_kind[kind], int(users))
        if not users_by_kind:
            return {}

        counts = {}
        row_of_place = {}  # for the rows whose names must be read
        unclear: list[Occurrences] = []
        for template, keys in keys_by_row.items():
            users_by_key = {key: users for key in keys if (users := users_by_kind[classify_record.spelled(key)])}
            if whole := [users for key, users in users_by_key.items() if key not in unlisted_keys]:
                counts[template] = max(whole)
            if len(users_by_key) > 1 or len(whole) < len(users_by_key):
                of_row = [lines for key in users_by_key for lines in listed.get(key, ())]
                row_of_place |= {(lines.kind, lines.scope, lines.environment): template for lines in of_row}
                unclear += of_row
        if not unclear:
            return counts

        names = defaultdict[str, set[str]](set)
        table = f"| stats count() by {RECORD_KIND}, {TOPIC}, @service, {ENVIRONMENT}, {USER} | limit {MOST_NAMES}"
        rows = self._rows(And((_HAS_USER, condition_for(unclear))), table)
        if len(rows) >= MOST_NAMES:
            self._notes.append(_TOO_MANY)
        for kind, topic, service, environment, user, _ in rows:
            if row := row_of_place.get((kind, MarkScope.of(topic, service), environment)):
                names[row].add(user)
        return counts | {row: max(len(users), counts.get(row, 0)) for row, users in names.items()}

    def _rows(self, condition: Condition, stages: str) -> list[list[Any]]:
        rows: list[list[Any]] = []
        try:
            for part in self._parts:
                rows += self._read(replace(part, search=narrowed_search(part.search, condition)), stages)
        except (CostlyQueryError, TableLimitError):  # The list is still of use without its users.
            self._notes.append(_TOO_MANY)
        return rows
