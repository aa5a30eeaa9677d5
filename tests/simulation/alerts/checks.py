"""What the receivers must know at the end of a round. Each check yields violations."""

import json
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from tests.simulation.alerts.fleet import BURST, IGNORED_CRASHES
from tests.simulation.alerts.rules import AbsenceRule
from tests.support.alert_world import START_MS, now_ms

ATTEMPTS = 9  # of one evaluator in 100 s, with pauses that double from 1 s to 30 s
IN_FLIGHT_MS = 12_000  # a request to a slow receiver may have begun before a mute or an erasure


@dataclass
class Excuses:
    """What the faults of a round excuse. None excuses a lost match, or a firing group without an open alert.

    Attributes:
        slack_ms: each notification may be this much later.
        delayed: the receivers whose notifications may be late by any time.
        mutes: by rule, the muted host or None for all, and the times at which the mute began and ended.
        refused: a host whose notifications may overtake each other at a webhook.
        interrupted: pairs of a rule and a host whose incident may end once and begin again, as by an edit.
        blind_ms: the start and the end of a time in which nothing could be received, so that no silence counts.
        misleading: the number of faults that show the rules a wrong time or a part of the log.
        is_split, is_full, has_handover: two evaluators run; the log refuses commits; an evaluator ends.
        is_edited: the rules were changed, which splits the count of a burst.
        is_upgraded: patterns were respelled.
        may_repeat: an evaluator lacks some of what another one has sent.
    """

    slack_ms: int = 0
    delayed: set[str] = field(default_factory=set)
    mutes: dict[str, tuple[str | None, int, int]] = field(default_factory=dict)
    refused: str = ""
    interrupted: set[tuple[str, str]] = field(default_factory=set)
    blind_ms: tuple[int, int] | None = None
    misleading: int = 0
    is_split: bool = False
    is_full: bool = False
    has_handover: bool = False
    is_edited: bool = False
    is_upgraded: bool = False
    may_repeat: bool = False

    @property
    def misled(self):
        """How many faults excuse false pages. A full disk does so if an evaluator ends, and nothing was stored."""
        return self.misleading + (self.is_full and self.has_handover)

    def may_strand(self, rule, receiver):
        """True if an evaluator may leave alerts open whose keys no other one can read or derive."""
        if self.is_upgraded and self.is_full and rule == "patterns":
            return True
        return self.is_split and (self.is_full or (self.is_edited and receiver == "alertmanager"))

    def mute_of(self, rule, host):
        """The start and the end of the mute of a group; None without one."""
        muted, *span = self.mutes.get(rule, ("nobody",))
        return span if muted in (None, host) else None


def violations(trial):
    """All that the faults of the round do not excuse."""
    yield from _miscounted_matches(trial)
    yield from _miscounted_kinds(trial)
    yield from _wrong_sizes(trial)
    yield from _erased_values(trial)
    yield from _unfinished_work(trial)
    yield from _missing_pauses(trial)
    for receiver, pager in trial.world.receivers.pagers.items():
        groups = _alerts_by_group(pager, trial)
        for name, rule in trial.rules.conditions.items():
            for host in trial.fleet.hosts.values():
                group = _GroupCheck(trial, receiver, name, rule, host, groups.pop((name, host.name), []))
                yield from (f"{problem}: {name} for {host.name} at {receiver}; {group}" for problem in group.problems())
        for (name, host), alerts in groups.items():
            yield from _alerts_without_a_host(trial, f"{name} for {host or 'no host'} at {receiver}", alerts)


class _GroupCheck:
    """Compares the alerts of one group at one receiver with its incidents. Both have lasted into this round."""

    def __init__(self, trial, receiver, name, rule, host, alerts):
        self._excuses, self._began_ms = trial.excuses, trial.began_ms
        self._receiver, self._name, self._rule, self._host, self._alerts = receiver, name, rule, host, alerts
        self._incidents = [each for each in rule.incidents(host) if each.over_ms >= trial.began_ms]
        self._mute = trial.excuses.mute_of(name, host.name)

    def __str__(self):
        incidents = [[*map(_seconds, incident[:4])] for incident in self._incidents]
        alerts = [
            (_seconds(alert.opened_ms), "event" if alert.is_event else _seconds(alert.ends_ms))
            for alert in self._alerts
        ]
        return f"incidents {incidents}, alerts {alerts}"

    def problems(self):
        if self._host.is_set_back and not isinstance(self._rule, AbsenceRule):
            return
        yield from self._wrong_state()
        # A host that stays silent looks the same from every part of the log, or by every clock.
        if self._excuses.misled > (self._host.name == "silent"):
            return
        yield from self._pages_while_muted()
        if self._host.name == self._rule.excluded and not self._excuses.is_edited:
            if self._alerts:
                yield "page for an excluded host"
            return
        is_refused = (self._receiver, self._host.name) == ("webhook", self._excuses.refused)
        if is_refused or (self._name, self._host.name) in self._excuses.interrupted:
            if len(self._alerts) > len(self._incidents) + 1:
                yield "repeated page"
            return
        yield from self._needless_pages()
        yield from self._stale_firings()
        if not self._host.erased_ms:
            yield from self._false_ends()
            for incident in self._incidents:
                yield from self._missed(incident)
                yield from self._late(incident)

    def _wrong_state(self):
        is_open = [alert for alert in self._alerts if alert.is_open(now_ms())]
        fires = self._rule.fires(self._host)
        # A person closes what nothing can end. At a webhook, the end of an erased group may lack its values.
        if self._excuses.may_strand(self._name, self._receiver) or (
            self._host.erased_ms and self._receiver == "webhook"
        ):
            is_open.sort(key=lambda alert: alert.ends_ms, reverse=True)
            while len(is_open) > fires:
                is_open.pop().ends_ms = now_ms()
        if len(is_open) != fires:
            yield "wrong state"

    def _pages_while_muted(self):
        if self._mute and not self._excuses.is_split:
            began_ms, ended_ms = self._mute
            if any(began_ms + IN_FLIGHT_MS < alert.opened_ms < ended_ms for alert in self._alerts):
                yield "paged while muted"

    def _needless_pages(self):
        """At no time have more alerts been opened than incidents have begun."""
        pages = [alert for alert in self._alerts if alert.has_paged]
        if len(pages) > len(self._incidents):
            yield "repeated page" if self._incidents else "false page"
        for alert, incident in zip(pages, self._incidents, strict=False):
            if self._began_ms <= alert.opened_ms < incident.from_ms:
                yield "early page"

    def _stale_firings(self):
        """A pager is told the state at the time of sending, so it gets only an event for what is over."""
        margin_ms = self._excuses.slack_ms + IN_FLIGHT_MS
        for alert in self._alerts if self._receiver != "webhook" else ():
            may_fire = any(each.from_ms <= alert.opened_ms <= each.over_ms + margin_ms for each in self._incidents)
            if alert.opened_ms >= self._began_ms and not (alert.is_event or may_fire):
                yield "stale firing"

    def _false_ends(self):
        """At no time have more alerts ended than incidents have. An event says that its incident has ended."""
        ends = sorted(alert.opened_ms if alert.is_event else alert.ends_ms for alert in self._alerts if alert.has_paged)
        for end_ms, incident in zip(ends, self._incidents, strict=False):
            if end_ms < min(incident.until_ms, now_ms()):
                yield "false end"

    def _missed(self, incident):
        """Somebody is paged, unless an earlier alert is still open, or it was too short for `group_wait`."""
        if not incident.is_certain or self._may_go_unreported(incident):
            return
        for alert in self._alerts:
            is_about_it = (alert.opened_ms if alert.is_event else alert.ends_ms) >= incident.from_ms
            if is_about_it and (alert.has_paged or alert.opened_ms < incident.over_ms + self._excuses.slack_ms):
                return
        yield "missed incident"

    def _may_go_unreported(self, incident):
        """True for a silence that has ended within a mute, or of which a part did not count."""
        if not isinstance(self._rule, AbsenceRule):
            return False
        ends_while_muted = self._mute and self._mute[0] < incident.over_ms and incident.until_ms < self._mute[1]
        blind_ms = self._excuses.blind_ms
        return ends_while_muted or (blind_ms and blind_ms[0] < incident.by_ms and incident.until_ms < now_ms())

    def _late(self, incident):
        """An alert is open for as long as its incident certainly lasts. A mute delays its start, but not its end."""
        if self._receiver in self._excuses.delayed:
            return
        by_ms = max(incident.by_ms, self._began_ms)
        if self._mute and self._mute[0] < by_ms + self._excuses.slack_ms:
            by_ms = max(by_ms, self._mute[1] + IN_FLIGHT_MS)
        by_ms, over_ms = by_ms + self._excuses.slack_ms, incident.over_ms + self._excuses.slack_ms
        until_ms = min(incident.until_ms, now_ms())
        is_covered = any(alert.is_open(by_ms) and alert.is_open(until_ms - 1) for alert in self._alerts)
        if by_ms < until_ms and incident.is_certain and not (is_covered or self._may_go_unreported(incident)):
            yield "not open during its incident"
        has_next = any(incident.from_ms < other.from_ms <= over_ms for other in self._incidents)
        if over_ms < now_ms() and not has_next and any(alert.is_open(over_ms) for alert in self._alerts):
            yield "late end"


def _alerts_by_group(pager, trial):
    """The alerts that have lasted into this round, by rule and host. A pattern has its host as its third word."""
    groups = defaultdict(list)
    for alert in pager.alerts:
        if alert.rule in trial.rules.conditions and (
            alert.opened_ms >= trial.began_ms or alert.is_open(trial.began_ms)
        ):
            pattern = next((value for name, value in alert.labels.items() if name.endswith("pattern")), "")
            groups[alert.rule, pattern.lower().split()[2] if pattern else alert.labels.get("host")].append(alert)
    return groups


def _alerts_without_a_host(trial, where, alerts):
    """These are about imported hosts, or have no values. Only a burst that was erased before it was sent may."""
    has_erased = any(host.erased_ms > trial.began_ms for host in trial.fleet.hosts.values())
    if any(alert.is_open(now_ms()) for alert in alerts):
        yield f"wrong state: {where}"
    elif not trial.excuses.misled and not (has_erased and "no host" in where):
        yield f"false page: {where}"


def _sent(trial, rule):
    """The webhook's notifications of a rule."""
    return [sent for sent in trial.world.receivers.pagers["webhook"].notifications.values() if sent["rule"] == rule]


def _miscounted_matches(trial):
    counted = Counter()
    for sent in _sent(trial, "orders"):
        counted[sent["group"]["order"]] += sent["count"]
    if lost := trial.fleet.orders - counted:
        yield f"lost matches: {dict(lost)}"
    repeated = {order: count for order, count in (counted - trial.fleet.orders).items() if order in trial.fleet.orders}
    if repeated and not (trial.excuses.may_repeat or trial.excuses.misled):
        yield f"repeated matches: {repeated}"


def _miscounted_kinds(trial):
    """The one new kind of error of a round pages once. A lost part of the log may have had its first message."""
    for receiver, pager in trial.world.receivers.pagers.items():
        pages = [alert for alert in pager.alerts if alert.rule == "crashes" and alert.opened_ms >= trial.began_ms]
        if not pages:
            yield f"missed kind: at {receiver}"
        elif len(pages) > 1 and not trial.excuses.misled:
            yield f"repeated kind: {len(pages)} pages at {receiver}"
    if not any(trial.fleet.crashes[-1] in json.dumps(sent) for sent in _sent(trial, "crashes")):
        yield "missed kind: no notification has its text"
    unignored = json.dumps(_sent(trial, "unignored")).lower()
    if trial.fleet.crashes[-1] not in unignored:
        yield "missed kind: the rule that skips ignored kinds has skipped another one"
    if any(text in unignored for text in IGNORED_CRASHES):
        yield "ignored kind: it was reported"


def _wrong_sizes(trial):
    """The end of a burst counts its matches, unless an edit has come between."""
    if trial.excuses.misled or trial.excuses.is_edited:
        return
    for rule in ("errors", "rate"):
        for job in trial.jobs:
            ends = [sent for sent in _sent(trial, rule) if sent["occasion"] == "resolved"]
            if BURST not in [sent["count"] for sent in ends if sent["group"] == {"host": job.name}]:
                yield f"wrong size: {rule} has not ended the burst of {job.name} with {BURST} matches"


def _erased_values(trial):
    """Alertmanager needs the labels of an alert to end it, so a name may be sent until the faults are over."""
    stored = " ".join(message.msg for message in trial.world.logs["c"].between(internal=True)).lower()
    sent = b" ".join(body for time_ms, body in trial.world.receivers.requests if time_ms > now_ms() - 100_000).lower()
    for host in trial.fleet.hosts.values():
        if host.erased_ms > trial.began_ms and not trial.excuses.misled:
            if host.name.encode() in sent:
                yield f"erased value: {host.name} is still sent"
            if host.name in stored:
                yield f"erased value: {host.name} is still stored"


def _unfinished_work(trial):
    for report in map(trial.world.report, trial.rules.names):
        if report.pending or report.is_broken:
            yield f"unfinished work: {report.name} has {report.pending} deliveries, and the error {report.error!r}"


def _missing_pauses(trial):
    """A receiver that is away gets few requests, however much waits for it."""
    evaluators = 3 if trial.excuses.has_handover or trial.excuses.misled else 1
    for receiver, (began_ms, ended_ms) in trial.away_ms.items():
        attempts = sum(began_ms <= time_ms < ended_ms for time_ms in trial.world.receivers.attempts[receiver])
        if began_ms >= trial.began_ms and attempts > evaluators * ATTEMPTS:
            yield f"no pause: {receiver} got {attempts} requests while it was away"


def _seconds(time_ms):
    return round((time_ms - START_MS) / 1_000, 1)
