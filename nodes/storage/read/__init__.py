"""Reads of a snapshot that need no search: pages, ranges for peers, and what a version vector lacks.

Each record has an *origin*, the incarnation of the node that accepted it, and a sequence number there. A *version
vector* has the highest number of each origin. A reader by position has such a vector, called `got`, and the journal's
is called `stored`. The reader is given the records between the two.
"""
