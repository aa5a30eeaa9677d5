"""Replays the recordings of the programs with planted bugs. `python -m tests.grouping -v` explains a failure."""

from collections import Counter

import pytest

from tests.grouping import recording
from tests.grouping.recording import Trigger
from tests.grouping.replay import replay, serving, settings_for
from tests.grouping.score import OWN_ROW, judge

# Today's score. Tighten both when the grouping gets better.
MIN_OWN_ROWS = 68
MAX_MERGED = 0


@pytest.fixture(scope="module")
def programs():
    return {name: [*each_input_once(triggers)] for name, triggers in recording.read(recording.RECORDINGS).items()}


def each_input_once(triggers):
    """A recording triggers each bug with the same inputs in two releases. Here the inputs alternate between them."""
    releases, seen = sorted({trigger.release for trigger in triggers}), Counter()
    for trigger in triggers:
        if seen[trigger.bug, trigger.release] % len(releases) == releases.index(trigger.release):
            yield trigger
        seen[trigger.bug, trigger.release] += 1


@pytest.fixture(scope="module")
def address(tmp_path_factory, programs):
    with serving(tmp_path_factory.mktemp("grouping"), settings=settings_for([*programs, "sample"])) as address:
        yield address


def test_planted_bugs_keep_their_own_rows(address, programs):
    listed = replay(address, programs)

    verdicts = Counter(bug.verdict for name in programs for bug in judge(name, programs[name], listed[name]))

    assert verdicts[OWN_ROW] >= MIN_OWN_ROWS
    assert verdicts["merged"] <= MAX_MERGED


def test_the_score_notices_each_fault(address):
    lines = [
        ("alone", "ERROR the disk is full"),
        ("first", "ERROR request failed"),
        ("second", "ERROR request failed"),
        ("reworded", "ERROR the bank is away"),
        ("reworded", "ERROR no payment could be made today"),
        ("quiet", "ERROR the cache has expired entries"),
        ("quiet", "INFO the cache has expired entries"),
    ]
    triggers = [Trigger(bug, "shop@1.4.0", f"{line}\n", []) for bug, line in lines]

    listed = replay(address, {"sample": triggers})["sample"]

    expected = {"alone": OWN_ROW, "first": "merged", "second": "merged", "reworded": "split", "quiet": "missing"}
    assert expected == {bug.name: bug.verdict for bug in judge("sample", triggers, listed)}
