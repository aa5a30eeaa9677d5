"""Defines which lines count as errors, so that the list of errors, their pages, alerts and MCP tools agree."""

from common.query.grouping.group_by_dimensions import STATUS

# An access line has no level, or `info` from the journal.
ERRORS = f"level>=error OR {STATUS} >= 500"
