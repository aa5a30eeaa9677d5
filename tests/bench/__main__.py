"""`make measure`: measures what a host is sized by, and writes the tables of docs/measurements.md."""

import json
import os
import platform
import re
import shutil
import subprocess
import tempfile
import time
import traceback
from functools import partial
from pathlib import Path
from statistics import median

import click
import psutil

from common import VERSION
from scripts.launcher.background_processes import ROOT
from tests.bench.measure import cluster, collected, history, ingestion, tables
from tests.bench.measure.host import Run
from tests.support.versions import checkout_of

PARTS = {
    "collected": collected.measure,
    "ingestion": ingestion.measure,
    "history": history.measure,
    "cluster": cluster.measure,
}
PAGE = ROOT / "docs/measurements.md"
README = ROOT / "README.md"
FOLDER = ROOT / "build/measure"  # /tmp may be in memory, where a flush costs nothing
FILE = click.Path(exists=True, dir_okay=False, resolve_path=True, path_type=Path)


@click.command(context_settings={"show_default": True})
@click.argument("names", nargs=-1, type=click.Choice(list(PARTS)))
@click.option("--lines", default=1_000_000, type=click.IntRange(1_000), help="The length of the log that is searched.")
@click.option("--scale", default=1.0, type=click.FloatRange(0.0005), help="A factor for all amounts, for a trial.")
@click.option("--file", type=FILE, help="Measure this log file instead of the parts.")
@click.option("--against", metavar="COMMIT", help="Compare with a commit, in alternating runs.")
@click.option("--pairs", default=3, type=click.IntRange(1), help="The runs of each side with --against.")
@click.option("--page", type=FILE, help="Write the tables to this copy of the page, also with --scale.")
@click.option(
    "--folder", default=FOLDER, type=click.Path(resolve_path=True, path_type=Path), help="For the hosts' data."
)
def main(*, names, lines, scale, file, against, pairs, page, folder):
    """Run the named parts, or all, and write their tables to docs/measurements.md and the README.

    The other parts keep the figures of the last whole run. With --file, --against or --scale, results are only printed.
    """
    if platform.system() != "Linux":
        raise click.ClickException("the measurements need Linux")
    folder.mkdir(parents=True, exist_ok=True)
    parts = {name: PARTS[name] for name in names or PARTS}
    if file:
        parts = {"file": partial(ingestion.measure_file, path=file)}
    run_part = partial(_run_part, folder=folder, scale=scale, lines=lines)
    if against:
        _compare(parts, run_part, against, pairs)
        return

    saved = folder / f"figures-{scale:g}.json"
    is_repeat = bool(names) and saved.exists()
    if file:
        page = None
    elif page is None and scale == 1 and (is_repeat or not names):
        page = PAGE
    results = json.loads(saved.read_text()) if page and is_repeat else {}
    _measure(parts, run_part, results, page, saved)


def _measure(parts, run_part, results, page, saved):
    """Add each part to `results`, and print the tables that it changes. A failure costs only its own part."""
    results = {name: figures for name, figures in results.items() if name in PARTS and name not in parts}
    machine, printed = _machine(), set()
    for name, measure in parts.items():
        try:
            results[name] = run_part(name, measure, ROOT)
        except Exception:
            traceback.print_exc()
        figures = {"machine": machine} | {key: value for part in results.values() for key, value in part.items()}
        if page:
            saved.write_text(json.dumps(results, indent=1))
            page.write_text(tables.filled(page.read_text(), figures))
        if page == PAGE:
            README.write_text(tables.filled(README.read_text(), figures))
        for title, table in tables.rendered(figures).items():
            if table not in printed:
                printed.add(table)
                click.echo(f"\n## {title}\n\n{table}\n")
    click.echo(f"wrote {page}" if page else "no page was written")
    if failed := " ".join(name for name in parts if name not in results):
        raise click.ClickException(f"these parts have failed: {failed}")


def _run_part(name, measure, checkout, *, folder, scale, lines):
    """The figures of a part. If it fails, its folder stays, with the logs of its hosts."""
    scratch = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=folder))
    click.echo(f"{name}: running in {scratch}")
    began_s = time.monotonic()
    figures = measure(Run(checkout, scratch, scale, lines))
    shutil.rmtree(scratch)
    click.echo(f"{name}: done in {time.monotonic() - began_s:.0f} s")
    return figures


def _compare(parts, run_part, commit, pairs):
    """Run both sides in the order AB BA AB, so that a drift of the machine affects them alike."""
    found = subprocess.run(
        ["git", "rev-parse", "--verify", commit], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if found.returncode:
        raise click.BadParameter(f"git does not know {commit}; an example is HEAD~1", param_hint="--against")
    with tempfile.TemporaryDirectory() as folder:
        sides = [ROOT, checkout_of(found.stdout.strip(), Path(folder))]
        for name, measure in parts.items():
            runs = {side: [] for side in sides}
            for number in range(pairs):
                for side in reversed(sides) if number % 2 else sides:
                    runs[side].append(dict(_flattened(run_part(name, measure, side))))
            rows = []
            for figure in runs[ROOT][0]:
                ours, theirs = (median(run[figure] for run in runs[side]) for side in sides)
                rows.append([figure, ours, theirs, f"{ours / theirs:.2f}" if theirs else ""])
            click.echo(tables.markdown([f"median of {pairs}", "this checkout", commit, "ratio"], *rows))


def _flattened(figures, prefix=""):
    for name, value in figures.items():
        if isinstance(value, dict):
            yield from _flattened(value, f"{prefix}{name}: ")
        else:
            yield prefix + name, value


def _machine():
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return {
        "processor": model[1] if model else platform.machine(),
        "cores": len(os.sched_getaffinity(0)),
        "memory": f"{psutil.virtual_memory().total / 2**30:.0f} GiB",
        "software": f"Threefold {VERSION}, Python {platform.python_version()}, Linux",
        "CPU in use before the run": f"{psutil.cpu_percent(1.0):.0f} %",
    }


if __name__ == "__main__":
    main()
