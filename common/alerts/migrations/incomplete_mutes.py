"""Restores the options that release 0.3.0 has dropped from a rule when it muted it in a mixed cluster."""

from msgspec.structs import replace

from common.alerts.rules import RuleEntry


class MuteRepair:
    """Applies such a mute to the last *complete* entry of its rule, which a newer release has written.

    To mute a rule, 0.3.0 wrote a copy of its entry without the options that it did not know, such as `remind`.
    """

    def __init__(self) -> None:
        self._complete: dict[str, RuleEntry] = {}  # by name

    def note(self, entry: RuleEntry) -> None:
        """Remember an entry that was read, if it is the last complete one of its rule."""
        is_complete = bool(entry.edited_ms)  # only newer releases write `edited_ms`
        if is_complete and entry.version >= self._complete.get(entry.name, entry).version:
            self._complete[entry.name] = entry

    def repaired(self, last: RuleEntry) -> RuleEntry | None:
        """Return the last entry of a rule with its options restored, or None if it is not such a mute."""
        complete = self._complete.get(last.name)
        if complete and last.version > complete.version and _legacy_fields(last) == _legacy_fields(complete):
            return replace(complete, version=last.version, muted_until_ms=last.muted_until_ms, muted_by="")
        return None


def _legacy_fields(entry: RuleEntry) -> object:
    """The fields that 0.3.0 preserves when it mutes a rule. If they are equal, the rule was not edited."""
    rule = entry.rule and replace(entry.rule, every_ms=0, plan="", remind_ms=0, severity=None, labels=(), runbook="")
    return entry.origin, entry.revision, rule, entry.original and entry.original.search
