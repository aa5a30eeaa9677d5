"""Completes a rule that an earlier release has stored: its search, its plan and its title.

The states of a rule are tied to the stored spelling of its search, in this release and in 0.10.0. A new spelling would
count as an edit, and restart the rule. So a converted rule keeps that spelling in `stored_search`, and is written back
with it.
"""

import contextlib
from typing import NamedTuple

from msgspec.structs import replace

from common.alerts.rules import Rule, RuleEntry, RuleKind
from common.errors import InvalidMessageError, RequestError
from common.query.migrations.stored_searches import upgraded_search
from common.query.parser import parse_table
from common.query.protocol.search import staged_of
from common.query.protocol.tables import encoded_plan


class SetupTitle(NamedTuple):
    """The title for a rule of this kind whose query, up to its `where`, is this one."""

    kind: RuleKind
    query: str
    title: str


# The setup of release 0.7.0 has stored these rules without titles.
SETUP_TITLES = {
    "failed-requests": SetupTitle(
        RuleKind.COMPUTED,
        "status>=100 status<600 | stats count() as requests, count() if (status>=500) as failed,"
        " last(status) if (status>=500) as threefold.example by @service | math failed / requests as rate",
        "{@service}: {rate:%} of requests fail ({failed} of {requests})",
    ),
    "collectors": SetupTitle(
        RuleKind.ABSENT,
        "@service=threefold-heartbeat behind_s<300",
        "{@host}: no current logs for {duration}, so its errors raise no alerts;"
        " the machine or its collector is down, or far behind",
    ),
    "log-backup": SetupTitle(
        RuleKind.ABSENT, "@service=threefold-backup", "Threefold: no backup of the log for {duration}"
    ),
    "digest": SetupTitle(RuleKind.CHANGES, "", "Daily digest: {changes}"),
}


def upgraded_rule(rule: Rule) -> Rule:
    """Return a stored rule in today's form. An invalid search or query is left for the evaluator to report."""
    with contextlib.suppress(InvalidMessageError):
        search = upgraded_search(rule.search)
        if search != rule.search:
            rule = replace(rule, search=search, stored_search=rule.search)

    # Release 0.3.0 dropped the plan of a computed rule when it copied its entry.
    if rule.kind is RuleKind.COMPUTED and not (rule.plan or rule.watches_status):
        with contextlib.suppress(RequestError):
            rule = replace(rule, plan=encoded_plan(parse_table(rule.query, has_topics=True).plan))

    # The default fits only if the user has changed nothing but the threshold, which comes after `where`.
    known = SETUP_TITLES.get(rule.name)
    if known and not rule.title and known.kind is rule.kind and known.query == rule.query.partition(" | where ")[0]:
        rule = replace(rule, default_title=known.title)
    return rule


def as_stored(rule: Rule) -> Rule:
    """Return a rule as it is written back: with the stored spelling of its search, and without a default title."""
    return replace(rule, search=rule.stored_search or rule.search, stored_search=None, default_title="")


def as_replacement(rule: Rule, old: RuleEntry | None) -> Rule:
    """Prepare a user's rule for the comparison with the entry `old`, which it would replace.

    If the query is unchanged, the rule gets the stored search, which an earlier release may have spelled differently.
    """
    rule = upgraded_rule(rule)
    if old and old.rule and old.rule.query == rule.query and staged_of(old.rule.search) == staged_of(rule.search):
        return replace(rule, search=old.rule.search, stored_search=old.rule.stored_search)
    return rule
