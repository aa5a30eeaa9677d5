"""Tracks which replicas a log was continued without, so that the registry can prefer the most complete replica.

After an outage, some replicas (the *founders*) may start a new in-sync set without waiting for an absent replica. They
have then *passed over* that replica, which may hold acknowledged records that they lack. A `Lineage` records this. For
example, `passed_over=(("c:5002", 7),)` says that the log lacks whatever c acknowledged after term 7. A *term* is the
version number of the in-sync set.

A replica *outranks* a set that has passed over it if it may have acknowledged records in a later term, and the set has
either stored nothing since or has fewer records. If both have stored records, neither is complete until they meet.
"""

from collections.abc import Collection, Sequence

from common.protocol.replication import CUTOFF, Lineage, Record
from common.protocol.requests_and_replies import MEMBERS
from common.topics import ALERTS_TOPIC


def of_founders(merged: Sequence[Lineage], absent: Collection[str], records: int) -> Lineage:
    """Return the lineage of a newly founded in-sync set, which notes the replicas whose records it may lack.

    For example, a and b were last listed in term 7 and found a set while c is down. The result then has
    `passed_over=(("c:5002", 7),)`. If an earlier set had already passed over c, that earlier term is kept.

    Args:
        merged: the lineages of the replicas whose records the founders have.
        absent: the addresses of the replicas whose records they lack.
        records: the number of records that the founders have. While it stays the same, the set counts as idle.
    """
    latest = _latest(merged)
    still_absent = tuple((address, term) for address, term in latest.passed_over if address in absent)
    written_term = max(lineage.written_term for lineage in merged)
    return passing_over(Lineage(latest.term, written_term, records, still_absent), absent, latest.term)


def of_joiner(members: Sequence[Lineage]) -> Lineage:
    """Return the lineage that a joining replica inherits, given the lineages of the members of its set.

    The joiner has copied the members' log, so it lacks the records of the same passed-over replicas. It also inherits
    whether the set is idle, because an idle set is easier to outrank.
    """
    latest = _latest(members)

    # `term` is the last term in which the member was listed, and `written_term` is the last in which it may have
    # acknowledged records. If that is an earlier one, nothing has been written since. The joiner then takes over the
    # whole lineage with its record count, and counts as idle too until its own count differs.
    is_idle = latest.written_term < latest.term
    if is_idle:
        return latest

    # The set is being written to, and records that the joiner has copied may still be acknowledged in a later term.
    # With the counts left at 0, `Replica.lineage` reports that the joiner may have written in its latest term.
    return Lineage(passed_over=latest.passed_over)


def passing_over(lineage: Lineage, addresses: Collection[str], term: int) -> Lineage:
    """Return a copy of a lineage that also notes that the log lacks what `addresses` acknowledged after `term`.

    If an address was already passed over, the earlier of the two terms is kept, because the gap began then. At most
    MEMBERS addresses are kept, which is all that a protocol message may carry.
    """
    terms = dict(lineage.passed_over)
    for address in addresses:
        terms[address] = min(term, terms.get(address, term))
    return lineage._replace(passed_over=tuple(terms.items())[:MEMBERS])


def reunited(lineage: Lineage, addresses: Collection[str]) -> Lineage:
    """Return the lineage after the records of `addresses` have arrived. It is empty once no replica is missing."""
    passed_over = tuple((address, term) for address, term in lineage.passed_over if address not in addresses)
    return lineage._replace(passed_over=passed_over) if passed_over else Lineage()


def is_bookkeeping(records: Sequence[Record]) -> bool:
    """Check whether all records are ones that the cluster writes by itself: alert state and retention cut-offs.

    A set that stores nothing else still counts as idle.
    """
    return bool(records) and all(record.topic == ALERTS_TOPIC or record.term == CUTOFF for record in records)


def _latest(lineages: Sequence[Lineage]) -> Lineage:
    """The lineage of the replica that was listed last."""
    return max(lineages, key=lambda lineage: lineage.term)
