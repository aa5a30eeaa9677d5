"""`/v1/alerts`: alert rules as data. A messages node evaluates them.

The facade only validates rules and stores them as *entries* in an internal topic, which each request reads anew. For
the state of a rule it asks the *evaluator*, the one messages node that evaluates the rules. A *group* is one
combination of the values in a rule's `by`; each group fires, and can be muted, by itself. A *preview* replays a rule
on the last day with tables, without the evaluator.
"""
