"""Idempotency keys: a random prefix for each process and a counter, which compress far better than UUIDs."""

import itertools
import os
import secrets
from collections.abc import Iterator

_keys: dict[int, Iterator[str]] = {}  # by process id: a fork from C code, as in uWSGI, runs no hooks
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_keys.clear)  # a child may get the id of an ancestor that has ended


def new_key() -> str:
    """A key that no thread or process has used before."""
    pid = os.getpid()
    return next(_keys.get(pid) or _keys.setdefault(pid, new_keys()))


def new_keys() -> Iterator[str]:
    """An endless series of keys with a new prefix. Unlike a generator, it may be shared between threads."""
    return map(f"{secrets.token_urlsafe(16)}-{{}}".format, itertools.count())
