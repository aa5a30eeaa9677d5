"""Tunes the cyclic garbage collector. A program imports this first, so that its other imports profit from it.

Python's defaults (700, 10, 10) scan the same objects again and again: those of the imports, which is about a fifth of
the CPU time of a start, and those of a batch, which is 2 to 8 % of its CPU time.
"""

import gc

gc.set_threshold(20_000, 20, 50)
