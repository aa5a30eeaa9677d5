"""Evaluates the searches of many alert rules in one pass over new messages.

A *watch* is the search of one rule, with the position up to which the rule has read. Most watches have the same
position, so `matching` reads each chunk of new records once for all of them. `match_counts` adds up the matches of
each watch by group and by step of time. The shortcut `prefilter` lets the searches share their work on a chunk.
"""
