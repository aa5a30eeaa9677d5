"""Counts how often ingestion lets other requests run."""

import math

from facade.ingest.cooperative_yielding import Turns

COUNT = 5


def checkpoints_in(work):
    """How often some work offers to pause, in a turn that never ends."""
    turns = Turns(scheduler=None, is_contended=lambda: False)
    turns.ends_s = math.inf
    with turns:
        list(work())
    return turns.checkpoints
