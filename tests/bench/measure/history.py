"""A day of logs in large pushes: their rate, their size on disk, and the time of questions about them."""

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from statistics import median

import click

from tests.bench.measure.host import PUSH, MeasuredHost, check, wait_until_sealed
from tests.bench.measure.ingestion import figures_of
from tests.bench.measure.logs import MixedLogs
from tests.bench.measure.questions import Questions
from tests.bench.measure.usage import Meter, Stopwatch

LINES_A_PUSH = 1_000
DAY_MS = 86_400_000
SMALL_BUDGET_MB = 410  # the default in a container of 512 MB
SLOW_TABLES = 4
PAUSE_S = 0.25  # between two quick tables


def measure(run):
    lines = run.scaled(run.lines)
    with MeasuredHost(run) as host:
        host.launch()
        questions, pushes = _store(run, host, lines)
        click.echo(f"history: stored {pushes['rate']:,.0f} lines a second, at {pushes['cpu_us']:.0f} µs of CPU a line")
        with Meter(host.processes) as merging:
            host.compact()
        log = {
            "lines": lines,
            "sent_bytes": questions.sent_bytes / lines,
            "disk_bytes": host.disk_bytes() / lines,
            "merge_us": 1e6 * merging.cpu_s / lines,
            "merge_peak_mb": merging.peak_mb,
        }

        click.echo(f"history: merged in {merging.seconds:.0f} s to {log['disk_bytes']:.1f} bytes a line")
        host.restart()
        with Meter(host.processes) as searching:
            times = _ask_all(run, host, questions.usual())
        log["search_peak_mb"] = searching.peak_mb

        host.restart(f"[memory]\nbudget_mb = {SMALL_BUDGET_MB}\n")
        small = _quick_beside_slow(run, host, questions)
    return {"pushes of 1,000": pushes, "log": log, "questions": times, "small host": small}


def _store(run, host, count):
    """The bodies are made beforehand, so that this takes no CPU time from the host. They may not fit in memory."""
    logs = MixedLogs()
    first_ms, step_ms = int(time.time()) * 1_000 - DAY_MS, DAY_MS / count
    questions = Questions(first_ms, first_ms + DAY_MS)
    with tempfile.TemporaryFile(dir=run.folder) as bodies:
        for start in range(0, count, LINES_A_PUSH):
            lines = logs.lines(min(LINES_A_PUSH, count - start), first_ms=first_ms + start * step_ms, step_ms=step_ms)
            for line in lines:
                questions.see(line)
            bodies.write(logs.push_of(lines) + b"\n")
        bodies.seek(0)
        host.wait_until_ready()
        with Meter(host.processes) as used:
            seconds = host.post_all(PUSH, bodies)
            wait_until_sealed([host], count)
    check("stored lines", count, host.stored())
    return questions, figures_of(used, count, [count / seconds])


def _ask_all(run, host, questions):
    """Ask the whole list several times, as a dashboard does."""
    runs = {question.name: [] for question in questions}
    for question in questions * (1 + run.rounds):
        runs[question.name].append(_ask(host, question))
    return {
        name: {
            "first_ms": 1_000 * first.seconds,
            "first_cpu_ms": 1_000 * first.cpu_s,
            "again_ms": 1_000 * median(used.seconds for used in again),
            "again_cpu_ms": 1_000 * median(used.cpu_s for used in again),
            "rounds": len(again),
        }
        for name, (first, *again) in runs.items()
    }


def _quick_beside_slow(run, host, questions):
    quick = questions.quick()
    _ask(host, quick)  # It loads code.
    alone = [_ask(host, quick) for _ in range(run.rounds)]
    beside = []
    with Meter(host.processes) as used, ThreadPoolExecutor(SLOW_TABLES) as threads:
        slow = [threads.submit(_ask, host, questions.slow()) for _ in range(SLOW_TABLES)]
        while wait(slow, PAUSE_S).not_done or not beside:
            beside.append(_ask(host, quick))
    return {
        "budget_mb": SMALL_BUDGET_MB,
        "peak_mb": used.peak_mb,
        "alone": _durations(alone),
        "beside": _durations(beside),
        "slow": _durations([future.result() for future in slow]),
    }


def _ask(host, question):
    """The Stopwatch of a question that got the right answer."""
    with Stopwatch(host.processes) as used:
        answer = question.ask(host)
    check(question.name, question.answer, answer)
    return used


def _durations(stopwatches):
    times_ms = [1_000 * used.seconds for used in stopwatches]
    return {"runs": len(times_ms), "median_ms": median(times_ms), "longest_ms": max(times_ms)}
