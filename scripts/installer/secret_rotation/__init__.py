"""Implements `threefold rotate`, which replaces the secrets that every host has, as after the theft of one.

One host makes the new secrets and restarts with them. It is then split from the others, which cannot connect to it.
Each of them fetches the secrets with a code that pins the new CA, and restarts. The split heals as any other does.

Nothing is staged for a rerun. A second run on the first host makes new secrets again, so it can never hand out secrets
that have leaked since the first run. No step needs the old admin token, because a thief may have revoked it.
"""
