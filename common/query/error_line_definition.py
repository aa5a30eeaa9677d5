"""Defines which lines count as errors, so that the list of errors, their pages, alerts and MCP tools agree."""

from common.query.group_by_dimensions import STATUS

# An access line has no level, or `info` from the journal. The blanks make a server of 0.8.0 refuse this query; without
# them, it would search for a word.
ERRORS = f"level>=error OR {STATUS} >= 500"
