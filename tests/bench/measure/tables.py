"""The tables of docs/measurements.md. Each is a function of the figures, and stands between two markers in the page."""

import math
import re
from statistics import median

from tests.bench.measure.cluster import HOSTS

GB_A_DAY = (1, 10, 100)  # the columns of the sizing table
NOT_MEASURED = "Not measured: run `make measure`."


def rendered(figures):
    """The Markdown of each table for which there are figures, by its name."""
    return {name: table(figures) for name, (table, *needed) in TABLES.items() if figures.keys() >= set(needed)}


def filled(page, figures):
    """The text of a page with new tables. No table of an earlier run stays."""
    tables = rendered(figures)
    return re.sub(
        r"<!-- measured: ([a-z ]+) -->\n.*?<!-- end -->",
        lambda block: f"<!-- measured: {block[1]} -->\n\n{tables.get(block[1], NOT_MEASURED)}\n\n<!-- end -->",
        page,
        flags=re.DOTALL,
    )


def markdown(head, *rows):
    lines = [head, ["---"] * len(head), *rows]
    return "\n".join(f"| {' | '.join(map(_cell, line))} |" for line in lines)


def _cell(value, unit=""):
    """Counts are exact. Other numbers get three digits, or two if they are below 10."""
    if isinstance(value, float) and value:
        digits = 3 if abs(value) >= 10 else 2
        decimals = digits - 1 - math.floor(math.log10(abs(value)))
        value = f"{round(value, decimals):,.{max(decimals, 0)}f}"
    elif not isinstance(value, str):
        value = f"{value:,.0f}"
    return f"{value} {unit}".rstrip()


def _one_host(figures):
    idle, steady, pushes, log = (figures[name] for name in ("idle", "steady", "pushes of 10", "log"))
    at_steady_rate = f"at {steady['rate']:.0f} lines a second"
    return markdown(
        ["mixed logs in pushes of 10 lines", "measured"],
        ["highest rate", _cell(pushes["rate"], "lines a second")],
        ["CPU time of a line at that rate", _cell(pushes["cpu_us"], "µs")],
        ["peak memory at that rate", _cell(pushes["peak_mb"], "MB")],
        [f"CPU {at_steady_rate}", _cell(steady["cores"], "cores")],
        [f"written to the disk {at_steady_rate}", _cell(steady["written_gb_a_day"], "GB a day")],
        ["CPU when idle", _cell(idle["cores"], "cores")],
        ["memory when idle", _cell(idle["memory_mb"], "MB")],
        ["a line as it was logged", _cell(log["sent_bytes"], "bytes")],
        ["a line on disk, with its labels and indexes", _cell(log["disk_bytes"], "bytes")],
    )


def _rules(figures):
    steady, ruled = figures["steady"], figures["with rules"]
    columns = ("lines", "cores", "peak_mb", "written_gb_a_day")
    return markdown(
        [f"at {steady['rate']:.0f} lines a second", "lines", "cores", "peak memory, MB", "GB written a day"],
        ["no rules", *(steady[column] for column in columns)],
        [f"{ruled['rules']} rules", *(ruled[column] for column in columns)],
    )


def _ingestion(figures):
    names = ("pushes of 10", "pushes of 100", "pushes of 1,000", "single posts")
    columns = ("rate", "cpu_us", "peak_mb", "lines", "rounds")
    table = markdown(
        ["workload", "lines a second", "CPU time of a line, µs", "peak memory, MB", "lines", "runs"],
        *([name, *(figures[name][column] for column in columns)] for name in names if name in figures),
    )
    if log := figures.get("log"):
        cpu_time, peak = _cell(log["merge_us"], "µs"), _cell(log["merge_peak_mb"], "MB")
        table += f"\n\nMerging later takes {cpu_time} a line, at a peak of {peak}."
    return table


def _collected(load, *more_rows):
    return markdown(
        [f"{load['lines']:,} lines, one run", "measured"],
        ["rate", _cell(load["rate"], "lines a second")],
        ["CPU time of a line in the collector", _cell(load["own_cpu_us"], "µs")],
        ["CPU time of a line in the host", _cell(load["cpu_us"], "µs")],
        ["peak memory of the collector", _cell(load["own_peak_mb"], "MB")],
        ["peak memory of the host", _cell(load["peak_mb"], "MB")],
        *more_rows,
    )


def _file(figures):
    load = figures["file"]
    return _collected(
        load,
        ["a line in the file", _cell(load["sent_bytes"], "bytes")],
        ["a line on disk, with its indexes", _cell(load["disk_bytes"], "bytes")],
    )


def _search(figures):
    log, questions = figures["log"], figures["questions"]
    rounds = min(times["rounds"] for times in questions.values())
    columns = ("first_ms", "first_cpu_ms", "again_ms", "again_cpu_ms")
    table = markdown(
        [f"question about {log['lines']:,} lines", "first, ms", "its CPU time, ms", "again, ms", "its CPU time, ms"],
        *([name, *(times[column] for column in columns)] for name, times in questions.items()),
    )
    return f'{table}\n\n"Again" is a median, with N = {rounds}. The peak memory is {_cell(log["search_peak_mb"])} MB.'


def _durations(subject, rows):
    return markdown(
        [subject, "median, ms", "longest, ms", "runs"],
        *([name, times["median_ms"], times["longest_ms"], times["runs"]] for name, times in rows.items()),
    )


def _small_host(figures):
    small = figures["small host"]
    rows = {
        "the quick table alone": small["alone"],
        "the quick table beside the slow ones": small["beside"],
        "the slow tables, started at once": small["slow"],
    }
    table = _durations(f"with `budget_mb = {small['budget_mb']}`", rows)
    return f"{table}\n\nThe peak memory is {_cell(small['peak_mb'])} MB."


def _three_hosts(figures):
    """The CPU time is left out, because new members spend much of theirs on compiling Java."""
    return markdown(
        ["three hosts on one machine", "lines a second", "peak memory of a host, MB", "lines", "runs"],
        *(
            [name, load["rate"], load["peak_mb"] / HOSTS, load["lines"], load["rounds"]]
            for name, load in figures["three hosts"].items()
        ),
    )


def _failover(figures):
    return _durations("two hosts are killed", {"the gap between two acknowledgements": figures["failover"]})


def _sizing(figures):
    log, steady, idle_cores = figures["log"], figures["steady"], figures["idle"]["cores"]
    lines_a_day = [gb * 1e9 / log["sent_bytes"] for gb in GB_A_DAY]
    rates = [lines / 86_400 for lines in lines_a_day]

    def cores(name, cpu_us):
        line_s = (cpu_us + log["merge_us"]) / 1e6
        cells = (idle_cores + rate * line_s if rate <= figures[name]["rate"] else "too many lines" for rate in rates)
        return [f"cores, with {name}", *cells]

    def seconds(name, time_ms):
        return [f"{name} over one day, s", *(time_ms / 1_000 * lines / log["lines"] for lines in lines_a_day)]

    first_ms = [times["first_ms"] for times in figures["questions"].values()]
    return markdown(
        ["computed for", *(f"{gb} GB a day" for gb in GB_A_DAY)],
        ["lines a second", *rates],
        # Small pushes cost more at a low rate, where each has a commit of its own.
        cores("pushes of 10", 1e6 * (steady["cores"] - idle_cores) / steady["rate"]),
        *(cores(name, figures[name]["cpu_us"]) for name in ("pushes of 100", "pushes of 1,000")),
        ["disk for 30 days, GB", *(30 * lines * log["disk_bytes"] / 1e9 for lines in lines_a_day)],
        seconds("the median question", median(first_ms)),
        seconds("the slowest question", max(first_ms)),
    )


TABLES = {  # the function of each, and the figures that it needs
    "one host": (_one_host, "steady", "pushes of 10", "log"),
    "rules": (_rules, "steady"),
    "ingestion": (_ingestion, "pushes of 10"),
    "collector": (lambda figures: _collected(figures["collector"]), "collector"),
    "file": (_file, "file"),
    "search": (_search, "log"),
    "small host": (_small_host, "small host"),
    "three hosts": (_three_hosts, "three hosts"),
    "failover": (_failover, "failover"),
    "sizing": (_sizing, "steady", "pushes of 10", "log"),
    "machine": (lambda figures: markdown(["subject", "value"], *figures["machine"].items()), "machine"),
}
