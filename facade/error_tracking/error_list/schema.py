"""The response of `GET /v1/errors`."""

from typing import Annotated

from msgspec import UNSET, Meta, UnsetType, field

from common.query.error_tracking.classify_record import Category
from facade.error_tracking.marks.schema import KindMark, KindSource
from facade.error_tracking.notes.schema import ErrorNote
from facade.query.schema import GroupedMessages, PatternRow


class ErrorRow(PatternRow, frozen=True, kw_only=True):
    """A kind of errors."""

    kind: Annotated[str, Meta(description="Its `@record(kind)`")]
    excepted: Annotated[list[str], Meta(description="Kinds that fit `kind`, but belong to other rows")] = field(
        name="except"
    )
    category: Annotated[Category, Meta(description="What decides the kind")]
    first_ever: Annotated[str, Meta(description="The time of its first line, also before `from`")]
    new: Annotated[bool, Meta(description="It did not occur before the list's `new_since`")]
    back: Annotated[bool, Meta(description="It has returned after a resolution, or by a surge")]
    occurrences: Annotated[int, Meta(description="Failures; an event and its logged copies count once")]
    occurrence_trend: (
        Annotated[list[int], Meta(description="`trend` of the `occurrences`, if those are fewer")] | UnsetType
    ) = UNSET
    ignored: Annotated[int, Meta(description="Further occurrences, which the row leaves out because they are ignored")]
    resolved: Annotated[int, Meta(description="The same for those that are resolved")]
    users: Annotated[int | None, Meta(description="Distinct `@record(user)`; null if no line names one")]
    services: Annotated[list[str], Meta(description="The most frequent first")]
    sources: Annotated[list[KindSource], Meta(description="Where it occurs, the most frequent first")]
    environments: Annotated[list[str], Meta(description="The most frequent first")]
    releases: Annotated[list[str], Meta(description="The latest first")]
    marks: Annotated[list[KindMark], Meta(description="Those that apply to its lines")]
    error_notes: Annotated[list[ErrorNote], Meta(description="Its notes, if any")] | UnsetType = UNSET


class ErrorList(GroupedMessages, frozen=True, kw_only=True):
    """The kinds of errors."""

    errors: Annotated[list[ErrorRow], Meta(description="At most `top` kinds, in the order of `sort`")]
    left_out: Annotated[int, Meta(description="Number of kinds that were left out because of `top`")]
    occurrences: Annotated[int, Meta(description="Number of failures, also of the kinds that were left out")]
    hidden: Annotated[int, Meta(description="Number of ignored and resolved kinds")]
    new_since: Annotated[str, Meta(description="`from`, or without it a day before the end of the range")]
