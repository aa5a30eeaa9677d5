"""The hook through which a shortcut can answer a request without any scan. This module does not import pyarrow."""

from common.protocol.requests_and_replies import BaseScanReply
from common.query.protocol.summary_requests import ScanRequest
from nodes.query.shortcut_hooks import hook
from nodes.storage.read_snapshot import Snapshot


@hook
def reply_without_scan(_snapshot: Snapshot, _request: ScanRequest, /) -> BaseScanReply | None:
    """The reply to a request; None if the log must be scanned for it."""
    return None
