"""Small pushes at a steady rate, without and with alert rules, and the idle host afterwards."""

import time

from tests.bench.measure.host import PUSH, MeasuredHost, check
from tests.bench.measure.logs import FORMATS, MixedLogs
from tests.bench.measure.usage import Meter, memory_mb
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

LINES_A_PUSH, PUSHES_A_SECOND = 10, 5
WARM_S, STEADY_S = 5, 60  # The minute after the first seconds has one sealing, and one evaluation of each window.
REST_S, IDLE_S = 6, 4
WINDOW = {"window": "5m", "every": "1m"}
ERROR_RATE = "| stats count() as n, count() if (status>=500) as bad by app | math bad / n as rate | where rate>0.5 n>99"
PROBE = "out of memory"
RULES = [
    *({"query": f"app={service} level>=error", "above": 500, **WINDOW} for service in FORMATS),
    {"query": ERROR_RATE, **WINDOW},
    {"query": "took_ms=* | stats p95(took_ms) as slow by http.path | where slow>5000", **WINDOW},
    {"query": "level>=error", "new": "7d"},
    {"query": "namespace=travel", "absent": "10m", "by": "pod"},
    {"query": "status>=500", "cooldown": "5m"},
    {"query": "deadlock", "cooldown": "5m"},
    {"query": 'msg~"exit code [1-9]"'},
    {"query": f'"{PROBE}"'},
]


def measure(run):
    """Two hosts get the same pushes in turn, and one of them has rules. Both are idle most of the time."""
    logs = MixedLogs()
    with Receiver() as receiver, MeasuredHost(run) as plain, MeasuredHost(run, "ruled") as ruled:
        hosts = [plain, ruled]
        ruled.launch(config=f'[notify.ops]\nkind = "webhook"\nurl = "{receiver.url}"\n')
        plain.start()
        ruled.wait_until_ready()
        for number, rule in enumerate(RULES):
            ruled.client.put_alert(f"rule-{number}", notify="ops", **rule)

        first_lines = _push(hosts, logs, run.scaled(WARM_S * PUSHES_A_SECOND))
        with Meter(plain.processes) as without_rules, Meter(ruled.processes) as with_rules:
            lines = _push(hosts, logs, run.scaled(STEADY_S * PUSHES_A_SECOND))
        for host in hosts:
            check("stored lines", first_lines + lines, host.stored())
        _check_rules(ruled, receiver)

        time.sleep(REST_S * run.scale)
        with Meter(plain.processes) as idle:
            time.sleep(IDLE_S * run.scale)
        return {
            "idle": {"cores": idle.cores, "memory_mb": memory_mb(plain.processes)},
            "steady": _figures(without_rules, lines),
            "with rules": _figures(with_rules, lines) | {"rules": len(RULES)},
        }


def _push(hosts, logs, pushes):
    """Returns the number of lines that each host got."""
    due_s = time.monotonic()
    for _ in range(pushes):
        body = logs.push_of(logs.lines(LINES_A_PUSH))
        for host in hosts:
            host.request("POST", PUSH, body=body)
            due_s += 1 / PUSHES_A_SECOND / len(hosts)
            time.sleep(max(0, due_s - time.monotonic()))
    return pushes * LINES_A_PUSH


def _check_rules(host, receiver):
    """A match after all pushes must be reported, so the rules have read them."""
    message_id = host.client.send(PROBE)
    eventually(
        lambda: any(message_id.encode() in request.body for request in receiver.requests),
        explain=lambda: f"no rule has reported {PROBE!r}",
    )
    check("rules with errors", [], [rule for rule in host.client.alerts() if rule["error"]])


def _figures(used, lines):
    return {
        "lines": lines,
        "rate": lines / used.seconds,
        "cores": used.cores,
        "peak_mb": used.peak_mb,
        "written_gb_a_day": used.written_bytes / used.seconds * 86_400 / 1e9,
    }
