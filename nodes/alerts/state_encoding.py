"""Encodes and decodes the stored state of a rule's condition."""

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import asdict

from common.alerts.rules import Rule, RuleEntry
from nodes.alerts.conditions.state import ConditionState
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.migrations import stored_states


class _SlidingSteps(Struct, array_like=True):
    """The times of a state whose windows slide. `groups` has `since_ms`, `bursts` and `unfinished` of each group."""

    checked_ms: int
    stale: list[Span]
    groups: list[tuple[int, list[Span], list[Span]]]


class _StoredState(ConditionState, omit_defaults=True):
    """A state as it is stored.

    Attributes:
        sliding: for a rule that `slides_by_default`. Its times take precedence, because the previous release rounds
            those in the other members. A state without it counts as one of fixed windows.
    """

    sliding: _SlidingSteps | None = None


def encoded_state(state: ConditionState, rule: Rule) -> bytes:
    if not rule.slides_by_default:
        return msgspec.json.encode(state)
    groups = [(group.since_ms, group.bursts, group.unfinished) for group in state.groups]
    steps = _SlidingSteps(state.checked_ms, state.windows.stale, groups)
    return msgspec.json.encode(_StoredState(**asdict(state), sliding=steps))


def decoded_state(stored: Raw) -> _StoredState:
    """Decode a state, to inspect its groups. A condition continues from the result of `state_to_continue`."""
    state = msgspec.json.decode(stored, type=_StoredState)
    stored_states.upgrade_groups(state)
    return state


def state_to_continue(stored: Raw, entry: RuleEntry, rule: Rule) -> ConditionState:
    """Decode the state from which a rule continues."""
    members = asdict(decoded_state(stored))
    steps = members.pop("sliding")
    state = ConditionState(**members)
    if steps is None:
        stored_states.upgrade_progress(state, entry, rule)
        return state

    state.checked_ms = steps.checked_ms
    state.windows.stale = steps.stale
    for group, times in zip(state.groups, steps.groups, strict=True):
        group.since_ms, group.bursts, group.unfinished = times
    return state
