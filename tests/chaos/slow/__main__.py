"""The command that runs the trials."""

import shutil
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

import click

from scripts.launcher.background_processes import ROOT
from tests.chaos.slow import flush, gaps, mixed, overload, repeat
from tests.chaos.slow.figures import Options, Result, regressions
from tests.chaos.slow.hosts import Site
from tests.support.versions import PREVIOUS, checkout_of

TRIALS = {"repeat": repeat, "flush": flush, "overload": overload, "gaps": gaps, "mixed": mixed}


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(TRIALS)))
@click.option("--against", metavar="COMMIT", help="Alternate with runs of this commit; `mixed` upgrades from it.")
@click.option("--commit", metavar="COMMIT", help="Judge this commit instead of the working tree.")
@click.option("--mixed", "old_hosts", type=click.IntRange(0, 2), default=0, help="Hosts that run the other commit.")
@click.option("--runs", type=click.IntRange(1), default=1, help="Runs of each trial and commit.")
@click.option("--map", "with_map", is_flag=True, help="Use Hazelcast instead of the embedded engine.")
@click.option("--seconds", type=click.FloatRange(1), default=Options.seconds, help="Length of the slow phase.")
@click.option("--cores", type=click.FloatRange(0.01), help="Each host's share in `repeat` and `overload`.")
@click.option("--flush-s", type=click.FloatRange(0), default=Options.flush_s, help="Delay of a slow flush.")
@click.option("--min-in-sync", type=click.IntRange(1, 3), default=Options.min_in_sync, help="That setting in `flush`.")
@click.option("--kill-two", is_flag=True, help="Kill two hosts during the trial.")
@click.option("--keep", is_flag=True, help="Keep the logs and the data of the hosts.")
def main(names, against, commit, old_hosts, runs, with_map, keep, **settings):
    """Run the named trials, or all. Prints a line for each run, and exits with 1 if the current code misses a figure.

    The other commit is that of --against, or else the previous release.
    """
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))  # so that the hosts are killed
    engine = "hazelcast" if with_map else "embedded"
    folder = Path(tempfile.mkdtemp(prefix="threefold-slow-"))
    has_missed = False
    try:
        current = checkout_of(commit, Path(tempfile.mkdtemp(dir=folder))) if commit else ROOT
        other = checkout_of(against or PREVIOUS, folder)
        options = Options(other=other, **settings)
        for name in names or TRIALS:
            ours, theirs = [], []
            for _ in range(runs):
                if against and name != "mixed":
                    theirs.append(run(name, against, [other] * 3, engine, options, folder))
                checkouts = [current] * 3 if name == "mixed" else [other] * old_hosts + [current] * (3 - old_hosts)
                ours.append(run(name, commit or "current", checkouts, engine, options, folder))
            worse = regressions(ours, theirs)
            for sentence in worse:
                click.echo(f"{name}: MISSED: {sentence}")
            if worse or any(result.misses for result in ours):
                has_missed = True
    finally:
        if keep:
            click.echo(f"the files are in {folder}")
        else:
            shutil.rmtree(folder)
    sys.exit(int(has_missed))


def run(name, label, checkouts, engine, options, folder):
    """Run a trial on new hosts, print its line, and return its result."""
    began_s = time.monotonic()
    result = Result()
    with Site(Path(tempfile.mkdtemp(prefix=f"{name}-", dir=folder)), checkouts, engine) as site:
        try:
            TRIALS[name].run(site, options, result)
        except AssertionError as error:  # a wait has timed out, which must not end the other runs
            traceback.print_exc()
            result.misses.append(f"the trial did not finish: {error}")
    click.echo(f"{name} {label} ({time.monotonic() - began_s:.0f} s) {result}")
    return result


if __name__ == "__main__":
    main()
