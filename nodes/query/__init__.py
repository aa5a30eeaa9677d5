"""The query engine of a logging node: runs searches, counts and tables, the live feed, and the searches of alert rules.

DESIGN.md follows one table query from `query_engine` through the folders.
"""
