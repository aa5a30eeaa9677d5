"""Works out the commands that bring the rules of an earlier `threefold setup` up to date.

A command replaces a whole rule, so it repeats all that the user has chosen, such as destinations and thresholds. Only
the settings that still have an earlier default get today's. The evaluator keeps the rule's known errors and its mutes
across such an edit; see `nodes/alerts/error_tracking/seen_message_kinds.py`.

*Settings* are the members of a rule in the HTTP API, without those that are unset.
"""

import shlex
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from common.query.grouping.group_by_dimensions import DIMENSIONS, ENVIRONMENT

Settings = dict[str, Any]

# The last stages of `failed-requests`, which release 0.10.0 added.
WORST_ENVIRONMENTS = " | sort failed desc | limit 10 by @service"

_FLAGS = ("skip_down_hosts",)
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

    For example, "level>=error --by @service" gives {"query": "level>=error", "by": ["@service"]}, plus the `title`.
    """
    query, *options = shlex.split(arguments)
    settings: Settings = {"query": query, "title": title}
    words = iter(options)
    for option in words:
        member = option.removeprefix("--").replace("-", "_")
        if member == "by":
            settings.setdefault("by", []).append(next(words))
        elif member in _FLAGS:
            settings[member] = True
        else:
            settings[member] = next(words)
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

    # Keep the user's changes, and take today's default for all other members.
    changed = _changed_by_user(stored, current, earlier)
    updated = {member: stored.get(member) if member in changed else current.get(member) for member in _MEMBERS}
    remark = f"You have changed its {', '.join(changed)}; the command keeps that." if changed else ""

    if "by" in changed:
        updated["by"] = _with_new_dimensions(stored.get("by", ()), current, earlier)

    # Today's `stats` query uses `@record(…)`. An edited query without it is outdated, and so cannot simply be kept.
    has_edited_stats_query = "query" in changed and alert.get("computed")
    if has_edited_stats_query and "@record(" not in stored["query"]:
        new_query = _with_users_threshold(stored["query"], current, earlier)
        if new_query:
            updated["query"] = new_query
        else:  # The user's title may name columns that the new query lacks.
            updated |= {"query": current["query"], "title": current["title"]}
            remark = "You have changed its query. The command replaces the query and the title, so repeat your changes."

    if has_edited_stats_query and _lacks_limit(query := str(updated["query"])):
        updated["query"] = query + WORST_ENVIRONMENTS

    if not updated["by"]:  # This option needs a group for each machine.
        updated["skip_down_hosts"] = None

    updated = {member: value for member, value in updated.items() if value}
    if updated == stored:
        return None
    updated["notify"] = alert["notify"]
    return RuleUpdate([alert["name"], *_arguments(updated)], remark)


def _changed_by_user(stored: Settings, current: Settings, earlier: Sequence[Settings]) -> list[str]:
    """Return the names of the `stored` settings that have neither today's default nor the one they started with.

    It is not known which of the `earlier` releases added the rule, so this assumes the one with the fewest differences.
    """
    unlike_today = [member for member in _MEMBERS if stored.get(member) != current.get(member)]
    changes_by_release = []
    for defaults in earlier:
        changes = [member for member in unlike_today if stored.get(member) != defaults.get(member)]
        changes_by_release.append(changes)
    return min(changes_by_release, key=len)


def _with_new_dimensions(users_dimensions: Sequence[str], current: Settings, earlier: Sequence[Settings]) -> list[str]:
    """Return the `--by` fields that the user has chosen, followed by those that only today's default has.

    Fields are only appended, because the rule would otherwise lose its known errors and its mutes. A field of an
    earlier default that the user has removed does not return.
    """
    old_dimensions = set(users_dimensions)
    for defaults in earlier:
        old_dimensions.update(defaults.get("by", ()))
    new_dimensions = [name for name in current["by"] if name not in old_dimensions]
    limit = DIMENSIONS - 1  # The kind of error takes up one of the dimensions that a rule may have.
    return [*users_dimensions, *new_dimensions][:limit]


def _with_users_threshold(users_query: str, current: Settings, earlier: Sequence[Settings]) -> str | None:
    """Return today's query with the user's threshold, the text after `| where`, such as "rate>0.1".

    Returns None if the user's query has no threshold, or if the part before it is not that of an earlier default.
    """
    users_stages, _, threshold = users_query.partition(_WHERE)
    if not threshold:
        return None
    for defaults in earlier:
        default_stages, _, _ = defaults["query"].partition(_WHERE)
        if users_stages == default_stages:
            current_stages, _, _ = current["query"].partition(_WHERE)
            return f"{current_stages}{_WHERE}{threshold}"
    return None


def _lacks_limit(query: str) -> bool:
    """Check whether WORST_ENVIRONMENTS can be appended to an edited query of `failed-requests`.

    The query must still have the column `failed` and both groupings, and must not sort or limit its table already.
    """
    stages = [stage.strip() for stage in query.split(" | ")]
    tables = [stage for stage in stages if stage.startswith("stats ")]
    has_columns = len(tables) == 1 and " as failed," in tables[0] and f" by @service, {ENVIRONMENT}" in tables[0]
    return has_columns and all(stage.startswith(("math ", "where ")) for stage in stages[stages.index(tables[0]) + 1 :])


def _is_same_type(alert: Mapping[str, Any], current: Settings) -> bool:
    """Check whether the stored rule `alert` is still the same type of rule as today's default, `current`.

    There are three types of default rules: those that fire for each kind of error (`new`), those that fire when
    messages stop arriving (`absent`), and those whose query has a `stats` stage (`computed`).
    """
    if "new" in current:
        return bool(alert.get("new"))
    if "absent" in current:  # Today's default fits only a rule that is not grouped, or is grouped by the same fields.
        return bool(alert.get("absent")) and (alert.get("by") or []) in ([], current["by"])
    return bool(alert.get("computed"))


def _arguments(settings: Settings) -> list[str]:
    """Turn a rule's settings into arguments of `threefold alerts add`: the query, and then the options.

    For example, {"query": "x", "by": ["a", "b"]} gives `x --by a --by b`.
    """
    arguments = [settings.get("query", "")]
    for member, value in settings.items():
        if member == "query":
            continue
        option = f"--{member.replace('_', '-')}"
        if member in _FLAGS:
            arguments.append(option)
        elif member == "labels":
            for name, text in value.items():
                arguments += ["--label", f"{name}={text}"]
        elif isinstance(value, list):
            for item in value:
                arguments += [option, str(item)]
        else:
            arguments += [option, str(value)]
    return arguments
