"""Credentials: the CURVE keys of processes and the bearer tokens of clients."""
