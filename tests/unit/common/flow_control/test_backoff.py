"""Tests of common.flow_control.backoff."""

import itertools
import random

from common.flow_control.backoff import Backoff
from scripts.launcher.background_processes import ROOT


def first_pauses(backoff, count):
    return list(itertools.islice(backoff.pauses(), count))


def test_pauses_double_up_to_their_limit():
    assert [0.25, 0.5, 1, 2, 3, 3] == first_pauses(Backoff(0.25, 3), 6)


def test_any_number_of_failures_has_a_pause():
    """A delivery that is retried for a day fails thousands of times."""
    assert 30 == Backoff(1, 30).pause_s(1_000_000)


def test_jitter_only_shortens_a_pause_and_can_be_replayed():
    pauses, replayed = (first_pauses(Backoff(4, 4, jitter=0.5, uniform=random.Random(7).uniform), 100) for _ in "ab")

    assert pauses == replayed
    assert 2 <= min(pauses) < 2.2
    assert 3.8 < max(pauses) <= 4


def test_the_client_ships_the_same_file():
    """The client may not import `common`. To repair this, copy common/flow_control/backoff.py to scripts/client."""
    assert (ROOT / "common/flow_control/backoff.py").read_text() == (ROOT / "scripts/client/backoff.py").read_text()
