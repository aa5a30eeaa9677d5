"""The routes of error tracking: the list of kinds, the page of an error, and marks. Start with `routes`."""
