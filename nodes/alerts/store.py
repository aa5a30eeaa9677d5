"""Reads and writes the internal topic that stores alert rules, the evaluator's progress, and deliveries.

A *commit* is one JSON document, split into as many messages (*chunks*) as it needs. It counts only when all of them
have been read. So a rule's position is never seen without the state and the notifications that account for the records
before it. An *entry* is one stored version of a rule. All versions share an *origin*, and a rule that is removed and
created again gets a new one. *Compaction* replaces the topic's messages with what is still needed.
"""

import secrets
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter

import msgspec
from msgspec import Raw, Struct

from common import ids
from common.alerts.evaluator_protocol import JOINED
from common.alerts.group_mutes import GroupTable
from common.alerts.rule_encoding import RULES
from common.alerts.rule_table import RuleTable
from common.alerts.rules import GroupEntry, GroupMute, Retirement, Rule, RuleEntry
from common.client.log_client import LogClient
from common.client.replicated_objects import KEEP_MS, CompactedTopic
from nodes.alerts.conditions.state import sources
from nodes.alerts.delivery_record import StoredDelivery
from nodes.alerts.forgetting_erased_values import GroupSource, RuleGroup
from nodes.alerts.migrations.stored_commits import upgraded_commit
from nodes.alerts.state_encoding import decoded_state

CHUNK_CHARACTERS = 16_000  # One message holds this many characters of a commit. Each has up to four bytes.
RETIRED_MS = 366 * 86_400_000  # a retirement is kept for the longest absence

_CHUNK_PREFIX = '{"type":"part",'


class RuleProgress(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A position of a rule together with the state of its condition at that position.

    Attributes:
        origin: that of its RuleEntry.
        entry: the version of the RuleEntry that applies at the position.
        version: from `AlertStore.next_version`.
        missed_ms, last_fired_ms, last_matched_ms: as in RuleReport.
    """

    name: str
    origin: str
    entry: str = ""
    version: str
    position: str
    state: Raw
    missed_ms: int = 0
    last_fired_ms: int = 0
    last_matched_ms: int = 0

    @property
    def rank(self) -> tuple[str, str]:
        """The highest rank counts. The entry comes first, because compaction drops the entries that were passed."""
        return self.entry, self.version


class _AlertCommit(Struct, frozen=True):
    progress: Sequence[RuleProgress]
    deliveries: Sequence[StoredDelivery] = msgspec.field(name="parcels")


class _CommitChunk(Struct, frozen=True, tag="part"):
    commit: str
    number: int
    chunks: int = msgspec.field(name="parts")
    text: str


class AlertStore:
    """What one reader knows of the topic. Its methods raise UnavailableError, and may then be called again.

    Attributes:
        rules: the last entry of each name, with tombstones.
        mutes, retirements: those of single groups.
        erased: the groups whose mutes and retirements the next compaction drops.
        topic: its messages.
        sources: the source messages of all group values and computed texts in the topic, also in outdated commits.
    """

    def __init__(self, client: LogClient, now_ms: Callable[[], int]) -> None:
        self.topic = CompactedTopic(RULES.topic, client, now_ms)
        self._table = RuleTable()
        self.rules = self._table.entries
        self.mutes, self.retirements = GroupTable(GroupMute), GroupTable(Retirement)
        self.erased: set[RuleGroup] = set()
        self.sources: set[GroupSource] = set()
        self._now_ms = now_ms
        self._entries: dict[tuple[str, str], dict[str, RuleEntry]] = {}  # by name and origin, and by version
        self._progress: dict[tuple[str, str], RuleProgress] = {}  # by name and origin
        self._foreign: dict[tuple[str, str], list[RuleProgress]] = {}  # see `take_foreign`
        self._incomplete: dict[str, dict[int, _CommitChunk]] = {}
        self._own_commits: set[str] = set()  # commits that need not be decoded when they are read back
        self._deliveries: list[StoredDelivery] = []
        self._version = ids.first_id(0)  # the highest of any progress

    async def read(self) -> list[StoredDelivery]:
        """Read to the end of the topic. Returns the new deliveries of other evaluators."""
        await self.topic.read(self._add)
        deliveries, self._deliveries = self._deliveries, []
        return deliveries

    def progress(self, entry: RuleEntry) -> RuleProgress | None:
        """The last stored progress of a rule."""
        return self._progress.get((entry.name, entry.origin))

    def entry(self, name: str, origin: str) -> RuleEntry | None:
        """The last entry of a rule, unless the rule was removed or made anew."""
        entry = self.rules.get(name)
        return entry if entry and entry.rule and entry.origin == origin else None

    def last_rule(self, name: str, origin: str) -> Rule | None:
        """The last version of a rule. That of a removed rule is known until the next compaction."""
        entries = self._entries.get((name, origin), {})
        return entries[max(entries)].rule if entries else None

    def next_version(self) -> str:
        """A version above that of all known progress. It has the form of an id, but counts steps instead of time."""
        return ids.id_at((ids.time_ms(self._version) + 1) * 1_000_000, secrets.randbits(62))

    def advance(self, progress: Iterable[RuleProgress]) -> None:
        """Make later versions higher than those of this progress."""
        self._version = max([self._version, *(stored.version for stored in progress)])

    def take_foreign(self) -> list[RuleProgress]:
        """The progress that other evaluators have stored since the last call: the JOINED highest of each rule."""
        foreign, self._foreign = self._foreign, {}
        return [progress for stored in foreign.values() for progress in stored]

    def entries_from(self, last: RuleEntry, version: str) -> list[RuleEntry]:
        """The entries of a rule from a version on, the oldest first. They always end with its `last` one."""
        entries = self._entries.get((last.name, last.origin), {})
        return [*(entries[stored] for stored in sorted(entries) if version <= stored < last.version), last]

    def is_obsolete(self, name: str, origin: str) -> bool:
        """Check whether a rule was removed, or removed and created again under the same name.

        `origin` is the version that created the rule in question. It is an id, and so tells the time of that.
        """
        # Nothing that recent is known of this name. The rule may not have been replicated here yet, or the record of
        # its removal may have been dropped, which happens after KEEP_MS.
        if (entry := self.rules.get(name)) is None or entry.version < origin:
            return ids.time_ms(origin) < self._now_ms() - KEEP_MS

        # An entry without a rule records a removal.
        return entry.rule is None or entry.origin != origin

    async def commit(self, progress: Sequence[RuleProgress], deliveries: Sequence[StoredDelivery]) -> None:
        """Store progress and deliveries atomically: readers ignore a commit that lacks a chunk."""
        self.sources |= _sources(progress, deliveries)  # also a commit that fails may have been stored
        await self.topic.append(self._chunks(progress, deliveries))
        self._keep_progress(progress)

    @property
    def needs_compaction(self) -> bool:
        return self.topic.needs_compaction

    async def compact(self, deliveries: Sequence[StoredDelivery]) -> None:
        """Replace the topic's messages with the rules, mutes and progress that are still needed, and `deliveries`."""
        # First drop from memory what is no longer needed. A commit's id sorts by its time.
        oldest_commit = ids.first_id(max(self._now_ms() - KEEP_MS, 0))
        self._progress = {key: progress for key, progress in self._progress.items() if not self.is_obsolete(*key)}
        # The missing chunks of a recent commit may still arrive.
        self._incomplete = {commit: chunks for commit, chunks in self._incomplete.items() if commit > oldest_commit}
        last_entry_texts = self._table.prune(self._now_ms())
        self._own_commits.clear()

        # An entry is one version of a rule. The evaluator works through them in order, so the older ones that it has
        # not finished yet stay. The newest of each rule is in `last_entry_texts` already.
        kept_entries = {}
        texts: list[str] = []
        for last in self.rules.values():
            needed = self._unfinished_entries(last)
            kept_entries[last.name, last.origin] = {entry.version: entry for entry in needed}
            texts += map(RULES.encode, needed[:-1])
        self._entries = kept_entries

        # Then each rule's last entry, the mutes and retirements, the incomplete commits, and one commit with the
        # present state.
        texts += last_entry_texts
        texts += self._prune_groups()
        for chunks in self._incomplete.values():
            texts += [msgspec.json.encode(chunk).decode() for chunk in chunks.values()]
        texts += self._chunks([*self._progress.values()], deliveries)

        # `sources` has the ids of the messages whose values are in the topic, which are checked for erasures. If the
        # compaction fails, the topic may have both the old and the new values, so it has those of both until it has
        # succeeded.
        copied_sources = _sources(self._progress.values(), deliveries)
        outdated_sources = self.sources - copied_sources
        self.sources |= copied_sources
        await self.topic.compact(texts)
        self.sources -= outdated_sources

    def _prune_groups(self) -> list[str]:
        """Drop the obsolete mutes and retirements of single groups, and return the encoded texts of the others.

        One is obsolete if it has expired, if its group's values were erased, or if its rule was removed. A mute is kept
        for at least KEEP_MS after it was written, so that it still overrides an older one that turns up after a network
        partition.
        """
        now_ms = self._now_ms()
        erased = self.erased
        self.erased = set()

        def is_obsolete(entry: GroupEntry, kept_until_ms: int) -> bool:
            if kept_until_ms < now_ms or (entry.name, entry.group) in erased:
                return True
            return self.is_obsolete(entry.name, entry.origin)

        return [
            *self.mutes.prune(lambda mute: is_obsolete(mute, max(mute.until_ms, ids.time_ms(mute.version) + KEEP_MS))),
            *self.retirements.prune(lambda retirement: is_obsolete(retirement, retirement.at_ms + RETIRED_MS)),
        ]

    def _unfinished_entries(self, newest: RuleEntry) -> list[RuleEntry]:
        """Return the versions of a rule that the evaluator still has to work through, the oldest first.

        If a rule has the versions 1 to 4, and its stored progress is at version 3, these are 3 and 4. Without stored
        progress, they are all four. Of a removed rule, only the entry that records its removal is still needed.
        """
        progress = self.progress(newest)
        is_removed = not newest.rule
        return [newest] if is_removed else self.entries_from(newest, progress.entry if progress else "")

    def _add(self, texts: Sequence[str]) -> None:
        """Apply messages that were read from the topic: mutes, retirements, entries of rules and chunks of commits."""
        for table in (self.mutes, self.retirements):
            table.add(texts)
        for entry in self._table.read(texts):
            if entry.rule:
                self._entries.setdefault((entry.name, entry.origin), {})[entry.version] = entry
        for text in texts:
            if text.startswith(_CHUNK_PREFIX):
                self._assemble(msgspec.json.decode(text, type=_CommitChunk))

    def _assemble(self, chunk: _CommitChunk) -> None:
        """Collect a chunk of another evaluator's commit, and apply the commit once all its chunks have been read."""
        if chunk.commit in self._own_commits:
            return
        chunks = self._incomplete.setdefault(chunk.commit, {})
        chunks[chunk.number] = chunk
        if len(chunks) == chunk.chunks:
            del self._incomplete[chunk.commit]
            text = "".join(chunks[number].text for number in sorted(chunks))
            commit = msgspec.json.decode(upgraded_commit(text), type=_AlertCommit)
            self._keep_progress(commit.progress)
            self._deliveries += commit.deliveries
            self.sources |= _sources(commit.progress, commit.deliveries)

            # Keep the latest few positions that other evaluators have stored for each rule, so that it can skip the
            # records which they have reported. A Match takes at most JOINED of them.
            for progress in commit.progress:
                key = progress.name, progress.origin
                self._foreign[key] = sorted([*self._foreign.get(key, ()), progress], key=attrgetter("rank"))[-JOINED:]

    def _keep_progress(self, stored: Sequence[RuleProgress]) -> None:
        """Remember how far the evaluation of each rule has got, unless newer progress (a higher `rank`) is known."""
        self.advance(stored)  # Whatever is stored from now on must get a higher version than these.
        for progress in stored:
            key = progress.name, progress.origin
            if key not in self._progress or progress.rank >= self._progress[key].rank:
                self._progress[key] = progress

    def _chunks(self, progress: Sequence[RuleProgress], deliveries: Sequence[StoredDelivery]) -> list[str]:
        """Encode a new commit, and return it as the texts of one or more messages."""
        commit, text = self.topic.new_id(), msgspec.json.encode(_AlertCommit(progress, deliveries)).decode()
        self._own_commits.add(commit)
        starts = range(0, len(text), CHUNK_CHARACTERS)
        return [
            msgspec.json.encode(
                _CommitChunk(commit, number, len(starts), text[start : start + CHUNK_CHARACTERS])
            ).decode()
            for number, start in enumerate(starts)
        ]


def _sources(progress: Iterable[RuleProgress], deliveries: Iterable[StoredDelivery]) -> set[GroupSource]:
    """Return the ids of the messages that the values in a commit come from, each with its rule and group."""
    found: set[GroupSource] = set()
    for delivery in deliveries:
        notification = delivery.notification
        found.update(((notification.rule, group), source) for group, source in sources([notification]))
    for stored in progress:
        state = decoded_state(stored.state)
        found.update(((stored.name, group), source) for group, source in sources(state.holders))
    return found
