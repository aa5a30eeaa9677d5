"""Extends an erasure to all parts of a long entry.

The parts that were not asked for must be erased first. Otherwise a repeat after an interruption would not find them.
"""

from collections.abc import Collection, Sequence
from functools import partial

from common.protocol.log_message import Message
from common.protocol.search import Search
from common.query.condition_tree import terms
from common.query.protocol.search import Matcher, search_cost, staged_of
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.query import long_entries
from facade.regex_thread import offloaded


def other_parts(client: Client, message_ids: Collection[str], timing: Timing) -> list[str]:
    """Return the ids of the further parts of the entries to which some messages belong."""
    part_ids = set[str]()
    for message in long_entries.parts_among(client, message_ids, timing):
        if message.id not in part_ids:
            part_ids.update(part.id for part in long_entries.parts_of(client, message, timing))
    return sorted(part_ids.difference(message_ids))


class MatchingEntries:
    """Decides what an erasure by query removes of the long entries that have a matching part."""

    def __init__(self, client: Client, search: Search) -> None:
        self._client = client
        self._matcher = Matcher(search)
        self._cost = search_cost(search)
        self._excludes = not all(is_positive for _, is_positive in terms(staged_of(search).conditions))
        self._decided = set[str]()  # the ids of all parts of the entries so far

    def ids_to_erase(self, matches: Sequence[Message]) -> tuple[list[str], list[str]]:
        """Return the ids to erase for a page of matches: first the other parts of their entries, and then their own.

        If the query excludes something, an entry must also match as a whole. Each part lacks the words of the others,
        so `-keep` finds a part of nearly every entry that has the word `keep`.
        """
        others: list[str] = []
        own: list[str] = []
        for message in matches:
            if not long_entries.is_part(message):
                own.append(message.id)
            elif message.id not in self._decided:
                parts = long_entries.parts_of(self._client, message, Timing())
                self._decided.update(part.id for part in parts)
                if not self._excludes or self._matches(long_entries.joined(parts)):
                    own.append(message.id)
                    others += (part.id for part in parts if part.id != message.id)
        return others, own

    def _matches(self, entry: Message) -> bool:
        work = self._cost * (len(entry.msg) + len(entry.fields))
        return offloaded(self._client.scheduler, work, partial(self._matcher.matches, entry))
