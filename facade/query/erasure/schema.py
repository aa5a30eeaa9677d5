"""The bodies of requests and responses of erasures. The descriptions appear in the OpenAPI document."""

from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from common.protocol.requests_and_replies import PAGE_MESSAGES
from facade.api.schema import Id, Time
from facade.query.schema import Hint, MessageBody

_Names = Annotated[list[str], Meta(min_length=1)]


class ErasureRequest(Struct, frozen=True, forbid_unknown_fields=True, rename={"since": "from", "until": "to"}):
    """The messages to erase. Without `confirm`, the response is a preview, and nothing is erased."""

    query: Annotated[str, Meta(description="A query with a condition", examples=["user=ada"])] | UnsetType = UNSET
    q: Annotated[str, Meta(description="Another name for `query`")] | UnsetType = UNSET
    topic: Annotated[str | _Names, Meta(description="Only these topics: a list, or with commas")] | UnsetType = UNSET
    since: Annotated[str | int, Meta(description="Only messages at or after this time")] | UnsetType = UNSET
    until: Annotated[str | int, Meta(description="Only messages before this time")] | UnsetType = UNSET
    confirm: Annotated[
        bool | str, Meta(description="The `confirmation` of a preview, or true to erase whatever matches now")
    ] = False
    at_most: Annotated[int, Meta(ge=0, description="Erase nothing if more messages match")] | UnsetType = UNSET
    # The previous release's client sends it with each query that has a bare number.
    whole_numbers: Annotated[Literal[True], Meta(description="Has no effect; leave it out")] = True


class ErasureByIds(Struct, frozen=True, forbid_unknown_fields=True):
    """The messages to erase. There is no preview."""

    ids: Annotated[list[Id], Meta(max_length=PAGE_MESSAGES, description="Their ids")]


class ErasureOutcome(Struct, frozen=True):
    """The outcome of an erasure by ids. A repeated id counts once."""

    erased: Annotated[int, Meta(description="The number of messages that are erased, now or earlier")]
    unknown: Annotated[list[Id], Meta(description="The ids that no message in the topics of the request has")]
    warning: Annotated[str, Meta(description="What may stay: copies in the archive, or parts")] | UnsetType = UNSET
    state: (
        Annotated[Literal["unfinished"], Meta(description="Only if a missing host may have the unknown ids")]
        | UnsetType
    ) = UNSET


class FieldMatches(Struct, frozen=True):
    """The number of messages that match in one field."""

    name: Annotated[str, Meta(description="The field as a query names it; `msg` is the text")]
    messages: Annotated[int, Meta(description="The number of examined messages that match in it")]


class TopicMatches(Struct, frozen=True):
    """The number of matches in one topic."""

    name: Annotated[str, Meta(description="The name of the topic")]
    messages: Annotated[int, Meta(description="The number of matches in it")]
    erasable: Annotated[bool, Meta(description="All nodes allow erasure in it")]


class FurtherMatches(Struct, frozen=True):
    """Further messages, which only a wider query finds."""

    messages: Annotated[int, Meta(description="Their number; this erasure leaves them")]
    query: Annotated[str, Meta(description="The wider query")]


class ErasurePreview(Struct, frozen=True, tag_field="kind", tag="preview", rename={"is_broad": "broad"}):
    """What an erasure would remove."""

    messages: Annotated[int, Meta(description="How many would be erased, with all parts of long entries")]
    topics: Annotated[list[TopicMatches], Meta(description="The topics that have matches")]
    fields: Annotated[list[FieldMatches], Meta(description="Where the query matches, the most frequent field first")]
    examined: Annotated[int, Meta(description="How many of the newest matches `fields` covers; normally all")]
    sample: Annotated[list[MessageBody], Meta(description="The newest matches")]
    is_broad: Annotated[bool, Meta(description="The query even matches an empty message, so `true` cannot confirm it")]
    confirmation: Annotated[str, Meta(description="The value for `confirm`; missing with `refusal`")] | UnsetType = (
        UNSET
    )
    refusal: Annotated[str, Meta(description="Why the erasure would be refused")] | UnsetType = UNSET
    hint: Hint | UnsetType = UNSET
    url_encoded: (
        Annotated[FurtherMatches, Meta(description="Those with an address of the query as `ada%40example.org`")]
        | UnsetType
    ) = UNSET
    partial: (
        Annotated[FurtherMatches, Meta(description="Those with a number of the query inside a longer one")] | UnsetType
    ) = UNSET
    found: Annotated[int, Meta(description="The matching records, if some are in several parts")] | UnsetType = UNSET
    warning: Annotated[str, Meta(description="What may stay: parts, or a missing host's matches")] | UnsetType = UNSET


class ErasureRecord(Struct, frozen=True, tag_field="kind", tag="erasure"):
    """An erasure."""

    id: Id
    time: Time
    state: Annotated[
        Literal["unfinished", "complete", "interrupted"],
        Meta(description="`unfinished`: it is running, could not record its end, or could not reach a missing host"),
    ]
    topics: Annotated[list[str], Meta(description="The topics of its matches; without any, those of its request")]
    messages: Annotated[int, Meta(description="The number of matches at its start")]
    erased: Annotated[int, Meta(description="The number confirmed as erased; missing if unknown")] | UnsetType = UNSET
    token: Annotated[str, Meta(description="The token or user; missing without one")] | UnsetType = UNSET
    reason: (
        Annotated[str, Meta(description="Which hosts were missing; in a line of progress, also why it was interrupted")]
        | UnsetType
    ) = UNSET
    message: Annotated[str, Meta(description="The id of the message, in an erasure by id")] | UnsetType = UNSET
    warning: Annotated[str, Meta(description="What may stay: copies in the archive, or parts")] | UnsetType = UNSET


class ErasureList(Struct, frozen=True):
    """Erasures, the newest first."""

    erasures: Annotated[list[ErasureRecord], Meta(description="The records of this page")]
    next: Annotated[Id | None, Meta(description="The `after` of the next page; null at the end")]
