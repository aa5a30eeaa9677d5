"""Encodes alert rules for storage so that an older release fails visibly on options that it does not know.

An older evaluator would ignore unknown fields, and so evaluate the rule wrongly. So `delay`, `for` and `new` are stored
in an *envelope* around the tree of the rule's search. An evaluator that does not know the envelope cannot decode the
search, and shows the envelope's tag as the rule's error. The flag `skip_ignored` has an envelope of its own inside
that one, and a status rule has one instead of it.

Up to release 0.10.0, flags turned on what all rules for new kinds and all digests do now. A new rule is stored with
these flags. An earlier one keeps its own, because an evaluator of 0.10.0 would report each known error again if they
changed while it runs.

The time and the zone of a digest are stored as two contradictory filters on one field, so that the stored search
matches nothing in an older release. Existing rules have this format.
"""

from collections.abc import Iterable, Iterator

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import asdict, replace

from common.alerts.migrations.earlier_rules import as_stored, upgraded_rule
from common.alerts.rules import TOPIC, Rule, RuleEntry, RuleKind
from common.client.replicated_objects import ObjectKind

_TAG = "delay, for and new need a release after 0.4.0"  # stored rules have this text
_DIGEST_FIELD = "a digest needs a release after 0.6.0"  # and this one
_SKIP_IGNORED_TAG = "skip_ignored needs a release after 0.8.0"  # and this one
_STATUS_TAG = "status needs a release after 0.8.0"  # and this one
_NO_TREE = "null"
_FLAGS = ("per_frame", "per_kind", "regressions", "skip_ignored", "ranked")
_FLAGS_OF_NEW_RULES = {RuleKind.NEW: ("per_kind", "regressions", "skip_ignored"), RuleKind.CHANGES: ("ranked",)}


class _FlaggedRule(Rule, frozen=True, kw_only=True, omit_defaults=True):
    """A rule with the flags that only its stored form has."""

    per_frame: bool = False
    per_kind: bool = False
    regressions: bool = False
    skip_ignored: bool = False
    ranked: bool = False


class _FlaggedEntry(Struct):
    """The rule of a stored entry."""

    rule: _FlaggedRule


class _Envelope(Struct, frozen=True, array_like=True, tag=_TAG):
    """The options around a search tree. It is encoded as a tagged array, like the nodes of that tree."""

    delay_ms: int
    for_ms: int
    new_ms: int
    tree: Raw


class _SkipIgnoredEnvelope(Struct, frozen=True, array_like=True, tag=_SKIP_IGNORED_TAG):
    """The search tree of a rule with `skip_ignored`."""

    tree: Raw


class _StatusEnvelope(Struct, frozen=True, array_like=True, tag=_STATUS_TAG):
    """The duration of a status rule, and its search tree."""

    status_ms: int
    tree: Raw


_decode_flagged = msgspec.json.Decoder(_FlaggedEntry).decode
_decode_status = msgspec.json.Decoder(_StatusEnvelope).decode
_decode_envelope = msgspec.json.Decoder(_Envelope).decode
_decode_skip_ignored = msgspec.json.Decoder(_SkipIgnoredEnvelope).decode


class StoredRules(ObjectKind[RuleEntry]):
    """Converts between the stored form of a rule and today's, so that nothing else sees the stored one."""

    def encode(self, entry: RuleEntry) -> str:
        """Encode an entry as JSON, with the options that older releases do not know wrapped into its search."""
        rule = entry.rule and _with_envelopes(_with_flags(as_stored(entry.rule)))
        return super().encode(replace(entry, rule=rule))

    def decode(self, texts: Iterable[str]) -> Iterator[tuple[RuleEntry, str]]:
        """Yield each rule entry among the texts, in today's form, together with its stored text."""
        for stored, text in super().decode(texts):
            rule = stored.rule and upgraded_rule(_without_flags(_without_envelopes(_decode_flagged(text).rule)))
            yield replace(stored, rule=rule), text


def _with_envelopes(rule: _FlaggedRule) -> _FlaggedRule:
    if rule.delay_ms or rule.for_ms or rule.new_ms:
        return _wrapped(rule)
    if rule.changes_at:
        return _wrapped_digest(rule)
    return _wrapped_status(rule) if rule.watches_status else rule


def _without_envelopes(rule: _FlaggedRule) -> _FlaggedRule:
    if rule.search.tree.startswith(f'["{_TAG}"'):
        return _unwrapped(rule)
    if _DIGEST_FIELD in dict(rule.search.fields):
        return _unwrapped_digest(rule)
    if rule.search.tree.startswith(f'["{_STATUS_TAG}"'):
        return _unwrapped_status(rule)
    return rule


def _with_flags(rule: Rule) -> _FlaggedRule:
    flags = _FLAGS_OF_NEW_RULES.get(rule.kind, ()) if rule.stored_flags is None else rule.stored_flags
    members = asdict(replace(rule, stored_flags=None)) | dict.fromkeys(flags, True)
    return _FlaggedRule(**members)


def _without_flags(rule: _FlaggedRule) -> Rule:
    members = asdict(rule)
    flags = tuple(flag for flag in _FLAGS if members.pop(flag))
    if flags != _FLAGS_OF_NEW_RULES.get(rule.kind, ()):
        members["stored_flags"] = flags
    return Rule(**members)


def _wrapped(rule: _FlaggedRule) -> _FlaggedRule:
    """Move the options `delay`, `for`, `new` and `skip_ignored` into envelopes around the rule's search tree."""
    tree = Raw(rule.search.tree or _NO_TREE)
    if rule.skip_ignored:
        tree = Raw(msgspec.json.encode(_SkipIgnoredEnvelope(tree)))
    envelope = _Envelope(rule.delay_ms, rule.for_ms, rule.new_ms, tree)
    search = rule.search._replace(tree=msgspec.json.encode(envelope).decode())
    return replace(rule, search=search, delay_ms=0, for_ms=0, new_ms=0, skip_ignored=False)


def _unwrapped(rule: _FlaggedRule) -> _FlaggedRule:
    """Undo `_wrapped`: move `delay`, `for`, `new` and `skip_ignored` from the stored search back into the rule.

    The search is stored as the JSON array [_TAG, delay_ms, for_ms, new_ms, tree], which an older release refuses
    instead of ignoring those options. With `skip_ignored`, `tree` is wrapped once more. An empty tree is stored as
    null.
    """
    envelope = _decode_envelope(rule.search.tree)
    tree = bytes(envelope.tree).decode()
    if tree.startswith(f'["{_SKIP_IGNORED_TAG}"'):
        tree = bytes(_decode_skip_ignored(tree).tree).decode()
        rule = replace(rule, skip_ignored=True)
    search = rule.search._replace(tree="" if tree == _NO_TREE else tree)
    return replace(rule, search=search, delay_ms=envelope.delay_ms, for_ms=envelope.for_ms, new_ms=envelope.new_ms)


def _wrapped_status(rule: _FlaggedRule) -> _FlaggedRule:
    """Move `status_ms` into the rule's search, so that an older release refuses the rule instead of misreading it."""
    tree = msgspec.json.encode(_StatusEnvelope(rule.status_ms, Raw(rule.search.tree))).decode()
    return replace(rule, search=rule.search._replace(tree=tree), status_ms=0)


def _unwrapped_status(rule: _FlaggedRule) -> _FlaggedRule:
    """Undo `_wrapped_status`: move `status_ms` from the stored search back into the rule."""
    envelope = _decode_status(rule.search.tree)
    return replace(rule, search=rule.search._replace(tree=bytes(envelope.tree).decode()), status_ms=envelope.status_ms)


def _wrapped_digest(rule: _FlaggedRule) -> _FlaggedRule:
    """Move the time and the zone of a digest into the first two field filters of the rule's search."""
    fields = (_DIGEST_FIELD, rule.changes_at), (_DIGEST_FIELD, rule.tz), *rule.search.fields
    return replace(rule, search=rule.search._replace(fields=fields), changes_at="", tz="")


def _unwrapped_digest(rule: _FlaggedRule) -> _FlaggedRule:
    (_, changes_at), (_, tz), *fields = rule.search.fields
    return replace(rule, search=rule.search._replace(fields=tuple(fields)), changes_at=changes_at, tz=tz)


# The evaluator keeps its progress in the same topic, and only it knows which earlier versions it still needs.
RULES = StoredRules(TOPIC, RuleEntry, is_tombstone=lambda entry: entry.rule is None, writers_compact=False)
