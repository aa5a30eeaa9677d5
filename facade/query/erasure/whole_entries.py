"""Makes an erasure treat a long entry as one record: it tests the joined entry, and takes all its parts or none.

Nodes test each message alone, so they cannot tell whether an entry matches. They only find *candidates*: at least one
part of each entry that may match. The facade then reads the other parts, joins them, and decides.
"""

import itertools
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from common import ids
from common.formats.entry_parts import ENTRY, number_of
from common.protocol.log_message import Message, canonical, fields_of
from common.protocol.requests_and_replies import ERASED_AT_ONCE, PAGE_MESSAGES, Page, Read
from common.protocol.search import TREE_CHARACTERS, Search
from common.query.conditions.condition_tree import (
    EVERYTHING,
    And,
    Builtin,
    Condition,
    Contains,
    IsNumber,
    Not,
    Or,
    Pattern,
    Regex,
    Subject,
    Term,
    WildWord,
    terms,
)
from common.query.conditions.message_matching import DecodedMessage
from common.query.pipelines.single_message_stages import is_found, matched_subjects
from common.query.protocol.search import encoded_search, search_cost, staged_of, with_condition
from common.query.values.text_normalisation import folded
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.ingest.encoding.fields import GAP
from facade.ingest.encoding.moved_fields import AFTER_NAME
from facade.ingest.entry_grouping import are_all_parts
from facade.query import long_entries
from facade.query.client.parallel_scans import DividedScan
from facade.query.erasure import original_records
from facade.query.search_params import Query
from facade.regex_thread import offloaded

_TEXTS = (Builtin.TEXT, Builtin.ANY_TEXT)


class MatchedEntry(NamedTuple):
    """A long entry that an erasure takes. It has no texts, because the matches may have gigabytes of them."""

    part_ids: list[str]
    topic: str
    subjects: set[Subject]  # where the query matches


class MatchingEntries:
    """Finds the long entries that a query matches as a whole.

    Attributes:
        entries: the result of `find`.
        sample: a part of each of the newest `sample_size` entries.
        uncertain: an id for each entry that may match, but whose parts or moved fields could not all be found.
    """

    def __init__(self, client: Client, query: Query, sample_size: int, timing: Timing) -> None:
        self._client = client
        self._query = query
        self._sample_size = sample_size
        self._timing = timing
        self._staged = staged_of(query.search)
        self._terms = list(terms(self._staged.conditions))
        self._decided = set[str]()  # the ids of all parts of the entries so far
        self.entries: list[MatchedEntry] = []
        self.sample: list[Message] = []
        self.uncertain: list[str] = []

    @property
    def warning(self) -> str:
        """Says that some entries may keep parts, or is ""."""
        return _warning(self.uncertain)

    def find(self, raise_if_cancelled: Callable[[], None], known: Sequence[MatchedEntry] = ()) -> None:
        """Search the query's range. The `known` entries are taken for matches, without being read again."""

        def candidates_in(page: Page) -> Sequence[Message]:
            raise_if_cancelled()
            return [part for part in page.entries if part.id not in self._decided]

        self.entries += known
        self._decided.update(part_id for entry in known for part_id in entry.part_ids)
        query = self._query
        request = Read(after=query.after, before=query.before, limit=PAGE_MESSAGES, search=_candidates(query.search))
        with DividedScan(self._client, request, Page, self._timing) as pages:
            for entry in long_entries.entries_of(self._client, map(candidates_in, pages), self._timing):
                raise_if_cancelled()
                if entry.given.id not in self._decided:
                    self._decide(entry)

    def _decide(self, stored: long_entries.StoredEntry) -> None:
        """Test an entry, and add it to `entries` if it matches."""
        candidate = stored.given
        has_hash = ENTRY in fields_of(candidate.fields)
        parts, part_ids = self._with_equal_entries(stored)
        part_ids -= self._decided
        self._decided |= part_ids

        # Without a hash, what the query excludes could be in a stored part that was not found.
        is_complete = are_all_parts(parts)
        excludes = not all(is_positive for _, is_positive in self._terms)
        may_be_erased = is_complete or has_hash or not excludes
        readings = original_records.readings(parts, _field_names(term for term, _ in self._terms))
        entry, *others = (_JoinedEntry(parts, reading) for reading in readings)
        run = partial(offloaded, self._client.scheduler, search_cost(self._query.search) * entry.characters)
        results = {may_be_erased and run(partial(is_found, each, self._staged)) for each in (entry, *others)}
        is_erased = results == {True}

        is_doubtful = not is_complete and (is_erased or run(partial(self._may_match_if_complete, entry, parts)))
        if is_doubtful or len(results) > 1:
            self.uncertain.append(candidate.id)
        if is_erased:
            subjects = run(partial(matched_subjects, entry, self._staged))
            self.entries.append(MatchedEntry(sorted(part_ids), candidate.topic, subjects))
            sample = sorted([*self.sample, self._to_show(parts, candidate)], key=lambda part: part.id)
            self.sample = sample[-self._sample_size :]

    def _with_equal_entries(self, stored: long_entries.StoredEntry) -> tuple[list[Message], set[str]]:
        """Complete an entry with the parts that share its hash. Also return the ids of all those in the query's range.

        A retry can store the parts of equal entries out of order. Then it is unknown which belong together, but that
        does not matter here, because all of these entries match or none does.
        """
        parts = stored.parts
        own_ids = {part.id for part in parts}
        other_ids = set()
        by_number = {number_of(fields_of(part.fields)): part for part in parts}
        equal_ids = [part.id for part in stored.with_same_hash if part.id not in own_ids]
        for part in self._client.find_all(equal_ids):
            if by_number.setdefault(number_of(fields_of(part.fields)), part).msg != part.msg:
                return parts, own_ids  # A sender has given one hash to different entries.
            if self._query.after < part.id and (not self._query.before or part.id < self._query.before):
                other_ids.add(part.id)
        return [by_number[number] for number in sorted(by_number)], own_ids | other_ids

    def _may_match_if_complete(self, entry: DecodedMessage, parts: Sequence[Message]) -> bool:
        """True if an incomplete entry meets a term of the query, or begins or ends in the middle of a searched word."""
        required = [term for term, is_positive in self._terms if is_positive]
        if not required or any(map(entry.passes, required)):
            return True
        start, end = folded(parts[0].msg), folded(parts[-1].msg)
        return any(
            end.endswith(word[:cut]) or start.startswith(word[cut:])
            for word in map(_word_of, required)
            for cut in range(1, len(word))
        )

    def _to_show(self, parts: Sequence[Message], candidate: Message) -> Message:
        """Return the first part that has a word of the query, or else the candidate."""
        words = [word for term, is_positive in self._terms if is_positive and (word := _word_of(term))]
        return next((part for part in parts if any(map(folded(part.msg).__contains__, words))), candidate)


class _JoinedEntry(DecodedMessage):
    """An entry as it was before it was split. Its level, kind and pattern are those of the first, as in every view."""

    def __init__(self, parts: Sequence[Message], reading: original_records.OriginalRecord) -> None:
        first = parts[0]  # If the real first part is missing, a later one stands in.
        super().__init__(reading.text, canonical(reading.fields), first.topic, first.id)
        self._first = DecodedMessage(first.msg, first.fields, first.topic, first.id)
        self.level = self._first.level
        self._later = [DecodedMessage("", part.fields) for part in parts[1:]]

    def passes(self, term: Term) -> bool:
        if isinstance(term.subject, str):  # A later part may have fields of its own, such as its number.
            return super().passes(term) or any(part.passes(term) for part in self._later)
        return super().passes(term) if _reads_text(term) else self._first.passes(term)


def without_parts(search: Search) -> Search:
    """Narrow a search to the messages that are whole entries."""
    return with_condition(search, Not(long_entries.IS_PART))


def in_requests(entries: Iterable[MatchedEntry]) -> Iterator[list[str]]:
    """Yield the ids of the entries in lists for one commit each, without dividing an entry that fits into one.

    What an interruption leaves of a divided entry may no longer match, and so would survive a repeat of the erasure.
    """
    part_ids: list[str] = []
    for entry in entries:
        if part_ids and len(part_ids) + len(entry.part_ids) > ERASED_AT_ONCE:
            yield part_ids
            part_ids = []
        part_ids += entry.part_ids
    if part_ids:
        yield part_ids


def other_parts(client: Client, message_ids: Collection[str], timing: Timing) -> tuple[list[str], str]:
    """Return the ids of the further parts of the entries to which some messages belong, and a warning or "".

    These must be erased first. Otherwise a repeat after an interruption would not find them.
    """
    part_ids = set[str]()
    uncertain = []
    for entry in long_entries.entries_of(client, long_entries.parts_among(client, message_ids, timing), timing):
        part_ids.update(part.id for part in entry.parts)
        if not are_all_parts(entry.parts):
            uncertain.append(entry.given.id)
    return sorted(part_ids.difference(message_ids)), _warning(uncertain)


def _warning(uncertain_ids: Sequence[str]) -> str:
    if not uncertain_ids:
        return ""
    which = "a long entry" if len(uncertain_ids) == 1 else f"{len(uncertain_ids):,} long entries"
    return (
        f"some parts of {which} cannot be identified with certainty, so they stay if they are stored; "
        f"search for threefold.part=* around {ids.time_text(min(uncertain_ids))}, and erase them by id"
    )


def _candidates(search: Search) -> Search:
    """Return a search that finds at least one part of each entry that `search` matches."""
    narrowed = encoded_search(And((long_entries.IS_PART, _in_some_part(staged_of(search).condition))))
    return narrowed if len(narrowed.tree) <= TREE_CHARACTERS else encoded_search(long_entries.IS_PART)


def _in_some_part(condition: Condition) -> Condition:
    """Return a condition that at least one part of an entry meets, if the joined entry meets the given one."""
    leaves = [term for term, _ in terms(condition)]
    if not any(map(_reads_text, leaves)):
        # The first part has the fields of the entry, but a large one has moved into the text, or left an excerpt.
        names = _field_names(leaves)
        spellings = [f"{name}{AFTER_NAME}" for name in names]
        spellings += [name.rpartition(".")[2] + end for name in names for end in ('"', '\\"', "=")]  # JSON and logfmt
        moved = (Contains(Builtin.TEXT, folded(spelling)) for spelling in spellings)
        return Or((condition, *moved, *(Contains(name, GAP) for name in names)))

    match condition:
        case Or(operands):
            alternatives = tuple(map(_in_some_part, operands))
            return EVERYTHING if EVERYTHING in alternatives else Or(alternatives)
        case And(operands):
            # Each operand may hold in another part, so only one can be required. A word is usually the rarest.
            about_text = [operand for operand in operands if any(_reads_text(term) for term, _ in terms(operand))]
            about_fields = And(tuple(operand for operand in operands if operand not in about_text))
            choices = map(_in_some_part, itertools.chain(about_text, [about_fields] if about_fields.operands else []))
            return next((choice for choice in choices if choice != EVERYTHING), EVERYTHING)
        case Term() if word := _word_of(condition):
            # Wherever a cut divides the word, one of its halves stays whole.
            middle = len(word) // 2
            return Or((condition, Contains(Builtin.TEXT, word[:middle]), Contains(Builtin.TEXT, word[middle:])))
    return EVERYTHING


def _field_names(leaves: Iterable[Term]) -> list[str]:
    return list(dict.fromkeys(term.subject for term in leaves if isinstance(term.subject, str)))


def _reads_text(term: Term) -> bool:
    """True if the result of a term can depend on the text of any part."""
    return term.subject in _TEXTS and not isinstance(term, Pattern | IsNumber)


def _word_of(term: Term) -> str:
    """Return a folded text that a term requires in the text of an entry, or "" if there is none that is known."""
    match term:
        case Contains(subject, text) | Regex(subject, digits=text) if subject in _TEXTS:
            return text
        case WildWord(subject, pieces) if subject in _TEXTS:
            return max(pieces, key=len)
    return ""
