"""The tables of docs/measurements.md and the README. Each is a function of the figures, between two markers there."""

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


def _summary(figures):
    backlog, steady = figures["backlog"], figures["steady"]
    first_s = [times["first_ms"] / 1_000 for times in figures["views"].values()]
    return markdown(
        ["work", "measured"],
        *(
            [_load(rate), f"{_cell(used['cores'], 'cores')} and {_cell(used['peak_mb'], 'MB')}"]
            for rate, used in steady.items()
        ),
        ["a backlog", _cell(backlog["rate"], "lines a second")],
        [f"a line of {backlog['sent_bytes']:.0f} bytes on disk", _cell(backlog["disk_bytes"], "bytes")],
        [
            f"a view of {backlog['lines']:,} lines in the web UI, after a restart",
            f"{_cell(min(first_s))} to {_cell(max(first_s), 's')}",
        ],
    )


def _plain_posts(figures):
    rows = {"one host": figures["plain posts to one host"], "three nodes": figures["plain posts to three hosts"]}
    return markdown(
        ["`POST /facade` a second", "one client", "32 clients"],
        *([name, by_clients["1"], by_clients["32"]] for name, by_clients in rows.items()),
    )


def _load(rate):
    return "idle" if rate == "0" else f"{rate} lines a second"


def _one_host(figures):
    columns = ("cores", "peak_mb", "written_gb_a_day", "seconds")
    return markdown(
        ["load", "cores", "peak memory, MB", "GB written a day", "seconds measured"],
        *([_load(rate), *(used[column] for column in columns)] for rate, used in figures["steady"].items()),
    )


def _backlog(figures):
    load = figures["backlog"]
    return markdown(
        [f"{load['lines']:,} lines, one run", "measured"],
        ["rate", _cell(load["rate"], "lines a second")],
        ["CPU time of a line, with sealing and merging", _cell(load["cpu_us"], "µs")],
        ["peak memory", _cell(load["peak_mb"], "MB")],
        *_sizes(load),
    )


def _sizes(load):
    yield ["a line in its file", _cell(load["sent_bytes"], "bytes")]
    yield ["a line on disk, with its fields and indexes", _cell(load["disk_bytes"], "bytes")]


def _times(subject, rows):
    columns = ("first_ms", "first_cpu_ms", "again_ms", "again_cpu_ms")
    return markdown(
        [subject, "first, ms", "its CPU time, ms", "again, ms", "its CPU time, ms"],
        *([name, *(times[column] for column in columns)] for name, times in rows.items()),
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
        table += f" A line of {log['sent_bytes']:.0f} bytes then takes {log['disk_bytes']:.0f} on disk."
    return table


def _file(figures):
    load = figures["file"]
    return markdown(
        [f"{load['lines']:,} lines, one run", "measured"],
        ["rate", _cell(load["rate"], "lines a second")],
        ["CPU time of a line in the collector", _cell(load["own_cpu_us"], "µs")],
        ["CPU time of a line in the host", _cell(load["cpu_us"], "µs")],
        ["peak memory of the collector", _cell(load["own_peak_mb"], "MB")],
        ["peak memory of the host", _cell(load["peak_mb"], "MB")],
        *_sizes(load),
    )


def _search(figures):
    log, questions = figures["log"], figures["questions"]
    rounds = min(times["rounds"] for times in questions.values())
    table = _times(f"question about {log['lines']:,} lines", questions)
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
    backlog, steady, log = figures["backlog"], figures["steady"], figures["log"]

    def cores(name, base_cores, line_us, line_bytes, highest_rate):
        rates = (gb * 1e9 / line_bytes / 86_400 for gb in GB_A_DAY)
        cells = (base_cores + rate * line_us / 1e6 if rate <= highest_rate else "too many lines" for rate in rates)
        return [f"cores, with {name}", *cells]

    def pushed(name):
        line_us = figures[name]["cpu_us"] + log["merge_us"]
        return cores(name, steady["0"]["cores"], line_us, log["sent_bytes"], figures[name]["rate"])

    def disk(name, load):
        return [
            f"disk for 30 days of {name}, GB",
            *(30 * gb * load["disk_bytes"] / load["sent_bytes"] for gb in GB_A_DAY),
        ]

    median_s = median(times["first_ms"] for times in figures["questions"].values()) / 1_000
    searched_gb = log["lines"] * log["sent_bytes"] / 1e9
    return markdown(
        ["computed for", *(f"{gb} GB a day" for gb in GB_A_DAY)],
        cores("the collector", steady["50"]["cores"], backlog["cpu_us"], backlog["sent_bytes"], backlog["rate"]),
        pushed("pushes of 100"),
        pushed("pushes of 1,000"),
        disk("text logs", backlog),
        disk("mixed logs", log),
        ["the median question over one day, s", *(median_s * gb / searched_gb for gb in GB_A_DAY)],
    )


TABLES = {  # the function of each, and the figures that it needs
    "summary": (_summary, "backlog"),  # in the README
    "plain posts": (_plain_posts, "plain posts to one host", "plain posts to three hosts"),  # in the README
    "one host": (_one_host, "backlog"),
    "backlog": (_backlog, "backlog"),
    "views": (lambda figures: _times("view, one run", figures["views"]), "views"),
    "ingestion": (_ingestion, "pushes of 10"),
    "file": (_file, "file"),
    "search": (_search, "log"),
    "small host": (_small_host, "small host"),
    "three hosts": (_three_hosts, "three hosts"),
    "failover": (_failover, "failover"),
    "sizing": (_sizing, "backlog", "pushes of 10", "log"),
    "machine": (lambda figures: markdown(["subject", "value"], *figures["machine"].items()), "machine"),
}
