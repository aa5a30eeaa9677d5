"""The HTTP handlers of `/v1/alerts`, which list, store, remove, mute, test and preview alert rules.

A request sees only the rules that read no topic beyond its own. Any other rule looks as if it did not exist. An *entry*
is a stored version of a rule, and a *report* is the status that the evaluating node gives.
"""

from collections.abc import Iterable
from functools import partial
from typing import NamedTuple

import falcon
import msgspec
import structlog
from msgspec.structs import replace

from common import ids
from common.alerts.evaluator_protocol import AlertReport
from common.alerts.group_mutes import GroupTable, muted_until_ms
from common.alerts.rule_encoding import RULES
from common.alerts.rule_table import RuleTable
from common.alerts.rules import MOST_RULES, Group, GroupMute, Retirement, Rule, RuleEntry, RuleKind
from common.client.replicated_objects import new_version
from common.errors import ForbiddenError, MissingError, RequestError
from common.protocol.log_message import MESSAGE_BYTES, Message
from common.protocol.read_position import NOW
from common.protocol.search import NO_SEARCH
from common.security.tokens import Scope
from common.telemetry.metrics import Timing
from common.topics import is_within
from facade.alerts import digest_preview, evaluator_client, preview, query_advice, response_builders, validation
from facade.alerts import stored_rule_entries as entries
from facade.alerts.handler_dependencies import AlertServices
from facade.alerts.schema import (
    Alert,
    AlertDestination,
    AlertList,
    AlertRequest,
    AlertSenders,
    AlertTest,
    Change,
    MuteRequest,
    RetireRequest,
)
from facade.alerts.senders_of_absence_rule import Senders, WatchFacts
from facade.api import if_match, json_body, query_string, topics
from facade.client import replicated_objects
from facade.client.client import Client
from facade.client.followed_topics import FollowedTopics
from facade.query.advisor import query_text_checks, suggestions
from facade.query.advisor.findings import Correction, Findings, hint_of

log = structlog.get_logger()

RULE_BYTES = MESSAGE_BYTES // 2  # A rule has at most this size. The rest of its message is for its positions.
MOST_MUTES = 10_000  # A rule has at most this many muted groups.
MINIMAL = "return=minimal"  # RFC 7240
_RULE_EXAMPLE = '{"query": "level>=error", "notify": ["ops"]}'


class _StoredRules(NamedTuple):
    """What users have stored in the topic of the rules. Later reads also add to `mutes` and `retirements`."""

    entries: dict[str, RuleEntry]
    mutes: GroupTable[GroupMute]
    retirements: GroupTable[Retirement]


class _RuleTables:
    """The view of that topic which this facade keeps up to date."""

    def __init__(self) -> None:
        self.rules = RuleTable()
        self.mutes = GroupTable(GroupMute)
        self.retirements = GroupTable(Retirement)

    def add_messages(self, messages: Iterable[Message]) -> None:
        for message in messages:
            for table in (self.rules, self.mutes, self.retirements):
                table.add([message.msg])


_RULE_TABLES = FollowedTopics((RULES.topic,), _RuleTables)


def list_all(services: AlertServices, request: falcon.Request, response: falcon.Response) -> None:
    """Answer with all rules that the request may see, each with its state, and with the destinations.

    Unless the client prefers a minimal response, rules that have never matched get advice about their queries.
    """
    query_string.refuse_unknown(request.params, ("topic",))
    stored = _read_rules(services.client, request.context.timing)
    address, report = evaluator_client.evaluator(services.client) or (None, None)  # None if no node evaluates the rules
    states = {state.name: state for state in report.rules} if report else {}

    # Leave out removed rules, whose entries have no rule, and rules that read topics beyond those of the request.
    listed = [
        response_builders.alert(request, entry, entry.rule, stored.mutes.of(entry), report, known=states.get(name))
        for name, entry in services.client.scheduler.paced(sorted(stored.entries.items()))
        if entry.rule and is_within(entry.rule.topics, services.client.topics)
    ]

    # A rule that has never matched may have a typo in its query. Checking that costs searches of the log.
    if request.get_header("Prefer") != MINIMAL:
        unproven = [stored.entries[alert.name].rule for alert in listed if query_advice.is_unproven(alert)]
        advice = query_advice.check_all(services, [*filter(None, unproven)], request.context.must_end)
        listed = [_with_advice(alert, advice.get(alert.name, ())) for alert in listed]
    destinations = [AlertDestination(name, kind) for name, kind in services.destinations.items()]
    json_body.answer(response, AlertList(listed, destinations, address))


def get(services: AlertServices, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Answer with one rule, its state, its firing groups and its history."""
    entry, rule, stored = _find_rule(services, request, name)
    response.etag = if_match.etag_of(_compared_members(request, entry))
    report = evaluator_client.report(services.client, name)
    alert = response_builders.alert_in_detail(request, entry, rule, stored.mutes.of(entry), report)
    retired = response_builders.retired_groups(request, rule, stored.retirements.of(entry))
    alert = replace(alert, retired_groups=retired or msgspec.UNSET)
    if request.get_header("Prefer") != MINIMAL:  # The following warnings cost searches of the log.
        recent = query_advice.recent(services.within(rule.topics), rule, request.context.must_end)
        alert = _with_query_advice(services, request, alert, rule, recent)

        if rule.kind is RuleKind.ABSENT:
            alert = _with_stopped_senders(alert, _senders(services, request, entry, rule, stored, report=report))
    json_body.answer(response, alert)


def put(services: AlertServices, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Create or change a rule, and answer with it and with any warnings. With `dry_run`, nothing is stored.

    It takes effect at the end of the log, so it applies to every post after the response. A changed rule keeps its
    history of notifications.
    """
    query_string.refuse_unknown(request.params, ("dry_run", "topic"))
    is_dry_run = query_string.flag(request.params, "dry_run")
    client = services.client
    timing = request.context.timing
    rule = _parse_rule(services, request, name)
    validation.check_destinations(rule.notify, services.destinations)
    principal = request.context.principal
    if rule.watches_status and principal and not principal.allows(Scope.ADMIN, None):
        raise ForbiddenError("a status rule needs the scope admin, because it shows the status to all readers of rules")

    stored = _read_rules(client, timing)
    old = stored.entries.get(name)

    # If the query is the same, keep its stored encoding, so that an upgrade does not make the rule look changed.
    rule = entries.as_replacement(rule, old)

    change = _classify_change(request, name, rule, stored)
    if not (old and old.rule and old.rule.query == rule.query):  # The other settings of a stored rule stay editable.
        query_text_checks.refuse_mistakes(rule.search, rule.query, has_topics=services.has_topics)
    if change == "created":
        response.status = falcon.HTTP_201

    # Build the entry, which applies from the current end of the log, and store it if anything has changed.
    end_of_log = client.since(NOW, 1, NO_SEARCH, each=False, timing=timing).next
    entry = entries.with_rule(old, rule, new_version(old), end_of_log, ids.now_ms())
    if rule.watches_status:
        entry = replace(entry, hosts=services.host_entries())
    if change != "unchanged":
        entry = entries.with_author(entry, request.context.client, ids.now_ms())
        if not is_dry_run:
            _write_if_match(services, request, entry)
            log.info("alert rule stored", rule=name, change=change, client=request.context.client)
    if not is_dry_run:
        response.etag = if_match.etag_of(_compared_members(request, entry))

    # Build the response. The evaluator knows nothing of a new rule or of a dry run's change, so it is not asked then.
    is_unknown_to_evaluator = change == "created" or (is_dry_run and change == "changed")
    report = None if is_unknown_to_evaluator else evaluator_client.report(client, name)
    alert = response_builders.alert(
        request, entry, rule, stored.mutes.of(entry), report, known=response_builders.state_of(report, name)
    )
    alert = _with_query_advice(services, request, alert, rule)
    if rule.kind is RuleKind.ABSENT and change != "unchanged":
        # Warn of senders that have already stopped. That needs the state of the old rule, even in a dry run.
        old_report = report
        if change == "changed" and not old_report:
            old_report = evaluator_client.report(client, name)
        stopped = _senders(services, request, entry, rule, stored, report=old_report).stopped()
        alert = _with_warning(alert, stopped.warning)
    # Without a report, the response would have the error that no node evaluates the rules. Leave that out, because
    # perhaps none was asked.
    json_body.answer(response, replace(alert, change=change, error=alert.error if report else None))


def delete(services: AlertServices, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Remove a rule. A later rule of this name starts anew."""
    entry, rule, _ = _find_rule(services, request, name)
    removal = RuleEntry(name=name, version=new_version(entry), rule=None, removed_topics=rule.topics)
    removal = entries.with_author(removal, request.context.client, ids.now_ms())
    _write_if_match(services, request, removal)
    log.info("alert rule removed", rule=name, client=request.context.client)
    response.status = falcon.HTTP_204


def mute(services: AlertServices, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Mute a rule or one of its groups for some time. A duration of 0 ends the mute."""
    body = json_body.decode(request, MuteRequest, '{"for": "2h"}')
    duration_ms = validation.duration_ms(body.duration, "a mute")
    entry, rule, stored = _find_rule(services, request, name)
    now_ms = ids.now_ms()
    if body.group is None:
        entry = replace(entries.with_mute(entry, duration_ms, now_ms), muted_by=request.context.client)
        alert = _amend(services, request, entry, expected_to_fire=None)
    else:
        mutes = stored.mutes.of(entry)
        group = validation.group_to_mute(body.group, rule, mutes)

        # Only active mutes of other groups count toward the limit, so a mute can always be extended or ended.
        other_mute_count = sum(muted.until_ms > now_ms for muted in mutes.values() if muted.group != group)
        if duration_ms and other_mute_count >= MOST_MUTES:
            raise RequestError(f"{MOST_MUTES:,} groups are muted, which is the limit; mute the whole rule instead")
        muted = entries.group_mute(entry, group, mutes.get(group), duration_ms, now_ms)
        muted = replace(muted, author=request.context.client)
        # Muting a group that does not fire may be a typo, and gets a hint. Ending a mute (duration 0) gets none.
        alert = _amend(services, request, muted, expected_to_fire=group if duration_ms else None)

        # A mute from before the rule got further `by` fields has fewer values: that of ("cart",) also covers ("cart",
        # "prod"). If it lasts longer than this one, the user should know.
        if muted_until_ms(mutes, group[:-1]) > max(muted.until_ms, now_ms):
            alert = replace(alert, hint="The mute of a wider group still covers this one; see the rule's muted groups.")
    json_body.answer(response, alert)
    log.info("alert rule muted", rule=name, seconds=duration_ms / 1_000, client=request.context.client)


def retire(services: AlertServices, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Stop watching one group until it has a new match."""
    body = json_body.decode(request, RetireRequest, '{"group": {"host": "web-1"}}')
    entry, rule, stored = _find_rule(services, request, name)
    if rule.kind is RuleKind.CHANGES:
        raise RequestError("a digest has no groups; leave a service out with its query, such as -@service=backup")
    if not rule.kind.has_state:
        raise RequestError(
            "a rule for any match or new kinds watches no groups between matches; mute the group, or change the query"
        )
    group = validation.group(body.group, rule)
    retirement = entries.retirement(entry, group, stored.retirements.of(entry).get(group), ids.now_ms())
    retirement = replace(retirement, author=request.context.client, topics=rule.topics)
    senders = _senders(services, request, entry, rule, stored, report=None)  # as they are before the retirement
    alert = _amend(services, request, retirement, expected_to_fire=group)

    # `_amend` adds a hint that the group may be mistyped if it does not fire. But a sender that fell silent before the
    # rule was made does not fire either, and retiring it is how users dismiss the warning about it.
    if alert.hint and rule.kind is RuleKind.ABSENT and group in senders.stopped().last_ms:
        alert = replace(alert, hint=msgspec.UNSET)
    json_body.answer(response, alert)
    log.info("alert group retired", rule=name, client=request.context.client)


def send_test(services: AlertServices, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Have a test notification sent to each destination of a rule."""
    _find_rule(services, request, name)
    json_body.answer(
        response, AlertTest([*map(response_builders.delivery, evaluator_client.send_test(services.client, name))])
    )


def show_preview(services: AlertServices, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Answer with when the rule in the body would have fired. It needs no destination yet."""
    query_string.refuse_unknown(request.params, ("topic",))
    rule = _parse_rule(services, request, name)
    if rule.notify:
        validation.check_destinations(rule.notify, services.destinations)
    if rule.watches_status:
        raise RequestError("a status rule has no preview, because earlier statuses are not stored")
    if rule.kind is RuleKind.CHANGES:
        client = services.within(rule.topics).client
        answer = digest_preview.preview(client, rule, request.context.timing, request.context.must_end)
    else:
        answer = preview.preview(services.client, rule, request.context.timing, request.context.must_end)
    if rule.kind is RuleKind.ABSENT:
        answer = replace(answer, senders=_survey(services, request, rule))

    # Add advice about the query: a correction if there is one, or else the hints that a search would get.
    must_end = request.context.must_end
    findings = query_advice.check(services, rule, must_end)
    suggestion = _suggestion_in(findings)
    if not suggestion:
        findings = query_advice.for_preview(services, rule, answer.matches, must_end)
    json_body.answer(response, replace(answer, suggestion=suggestion, hint=hint_of(findings) or msgspec.UNSET))


def _survey(services: AlertServices, request: falcon.Request, rule: Rule) -> AlertSenders:
    """Return the groups that an absence rule would watch if it were stored now, replacing any of the same name."""
    stored = _read_rules(services.client, request.context.timing)
    old = stored.entries.get(rule.name)

    # A removed rule of this name, or one that the request may not see, counts as none.
    if not (old and old.rule and is_within(old.rule.topics, services.client.topics)):
        old = None

    # Build the entry that saving would store, because it tells since when the rule would watch. Its position in the log
    # does not matter here, and is "".
    entry = entries.with_rule(old, entries.as_replacement(rule, old), new_version(old), "", ids.now_ms())
    report = evaluator_client.report(services.client, rule.name) if old else None
    return _senders(services, request, entry, rule, stored, report=report).survey()


def _senders(
    services: AlertServices,
    request: falcon.Request,
    entry: RuleEntry,
    rule: Rule,
    stored: _StoredRules,
    *,
    report: AlertReport | None,
) -> Senders:
    """Prepare the search for the groups that an absence rule watches."""
    state = response_builders.visible_state(
        request, stored.entries.get(rule.name), response_builders.state_of(report, rule.name)
    )
    watch = WatchFacts.of(entry, state, dict(stored.retirements.of(entry)))
    return Senders(services.client, rule, watch, request.context.timing, request.context.must_end)


def _with_query_advice(
    services: AlertServices, request: falcon.Request, alert: Alert, rule: Rule, recent: Findings = ()
) -> Alert:
    """Return the alert with advice about its rule's query.

    It gets the first of these that applies: a corrected query, the `recent` findings about the latest messages, another
    likely mistake, or a warning about messages that a term on `service` or `host` misses. The search for mistakes runs
    only until the rule has shown that it can match.
    """
    must_end = request.context.must_end
    findings = query_advice.check(services, rule, must_end) if query_advice.is_unproven(alert) else ()
    if not _suggestion_in(findings):
        findings = recent or findings or query_advice.omitted(services, rule, must_end)
    return _with_advice(alert, findings)


def _with_advice(alert: Alert, findings: Findings) -> Alert:
    return _with_warning(replace(alert, suggestion=_suggestion_in(findings)), hint_of(findings))


def _suggestion_in(findings: Findings) -> str | msgspec.UnsetType:
    return next((finding.meant.query for finding in findings if isinstance(finding, Correction)), msgspec.UNSET)


def _with_warning(alert: Alert, warning: str) -> Alert:
    return replace(alert, warning=f"{alert.warning or ''} {warning}".strip() or msgspec.UNSET)


def _with_stopped_senders(alert: Alert, senders: Senders) -> Alert:
    """Add to the response about an absence rule the senders that are silent without an alert, and a warning.

    For example, a host that stopped logging before the rule was created is overdue, but the rule does not fire for it.
    """
    stopped = senders.stopped()
    listed = senders.listed(stopped.last_ms) if stopped.last_ms else msgspec.UNSET
    return _with_warning(replace(alert, stopped=listed), stopped.warning)


def _classify_change(request: falcon.Request, name: str, rule: Rule, stored: _StoredRules) -> Change:
    """Return whether storing `rule` creates a rule, changes one, or repeats the stored one.

    Raises:
        RequestError: there is no room for another rule.
        ForbiddenError: the name is taken by a rule that the request may not see.
    """
    old_entry = stored.entries.get(name)
    if old_entry is None or old_entry.rule is None:  # An entry without a rule marks a removed one.
        may_be_full = len(stored.entries) >= MOST_RULES
        if may_be_full and sum(entry.rule is not None for entry in stored.entries.values()) >= MOST_RULES:
            raise RequestError(f"there are {MOST_RULES:,} rules, which is the limit; remove one first")
        return "created"
    if not is_within(old_entry.rule.topics, request.context.topics):
        raise ForbiddenError(f"the {request.context.principal} may not use the name {name}; choose another one")
    return "unchanged" if old_entry.rule == rule and not old_entry.has_new_meaning else "changed"


def _parse_rule(services: AlertServices, request: falcon.Request, name: str) -> Rule:
    """Decode and validate the rule in the body. It is limited to the topics that the request may read."""
    body = json_body.decode(request, AlertRequest, _RULE_EXAMPLE)
    rule_topics = services.client.topics
    if body.topic is not None:
        # An empty list becomes [""], so that it is refused as an invalid name instead of meaning all topics.
        rule_topics = topics.named_in_body(services, request, validation.names(body.topic) or [""])

    # If the query does not parse, this adds a suggested correction to the error.
    with suggestions.correcting(services.within(rule_topics), {"q": body.query or ""}, request.context.must_end):
        rule = validation.rule(name, body, rule_topics, has_topics=services.has_topics, formats=services.formats)
    validation.check_pagers(rule, services.destinations)
    if len(msgspec.json.encode(rule)) > RULE_BYTES:
        raise RequestError(f"the rule takes over {RULE_BYTES:,} bytes, which is the limit; shorten the query")
    return rule


def _write_if_match(services: AlertServices, request: falcon.Request, entry: RuleEntry) -> None:
    members_of = partial(_compared_members, request)
    if_match.write(request, services.client, RULES, entry, members_of=members_of, subject=f"the rule {entry.name}")


def _compared_members(request: falcon.Request, entry: RuleEntry) -> if_match.Members | None:
    """Return a rule's settings as the API shows them, or None for a removed rule."""
    if entry.rule is None:
        return None
    return response_builders.settings_of(response_builders.alert(request, entry, entry.rule, {}, None, known=None))


def _read_rules(client: Client, timing: Timing) -> _StoredRules:
    tables = _RULE_TABLES.read(client, timing)
    return _StoredRules(tables.rules.entries.copy(), tables.mutes, tables.retirements)


def _find_rule(services: AlertServices, request: falcon.Request, name: str) -> tuple[RuleEntry, Rule, _StoredRules]:
    """Return the entry and the rule with this name, and everything else that is stored about rules.

    Raises MissingError if there is no such rule, or if the request may not see it.
    """
    query_string.refuse_unknown(request.params, ("topic",))
    stored = _read_rules(services.client, request.context.timing)
    entry = stored.entries.get(validation.rule_name(name))

    # An entry without a rule marks a removal. Say who removed it, but only to those who could see the rule.
    if entry and entry.rule is None and entry.author and is_within(entry.removed_topics, services.client.topics):
        removed = ids.text_of_ms(entry.edited_ms)
        raise MissingError(f"there is no alert rule {name}: {entry.author} removed it at {removed}")
    if entry is None or entry.rule is None or not is_within(entry.rule.topics, services.client.topics):
        raise MissingError(f"there is no alert rule {name}")
    return entry, entry.rule, stored


def _amend(
    services: AlertServices,
    request: falcon.Request,
    amendment: RuleEntry | GroupMute | Retirement,
    *,
    expected_to_fire: Group | None,
) -> Alert:
    """Store a mute or a retirement, and return the rule as it is afterwards.

    A mute of the whole rule is a new version of it (RuleEntry). A mute or a retirement of one group is a separate
    record in the same topic. If `expected_to_fire` is given and that group is not firing, the result has a hint that
    its values may be mistyped.
    """
    client = services.client
    name = amendment.name

    # Get the state before the write, because a retired group stops firing.
    report = evaluator_client.report(client, name)
    if isinstance(amendment, RuleEntry):
        replicated_objects.write(client, RULES, amendment, request.context.timing)
    else:
        replicated_objects.append(client, RULES.topic, amendment, request.context.timing)
    entry, rule, stored = _find_rule(services, request, name)
    state = response_builders.visible_state(request, entry, response_builders.state_of(report, name))
    alert = response_builders.alert(request, entry, rule, stored.mutes.of(entry), report, known=state)
    # A report may list only some of the firing groups. Only a complete list shows that this one is not among them.
    if expected_to_fire and state:
        is_list_complete = state.firing == len(state.groups)
        is_listed = any(firing.group == expected_to_fire for firing in state.groups)
        if is_list_complete and not is_listed:
            return replace(
                alert, hint="Done. This group is not firing now; if it should be, check its spelling and case."
            )
    return alert
