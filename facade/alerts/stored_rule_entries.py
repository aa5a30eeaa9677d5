"""Builds the entry that is stored in the topic of alert rules when a user creates, edits or mutes a rule or a group."""

from msgspec.structs import replace

from common.alerts.migrations.earlier_rules import upgraded_rule
from common.alerts.rules import Group, GroupMute, Retirement, Rule, RuleEntry, RuleKind
from common.client.replicated_objects import new_version, next_version
from common.query.protocol.search import staged_of


def as_replacement(rule: Rule, old: RuleEntry | None) -> Rule:
    """Prepare a user's rule for the comparison with the entry `old`, which it would replace.

    If the query is unchanged, the rule gets the search of `old`, which an earlier release may have encoded differently.
    """
    rule = upgraded_rule(rule)
    if old is None or old.rule is None or old.has_new_meaning:  # Saving it stores that meaning.
        return rule
    if old.rule.query == rule.query and staged_of(old.rule.search) == staged_of(rule.search):
        return replace(rule, search=old.rule.search)
    return rule


def with_rule(old: RuleEntry | None, rule: Rule, version: str, position: str, now_ms: int) -> RuleEntry:
    """Return the entry (the stored version of a rule) that creates `rule`, or that replaces the entry `old`.

    `position` is the current end of the log, where a new rule starts. An edit that changes which records are watched,
    such as a new query, sets `revision` to this version and applies from that position on. Other edits keep the
    revision, and apply at once.
    """
    # An entry without a rule marks a removed one.
    if old is None or old.rule is None:
        entry = RuleEntry(name=rule.name, version=version, rule=rule, origin=version, position=position, made_ms=now_ms)
        if old and rule.topics is not None:
            # The evaluator may still report on the removed rule, which may have read other topics. A revision of its
            # own keeps that status from being shown to the readers of the new rule.
            entry = replace(entry, revision=version, changed_at=position)
        return entry
    entry = replace(old, version=version, rule=rule, knew_texts=old.knew_texts and rule.kind is RuleKind.NEW)
    is_same_search = (rule.query, rule.search, rule.plan) == (old.rule.query, old.rule.search, old.rule.plan)
    if old.has_new_meaning or not is_same_search:
        entry = replace(entry, original=None)
    # A longer `absent` time makes a grouped rule look further back, where it may find more senders to watch.
    looks_further_back = bool(rule.by) and rule.absent_ms > old.rule.absent_ms
    if rule.watched != old.rule.watched or entry.original != old.original or looks_further_back:
        entry = replace(entry, revision=version, changed_at=position)
    if rule.by != old.rule.by:
        entry = replace(entry, by_changed_ms=now_ms)

    # Mutes of groups are stored under a *scope*, which changes with `by` and the topics. If `by` has only got further
    # fields, the mute of ("cart",) still covers ("cart", "prod"), so the old scopes are kept. Otherwise they are
    # dropped.
    if rule.topics != old.rule.topics or not rule.subdivides(old.rule.by):
        entry = replace(entry, mute_scopes=())
    elif old.rule.by and rule.by != old.rule.by:
        entry = replace(entry, mute_scopes=GroupMute.scopes_of(old))
    return entry


def with_author(entry: RuleEntry, author: str, now_ms: int) -> RuleEntry:
    """Record who has made, changed or removed a rule; "" on a cluster without tokens."""
    return replace(entry, author=author, edited_ms=now_ms)


def with_mute(old: RuleEntry, duration_ms: int, now_ms: int) -> RuleEntry:
    """Mute the whole rule. A duration of 0 unmutes it."""
    return replace(old, version=next_version(old), muted_until_ms=now_ms + duration_ms if duration_ms else 0)


def group_mute(entry: RuleEntry, group: Group, old: GroupMute | None, duration_ms: int, now_ms: int) -> GroupMute:
    """Mute one group. A duration of 0 unmutes it."""
    until_ms = now_ms + duration_ms if duration_ms else 0
    scope = old.scope if old else GroupMute.scope_of(entry)  # `old` may date from before the rule's last dimensions.
    return GroupMute(entry.name, entry.origin, scope, group, new_version(old), until_ms)


def retirement(entry: RuleEntry, group: Group, old: Retirement | None, now_ms: int) -> Retirement:
    return Retirement(entry.name, entry.origin, Retirement.scope_of(entry), group, new_version(old), now_ms)
