"""`make growth`: times each command, route and screen on a small log and on one ten times as large."""

import random
import subprocess
import tempfile
import time
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import click

from scripts.launcher.background_processes import ROOT
from tests.bench.growth import plan, report
from tests.bench.growth.host import TimedHost
from tests.bench.growth.inputs import GROWTH, Inputs
from tests.bench.growth.rounds import LARGE, OURS, SMALL, THEIRS, measure
from tests.bench.measure.host import Run
from tests.support.receiver import Receiver
from tests.support.versions import checkout_of

FOLDER = ROOT / "build/growth"  # /tmp may be in memory, where a flush costs nothing


@click.command(context_settings={"show_default": True})
@click.option("--seed", type=int, help="The seed of the logs. Default: a new one.")
@click.option("--scale", default=1.0, type=click.FloatRange(0.01), help="A factor for the amounts of both sizes.")
@click.option("--only", "names", metavar="NAME", multiple=True, help="Only the works with this text in their names.")
@click.option("--against", metavar="CHECKOUT", help="Alternate with the code of a folder or a commit.")
@click.option("--rounds", type=click.IntRange(1), help="Run each work this many times, unless it can run only once.")
@click.option("--folder", default=FOLDER, type=click.Path(resolve_path=True, path_type=Path), help="For the data.")
def main(*, seed, scale, names, against, rounds, folder):
    """Print the CPU time, the memory and the growth of each work, the worst first. Exit with 1 if one has failed."""
    for name in names:
        if not plan.selected([name]):
            message = f"no work has {name!r} in its name; examples are Errors and /v1/counts"
            raise click.BadParameter(message, param_hint="--only")
    seed = random.randrange(1_000_000) if seed is None else seed
    folder.mkdir(parents=True, exist_ok=True)
    began_s, results = time.monotonic(), []
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=folder)))
        checkouts = {OURS: ROOT} | ({THEIRS: _checkout(against, scratch)} if against else {})
        receiver = stack.enter_context(Receiver())
        hosts = {}
        for size, factor in ((SMALL, 1), (LARGE, GROWTH)):
            inputs = Inputs(scratch / size, seed, scale, factor)
            click.echo(f"seed {seed}, {size}: {', '.join(f'{n:,} {name}' for name, n in inputs.amounts.items())}")
            for side, checkout in checkouts.items():
                run = Run(checkout, Path(tempfile.mkdtemp(dir=scratch)), scale, inputs.amounts["lines"])
                hosts[side, size] = stack.enter_context(TimedHost(run, inputs, receiver.url))
                hosts[side, size].serve()
        try:
            for series in plan.selected(names):
                if name := next((work.name for work in series.works if work.name), None):
                    click.echo(f"{time.monotonic() - began_s:4.0f} s  {name}", err=True)
                repeated = replace(series, rounds=rounds) if rounds and series.rounds != 1 else series
                results += measure(repeated, hosts, alternates=bool(rounds))
        except KeyboardInterrupt:
            raise click.ClickException("the run was interrupted, so the table lacks the remaining works") from None
        finally:  # A run takes long, so its results are printed however it ends.
            report.show(results, is_compared=bool(against))
    if failed := sum(any(side == OURS for side, _ in result.failures) for result in results):
        raise click.ClickException(f"{failed} of the works have failed")


def _checkout(against, scratch):
    if Path(against, "scripts/cli.py").exists():
        return Path(against).resolve()
    revision = f"{against}^{{commit}}"  # Without the suffix, git accepts any full hash, even one that it lacks.
    try:
        commit = subprocess.check_output(["git", "rev-parse", "--verify", "--quiet", revision], cwd=ROOT, text=True)
    except subprocess.CalledProcessError:
        message = f"{against} is neither a checkout nor a commit; an example is HEAD~1"
        raise click.BadParameter(message, param_hint="--against") from None
    return checkout_of(commit.strip(), scratch)


if __name__ == "__main__":
    main()
