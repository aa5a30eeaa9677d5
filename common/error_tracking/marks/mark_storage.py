"""Defines how marks are stored in an internal topic, and finds the mark that applies to a kind of error.

A mark is a person's decision to ignore or to resolve a kind. It applies to one service in one topic, its *scope*. A
*narrow* mark also has an environment, excepted kinds, or the releases that do not bring its kind back.

A process that does not know a member of a mark skips it. If it would then hide too much, the mark is stored in a topic
that such a process neither reads nor compacts; see `store_of`. So there are several topics, the *stores*, and one rule
merges them: the latest version of a mark wins, even if it is a removal; see `latest_entries`.
"""

import hashlib
from collections import defaultdict
from collections.abc import Iterable
from typing import Literal, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from common import ids
from common.client.replicated_objects import KEEP_MS, ObjectKind, next_version
from common.error_tracking.marks.mark_limits import LimitValues, MarkLimit
from common.error_tracking.marks.message_kind_hashes import (
    HashedKinds,
    Wildcards,
    covering_hashes,
    value_hash_of,
)
from common.error_tracking.migrations import marks_on_words
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from common.query.values.text_normalisation import folded
from common.topics import Topics, stored_name

TOPIC = "_marks"
ID_CHARACTERS = 16
# With these limits on its excepted kinds and on its releases, a mark fits into one message.
MOST_EXCEPTIONS = 500
MOST_RELEASES = 1_000

MarkState = Literal["ignored", "resolved"]


class MarkScope(NamedTuple):
    """A topic as users name it, and a `@service`, which is None for lines without one."""

    topic: str
    service: str | None

    @classmethod
    def of(cls, topic: object, service: object) -> "MarkScope":
        """Build a scope from the cells of a table. A long service is truncated, as in the groups of an alert rule."""
        return cls(str(topic), None if service is None else str(service)[:VALUE_CHARACTERS])


class KindCorrections(NamedTuple):
    """The hashes of the kinds that a mark covers although its own hash does not, and of those that it must spare."""

    added: frozenset[str] = frozenset()
    spared: frozenset[str] = frozenset()


class StoredMark(Struct, frozen=True, kw_only=True, omit_defaults=True, cache_hash=True):
    """A decision about one kind.

    Attributes:
        until_ms: when an ignore ends; 0 for never.
        environment: the only `@record(environment)` to which it applies; None for all, and "" for lines without one.
        excepted: the kinds to which it does not apply, although they fit its wildcards.
        releases: for "resolved in the next release", the hashes of the releases that had the error until then. They
            are stored because retention may remove the lines that show them.
        only: the only caller, route or host to which it applies.
        surge_lines: so many lines in an hour end an ignore; 0 if none do. See `surges.py`.
        counts_only_errors: only errors count towards `surge_lines`. It is False for a kind that had no errors.
        surged_ms: the time of the first line in the hour that has ended the ignore; 0 until then.
        spares_parts: when it was made, its kind had parts with further details, which `excepted` leaves open.
        is_up_to_date: False for a mark whose hash may name a kind that has been corrected since. The migration gives
            such a mark its `corrections`.
        covers_all_copies: False for a mark that is older than some joins of events and their logged copies.
    """

    scope: MarkScope
    kind_hash: str
    wildcards: Wildcards
    state: MarkState
    author: str | None
    at_ms: int
    until_ms: int = 0
    environment: str | None = None
    excepted: HashedKinds | None = None
    releases: frozenset[str] | None = None
    only: MarkLimit | None = None
    surge_lines: int = 0
    counts_only_errors: bool = False
    surged_ms: int = 0
    is_up_to_date: bool = msgspec.field(default=False, name="knows_corrections")
    corrections: KindCorrections | None = None
    spares_parts: bool = False
    covers_all_copies: bool = False

    @property
    def id(self) -> str:
        """Identify the mark by a hash of its scope (topic and service), its kind, and any environment and limit.

        The state and the time are not included, so a later decision about the same error replaces the earlier one.
        """
        identity: tuple[object, ...] = self.scope, self.kind_hash
        if self.environment is not None:
            identity += (environment_key(self.environment),)
        if self.only:
            identity += (self.only,)
        return hashlib.sha256(msgspec.json.encode(identity)).hexdigest()[:ID_CHARACTERS]

    @property
    def reads_record_values(self) -> bool:
        """True if the mark can be applied to a line only if the line's environment and release are known."""
        return self.environment is not None or self.releases is not None

    @property
    def is_ignoring(self) -> bool:
        """True for an ignore that no surge has ended. After a surge, it is like a resolution whose error is back."""
        return self.state == "ignored" and not self.surged_ms

    @property
    def awaits_surge(self) -> bool:
        return self.is_ignoring and self.surge_lines > 0

    @property
    def back_from_ms(self) -> int:
        """Unless the mark `is_ignoring`, the time from which a line shows that the error is back."""
        return self.surged_ms or self.at_ms + 1

    def covers_environment(self, environment: str | None) -> bool:
        return self.environment is None or environment_key(self.environment) == environment_key(environment)

    def spares(self, kind: str) -> bool:
        """Check whether the mark leaves a kind alone, although its hash may cover that."""
        if self.corrections and HashedKinds(self.corrections.spared, frozenset({()})).covers(kind):
            return True
        return bool(self.excepted and marks_on_words.excepts(self.excepted, self.kind_hash, kind))

    def has_expired(self, now_ms: int) -> bool:
        """Check whether the mark's time has run out. An `until_ms` of 0 means that it never does."""
        return 0 < self.until_ms <= now_ms

    def is_ended_by(self, time_ms: int, release: str | None) -> bool:
        """Check whether a new occurrence of the error, at this time and in this release, reopens a resolved error."""
        if self.is_ignoring or time_ms < self.back_from_ms:
            return False
        # For "resolved in the next release", `releases` has those that already had the error. They do not reopen it.
        is_known_release = self.releases and release and value_hash_of(release) in self.releases
        return not is_known_release


class MarkEntry(Struct, frozen=True, omit_defaults=True, tag="mark"):
    """One version of a mark, named by its id.

    Attributes:
        mark: None if it was removed.
        replaced: the mark that was in force before, which an undo puts back.
        undoes: the change that this entry has undone, so that a repeated undo is recognised.
        changed_as: if a surge has made this version, the version that the user made, which can still be undone.
    """

    name: str
    version: str
    mark: StoredMark | None
    replaced: StoredMark | None = None
    undoes: str = ""
    changed_as: str = ""

    def for_other_stores(self) -> "MarkEntry":
        """Return the removal that goes with this entry into the stores that do not hold its mark."""
        return MarkEntry(self.name, self.version, None) if self.mark else self

    def ended_by_surge(self, surged_ms: int) -> "MarkEntry":
        """Return the next entry. Its version is only just above this one, so a user's concurrent change wins."""
        mark = self.mark and replace(self.mark, surged_ms=surged_ms)
        return replace(self, version=next_version(self), mark=mark, changed_as=self.version)


def _is_tombstone(entry: MarkEntry) -> bool:
    """Check whether an entry only records that a mark is gone: it was removed, or expired at least KEEP_MS ago."""
    return entry.mark is None or entry.mark.has_expired(ids.now_ms() - KEEP_MS)


MARKS = ObjectKind(TOPIC, MarkEntry, is_tombstone=_is_tombstone)
LIMITED_MARKS = ObjectKind("_limited_marks", MarkEntry, is_tombstone=_is_tombstone)
# No new mark is written here. A narrow mark that is stored here moves to MARKS when it is next changed.
NARROW_MARKS = ObjectKind("_narrow_marks", MarkEntry, is_tombstone=_is_tombstone)
MARK_STORES = (MARKS, NARROW_MARKS, LIMITED_MARKS)


def store_of(mark: StoredMark) -> ObjectKind[MarkEntry]:
    """Return where a mark is stored. Without its limit, its surge or the details of kinds, it would hide more."""
    return LIMITED_MARKS if mark.only or mark.surge_lines or mark.spares_parts else MARKS


def environment_key(environment: str | None) -> str:
    """The form in which environments are compared. Like a filter, it ignores case. It is "" for no environment."""
    return folded((environment or "")[:VALUE_CHARACTERS])


def latest_entries(entries: Iterable[MarkEntry]) -> dict[str, MarkEntry]:
    """Merge the entries of all stores, and return the latest for each id, which may be a removal.

    A mark has the same version as the removals that were written with it to the other stores, and outranks those.
    """
    latest: dict[str, MarkEntry] = {}
    for entry in entries:
        rival = latest.get(entry.name)
        if rival is None or entry.version > rival.version or (entry.version == rival.version and entry.mark):
            latest[entry.name] = entry
    return latest


def marks_in_force(entries: Iterable[MarkEntry], topics: Topics, now_ms: int) -> list[StoredMark]:
    """Return the current marks, from the oldest change to the latest, given the entries of all stores.

    Removed and expired marks are left out, and so are those outside `topics`. If `topics` is None, all topics count.
    """
    latest = sorted(latest_entries(entries).values(), key=lambda entry: entry.version)
    marks = (entry.mark for entry in latest if entry.mark and not entry.mark.has_expired(now_ms))
    return [mark for mark in marks if topics is None or stored_name(mark.scope.topic) in topics]


class MarkIndex:
    """Finds the mark of a kind. A lookup computes one hash for each distinct set of wildcards, not for each mark.

    Attributes:
        reads_record_values: True if lookups need the environment or the release of a line, because some mark does.
    """

    def __init__(self, marks: Iterable[StoredMark]) -> None:
        self.reads_record_values = False
        self._marks = defaultdict[tuple[MarkScope, str], list[StoredMark]](list)
        self._wildcards = defaultdict[MarkScope, set[Wildcards]](set)
        self._all_hashes = set[str]()
        self._all_wildcards = set[Wildcards]()
        for mark in marks:
            self.add(mark)

    def add(self, mark: StoredMark) -> None:
        self.reads_record_values |= mark.reads_record_values
        corrected = [(kind_hash, ()) for kind_hash in mark.corrections.added] if mark.corrections else []
        for kind_hash, wildcards in [(mark.kind_hash, mark.wildcards), *corrected]:
            self._marks[mark.scope, kind_hash].append(mark)
            self._wildcards[mark.scope].add(wildcards)
            self._all_hashes.add(kind_hash)
            self._all_wildcards.add(wildcards)

    def find(
        self,
        scope: MarkScope,
        kind: str,
        environment: str | None = None,
        event_environment: str | None = None,
        limit_values: LimitValues = (),
    ) -> StoredMark | None:
        """Return the mark (a decision to ignore or resolve) that applies to a kind of error, or None.

        `scope` is the lines' topic and service, and `environment` is None if they have none. If the lines are logged
        copies of an event, `event_environment` is the event's environment. Among several marks, an ignore wins, and
        then the latest.
        """
        applying = self._marks_on(scope, kind, environment)
        if event_environment and not environment:
            applying += self._marks_on(scope, kind, event_environment)
        if not applying:
            return None
        limits = {None, *(MarkLimit.of(name, value) for name, value in limit_values)}
        return max((mark for mark in applying if mark.only in limits), key=_precedence, default=None)

    def find_for_key(self, scope: MarkScope, key: str, environment: str | None = None) -> StoredMark | None:
        """Like `find`, for the key of a kind as nodes report it."""
        return self.find(scope, classify_record.spelled(key), environment)

    def _marks_on(self, scope: MarkScope, kind: str, environment: str | None) -> list[StoredMark]:
        return [mark for mark in self.on_kind(scope, kind) if mark.covers_environment(environment)]

    def on_kind(self, scope: MarkScope, kind: str) -> list[StoredMark]:
        """Return all marks on a kind or its ancestors in a scope, whatever their environments and limits."""
        # A mark stores only the hash of its template, such as "user <*> left", and the positions of its wildcards. So
        # mask the kind at each known set of positions, and look up those hashes.
        if scope not in self._wildcards:
            return []
        hashes = covering_hashes(kind, self._wildcards[scope])
        found = (mark for kind_hash in hashes for mark in self._marks.get((scope, kind_hash), ()))
        return [mark for mark in found if not mark.spares(kind)]

    def has_kind(self, kind: str) -> bool:
        """True if a kind may be marked in some scope and environment."""
        return not self._all_hashes.isdisjoint(covering_hashes(kind, self._all_wildcards))

    def has_key(self, key: str) -> bool:
        """Like `has_kind`, for the key of a kind as nodes report it."""
        return self.has_kind(classify_record.spelled(key))


def _precedence(mark: StoredMark) -> tuple[bool, int, str, bool, bool]:
    """Rank the marks that apply to the same lines. The highest wins: an ignore beats a resolution, then the latest."""
    has_environment = mark.environment is not None
    # The last three members only break ties, so that every process chooses the same mark.
    return mark.is_ignoring, mark.at_ms, mark.kind_hash, has_environment, mark.only is not None
