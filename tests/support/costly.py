"""A query within all limits of the syntax, and a text on which it takes RE2 about 20 s."""

import random

COSTLY_QUERY = " OR ".join(f'msg~"[0-7].{{{length}}}z"' for length in range(250, 349))


def long_text():
    """Random digits, for which RE2's automaton has too many states."""
    return "blob " + random.Random(0).randbytes(30_000).hex()
