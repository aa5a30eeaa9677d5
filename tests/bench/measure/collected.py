"""The host that `setup` makes, with its collector on text files: a backlog, steady rates, and the web UI's views.

Its settings, sources and rules come from the code of `setup`. It lacks only systemd, the journal and the backup.
"""

import glob
import shlex
import time
from contextlib import contextmanager

import psutil

from scripts.installer.collector_service import HISTORY_DAYS, sources_text
from scripts.installer.host import setup_command
from scripts.installer.host.default_alert_rules import RULES
from tests.bench.measure.host import REQUEST_S, MeasuredHost, check, wait_until_sealed
from tests.bench.measure.ingestion import figures_of
from tests.bench.measure.text_logs import TextLogs
from tests.bench.measure.usage import Meter
from tests.bench.measure.views import DAY_S, Views
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

BACKLOG_LINES = 200_000
WARM_S = 10
# The seconds for each rate of lines. A minute has one heartbeat, and one evaluation of each window.
STEADY_S = {0: 120, 5: 60, 50: 60}
SEALED_S = 40  # The lines of the warm-up are sealed within this time, which must not count as the cost of idling.
POLL_S = 1.0  # between two counts of the stored lines, whose cost is measured too


def measure(run):
    logs = TextLogs(run.folder / "var/log")
    lines = run.scaled(BACKLOG_LINES)
    end_s = int(time.time())
    logs.append(end_s - DAY_S + DAY_S * number / lines for number in range(lines))

    with Receiver() as receiver, MeasuredHost(run, has_secrets=True) as host:
        config = setup_command.config_text(HISTORY_DAYS, setup_command.RETENTION_GB)
        config += f'[notify.ops]\nkind = "webhook"\nurl = "{receiver.url}"\n'
        host.start(config)
        for name, arguments in RULES.items():
            run.output_of(*host.options, "alerts", "add", name, *shlex.split(arguments), "--notify", "ops")
        backlog = _backlog(run, host, logs)
        views = Views(host, logs, end_s)

        host.restart(config)  # The backlog has left memory in use.
        with _collecting(run, host, logs) as processes:
            _write(logs, 5, WARM_S * run.scale)
            _wait_until_stored(host, logs)
            time.sleep(SEALED_S * run.scale)
            steady = {str(rate): _steady(processes, logs, rate, run.scale * STEADY_S[rate]) for rate in STEADY_S}
            _wait_until_stored(host, logs)
        _check_rules(host, receiver)

        host.restart(config)
        return {"backlog": backlog, "steady": steady, "views": views.measure()}


def _backlog(run, host, logs):
    with _collecting(run, host, logs) as processes, Meter(processes) as used:
        began_s = time.monotonic()
        _wait_until_stored(host, logs)
        rate = logs.lines / (time.monotonic() - began_s)
        wait_until_sealed([host], logs.lines)
        host.compact()
        sizes = {"sent_bytes": logs.bytes / logs.lines, "disk_bytes": host.disk_bytes() / logs.lines}
    return figures_of(used, logs.lines, [rate]) | sizes


def _steady(processes, logs, rate, seconds):
    with Meter(processes) as used:
        _write(logs, rate, seconds)
    return {
        "seconds": used.seconds,
        "cores": used.cores,
        "peak_mb": used.peak_mb,
        "written_gb_a_day": used.written_bytes / used.seconds * DAY_S / 1e9,
    }


def _write(logs, rate, seconds):
    began_s = time.monotonic()
    for number in range(round(rate * seconds)):
        time.sleep(max(0, began_s + number / rate - time.monotonic()))
        logs.append([time.time()])
    time.sleep(max(0, began_s + seconds - time.monotonic()))


@contextmanager
def _collecting(run, host, logs):
    """Run the collector, and yield the processes of both it and the host."""
    sources = run.folder / "sources.toml"
    tables = [{"patterns": [glob.escape(str(path))]} for path in logs.paths]
    sources.write_text(sources_text(tables, f"{HISTORY_DAYS}d"))
    options = ["--state", run.folder / "state", "--sources", sources]
    collector = run.start(run.folder / "collector.out", "collect", *host.options, *options)
    try:
        eventually(lambda: "sending to" in collector.log.read_text(), explain=collector.log.read_text)
        yield [*host.processes, psutil.Process(collector.process.pid)]
        check("the exit code of the collector", 0, collector.stop())
    finally:
        collector.kill()


def _wait_until_stored(host, logs):
    # The count without a search is cheap, but includes the collector's own few lines.
    for query in ("", "log.file.path=*"):
        eventually(
            lambda query=query: host.stored(query) >= logs.lines, timeout_s=REQUEST_S, pause=lambda: time.sleep(POLL_S)
        )
    check("stored lines", logs.lines, host.stored("log.file.path=*"))


def _check_rules(host, receiver):
    """A new kind of error after all lines must be reported, so the rules have read them."""
    message_id = host.client.send("the timetable is missing", level="error", service="planner")
    eventually(
        lambda: any(message_id.encode() in request.body for request in receiver.requests),
        explain=lambda: "no rule has reported a new kind of error",
    )
    check("rules with errors", [], [rule for rule in host.client.alerts() if rule["error"]])
