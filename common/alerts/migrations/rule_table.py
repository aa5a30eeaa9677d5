"""The table of current alert rules, built from the entries in their topic.

It repairs entries written by release 0.3.0.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from common.alerts.migrations.rule_encoding import RULES
from common.alerts.rules import RuleEntry
from common.client.replicated_objects import ObjectTable


class RuleTable(ObjectTable[RuleEntry]):
    """The latest entry of each rule.

    To mute a rule, release 0.3.0 copied its entry without the fields that it did not know. This table restores them.
    """

    def __init__(self, texts: Iterable[str] = ()) -> None:
        self._complete: dict[str, RuleEntry] = {}  # the last entry of each name that 0.3.0 has not written
        super().__init__(RULES, texts)

    def read(self, texts: Iterable[str]) -> list[RuleEntry]:
        """Add some texts of the topic, and return their entries. A repaired one follows the copy that it replaces."""
        entries = []
        for entry, text in RULES.decode(texts):
            self.put(entry, text)
            entries += [entry, self.entries[entry.name]]
        return entries

    def put(self, entry: RuleEntry, text: str) -> None:
        """Add an entry, which is one stored version of a rule, and repair it if release 0.3.0 has dropped options.

        In a mixed cluster, 0.3.0 mutes a rule by writing a copy without the options that it does not know, such as
        `remind`. So this remembers the last *complete* entry, which a newer release wrote, and applies such a mute to
        that instead.
        """
        super().put(entry, text)
        name = entry.name
        is_complete = bool(entry.edited_ms)  # only newer releases write `edited_ms`
        if is_complete and entry.version >= self._complete.get(name, entry).version:
            self._complete[name] = entry

        # A later entry that agrees with the complete one in the fields that 0.3.0 knows is such a mute.
        last, complete = self.entries[name], self._complete.get(name)
        if complete and last.version > complete.version and _legacy_fields(last) == _legacy_fields(complete):
            muted = replace(complete, version=last.version, muted_until_ms=last.muted_until_ms, muted_by="")
            self.entries[name], self._texts[name] = muted, RULES.encode(muted)


def _legacy_fields(entry: RuleEntry) -> object:
    """The fields that 0.3.0 preserves when it mutes a rule. If they are equal, the rule was not edited."""
    rule = entry.rule and replace(entry.rule, every_ms=0, plan="", remind_ms=0, severity=None, labels=(), runbook="")
    return entry.origin, entry.revision, rule
