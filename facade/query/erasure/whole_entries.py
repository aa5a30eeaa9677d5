"""Extends an erasure to all parts of a long entry, as far as they certainly belong to it.

The parts that were not asked for must be erased first. Otherwise a repeat after an interruption would not find them.
"""

from collections.abc import Collection, Sequence
from functools import partial

from common import ids
from common.formats.entry_parts import ENTRY
from common.protocol.log_message import Message, fields_of
from common.protocol.search import Search
from common.query.conditions.condition_tree import And, terms
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.protocol.search import Matcher, encoded_search, search_cost, staged_of
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.query import long_entries
from facade.regex_thread import offloaded


def other_parts(client: Client, message_ids: Collection[str], timing: Timing) -> tuple[list[str], str]:
    """Return the ids of the further parts of the entries to which some messages belong, and a warning or ""."""
    part_ids = set[str]()
    uncertain = []
    for message in long_entries.parts_among(client, message_ids, timing):
        if message.id not in part_ids:
            parts = long_entries.parts_of(client, message, timing)
            part_ids.update(part.id for part in parts)
            if not long_entries.is_complete(parts):
                uncertain.append(message)
    return sorted(part_ids.difference(message_ids)), _warning(uncertain[0].id, len(uncertain)) if uncertain else ""


def only_parts(search: Search) -> Search:
    """Narrow a search to the parts of long entries."""
    staged = staged_of(search)
    condition = And((long_entries.IS_PART, staged.condition))
    return encoded_search(StagedQuery(condition, staged.stages) if staged.stages else condition)


def _warning(message_id: str, entries: int) -> str:
    which = "a long entry" if entries == 1 else f"{entries:,} long entries"
    return (
        f"some parts of {which} cannot be identified with certainty, so they stay if they are stored; "
        f"search for threefold.part=* around {ids.time_text(message_id)}, and erase them by id"
    )


class MatchingEntries:
    """Decides what an erasure by query removes of the long entries that have a matching part."""

    def __init__(self, client: Client, search: Search) -> None:
        self._client = client
        self._matcher = Matcher(search)
        self._cost = search_cost(search)
        self._excludes = not all(is_positive for _, is_positive in terms(staged_of(search).conditions))
        self._decided = set[str]()  # the ids of all parts of the entries so far
        self._uncertain: list[str] = []  # an id of each entry that may keep some of its parts
        self.spared = set[str]()  # the ids of the parts of those entries that do not match as a whole

    @property
    def warning(self) -> str:
        """Says that some entries may keep parts, or is ""."""
        return _warning(self._uncertain[0], len(self._uncertain)) if self._uncertain else ""

    def to_erase(self, matches: Sequence[Message]) -> tuple[list[Message], list[Message]]:
        """Return what to erase for a page of matches: first the other parts of their entries, and then their own.

        If the query excludes something, an entry must also match as a whole. Each part lacks the words of the others,
        so `-keep` finds a part of nearly every entry that has the word `keep`.
        """
        others: list[Message] = []
        own: list[Message] = []
        for message in matches:
            if not long_entries.is_part(message):
                own.append(message)
            elif message.id not in self._decided:
                found = long_entries.parts_of(self._client, message, Timing())
                is_uncertain = not long_entries.is_complete(found)
                parts = [part for part in found if part.id not in self._decided]
                self._decided.update(part.id for part in parts)
                if is_uncertain:
                    self._uncertain.append(message.id)
                # Without a hash, what the query excludes could be in a stored part that was not found.
                may_lack_words = is_uncertain and ENTRY not in fields_of(message.fields)
                if self._excludes and (may_lack_words or not self._matches(long_entries.joined(found))):
                    self.spared.update(part.id for part in parts)
                else:
                    own.append(message)
                    # A page of matches may have a gigabyte of other parts, so keep only their ids and topics.
                    others += (part._replace(msg="", fields="") for part in parts if part.id != message.id)
        return others, own

    def _matches(self, entry: Message) -> bool:
        work = self._cost * (len(entry.msg) + len(entry.fields))
        return offloaded(self._client.scheduler, work, partial(self._matcher.matches, entry))
