"""Seeded logs of a small team: nested JSON, logfmt, access lines and text with stack traces, from 40 pods.

Numbers and trace ids are random, and the keys of a line depend on its event. Logs that repeat their lines would need
less than half of the disk.
"""

import itertools
import random
import time
from collections import defaultdict
from dataclasses import dataclass
from datetime import UTC, datetime

import msgspec

FORMATS = {  # by service, the busiest first
    "booking": "json",
    "gateway": "access",
    "dispatch": "logfmt",
    "ledger": "text",
    "accounts": "json",
    "pricing": "json",
    "notifier": "logfmt",
    "reports": "text",
    "catalog": "json",
    "reviews": "json",
    "importer": "logfmt",
    "refunds": "text",
}
PODS, MACHINES, EVENTS = 40, 5, 15  # events are for each service
ERROR_SHARE = 0.02
THINGS = ("ticket", "seat", "route", "fare", "voucher", "trip", "driver", "station", "receipt", "wallet", "bag", "pass")
ACTIONS = ("reserved", "released", "checked", "changed", "declined", "printed", "cached", "archived")
EXCEPTIONS = {
    "java.net.ConnectException": "Connection refused",
    "java.sql.SQLTransientException": "deadlock detected",
    "java.lang.IllegalStateException": "the pool is closed",
}
FRAMES = "".join(f"\n\tat travel.{thing}.Handler.apply(Handler.java:{31 + n})" for n, thing in enumerate(THINGS))


@dataclass(slots=True)
class Line:
    """A line, and the facts in it from which the right answers are computed. A stack trace is part of its line."""

    time_ms: int
    service: str
    pod: int
    text: str = ""
    level: str = ""
    trace_id: str = ""
    exception: str = ""
    path: str = ""  # This and the following are only set for requests in JSON.
    status: int = 0
    took_ms: float = 0.0


class MixedLogs:
    """A source of lines. Apart from their times, they are the same in every run with the same seed."""

    def __init__(self, seed=1):
        self._rng = random.Random(seed)
        services = list(FORMATS)
        ranks = [pod % len(services) for pod in range(PODS)]
        self._weights = list(itertools.accumulate(1 / (rank + 1) for rank in ranks))
        self._labels = [self._labels_of(pod, services[rank]) for pod, rank in enumerate(ranks)]
        self._events = {service: [self._new_event() for _ in range(EVENTS)] for service in services}
        self._writers = {"json": self._json, "access": self._access, "logfmt": self._logfmt, "text": self._text}

    def lines(self, count, *, first_ms=None, step_ms=1.0):
        """The next lines, `step_ms` apart. By default, they end now."""
        if first_ms is None:
            first_ms = time.time() * 1_000 - count * step_ms
        lines = []
        for number, pod in enumerate(self._rng.choices(range(PODS), cum_weights=self._weights, k=count)):
            line = Line(int(first_ms + number * step_ms), self._labels[pod]["app"], pod)
            level = "error" if self._rng.random() < ERROR_SHARE else "info"
            self._writers[FORMATS[line.service]](line, level)
            lines.append(line)
        return lines

    def push_of(self, lines):
        """The body with which a shipper for Loki sends lines. It has no line break."""
        values = defaultdict(list)
        for line in lines:
            # A shipper's clock has nanoseconds, which are stored too.
            values[line.pod].append((str(line.time_ms * 10**6 + self._below(10**6)), line.text))
        return msgspec.json.encode(
            {"streams": [{"stream": self._labels[pod], "values": values[pod]} for pod in values]}
        )

    def _labels_of(self, pod, service):
        name = f"{service}-{self._rng.randbytes(5).hex()}-{self._rng.randbytes(2).hex()}"
        return {"namespace": "travel", "app": service, "pod": name, "container": "app", "node": f"vm-{pod % MACHINES}"}

    def _new_event(self):
        things = self._rng.sample(THINGS, 1 + self._below(4))
        keys = [thing + self._rng.choice(("_id", "_total", "_age")) for thing in things]
        return f"{things[0]} {self._rng.choice(ACTIONS)}", keys

    def _json(self, line, level):
        line.level = level
        line.trace_id = self._rng.randbytes(16).hex()
        if self._below(2):
            text, details = self._event(line)
        else:
            line.path, line.status, client = self._request(level)
            line.took_ms = self._took_ms()
            text = "request served"
            http = {"method": "GET", "path": line.path, "client": client}
            details = {"http": http, "status": line.status, "took_ms": line.took_ms}
        record = {"time": _iso(line), "level": level, "msg": text, "trace_id": line.trace_id, **details}
        line.text = msgspec.json.encode(record).decode()

    def _access(self, line, level):
        path, status, client = self._request(level)
        moment = datetime.fromtimestamp(line.time_ms // 1_000, UTC)
        line.text = (
            f'{client} - - [{moment:%d/%b/%Y:%T %z}] "GET {path}/{self._below(100_000)} HTTP/2.0" {status} '
            f'{self._below(10_000)} "-" "Mozilla/5.0 (Linux; Android 15) Chrome/{135 + self._below(6)}.0"'
        )

    def _logfmt(self, line, level):
        text, details = self._event(line)
        pairs = "".join(f" {key}={value}" for key, value in details.items())
        line.level = level
        line.text = f'time={_iso(line)} level={level} msg="{text}" elapsed={self._took_ms()}ms{pairs}'

    def _text(self, line, level):
        text, _ = self._event(line)
        line.level = level
        line.text = (
            f"{_iso(line)} {level.upper()} [exec-{self._below(8)}] travel.Jobs - {text} "
            f"for passenger {self._below(100_000)} after {self._took_ms()} ms"
        )
        if level == "error":
            line.exception = self._rng.choice(list(EXCEPTIONS))
            line.text += f"\n{line.exception}: {EXCEPTIONS[line.exception]}{FRAMES}"

    def _event(self, line):
        text, keys = self._rng.choice(self._events[line.service])
        return text, {key: self._below(100_000) for key in keys}

    def _request(self, level):
        status = 503 if level == "error" else self._rng.choice((200, 200, 200, 302, 404))
        return f"/v2/{self._rng.choice(THINGS)}", status, f"203.0.113.{self._below(256)}"

    def _took_ms(self):
        return round(self._rng.lognormvariate(3, 1), 1)

    def _below(self, limit):
        return int(self._rng.random() * limit)  # faster than randrange


def _iso(line):
    return f"{datetime.fromtimestamp(line.time_ms // 1_000, UTC).isoformat()[:19]}.{line.time_ms % 1_000:03}Z"
