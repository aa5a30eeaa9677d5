"""`python -m tests.replay.record [SCENARIO…]`: records the answers that are missing, from real processes."""

import signal
import tempfile
from pathlib import Path

import click

from scripts.launcher.background_processes import ROOT
from tests.replay.corrections import required_versions
from tests.replay.player import play, release_checkout
from tests.replay.scenario import RELEASES, SCENARIOS, VERSIONS, read_answers, read_cases, write_answers


@click.command()
@click.argument("scenarios", nargs=-1, type=click.Choice(SCENARIOS))
def main(scenarios):
    """Record the missing answers of SCENARIOS, by default of all. A recorded answer is never replaced."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the running cluster is stopped
    for version in VERSIONS:
        with tempfile.TemporaryDirectory() as temporary:
            folder = Path(temporary)
            checkout = release_checkout(version, folder) if version in RELEASES else ROOT
            for scenario in scenarios or SCENARIOS:
                _record(scenario, folder / scenario, version, checkout)


def _record(scenario, folder, version, checkout):
    answers = read_answers(scenario)
    required = [case.name for case in read_cases(scenario) if version in required_versions(scenario, case)]
    if missing := [name for name in required if version not in answers[name]]:
        played = play(scenario, folder, version, checkout)
        for name in missing:
            answers[name][version] = played[name]
        click.echo(f"{scenario}: recorded {len(missing)} answers of {version}")
    if version not in RELEASES:  # a new release replaces the answers of the working tree
        for name in answers.keys() - required:
            answers[name].pop(version, None)
    write_answers(scenario, answers)


if __name__ == "__main__":
    main()
