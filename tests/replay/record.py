"""`python -m tests.replay.record [SCENARIO…]`: records the answers of the previous release, from real processes."""

import signal
import tempfile
from pathlib import Path

import click

from tests.replay.player import play, release_checkout
from tests.replay.scenario import SCENARIOS, write_answers
from tests.support.versions import PREVIOUS


@click.command()
@click.argument("scenarios", nargs=-1, type=click.Choice(SCENARIOS))
def main(scenarios):
    """Replace the answers of SCENARIOS, by default of all."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the running cluster is stopped
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        checkout = release_checkout(PREVIOUS, folder)
        for scenario in scenarios or SCENARIOS:
            answers = play(scenario, folder / scenario, checkout)
            write_answers(scenario, answers)
            click.echo(f"{scenario}: recorded {len(answers)} answers")


if __name__ == "__main__":
    main()
