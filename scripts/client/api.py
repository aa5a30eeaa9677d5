"""An alias of `scripts.api`, which programs of an earlier release import. It is not part of `threefold-client`."""

from scripts.shared.legacy_client import (
    AGAIN,
    AGAIN_MS,
    BATCH_BYTES,
    BATCH_MESSAGES,
    KNOWN_IDS,
    LINE_BYTES,
    LONGEST_PAUSE_S,
    PAUSE_S,
    TRIES,
    Api,
    ApiError,
    Message,
    batched,
    field_options,
    query,
)

__all__ = [
    "AGAIN",
    "AGAIN_MS",
    "BATCH_BYTES",
    "BATCH_MESSAGES",
    "KNOWN_IDS",
    "LINE_BYTES",
    "LONGEST_PAUSE_S",
    "PAUSE_S",
    "TRIES",
    "Api",
    "ApiError",
    "Message",
    "batched",
    "field_options",
    "query",
]
