"""Encodes the entries of alert rules for their topic, and decodes them into today's form."""

from collections.abc import Iterable, Iterator

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from common.alerts.migrations.earlier_rules import upgraded_entry
from common.alerts.rules import TOPIC, RuleEntry, RuleKind
from common.client.replicated_objects import ObjectKind


class _RuleFlag(Struct):
    """The member that only a stored rule has. A rule for new kinds that lacks it has told errors apart by text."""

    per_kind: bool = False


class _FlaggedEntry(Struct):
    rule: _RuleFlag


_decode_flagged = msgspec.json.Decoder(_FlaggedEntry).decode


class StoredRules(ObjectKind[RuleEntry]):
    """Converts between the stored form of a rule and today's, so that nothing else sees the stored one."""

    def encode(self, entry: RuleEntry) -> str:
        """Encode an entry as JSON, without the members that reading has added."""
        rule = entry.rule and replace(entry.rule, default_title="")
        if rule and entry.original:
            rule = replace(rule, search=entry.original.search, plan=entry.original.plan)
        stored = msgspec.to_builtins(replace(entry, rule=rule))
        del stored["original"], stored["knew_texts"]
        if rule and rule.kind is RuleKind.NEW and not entry.knew_texts:
            stored["rule"]["per_kind"] = True
        return msgspec.json.encode(stored).decode()

    def decode(self, texts: Iterable[str]) -> Iterator[tuple[RuleEntry, str]]:
        """Yield each rule entry among the texts, in today's form, together with its stored text."""
        for stored, text in super().decode(texts):
            entry = upgraded_entry(stored)
            if entry.rule and entry.rule.kind is RuleKind.NEW and not _decode_flagged(text).rule.per_kind:
                entry = replace(entry, knew_texts=True)
            yield entry, text


# The evaluator keeps its progress in the same topic, and only it knows which earlier versions it still needs.
RULES = StoredRules(TOPIC, RuleEntry, is_tombstone=lambda entry: entry.rule is None, writers_compact=False)
