"""Names the services that give way when a read of the log has reached a limit that all services share.

The caller then repeats the read without those services. A read that stays below the limit is not repeated. The lines
without a service count as one service, None. For a list that is already in memory, use `common.fair_shares` instead.
"""

from collections.abc import Mapping

MOST_READS = 4  # including the first one
MOST_LARGEST = 10  # Each service that a read leaves out takes a term of its search.


def largest(sizes: Mapping[str | None, int]) -> list[str | None]:
    """Return the largest service, followed by those that are at least half as large."""
    ordered = sorted(sizes, key=lambda service: (-sizes[service], service or ""))
    return [service for service in ordered[:MOST_LARGEST] if 2 * sizes[service] >= sizes[ordered[0]]]
