"""The handlers of `/v1/alerts`.

A request sees only the rules that lie wholly within its topics; any other one looks missing.
"""

from typing import TypeVar

import falcon
import msgspec
import structlog
from msgspec.structs import replace

from common import ids
from common.client.object_kinds import RULES
from common.client.objects import new_version, next_version
from common.errors import ForbiddenError, MissingError, RequestError, TooLargeError, without_pattern
from common.protocol.alert_rules import MOST_RULES, Rule, RuleEntry
from common.protocol.alerts import AlertReport, Delivery, Notified, RuleReport
from common.protocol.content import MESSAGE_BYTES
from common.protocol.position import NOW
from common.protocol.search import NO_SEARCH, upgraded_search
from common.telemetry.metrics import Timing
from common.topics import Topics, shown_name
from facade.api import query, topics
from facade.api.alerts import preview, validation
from facade.api.alerts.schema import (
    Alert,
    AlertDelivery,
    AlertDestination,
    AlertList,
    AlertNotification,
    AlertRequest,
    AlertTest,
    Change,
    MuteRequest,
)
from facade.api.documents import NO_STORE
from facade.api.read import hints
from facade.api.services import Services
from facade.client import alerts, objects
from facade.client.client import Client

log = structlog.get_logger()

BODY_BYTES = 65_536
RULE_BYTES = MESSAGE_BYTES // 2  # limit on a rule; the rest of its message is for its positions and a later mute
_RULE_EXAMPLE = '{"query": "level>=error", "notify": ["ops"]}'

Body = TypeVar("Body")


def list_all(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    query.refuse_unknown(request.params, ("topic",))
    entries = objects.read(services.client, RULES, request.context.timing)
    address, report = alerts.evaluator(services.client) or (None, None)
    states = {state.name: state for state in report.rules} if report else {}
    listed = [
        _alert(request, entry, entry.rule, report, states.get(name))
        for name, entry in services.client.scheduler.paced(sorted(entries.items()))
        if entry.rule and _is_within(entry.rule.topics, services.client.topics)
    ]
    destinations = [AlertDestination(name, kind) for name, kind in services.destinations.items()]
    _answer(response, AlertList(listed, destinations, address))


def get(services: Services, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Answer with one rule, its state and its history."""
    entry, rule = _find(services, request, name)
    report = alerts.report(services.client, name)
    state = _state(report, name)
    history = [
        _notification(rule.by if notified.notification.made_ms >= entry.by_changed_ms else (), notified)
        for notified in (state.history if state else ())
        if _is_within(notified.notification.topics, request.context.topics)
    ]
    _answer(response, replace(_alert(request, entry, rule, report, state), history=history))


def put(services: Services, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Make or change a rule. Both take effect at the end of the log, so for every post after the response."""
    query.refuse_unknown(request.params, ("dry_run", "topic"))
    if (dry_run := request.params.get("dry_run", "false")) not in ("true", "false"):
        raise RequestError("dry_run must be true or false")
    client, timing, rule = services.client, request.context.timing, _rule(services, request, name)
    validation.check_destinations(rule.notify, services.destinations)
    entries = objects.read(client, RULES, timing)
    old, now_ms = entries.get(name), ids.now_ms()
    version = new_version(old)
    change: Change
    if old and old.rule and old.rule.query == rule.query and upgraded_search(old.rule.search) == rule.search:
        rule = replace(rule, search=old.rule.search)  # an upgrade is no change, which would restart the rule
    if old is None or old.rule is None:
        if sum(entry.rule is not None for entry in entries.values()) >= MOST_RULES:
            raise RequestError(f"there are {MOST_RULES:,} rules, which is the limit; remove one first")
        position = client.since(NOW, 1, NO_SEARCH, each=False, timing=timing).next
        entry = RuleEntry(name=name, version=version, rule=rule, origin=version, position=position, made_ms=now_ms)
        change, response.status = "created", falcon.HTTP_201
    elif not _is_within(old.rule.topics, request.context.topics):
        raise ForbiddenError(f"the token {request.context.client} may not use the name {name}; choose another one")
    elif old.rule == rule:
        change, entry = "unchanged", old
    else:
        change, entry = "changed", replace(old, version=version, rule=rule)
        if rule.watched != old.rule.watched:
            position = client.since(NOW, 1, NO_SEARCH, each=False, timing=timing).next
            entry = replace(entry, revision=version, changed_at=position)
        if rule.by != old.rule.by:
            entry = replace(entry, by_changed_ms=now_ms)
    if change != "unchanged" and dry_run == "false":
        _write(client, entry, timing)
        log.info("alert rule stored", rule=name, change=change, client=request.context.client)
    report = None if change == "created" or dry_run == "true" else alerts.report(client, name)
    alert = _alert(request, entry, rule, report, _state(report, name))
    _answer(response, replace(alert, change=change, error=alert.error if report else None))


def delete(services: Services, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Remove a rule. A later rule of this name starts anew."""
    entry, _ = _find(services, request, name)
    removal = RuleEntry(name=name, version=new_version(entry), rule=None)
    _write(services.client, removal, request.context.timing)
    log.info("alert rule removed", rule=name, client=request.context.client)
    response.status = falcon.HTTP_204


def mute(services: Services, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Hold back the notifications of a rule for some time, or end that."""
    duration_ms = validation.duration_ms(_body(request, MuteRequest, '{"for": "2h"}').duration, "a mute")
    old, rule = _find(services, request, name)
    entry = replace(old, version=next_version(old), muted_until_ms=duration_ms and ids.now_ms() + duration_ms)
    _write(services.client, entry, request.context.timing)
    log.info("alert rule muted", rule=name, seconds=duration_ms / 1_000, client=request.context.client)
    report = alerts.report(services.client, name)
    _answer(response, _alert(request, entry, rule, report, _state(report, name)))


def send_test(services: Services, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Have a test notification sent to each destination of a rule."""
    _find(services, request, name)
    _answer(response, AlertTest([*map(_delivery, alerts.send_test(services.client, name))]))


def show_preview(services: Services, request: falcon.Request, response: falcon.Response, name: str) -> None:
    """Answer with how often the rule in the body would have fired. It needs no destination yet."""
    query.refuse_unknown(request.params, ("topic",))
    if (rule := _rule(services, request, name)).notify:
        validation.check_destinations(rule.notify, services.destinations)
    answer = preview.preview(services.client, rule, request.context.timing, request.context.must_end)
    wanted = query.Query(search=rule.search, given={"q": rule.query})
    within, must_end = services.within(rule.topics), request.context.must_end
    hint = hints.for_search(within, wanted, must_end, has_matches=answer.matches > 0)
    hint = hint or hints.for_dimensions(within, rule.search, rule.by, must_end)
    _answer(response, replace(answer, hint=hint or msgspec.UNSET))


# Requests


def _body(request: falcon.Request, kind: type[Body], example: str) -> Body:
    """The body as JSON, whatever its media type is."""
    if len(data := request.bounded_stream.read(BODY_BYTES + 1)) > BODY_BYTES:
        raise TooLargeError(f"the body has over {BODY_BYTES} bytes, which is the limit")
    try:
        return msgspec.json.decode(data, type=kind)
    except (ValueError, RecursionError) as error:
        members = ", ".join(field.encode_name for field in msgspec.structs.fields(kind))  # type: ignore[arg-type]
        raise RequestError(f"{without_pattern(error)[:200]}; known: {members}, as in {example}") from error


def _rule(services: Services, request: falcon.Request, name: str) -> Rule:
    """The rule in the body, which reads no other topics than the request may."""
    body, limit = _body(request, AlertRequest, _RULE_EXAMPLE), services.client.topics
    if body.topic is not None:
        limit = topics.named_in_body(services, request, validation.names(body.topic) or [""])
    rule = validation.rule(name, body, limit, has_topics=services.has_topics)
    if len(msgspec.json.encode(rule)) > RULE_BYTES:
        raise RequestError(f"the rule takes over {RULE_BYTES:,} bytes, which is the limit; shorten the query")
    return rule


def _find(services: Services, request: falcon.Request, name: str) -> tuple[RuleEntry, Rule]:
    query.refuse_unknown(request.params, ("topic",))
    entry = objects.read(services.client, RULES, request.context.timing).get(validation.rule_name(name))
    if entry is None or entry.rule is None or not _is_within(entry.rule.topics, services.client.topics):
        raise MissingError(f"there is no alert rule {name}")
    return entry, entry.rule


def _write(client: Client, entry: RuleEntry, timing: Timing) -> None:
    try:
        objects.write(client, RULES, entry, timing)
    except TooLargeError as error:
        raise RequestError(f"the rule and its position have over {MESSAGE_BYTES:,} bytes; shorten the query") from error


def _is_within(read: Topics, limit: Topics) -> bool:
    return limit is None or (read is not None and set(read) <= set(limit))


# Responses


def _answer(response: falcon.Response, document: msgspec.Struct) -> None:
    response.data = msgspec.json.encode(document)
    response.set_headers(NO_STORE)


def _state(report: AlertReport | None, name: str) -> RuleReport | None:
    return next((state for state in report.rules if state.name == name), None) if report else None


def _alert(
    request: falcon.Request, entry: RuleEntry, rule: Rule, report: AlertReport | None, known: RuleReport | None
) -> Alert:
    state, is_muted = known or RuleReport(name=rule.name), entry.muted_until_ms > ids.now_ms()
    if request.context.topics is not None:
        state = _for_limited_token(state)
    return Alert(
        name=rule.name,
        kind=rule.kind.value,
        query=rule.query,
        notify=list(rule.notify),
        by=list(rule.by),
        cooldown=_duration(rule.cooldown_ms),
        above=rule.above,
        window=_duration(rule.window_ms),
        absent=_duration(rule.absent_ms),
        topic=None if rule.topics is None else [*map(shown_name, rule.topics)],
        state="muted" if is_muted else "unknown" if known is None else "firing" if state.firing else "ok",
        muted_until=_time(entry.muted_until_ms) if is_muted else None,
        last_fired=_time(state.last_fired_ms),
        lag_s=state.lag_s,
        behind=state.behind,
        pending=state.pending,
        failed=state.failed,
        missed=_time(state.missed_ms),
        error=(state.error or report.problem or None) if report else alerts.NO_EVALUATOR,
    )


def _for_limited_token(state: RuleReport) -> RuleReport:
    """A report without the deliveries about a rule's earlier topics, and without `behind`, which counts all topics."""
    is_error_hidden = 0 < state.hidden_pending == state.pending and not state.is_broken
    return replace(
        state,
        behind=0,
        pending=state.pending - state.hidden_pending,
        failed=state.failed - state.hidden_failed,
        error="" if is_error_hidden else state.error,
    )


def _notification(by: tuple[str, ...], notified: Notified) -> AlertNotification:
    notification = notified.notification
    return AlertNotification(
        id=notification.id,
        time=ids.text_of_ms(notification.made_ms),
        occasion=notification.occasion.value,
        group=dict(zip(by, notification.group, strict=False)),
        count=notification.count,
        ids=list(notification.ids),
        since=ids.text_of_ms(notification.from_ms or notification.made_ms),
        until=ids.text_of_ms(notification.to_ms or notification.made_ms),
        deliveries=[*map(_delivery, notified.deliveries)],
    )


def _delivery(delivery: Delivery) -> AlertDelivery:
    return AlertDelivery(delivery.destination, delivery.state, delivery.attempts, delivery.error or None)


def _duration(ms: int) -> str | None:
    return validation.duration_text(ms) if ms else None


def _time(ms: int) -> str | None:
    return ids.text_of_ms(ms) if ms else None
