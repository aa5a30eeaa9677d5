"""Keeps a mark on the lines that it was made for, although release 0.11.0 does not know a program's own words.

That release gave each mark the exception `KIND; *`, which must not take away the lines that have gained words since. A
mark that does except some words would hide them after a rollback. So it also excepts its own kind, which no request
can ask for: 0.11.0 then applies it to nothing, and this release takes that as the sign that words count.
"""

from collections.abc import Sequence

from common.error_tracking.marks.message_kind_hashes import HashedKinds
from common.query.error_tracking.kind_details import BEFORE_WORDS


def stored_exceptions(own_kind: str, kinds: Sequence[str]) -> HashedKinds:
    """Hash the kinds that a new mark on `own_kind` excepts."""
    names_words = any(BEFORE_WORDS.lower() in kind.lower() for kind in kinds)
    return HashedKinds.of([*kinds, own_kind] if names_words else kinds)


def excepts(excepted: HashedKinds, own_hash: str, kind: str) -> bool:
    """Check whether the exceptions of the mark with the hash `own_hash` apply to a kind."""
    if own_hash in excepted.hashes:
        return excepted._replace(hashes=excepted.hashes - {own_hash}).covers(kind)
    return excepted.covers(kind.partition(BEFORE_WORDS)[0])
