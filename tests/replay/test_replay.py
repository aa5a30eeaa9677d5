"""Today's answers contain those of the previous release, except for the cases that the changelog names."""

import itertools
import re

import pytest

from tests.replay.answers import differences
from tests.replay.player import play, release_checkout
from tests.replay.scenario import SCENARIOS, read_answers, read_cases
from tests.support.versions import PREVIOUS, RELEASES, newest_changes

# The changelog names a case as in `<!-- replay: errors/marks errors/open -->`.
INTENDED = set(" ".join(re.findall(r"<!--\s*replay:(.*?)-->", newest_changes(), re.DOTALL)).split())
# The rules of every release are in test_history_upgrade.py, and its collector's state is in test_collector_upgrades.py.
UPGRADES = {
    "rules": ["0.3.0", "0.11.0"],
    "collected": ["0.4.0", "0.10.0"],
    "logql": ["0.5.0"],
    "errors": ["0.9.0", "0.10.0", "0.11.0"],
}
# In 0.9.0 the scenario's mark on the kind `Error` hides an event, and it goes on hiding it once it has been converted.
# In later releases that mark matches nothing. test_history_upgrade.py waits for the conversion, and checks it.
DIFFER_AFTER_UPGRADE = {("errors", "0.9.0"): ("open", "hidden-event")}


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_programs_get_the_answers_of_the_previous_release(scenario, tmp_path):
    """The changelog names each case that differs, and no other."""
    changed = changed_cases(scenario, play(scenario, tmp_path))

    assert_all_are_intended(changed)
    unchanged = {case for case in INTENDED if case.startswith(f"{scenario}/")} - changed.keys()
    assert not unchanged, f"the changelog names cases that do not differ from {PREVIOUS}"


@pytest.mark.slow
@pytest.mark.parametrize(("scenario", "release"), [(name, release) for name in UPGRADES for release in UPGRADES[name]])
def test_rules_and_records_that_a_release_has_stored_keep_their_meaning(scenario, release, tmp_path):
    """The release runs until the restart. Today's code then gives the recorded answers and notifications."""
    answers = play(scenario, tmp_path / scenario, release_checkout(RELEASES[release], tmp_path), upgrades=True)
    upgraded = dict(itertools.dropwhile(lambda item: item[0] != "restart", answers.items()))
    for name in DIFFER_AFTER_UPGRADE.get((scenario, release), ()):
        del upgraded[name]

    assert len(upgraded) > 1
    assert_all_are_intended(changed_cases(scenario, upgraded))


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_every_case_is_recorded(scenario):
    """`python -m tests.replay.record` adds what is missing."""
    assert [case.name for case in read_cases(scenario)] == list(read_answers(scenario))


def test_the_changelog_names_only_cases_that_exist():
    cases = {f"{scenario}/{case.name}" for scenario in SCENARIOS for case in read_cases(scenario)}

    assert set() == INTENDED - cases


def changed_cases(scenario, answers):
    """The differences from the recorded answers by `SCENARIO/CASE`, for the cases that have any."""
    recorded = read_answers(scenario)
    by_case = {f"{scenario}/{name}": list(differences(recorded[name], answer)) for name, answer in answers.items()}
    return {case: found for case, found in by_case.items() if found}


def assert_all_are_intended(changed):
    problems = [
        f"{case} {path}: {description}"
        for case, found in changed.items()
        if case not in INTENDED
        for path, description in found
    ]
    assert not problems, "\n".join(["see tests/replay/DESIGN.md", *problems])
