"""The rules of a run, and the incidents that each must find. These follow from the input and the manual alone."""

import itertools
import math
from collections import defaultdict
from dataclasses import dataclass
from typing import NamedTuple

from common.alerts.rules import LATE_MS
from common.error_tracking.marks.mark_limits import MarkLimit
from common.query.values import masking_for_patterns
from tests.simulation.alerts.fleet import BEAT_MS, IGNORED_CRASHES
from tests.simulation.alerts.receivers import KINDS
from tests.support.alert_world import now_ms

ABSENT_MS, WINDOW_MS, ABOVE = 35_000, 40_000, 5
DELAY_MS, FOR_MS = 60_000, 50_000
PROMPTLY_MS = 10_000  # from the moment at which something can be known to its notification
MARGIN_MS = 30_000  # the longest wait for late records, beyond their usual lateness
RATE = "| stats count() as n, count() if (status>=500) as bad by host | math bad / n as rate | where rate>0.5"


class Incident(NamedTuple):
    """A time in which a rule fires for a host. An end that has not come is infinite.

    Attributes:
        from_ms, by_ms: the earliest and the latest time of its page.
        until_ms, over_ms: the earliest and the latest time of its end.
        is_certain: False if the manual allows both a page and none.
    """

    from_ms: float
    by_ms: float
    until_ms: float
    over_ms: float
    is_certain: bool = True


@dataclass
class HostRule:
    """A rule with a group for each host.

    Attributes:
        ignored: the shippers whose hosts it leaves out, because its options do not suit them.
        excluded: a host that an edit has taken out of its query.
    """

    ignored: tuple[str, ...] = ()
    delay_ms: int = 0
    excluded: str = "nobody"
    severity: str = "warning"

    def body(self):
        """The members of its HTTP request."""
        delay = {"delay": f"{self.delay_ms}ms"} if self.delay_ms else {}
        return {"notify": KINDS, "severity": self.severity, **delay}

    def incidents(self, host):
        """All so far, whatever was edited."""
        return [] if host.shipper.name in self.ignored else self._incidents(host)

    def fires(self, host):
        """The true state of a host whose behaviour has lasted."""
        is_watched = host.name != self.excluded and not host.erased_ms
        return is_watched and any(incident.until_ms == math.inf for incident in self.incidents(host))

    @property
    def _filter(self):
        return " ".join(["request", f"-host={self.excluded}", *(f"-shipper={name}" for name in self.ignored)])

    def _incidents(self, host):
        raise NotImplementedError


@dataclass
class AbsenceRule(HostRule):
    """It fires for a host without any request."""

    by: str = "host"

    def body(self):
        return super().body() | {"query": self._filter, "by": self.by, "absent": f"{ABSENT_MS}ms", "remind": "5m"}

    def group(self, host):
        """The values by which the operator names a host."""
        return (
            host.name if self.by == "host" else masking_for_patterns.spelled(masking_for_patterns.form_of(host.text)),
        )

    def _incidents(self, host):
        """A gap is certain if both the records' own times and their arrivals have it."""
        allowed_ms, incidents = ABSENT_MS + self.delay_ms, []
        # Only a second record tells a sender that lags from an import.
        proof_ms = BEAT_MS if host.shipper.lag_ms > ABSENT_MS else 0
        if proof_ms and len(host.beats) < 2:
            return []
        times = [(beat.written_ms, beat.due_ms) for beat in host.beats]
        last = host.retired_ms or math.inf
        for (written_ms, due_ms), (next_written_ms, next_due_ms) in itertools.pairwise([*times, (last, last)]):
            gaps_ms = next_written_ms - written_ms, next_due_ms - due_ms
            if max(gaps_ms) > allowed_ms and written_ms + allowed_ms < now_ms():
                page = written_ms + allowed_ms, due_ms + allowed_ms + PROMPTLY_MS
                end = next_due_ms, next_due_ms + proof_ms + PROMPTLY_MS
                incidents.append(Incident(*page, *end, is_certain=min(gaps_ms) > allowed_ms))
        return incidents


@dataclass
class WindowRule(HostRule):
    """A threshold on errors, or their computed rate. `every_ms` is 0 for the default step."""

    is_computed: bool = False
    every_ms: int = 0
    for_ms: int = 0

    @property
    def slides_by_default(self):
        return not (self.is_computed or self.every_ms)

    @property
    def step_ms(self):
        return WINDOW_MS // 10 if self.slides_by_default else self.every_ms or WINDOW_MS

    def body(self):
        body = super().body() | {"window": f"{WINDOW_MS}ms"}
        if self.every_ms:
            body["every"] = f"{self.every_ms}ms"
        if self.for_ms:
            body["lasting"] = f"{self.for_ms}ms"
        if self.is_computed:
            return body | {"query": f"{self._filter} {RATE}"}
        return body | {"query": f"{self._filter} status>=500", "by": "host", "above": ABOVE}

    def _incidents(self, host):
        lag_ms = host.shipper.lag_ms
        if lag_ms > LATE_MS:
            return []
        # The time from the end of a window until all of its records have arrived, or until the rule evaluates it.
        wait_ms = max(max(lag_ms, 0) + host.shipper.batch_ms, self.delay_ms)
        lasting_ms = self.for_ms + WINDOW_MS if self.for_ms and self.slides_by_default else self.for_ms
        incidents = []
        for ends in self._episodes(host):
            if lasting := [end_ms for end_ms in ends if end_ms - ends[0] >= lasting_ms]:
                page = lasting[0] - WINDOW_MS + lag_ms, lasting[0] + wait_ms + PROMPTLY_MS
                # A late burst may end as soon as its last record has arrived.
                until_ms = ends[-1] + self.for_ms + (lag_ms - WINDOW_MS if lag_ms > 0 else self.delay_ms)
                over_ms = self._decided_ms(ends[-1]) + wait_ms + MARGIN_MS + PROMPTLY_MS
                incidents.append(Incident(*page, until_ms, over_ms))
        if incidents and host.behaviour == "failing":
            incidents[-1] = incidents[-1]._replace(until_ms=math.inf, over_ms=math.inf)
        return incidents

    def _episodes(self, host):
        """The ends of the firing windows of each, by the records' own times."""
        windows, episodes = defaultdict(list), []
        for beat in host.beats:
            dated_ms = beat.written_ms - host.shipper.lag_ms
            first_ms = dated_ms - dated_ms % self.step_ms + self.step_ms
            for end_ms in range(first_ms, first_ms + WINDOW_MS, self.step_ms):
                windows[end_ms].append(beat)
        if not (self.is_computed or self.for_ms):
            windows |= self._straddling(host, windows)
        for end_ms, beats in sorted(windows.items()):
            if not self._holds(beats):
                continue
            is_near = episodes and end_ms <= self._decided_ms(episodes[-1][-1])
            if is_near and not self._is_surprise(beats, end_ms + host.shipper.lag_ms):
                episodes[-1].append(end_ms)
            else:
                episodes.append([end_ms])
        return episodes

    def _straddling(self, host, windows):
        """The bursts that neither the window of their step nor the one before has, by the end of that step."""
        bursts = {}
        for index, last in enumerate(host.beats):
            end_ms = ((last.written_ms - host.shipper.lag_ms) // self.step_ms + 1) * self.step_ms
            beats = [beat for beat in host.beats[: index + 1] if last.written_ms - beat.written_ms < WINDOW_MS]
            stepped = windows[end_ms], windows.get(end_ms - self.step_ms, [])
            if self._holds(beats) and not any(map(self._holds, stepped)):
                bursts[end_ms] = beats
        return bursts

    def _decided_ms(self, end_ms):
        """The end of the last window that continues a burst after the one that ends at `end_ms`."""
        if self.slides_by_default and not self.for_ms:
            return end_ms - end_ms % WINDOW_MS + WINDOW_MS
        return end_ms + self.step_ms + self.for_ms

    def _holds(self, beats):
        errors, successes = sum(beat.errors for beat in beats), sum(not beat.errors for beat in beats)
        return errors > (successes if self.is_computed else ABOVE)

    def _is_surprise(self, beats, end_ms):
        """True if a window fires only with a batch that a threshold cannot expect, as it sees no healthy requests."""
        is_waiting = self.is_computed or self.for_ms or self.delay_ms
        return not (is_waiting or self._holds([beat for beat in beats if beat.due_ms < end_ms]))


class Rulebook:
    """The rules of a world. `conditions` has those with a group for each host, with options that the seed chooses."""

    def __init__(self, world, chance):
        def window(**options):
            drawn = {"is_computed": chance.random() < 0.5, "every_ms": chance.choice([0, WINDOW_MS // 2])}
            return WindowRule(**drawn | options)

        self._world = world
        lagging = ("late", "skewed")
        self.conditions = {
            "silence": AbsenceRule(ignored=("slow",)),
            "patterns": AbsenceRule(ignored=("slow",), by="@pattern"),
            "errors": window(ignored=("slow",), is_computed=False),
            "rate": window(is_computed=True),
            "lasting": window(ignored=("slow",), every_ms=WINDOW_MS // 2, for_ms=FOR_MS),
            "delayed": chance.choice([AbsenceRule, window])(ignored=lagging, delay_ms=DELAY_MS),
        }

    @property
    def names(self):
        return ["orders", "crashes", "unignored", *self.conditions]

    def store(self):
        self._world.define("orders", "declined", notify="webhook", by="order", cooldown="15s")
        self._world.define("crashes", "panic", notify=KINDS, new="7d")
        self._world.define("unignored", "panic OR abort", notify="webhook", new="7d")
        limits = {"only": MarkLimit.of("host", "shop"), "surge_lines": 100}, {"surge_lines": 100}, {}
        for text, limit in zip(IGNORED_CRASHES, limits, strict=True):
            for spelling in (text, text.upper()):  # See `previous_release.py`.
                self._world.mark(spelling, None, "ignored", **limit)
        for name, rule in self.conditions.items():
            self._world.define(name, **rule.body())
