"""The internal topic of alerts: reads the rules, stores the evaluator's commits, and compacts the topic.

A commit is one JSON document, cut into as many messages as it needs. It counts only when all of them have been read. So
a position is never seen without the state and the notifications that account for the records before it.
"""

import secrets
from collections.abc import Callable, Iterable, Sequence
from typing import Literal

import msgspec
from msgspec import Raw, Struct

from common import alert_entries, ids
from common.batches import batched
from common.client.log import LogClient
from common.protocol.alert_rules import TOPIC, Rule, RuleEntry
from common.protocol.alerts import JOINED, Forget
from common.protocol.content import Message
from common.protocol.messages import PAGE_MESSAGES, Append, Appended, Arrived, Erased, ReadSince
from common.protocol.notifications import Notification
from common.protocol.position import BEGINNING
from nodes.alerts import conditions
from nodes.alerts.witnesses import Witness

PART_CHARACTERS = 16_000  # of a commit in one message; a character has up to four bytes
APPEND_BYTES = 500_000
SPARE_BYTES = 128_000  # the topic is compacted when it has this much more than twice the size of its live entries
MESSAGE_OVERHEAD = 300  # bytes that are counted for each message, so that many small ones are compacted, too
KEEP_MS = 7 * 86_400_000  # tombstones and incomplete commits are kept for a split that lasts this long

_PART_PREFIX = '{"type":"part",'


class RuleProgress(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A position of a rule together with the state of its condition at that position.

    Attributes:
        origin: that of its RuleEntry.
        entry: the version of the RuleEntry that applies at the position.
        version: an id.
        missed_ms, last_fired_ms: as in RuleReport.
    """

    name: str
    origin: str
    entry: str = ""
    version: str
    position: str
    state: Raw
    missed_ms: int = 0
    last_fired_ms: int = 0

    @property
    def rank(self) -> tuple[str, str]:
        """Of two, the higher one counts. The entry comes first, because compaction drops those that were passed."""
        return self.entry, self.version


class Parcel(Struct, kw_only=True, omit_defaults=True):
    """A notification for one destination. It is `gathered` when a later notification has taken over its count.

    Attributes:
        by: the dimensions of its group, which the rule may no longer have.
        earlier: the rule that made it, if that had already been changed.
        had_values: it was sent with values that have since been erased, so it says nothing about the group ().
    """

    notification: Notification
    origin: str
    destination: str
    by: tuple[str, ...] = ()
    earlier: Rule | None = None
    had_values: bool = False
    state: Literal["pending", "delivered", "failed", "gathered"] = "pending"
    attempts: int = 0
    error: str = ""

    @property
    def key(self) -> tuple[str, str]:
        """What all stored states of this parcel have in common."""
        return self.notification.id, self.destination


class _AlertCommit(Struct, frozen=True):
    progress: Sequence[RuleProgress]
    parcels: Sequence[Parcel]


class _CommitPart(Struct, frozen=True, tag="part"):
    commit: str
    number: int
    parts: int
    text: str


class AlertStore:
    """What one reader knows of the topic. Its methods raise UnavailableError, and may then be called again.

    Attributes:
        rules: the last entry of each name, with tombstones.
        written: the number of messages that it has stored.
        witnesses: of all values of groups that the topic holds, also in outdated commits.
    """

    def __init__(self, client: LogClient, now_ms: Callable[[], int]) -> None:
        self.rules: dict[str, RuleEntry] = {}
        self.written = 0
        self.witnesses: set[Witness] = set()
        self._client = client
        self._now_ms = now_ms
        self._position = BEGINNING
        self._entries: dict[tuple[str, str], dict[str, RuleEntry]] = {}  # by name and origin, and by version
        self._progress: dict[tuple[str, str], RuleProgress] = {}  # by name and origin
        self._foreign: dict[tuple[str, str], list[RuleProgress]] = {}  # see `take_foreign`
        self._incomplete: dict[str, dict[int, _CommitPart]] = {}
        self._own: set[str] = set()  # commits that need not be decoded when they are read back
        self._parcels: list[Parcel] = []
        self._newest_ms = 0  # the highest time in an id that was read or made
        self._read_bytes = 0  # since the last compaction
        self._live_bytes = 0  # that the last compaction has copied

    async def read(self) -> list[Parcel]:
        """Read to the end of the topic. Returns the parcels that other evaluators have stored since the last call."""
        while True:
            request = ReadSince(position=self._position, limit=PAGE_MESSAGES, topics=(TOPIC,))
            page = await self._client.ask(request, Arrived)
            for entry in alert_entries.decode(message.msg for message in page.entries):
                if entry.name not in self.rules or entry.version > self.rules[entry.name].version:
                    self.rules[entry.name] = entry
                if entry.rule:
                    self._entries.setdefault((entry.name, entry.origin), {})[entry.version] = entry
            for message in page.entries:
                self._newest_ms = max(self._newest_ms, ids.time_ms(message.id))
                self._read_bytes += len(message.msg) + MESSAGE_OVERHEAD
                if message.msg.startswith(_PART_PREFIX):
                    self._assemble(msgspec.json.decode(message.msg, type=_CommitPart))
            self._position = page.next
            if not page.more:
                parcels, self._parcels = self._parcels, []
                return parcels

    def progress(self, entry: RuleEntry) -> RuleProgress | None:
        """The last stored progress of a rule."""
        return self._progress.get((entry.name, entry.origin))

    def take_foreign(self) -> list[RuleProgress]:
        """The progress that other evaluators have stored since the last call: the JOINED highest of each rule."""
        foreign, self._foreign = self._foreign, {}
        return [progress for stored in foreign.values() for progress in stored]

    def entries_from(self, last: RuleEntry, version: str) -> list[RuleEntry]:
        """The entries of a rule from a version on, the oldest first. They always end with its `last` one."""
        entries = self._entries.get((last.name, last.origin), {})
        return [*(entries[one] for one in sorted(entries) if version <= one < last.version), last]

    def is_obsolete(self, name: str, origin: str) -> bool:
        """True if a rule was removed or made anew. What refers to an entry that has not arrived yet is not obsolete."""
        if (entry := self.rules.get(name)) is None or entry.version < origin:
            return ids.time_ms(origin) < self._now_ms() - KEEP_MS
        return entry.rule is None or entry.origin != origin

    def new_id(self) -> str:
        """An id above all that were read, also if this host's clock is a little behind that of their writer."""
        now_ms = self._now_ms()
        self._newest_ms = min(max(now_ms, self._newest_ms + 1), now_ms + ids.AHEAD_MS // 2)
        return ids.id_at(self._newest_ms * 1_000_000, secrets.randbits(62))

    async def commit(self, progress: Sequence[RuleProgress], parcels: Sequence[Parcel]) -> None:
        """Store progress and parcels atomically: readers ignore a commit that lacks a part."""
        await self._append(self._parts(progress, parcels))
        self._keep(progress)
        self.witnesses |= _witnesses(progress, parcels)

    @property
    def needs_compaction(self) -> bool:
        """True if most of the topic is outdated."""
        return self._read_bytes > 2 * self._live_bytes + SPARE_BYTES

    async def compact(self, parcels: Sequence[Parcel]) -> None:
        """Copy what is live, with these parcels, and then remove all that was read. Entries not yet read stay."""
        oldest = ids.first_id(max(self._now_ms() - KEEP_MS, 0))
        self._progress = {key: progress for key, progress in self._progress.items() if not self.is_obsolete(*key)}
        self._incomplete = {commit: parts for commit, parts in self._incomplete.items() if commit > oldest}
        self.rules = {name: entry for name, entry in self.rules.items() if entry.rule or entry.version > oldest}
        self._own.clear()
        self._entries = {
            (last.name, last.origin): {entry.version: entry for entry in self._needed(last)}
            for last in self.rules.values()
        }
        texts = [
            *(alert_entries.encode(entry) for entries in self._entries.values() for entry in entries.values()),
            *(msgspec.json.encode(part).decode() for parts in self._incomplete.values() for part in parts.values()),
            *self._parts([*self._progress.values()], parcels),
        ]
        # Set first, so that a Forget which keeps failing does not cause a copy in every round.
        self._read_bytes, self._live_bytes = 0, sum(len(text) + MESSAGE_OVERHEAD for text in texts)
        await self._append(texts)
        await self._client.ask(Forget(topic=TOPIC, position=self._position), Erased)
        self.witnesses = _witnesses(self._progress.values(), parcels)

    def _needed(self, last: RuleEntry) -> list[RuleEntry]:
        """The entries of a name that its stored progress has not passed."""
        stored = self.progress(last)
        return self.entries_from(last, stored.entry if stored else "") if last.rule else [last]

    def _assemble(self, part: _CommitPart) -> None:
        if part.commit in self._own:
            return
        parts = self._incomplete.setdefault(part.commit, {})
        parts[part.number] = part
        if len(parts) == part.parts:
            del self._incomplete[part.commit]
            commit = msgspec.json.decode("".join(parts[number].text for number in sorted(parts)), type=_AlertCommit)
            self._keep(commit.progress)
            self._parcels += commit.parcels
            self.witnesses |= _witnesses(commit.progress, commit.parcels)
            for progress in commit.progress:
                key = progress.name, progress.origin
                self._foreign[key] = sorted([*self._foreign.get(key, ()), progress], key=lambda one: one.rank)[-JOINED:]

    def _keep(self, stored: Iterable[RuleProgress]) -> None:
        for progress in stored:
            key = progress.name, progress.origin
            if key not in self._progress or progress.rank > self._progress[key].rank:
                self._progress[key] = progress

    def _parts(self, progress: Sequence[RuleProgress], parcels: Sequence[Parcel]) -> list[str]:
        commit, text = self.new_id(), msgspec.json.encode(_AlertCommit(progress, parcels)).decode()
        self._own.add(commit)
        starts = range(0, len(text), PART_CHARACTERS)
        return [
            msgspec.json.encode(
                _CommitPart(commit, number, len(starts), text[start : start + PART_CHARACTERS])
            ).decode()
            for number, start in enumerate(starts)
        ]

    async def _append(self, texts: Sequence[str]) -> None:
        for batch in batched(texts, lambda text: len(text.encode()), max_bytes=APPEND_BYTES, max_items=PAGE_MESSAGES):
            messages = tuple(Message(self.new_id(), text, topic=TOPIC) for text in batch)
            await self._client.ask(Append(entries=messages, fresh=True), Appended)
            self.written += len(messages)


def _witnesses(progress: Iterable[RuleProgress], parcels: Iterable[Parcel]) -> set[Witness]:
    notifications = [parcel.notification for parcel in parcels if parcel.notification.group]
    return {((one.rule, one.group), witness) for one in notifications for witness in one.witnesses} | {
        ((one.name, group), witness)
        for one in progress
        for group, witness in conditions.witnesses(msgspec.json.decode(one.state, type=conditions.ConditionState))
    }
