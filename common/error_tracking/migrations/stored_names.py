"""Keeps the names under which release 0.10.0 expects the members of a stored mark."""

# Without this member, 0.10.0 takes the hash of a mark for that of a kind of 0.9.0.
IS_UP_TO_DATE = "knows_corrections"
