"""The conditions of alert rules: which groups fire, and what receivers have yet to be told.

Each kind of rule has a subclass of `Condition`. The evaluator shows it the new matches and the time, and lets it query
the log when it needs counts. The condition keeps a `GroupState` for each group of interest. `notification_builder.py`
then compares those states with what receivers were told, and makes the notifications.

A *window* is the range of time over which a rule counts, and it is *stale* if it has new matches and must be queried
again. A *burst* is a streak of windows that fire. A *silence* is a time without matches when an `absent` rule fires.
Matches, bursts and silences are *unreported* until a notification covers them. They are reported even if they have
ended by then, such as during a cooldown.
"""
