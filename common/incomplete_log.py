"""Builds the notice that the log may be incomplete, for every answer, notification and record that carries it.

The logging nodes decide that, and name the *missing nodes* in each answer to a read; see nodes/replication/DESIGN.md.
"""

from collections.abc import Sequence


def why_incomplete(missing_nodes: Sequence[str]) -> str:
    """Say why the log may be incomplete, and what to do. There is no final full stop."""
    return (
        f"the log may be incomplete: it has started without {', '.join(missing_nodes)}. "
        "Start each missing host to get its messages and erasures, or remove a lost one, as with "
        f"`threefold cluster remove {missing_nodes[0]} --force`"
    )


def why_backup_is_incomplete(missing_nodes: Sequence[str]) -> str:
    """Say why a backup may be incomplete. There is no final full stop."""
    return (
        f"the backup may be incomplete: it was made while the log ran without {', '.join(missing_nodes)}, so it may "
        "lack messages, erasures and revocations from there"
    )
