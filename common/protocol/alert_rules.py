"""Alert rules, and the entries of the internal topic in which facades store them."""

import enum
from typing import Annotated

from msgspec import Meta, Struct

from common.protocol.search import Search
from common.topics import Topics

TOPIC = "_alerts"
MOST_RULES = 1_000
RULE_NAME = "[A-Za-z0-9][A-Za-z0-9._-]{0,63}"
LATE_MS = 86_400_000  # a late record recounts its window if that has ended at most this long ago

RuleName = Annotated[str, Meta(pattern=rf"^{RULE_NAME}\Z")]


class RuleKind(enum.StrEnum):
    """When a rule fires."""

    ANY = "any"  # for every match
    ABOVE = "above"  # when a window has more matches than a threshold
    ABSENT = "absent"  # when nothing has matched for some time


class Rule(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A valid rule.

    Attributes:
        query, search: as the user wrote it, and as nodes evaluate it.
        topics: the topics that it reads.
        notify: the names of its destinations in `[notify]`.
        by: dimensions; each group of their values fires by itself.
        cooldown_ms: the least time between two notifications of a group.
        above, window_ms: the threshold, and the length of the windows, which begin at its multiples since 1970.
        absent_ms: the time without a match after which it fires.
    """

    name: RuleName
    query: str
    search: Search
    notify: tuple[str, ...]
    topics: Topics = None
    by: tuple[str, ...] = ()
    cooldown_ms: int = 0
    above: int | None = None
    window_ms: int = 0
    absent_ms: int = 0

    @property
    def kind(self) -> RuleKind:
        return RuleKind.ABSENT if self.absent_ms else RuleKind.ANY if self.above is None else RuleKind.ABOVE

    @property
    def watched(self) -> tuple[object, ...]:
        """What decides which records it reads, and how it counts them."""
        return self.search, self.topics, self.by, self.kind, self.above, self.window_ms


class RuleEntry(Struct, frozen=True, kw_only=True, tag="rule"):
    """The creation, change or removal of a rule, as JSON in a message. Of two entries, the higher `version` counts.

    Attributes:
        version: an id, above that of the entry which it replaces. A copy that compaction makes keeps it.
        rule: None if the rule was removed.
        origin: the version that made the rule. Changes keep it, and with it the rule's progress and history.
        position, made_ms: where and when the rule began.
        revision, changed_at: the version that last changed what the rule watches, and the position of the log then.
        muted_until_ms: no notification is made before this time.
        by_changed_ms: when `by` last changed. Earlier notifications have other groups.
    """

    name: RuleName
    version: str
    rule: Rule | None
    origin: str = ""
    position: str = ""
    made_ms: int = 0
    revision: str = ""
    changed_at: str = ""
    muted_until_ms: int = 0
    by_changed_ms: int = 0
