"""Keeps the names under which release 0.10.0 expects the members of a stored mark."""

# Without this member, 0.10.0 assumes that the mark's hash names a kind of 0.9.0.
IS_UP_TO_DATE = "knows_corrections"
