"""Works out the commands that bring the rules of an earlier `threefold setup` up to date.

A command replaces a whole rule, so it repeats all that the user has chosen, such as destinations and thresholds. Only
the settings that still have an earlier default get today's. The evaluator keeps the rule's known errors and its mutes
across such an edit; see `nodes/alerts/conditions/seen_message_kinds.py`.

*Settings* are the members of a rule in the HTTP API, without those that are unset.
"""

import shlex
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from common.query.group_by_dimensions import DIMENSIONS

Settings = dict[str, Any]

_FLAGS = ("per_kind", "per_frame", "regressions", "skip_ignored", "skip_down_hosts")
_MEMBERS = (
    *("query", "new", "above", "window", "every", "absent", "for", "delay", "cooldown", "remind"),
    *(*_FLAGS, "by", "topic", "severity", "labels", "runbook", "title"),
)
_WHERE = " | where "


class RuleUpdate(NamedTuple):
    """The arguments of `threefold alerts add` that update a rule, and a remark on the user's changes, or ""."""

    arguments: list[str]
    remark: str


def settings_of(arguments: str, title: str) -> Settings:
    """Parse the arguments of `threefold alerts add` that follow the rule's name. They must begin with the query.

    For example, "level>=error --by @service --per-kind" gives {"query": "level>=error", "by": ["@service"], "per_kind":
    True}, plus the `title`.
    """
    query, *options = shlex.split(arguments)
    settings: Settings = {"query": query, "title": title}
    words = iter(options)
    for option in words:
        member = option.removeprefix("--").replace("-", "_")
        if member == "by":
            settings.setdefault("by", []).append(next(words))
        else:
            settings[member] = True if member in _FLAGS else next(words)  # Any other option is followed by its value.
    return settings


def update_of(alert: Mapping[str, Any], current: Settings, earlier: Sequence[Settings]) -> RuleUpdate | None:
    """Return the command that brings a stored default rule up to date while keeping the user's own changes.

    It is a three-way merge of `alert` (the stored rule), `earlier` (that rule's defaults in earlier releases) and
    `current` (today's defaults). A member that still has an earlier default gets today's, and one that the user has
    changed stays. Returns None if nothing would change, or if the user has made it another type of rule.
    """
    stored = {member: alert[member] for member in _MEMBERS if alert.get(member)}
    if alert.get("computed"):
        # For a query with `stats`, the server derives `by` from the query, so it is not a setting.
        stored.pop("by", None)

    if not _is_same_type(alert, current):
        return None

    # Find the members that the user has changed: they have neither today's default nor the earlier one. It is not known
    # which release added the rule, so assume the one that leaves the fewest changes.
    outdated = [member for member in _MEMBERS if stored.get(member) != current.get(member)]
    changes_by_release = [
        [member for member in outdated if stored.get(member) != defaults.get(member)] for defaults in earlier
    ]
    changed = min(changes_by_release, key=len)

    # Keep the user's changes, and take today's default for all other members.
    updated = {member: stored.get(member) if member in changed else current.get(member) for member in _MEMBERS}
    remark = f"You have changed its {', '.join(changed)}; the command keeps that." if changed else ""

    # A rule keeps its known errors and its mutes only if dimensions are appended to `by`, and none is removed.
    if "by" in changed:
        # So append those that are new today, but not any that the user has removed. The kind of error takes up one of
        # the DIMENSIONS that a rule may have.
        old_dimensions = {*stored.get("by", ()), *(name for known in earlier for name in known.get("by", ()))}
        new_dimensions = [name for name in current["by"] if name not in old_dimensions]
        updated["by"] = [*stored.get("by", ()), *new_dimensions][: DIMENSIONS - 1]

    # An edited query that does not use `@record` yet is outdated. If the user has changed only the threshold after
    # `where`, keep that threshold. Otherwise replace the query.
    if "query" in changed and alert.get("computed") and "@record(" not in stored["query"]:
        table, _, threshold = stored["query"].partition(_WHERE)
        if threshold and any(table == known["query"].partition(_WHERE)[0] for known in earlier):
            updated["query"] = current["query"].partition(_WHERE)[0] + _WHERE + threshold
        else:  # The user's title may name columns that the new query lacks.
            updated |= {"query": current["query"], "title": current["title"]}
            remark = "You have changed its query. The command replaces the query and the title, so repeat your changes."

    if not updated["by"]:  # This option needs a group for each machine.
        updated["skip_down_hosts"] = None

    updated = {member: value for member, value in updated.items() if value}
    if updated == stored:
        return None
    return RuleUpdate([alert["name"], *_arguments(updated | {"notify": alert["notify"]})], remark)


def _is_same_type(alert: Mapping[str, Any], current: Settings) -> bool:
    """Check whether the stored rule `alert` is still the same type of rule as today's default, `current`.

    There are three types of default rules: those that fire for each kind of error (`per_kind`), those that fire when
    messages stop arriving (`absent`), and those whose query has a `stats` stage (`computed`).
    """
    if "per_kind" in current:
        return bool(alert.get("per_kind"))
    if "absent" in current:  # Today's default fits only a rule that is not grouped, or is grouped by the same fields.
        return bool(alert.get("absent")) and (alert.get("by") or []) in ([], current["by"])
    return bool(alert.get("computed"))


def _arguments(settings: Settings) -> list[str]:
    """Turn a rule's settings into arguments of `threefold alerts add`: the query, and then the options.

    For example, {"query": "x", "by": ["a", "b"], "per_kind": True} gives `x --by a --by b --per-kind`.
    """
    arguments = [settings.get("query", "")]
    for member, value in settings.items():
        option = f"--{member.replace('_', '-')}"
        if member in _FLAGS:
            arguments.append(option)
        elif member == "labels":
            arguments += [word for name, text in value.items() for word in ("--label", f"{name}={text}")]
        elif member != "query":
            values = value if isinstance(value, list) else [value]
            arguments += [word for item in values for word in (option, str(item))]
    return arguments
