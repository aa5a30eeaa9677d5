"""Every type of request and of reply, those of the features included."""

import common.alerts.evaluator_protocol
import common.query.protocol.summary_requests
import common.query.protocol.tables  # noqa: F401 (each of these registers its messages)
from common.protocol import codec

REQUEST_TYPES = tuple(sorted(codec.REQUESTS.by_name.values(), key=str))
REPLY_TYPES = tuple(sorted(codec.REPLIES.by_name.values(), key=str))
