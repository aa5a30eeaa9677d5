"""The routes of marks, and the list of kinds that respects them. See `common.error_tracking.marks`."""
