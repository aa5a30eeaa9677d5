"""The routes of marks. See `common.error_tracking.marks`."""
