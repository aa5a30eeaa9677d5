"""Completes a rule that an earlier release has stored: its options, query, search, plan and title."""

import contextlib
import functools
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from common.alerts.migrations.wrapped_options import unwrapped_rule
from common.alerts.rules import MOST_RULES, OriginalSearch, Rule, RuleEntry, RuleKind
from common.errors import InvalidMessageError, RequestError
from common.protocol.search import Search
from common.query.conditions import bare_numbers
from common.query.conditions.condition_tree import And, Contains, Term, terms
from common.query.migrations.earlier_grammar import has_new_meaning, with_quoted_numbers
from common.query.migrations.stored_searches import upgraded_search
from common.query.pipelines.pipeline_plans import Plan, StagedQuery
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.tables import decoded_plan, encoded_plan
from common.query.stages.format import ApplyFormat
from common.query.syntax.parser import parse, parse_table

_Staged = TypeVar("_Staged", Plan, StagedQuery)
# Until its compaction, the topic also holds outdated versions, usually at most two for each rule. A read goes through
# all versions, so a cache that is smaller than the topic never hits.
_CACHED_VERSIONS = 3 * MOST_RULES


class _SetupTitle(NamedTuple):
    """The title for a rule of this kind whose query, up to its `where`, is this one."""

    kind: RuleKind
    query: str
    title: str


# The setup of release 0.7.0 has stored these rules without titles.
_SETUP_TITLES = {
    "failed-requests": _SetupTitle(
        RuleKind.COMPUTED,
        "status>=100 status<600 | stats count() as requests, count() if (status>=500) as failed,"
        " last(status) if (status>=500) as threefold.example by @service | math failed / requests as rate",
        "{@service}: {rate:%} of requests fail ({failed} of {requests})",
    ),
    "collectors": _SetupTitle(
        RuleKind.ABSENT,
        "@service=threefold-heartbeat behind_s<300",
        "{@host}: no current logs for {duration}, so its errors raise no alerts;"
        " the machine or its collector is down, or far behind",
    ),
    "log-backup": _SetupTitle(
        RuleKind.ABSENT, "@service=threefold-backup", "Threefold: no backup of the log for {duration}"
    ),
    "digest": _SetupTitle(RuleKind.CHANGES, "", "Daily digest: {changes}"),
}


def upgraded_entry(entry: RuleEntry) -> RuleEntry:
    """Return a stored entry in today's form, with its `original` search if that differs."""
    if entry.rule is None:
        return entry
    stored = unwrapped_rule(entry.rule)
    rule, is_meaning_new = _upgraded(stored)
    if rule.search == stored.search and not is_meaning_new:
        return replace(entry, rule=rule)
    original = OriginalSearch(stored.search, stored.plan if is_meaning_new else rule.plan, is_meaning_new)
    return replace(entry, rule=rule, original=original)


def upgraded_rule(rule: Rule) -> Rule:
    """Return a stored rule in today's form. An invalid search or query is left for the evaluator to report."""
    upgraded, _ = _upgraded(rule)
    return upgraded


def _upgraded(rule: Rule) -> tuple[Rule, bool]:
    """Return a rule in today's form, and whether its query meant something else when it was stored."""
    with contextlib.suppress(InvalidMessageError):
        rule = replace(rule, search=upgraded_search(rule.search))
        rule = _with_earlier_numbers(rule)

    # Release 0.3.0 dropped the plan of a computed rule when it copied its entry.
    if rule.kind is RuleKind.COMPUTED and not (rule.plan or rule.watches_status):
        with contextlib.suppress(RequestError):
            rule = replace(rule, plan=encoded_plan(parse_table(rule.query, has_topics=True).plan))

    is_meaning_new = False
    with contextlib.suppress(InvalidMessageError):
        rule, is_meaning_new = _in_todays_grammar(rule)

    # The default fits only if the user has changed nothing but the threshold, which comes after `where`.
    known = _SETUP_TITLES.get(rule.name)
    if known and not rule.title and known.kind is rule.kind and known.query == rule.query.partition(" | where ")[0]:
        rule = replace(rule, default_title=known.title)
    return rule, is_meaning_new


@functools.lru_cache(maxsize=_CACHED_VERSIONS)
def _with_earlier_numbers(rule: Rule) -> Rule:
    """Quote the bare numbers in the query of a rule whose search finds them inside longer ones, as up to 0.10.0."""
    query = with_quoted_numbers(rule.query)
    if query == rule.query:
        return rule
    is_current = any(map(bare_numbers.digits_of, _terms_of(rule.search, rule.plan)))
    return rule if is_current else replace(rule, query=query)


@functools.lru_cache(maxsize=_CACHED_VERSIONS)
def _in_todays_grammar(rule: Rule) -> tuple[Rule, bool]:
    """Give a rule the meaning that its query has today, and say whether that differs from the stored one.

    If the query is no longer valid, the rule keeps the stored meaning.
    """
    if not has_new_meaning(rule.query):
        return rule, False
    stored_terms = _terms_of(rule.search, rule.plan)
    has_topics = all(term.subject != "@topic" for term in stored_terms)  # Otherwise that was stored as a field.
    try:
        if rule.plan:
            table = parse_table(rule.query, has_topics=has_topics)
            parsed, plan = table.search, encoded_plan(_with_stored_formats(table.plan, rule))
        else:
            parsed, plan = parse(rule.query, has_topics=has_topics), ""
    except RequestError:
        return rule, True
    search = encoded_search(_with_stored_formats(parsed, rule) if isinstance(parsed, StagedQuery) else parsed)

    # Each change of the grammar has made words into something else. So a rule that lacks none was stored since.
    if stored_terms <= _terms_of(search, plan):
        return rule, False
    return replace(rule, search=search, plan=plan), True


def _terms_of(search: Search, plan: str) -> set[Term]:
    """The terms of a rule, without those that only name a subject, which are added when a rule is stored."""
    stages = decoded_plan(plan).stages if plan else ()
    conditions = And((staged_of(search).conditions, *(each for stage in stages for each in stage.conditions())))
    return {term for term, _ in terms(conditions) if not (isinstance(term, Contains) and not term.text)}


def _with_stored_formats(parsed: _Staged, rule: Rule) -> _Staged:
    """Replace each stage `format` by the stored one, which has the description of the format."""
    stored = (*staged_of(rule.search).stages, *(decoded_plan(rule.plan).stages if rule.plan else ()))
    formats = {stage.name: stage for stage in stored if isinstance(stage, ApplyFormat)}
    stages = (formats.get(stage.name, stage) if isinstance(stage, ApplyFormat) else stage for stage in parsed.stages)
    return replace(parsed, stages=tuple(stages))
