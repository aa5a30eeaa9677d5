"""Validates and fills in the title of an alert rule, which is a text with placeholders.

For example, `{@service}: {rate:%} of requests fail` becomes `shop: 5.3% of requests fail`. A title is filled in for
each delivery, so nothing that it quotes is stored with it.
"""

import re
from collections.abc import Mapping

from common.alerts.notifications import EXAMPLE_COLUMN, PROBLEM, REMEDY
from common.alerts.rules import Rule, RuleKind
from common.errors import RequestError
from common.query.grouping.group_by_dimensions import RECORD_VALUES
from common.query.protocol.tables import decoded_plan

TITLE_CHARACTERS = 200
EXAMPLE = "{@service}: {rate:%} of requests fail"
STATUS_TITLE = "Threefold: {problem}"  # for a status rule without a title
IN_ENVIRONMENT = "in_environment"  # stands for a text such as " in production", or for nothing
BUILT_IN_PLACEHOLDERS = {
    RuleKind.ANY: ("count", "error", IN_ENVIRONMENT),
    RuleKind.NEW: ("count", "error", IN_ENVIRONMENT),
    RuleKind.ABOVE: ("count", "error", "duration", IN_ENVIRONMENT),
    RuleKind.COMPUTED: ("duration", IN_ENVIRONMENT),
    RuleKind.ABSENT: ("duration", IN_ENVIRONMENT),
    RuleKind.CHANGES: ("count", "changes"),
}

_TOKEN = re.compile(r"\{\{|\}\}|\{(?P<name>[^{}]+?)(?P<percent>:%)?\}|[{}]")

Cell = int | float | str | None


def template_of(rule: Rule) -> str:
    """Return a rule's title with its placeholders, or "" if it has none."""
    if rule.title:
        return rule.title
    return STATUS_TITLE if rule.watches_status else rule.default_title


def check(rule: Rule) -> None:
    """Raise RequestError unless the rule has a value for each placeholder of its title."""
    if len(rule.title) > TITLE_CHARACTERS or not rule.title.isprintable():
        raise RequestError(f"title must be one line of up to {TITLE_CHARACTERS} characters, such as {EXAMPLE}")
    names = _columns(rule) + built_in_names(rule) + names_from_lines(rule)

    # A token is a placeholder such as `{count}`, a doubled brace, which stands for itself, or a stray single brace.
    for token in _TOKEN.finditer(rule.title):
        if token[0] in ("{", "}"):
            raise RequestError(f"the title has a single {token[0]}; double it, or write a placeholder as in {EXAMPLE}")
        if token["name"] and token["name"] not in names:
            known = ", ".join(f"{{{name}}}" for name in names)
            raise RequestError(f"the title has {token[0]}, but this rule has only {known}; {{NAME:%}} is a percentage")


def built_in_names(rule: Rule) -> list[str]:
    """The built-in placeholders of a rule. A column or a dimension with the same name takes precedence."""
    if rule.watches_status:
        return []
    columns = _columns(rule)
    return [name for name in BUILT_IN_PLACEHOLDERS[rule.kind] if name not in columns]


def names_from_lines(rule: Rule) -> list[str]:
    """Return the names of the placeholders, such as `@record(release)`, that a title can fill from example lines.

    Only some kinds of rules have example lines. A name by which the rule groups (`by`) is left out, because its value
    comes from the alert's group instead.
    """
    has_lines = rule.kind in (RuleKind.ANY, RuleKind.NEW, RuleKind.ABOVE)
    return [name for name in RECORD_VALUES if name not in rule.by] if has_lines else []


def placeholders(template: str) -> set[str]:
    return {token["name"] for token in _TOKEN.finditer(template) if token["name"]}


def filled(template: str, values: Mapping[str, Cell]) -> str:
    """Fill in a title's placeholders. Return "" if a value is missing, as after an erasure.

    The values are inserted as they are, so braces in them are not interpreted.
    """

    def replacement(token: re.Match[str]) -> str:
        """Return the text for one token: a single brace for a doubled one, or the formatted value."""
        name = token["name"]
        if not name:
            return token[0][0]
        value = values[name]
        if value is None:
            # The messages lack this field, so `{@host}` becomes "(no host)", and `{@record(release)}` "(no release)".
            noun = name.removeprefix("@record(").removesuffix(")") if name in RECORD_VALUES else name.removeprefix("@")
            return f"(no {noun})"
        if isinstance(value, str):
            return value
        return _percentage(value) if token["percent"] else _number(value)

    return _TOKEN.sub(replacement, template) if placeholders(template) <= values.keys() else ""


def _columns(rule: Rule) -> list[str]:
    if rule.watches_status:
        return [*rule.by, PROBLEM, REMEDY]
    names = decoded_plan(rule.plan).schema().shown if rule.plan else rule.by
    return [name for name in names if name != EXAMPLE_COLUMN]


def _percentage(share: float) -> str:
    """Format a share as a percentage such as 5.3%, with more decimals where it would round to 0% or 100%."""
    for decimals in range(1, 10):
        text = f"{share * 100:,.{decimals}f}".rstrip("0").removesuffix(".")
        if text not in ("0", "-0", "100"):
            break
    return f"{text}%"


def _number(value: float) -> str:
    if isinstance(value, int):
        return f"{value:,}"
    return f"{value:.4g}" if abs(value) < 1 else f"{value:,.2f}".rstrip("0").removesuffix(".")
