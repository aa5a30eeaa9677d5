"""Plays the stories of some seeds, and prints those that break a rule. It needs root.

python -m tests.chaos.slips --seeds 100 --first 1
"""

import sys

import click

from tests.chaos.slips.story import SLIPS, SLIPS_OF_IDENTITY, Story
from tests.support.machine import machines


@click.command()
@click.option("--seeds", default=20, show_default=True, help="Number of seeds.")
@click.option("--first", default=1, show_default=True, help="The first seed.")
@click.option("--rounds", default=3, show_default=True, help="Slips in each story.")
@click.option("--keep", is_flag=True, help="Keep the files of each story, and print it even if it passes.")
@click.option("--identity", is_flag=True, help="Only mounts, closed parents, restored snapshots and moves.")
def main(seeds, first, rounds, keep, identity):
    failed = []
    with machines() as new_machine:
        for seed in range(first, first + seeds):
            told, verdict = [], "ok"
            with new_machine(keep=keep) as machine:
                try:
                    Story(machine, seed, told.append).play(rounds, SLIPS_OF_IDENTITY if identity else SLIPS)
                except AssertionError as error:
                    failed.append(seed)
                    verdict = str(error)
            if keep or seed in failed:
                click.echo("\n".join([f"in {machine.folder}:", "\n".join(told).replace(f"{machine.folder}/", "")]))
            click.echo(f"seed {seed}: {verdict}")
    click.echo(f"{len(failed)} of {seeds} seeds have failed{': ' if failed else ''}{' '.join(map(str, failed))}")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
