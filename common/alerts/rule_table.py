"""The table of current alert rules, built from the entries in their topic."""

from collections.abc import Iterable

from common.alerts.migrations.incomplete_mutes import MuteRepair
from common.alerts.rule_encoding import RULES
from common.alerts.rules import RuleEntry
from common.client.replicated_objects import ObjectTable


class RuleTable(ObjectTable[RuleEntry]):
    """The latest entry of each rule. One that has lost options is repaired; see `MuteRepair`."""

    def __init__(self, texts: Iterable[str] = ()) -> None:
        self._repair = MuteRepair()
        super().__init__(RULES, texts)

    def read(self, texts: Iterable[str]) -> list[RuleEntry]:
        """Add some texts of the topic, and return their entries. A repaired one follows the copy that it replaces."""
        entries = []
        for entry, text in RULES.decode(texts):
            self.put(entry, text)
            entries += [entry, self.entries[entry.name]]
        return entries

    def put(self, entry: RuleEntry, text: str) -> None:
        """Add an entry, which is one stored version of a rule."""
        super().put(entry, text)
        self._repair.note(entry)
        if repaired := self._repair.repaired(self.entries[entry.name]):
            self.entries[entry.name], self._texts[entry.name] = repaired, RULES.encode(repaired)
