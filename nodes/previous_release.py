"""What a node does only because release 0.4.0 may run beside it, or after it. Delete it with that support."""

from common.protocol.transfer import TakeSnapshot


def snapshot_request() -> TakeSnapshot:
    """Without `packed_erasures`, 0.4.0 refuses to copy a journal that has some."""
    return TakeSnapshot(packed_erasures=True)
