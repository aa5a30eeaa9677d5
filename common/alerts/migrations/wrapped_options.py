"""Takes the options of a rule out of its search, where releases up to 0.11.0 have stored them.

They did so to make an older evaluator fail on options that it did not know. `delay`, `for` and `new` are in an
*envelope* around the tree of the search. The flag `skip_ignored` has an envelope of its own inside that one, and a
status rule has one instead of it. The time and the zone of a digest are two contradictory filters on one field.
"""

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from common.alerts.rules import Rule

_TAG = "delay, for and new need a release after 0.4.0"  # stored rules have this text
_DIGEST_FIELD = "a digest needs a release after 0.6.0"  # and this one
_SKIP_IGNORED_TAG = "skip_ignored needs a release after 0.8.0"  # and this one
_STATUS_TAG = "status needs a release after 0.8.0"  # and this one
_NO_TREE = "null"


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


_decode_status = msgspec.json.Decoder(_StatusEnvelope).decode
_decode_envelope = msgspec.json.Decoder(_Envelope).decode
_decode_skip_ignored = msgspec.json.Decoder(_SkipIgnoredEnvelope).decode


def unwrapped_rule(rule: Rule) -> Rule:
    """Return a stored rule with its options in their own members, and with a plain search."""
    if rule.search.tree.startswith(f'["{_TAG}"'):
        return _unwrapped_durations(rule)
    if _DIGEST_FIELD in dict(rule.search.fields):
        return _unwrapped_digest(rule)
    if rule.search.tree.startswith(f'["{_STATUS_TAG}"'):
        return _unwrapped_status(rule)
    return rule


def _unwrapped_durations(rule: Rule) -> Rule:
    """The search is the JSON array [_TAG, delay_ms, for_ms, new_ms, tree], in which an empty tree is null."""
    envelope = _decode_envelope(rule.search.tree)
    tree = bytes(envelope.tree).decode()
    if tree.startswith(f'["{_SKIP_IGNORED_TAG}"'):
        tree = bytes(_decode_skip_ignored(tree).tree).decode()
    search = rule.search._replace(tree="" if tree == _NO_TREE else tree)
    return replace(rule, search=search, delay_ms=envelope.delay_ms, for_ms=envelope.for_ms, new_ms=envelope.new_ms)


def _unwrapped_status(rule: Rule) -> Rule:
    envelope = _decode_status(rule.search.tree)
    return replace(rule, search=rule.search._replace(tree=bytes(envelope.tree).decode()), status_ms=envelope.status_ms)


def _unwrapped_digest(rule: Rule) -> Rule:
    (_, changes_at), (_, tz), *fields = rule.search.fields
    return replace(rule, search=rule.search._replace(fields=tuple(fields)), changes_at=changes_at, tz=tz)
