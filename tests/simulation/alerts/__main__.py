"""`python -m tests.simulation.alerts FIRST COUNT`: runs seeds, and prints their violations."""

import sys

import click

from tests.simulation.alerts.faults import DISRUPTIVE, OTHERS
from tests.simulation.alerts.run import run

FAULTS = {fault.__name__: fault for fault in (*DISRUPTIVE, *OTHERS)}


@click.command()
@click.argument("first", type=int)
@click.argument("count", type=int)
@click.option("--round", "rounds", multiple=True, help="The faults of a round instead of random ones: mute,upgrade")
def main(first, count, rounds):
    """Exit with 1 if a seed fails."""
    rounds = [[FAULTS[name] for name in names.split(",") if name] for names in rounds]
    failed = 0
    for seed in range(first, first + count):
        violations = run(seed, rounds)
        failed += bool(violations)
        for violation in violations:
            click.echo(f"seed {seed}: {violation}")
    click.echo(f"{failed} of {count} seeds failed")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
