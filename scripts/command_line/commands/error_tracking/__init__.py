"""The commands that list, show and mark kinds: `errors`, `patterns`, `error` and `marks`."""
