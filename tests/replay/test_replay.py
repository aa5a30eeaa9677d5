"""Today's answers contain those of every release, except for results that the changelog lists as corrected."""

import itertools
import re

import pytest

from scripts.launcher.background_processes import ROOT
from tests.replay.answers import differences
from tests.replay.corrections import CORRECTIONS, required_versions
from tests.replay.player import play, release_checkout
from tests.replay.scenario import CURRENT, RELEASES, SCENARIOS, VERSIONS, read_answers, read_cases

UPGRADES = {
    "rules": ["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"],
    "collected": ["0.4.0", "0.6.0", "0.9.0"],
    "logql": ["0.5.0"],
    "errors": ["0.9.0"],
}
CHANGELOG = {
    section.split()[0].replace("Unreleased", CURRENT): " ".join(section.split())
    for section in re.split(r"(?m)^## ", (ROOT / "CHANGELOG.md").read_text("utf-8"))[1:]
}


def compare(scenario, today):
    """The differences of some answers from those of all releases, and the corrections that excuse further ones."""
    broken_in = {case.name: case.broken_in for case in read_cases(scenario)}
    recordings = read_answers(scenario)
    problems, used = [], set()
    for name, answer in today.items():
        for version, recorded in recordings[name].items():
            if version == broken_in[name]:
                continue
            for path, description in differences(recorded, answer):
                excuses = {entry for entry in CORRECTIONS if entry.excuses(scenario, name, version, path)}
                used |= excuses
                if not excuses:
                    problems.append(f"{scenario} {name} {path}: differs from {version}: {description}")
    return problems, used


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_programs_of_every_release_get_their_answers(scenario, tmp_path):
    """Each difference is a listed correction, and each listed correction is a difference."""
    problems, used = compare(scenario, play(scenario, tmp_path))

    unused = [entry for entry in CORRECTIONS if entry.scenario == scenario and entry not in used]
    problems += [f"{scenario} {entry.case} {entry.path}: is in corrected.toml, but does not differ" for entry in unused]
    assert not problems, "\n".join(["see tests/replay/DESIGN.md", *problems])


@pytest.mark.slow
@pytest.mark.parametrize(("scenario", "release"), [(name, release) for name in UPGRADES for release in UPGRADES[name]])
def test_rules_and_records_that_a_release_has_stored_keep_their_meaning(scenario, release, tmp_path):
    """The release runs until the restart. Today's code then gives the recorded answers and notifications."""
    answers = play(scenario, tmp_path / scenario, release, release_checkout(release, tmp_path), upgrades=True)
    upgraded = dict(itertools.dropwhile(lambda item: item[0] != "restart", answers.items()))

    problems, _ = compare(scenario, upgraded)
    assert len(upgraded) > 1
    assert not problems, "\n".join(["see tests/replay/DESIGN.md", *problems])


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_only_a_release_that_contradicts_the_one_before_is_called_broken(scenario):
    """So `broken in` can excuse a return to an earlier answer, but never a new one."""
    answers = read_answers(scenario)
    for case in read_cases(scenario):
        if case.broken_in:
            earlier = VERSIONS[VERSIONS.index(case.broken_in) - 1]
            assert list(differences(answers[case.name][earlier], answers[case.name][case.broken_in])), case.name


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_every_case_is_recorded(scenario):
    """`python -m tests.replay.record` adds what is missing."""
    required = {(case.name, version) for case in read_cases(scenario) for version in required_versions(scenario, case)}

    assert required == {(name, version) for name, answers in read_answers(scenario).items() for version in answers}


def test_every_correction_is_in_the_changelog():
    """It stands in the section of the version that made it."""
    assert [] == [
        entry for entry in CORRECTIONS if not entry.changelog or entry.changelog not in CHANGELOG[entry.version]
    ]
    assert {entry.scenario for entry in CORRECTIONS} <= set(SCENARIOS)


def test_every_release_is_replayed():
    """Only the newest section of the changelog may lack a commit to record from."""
    assert set(list(CHANGELOG)[1:]) <= set(RELEASES) <= set(CHANGELOG) - {CURRENT}


def test_versions_are_in_the_order_of_their_numbers():
    """`since` and the corrections rely on this order, in which 0.10.0 follows 0.9.0."""
    assert sorted(VERSIONS, key=lambda version: [int(part) for part in version.split(".")]) == list(VERSIONS)
