"""The bodies of writes and of their responses. The descriptions appear in the OpenAPI document."""

from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from common.config import Limits
from common.protocol.log_message import NAME_CHARACTERS
from facade.api.schema import Id, Time
from facade.api.write_route_helpers import IsDropped, NewMessage

_LIMITS = Limits()
FieldName = Annotated[str, Meta(min_length=1, max_length=NAME_CHARACTERS)]
NewFields = Annotated[
    dict[FieldName, str | float | bool | None],
    Meta(
        description=f"At most {_LIMITS.fields} fields, {_LIMITS.fields_bytes:,} bytes as JSON: text, numbers and "
        "booleans by name; null is left out",
        max_length=_LIMITS.fields,
    ),
]
Key = Annotated[
    str,
    Meta(description="Idempotency key: a message with the same key is stored once", pattern="^[!-~]{1,255}$"),
]


class NewRecord(NewMessage, frozen=True):
    """A message to store, with optional fields and idempotency key; other members become fields, too."""

    fields: NewFields | UnsetType = UNSET
    key: Key | UnsetType = UNSET


DroppedCount = Annotated[int, Meta(description="Number of records that a drop query has found, if any")]
CutWarning = Annotated[str, Meta(description="Says which records were too long even for parts, and what they lost")]
CutNames = Annotated[str, Meta(description="What a record lost that was too long even for parts; `msg` is its text")]


class StoredMessage(Struct, frozen=True):
    """A message that was stored."""

    id: Id
    time: Time
    dropped: IsDropped | UnsetType = UNSET
    cut: CutNames | UnsetType = UNSET


class BatchResult(Struct, frozen=True):
    """The result for one message of a batch: id and time of a valid message, index and error of a failed one."""

    id: Id | UnsetType = UNSET
    time: Time | UnsetType = UNSET
    replayed: Annotated[Literal[True], Meta(description="The message was already stored under its key")] | UnsetType = (
        UNSET
    )
    dropped: IsDropped | UnsetType = UNSET
    cut: CutNames | UnsetType = UNSET
    index: Annotated[int, Meta(description="Position in the batch, from 0", ge=0)] | UnsetType = UNSET
    message: Annotated[str, Meta(description="Why the message was not stored, or not confirmed")] | UnsetType = UNSET


class BatchResults(Struct, frozen=True):
    """The results of a batch."""

    results: Annotated[list[BatchResult], Meta(description="One result for each message, in the order of the batch")]
    stored: (
        Annotated[
            int,
            Meta(description="Stored records of a large msg_field batch; `results` then has only a few failures"),
        ]
        | UnsetType
    ) = UNSET
    dropped: DroppedCount | UnsetType = UNSET
    cut: CutWarning | UnsetType = UNSET
