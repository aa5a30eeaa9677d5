"""The requests and responses about marks."""

from collections.abc import Iterable
from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType, field

from common import ids
from common.error_tracking.marks.mark_storage import MOST_EXCEPTIONS, StoredMark
from facade.query.schema import KindMark, MarkDecision, MarkService

KIND_CHARACTERS = 2_000


class MarkRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """A decision about a kind of a service. It replaces an earlier one."""

    kind: Annotated[str, Meta(description="A value of `@record(kind)`, perhaps with `<*>`", max_length=KIND_CHARACTERS)]
    service: MarkService
    state: MarkDecision
    duration: Annotated[str | float | None, Meta(description="Ignore it only for this time, such as `7d`")] = field(
        default=None, name="for"
    )
    excepted: Annotated[
        tuple[Annotated[str, Meta(max_length=KIND_CHARACTERS)], ...],
        Meta(
            description="Kinds that fit `kind`, but are not marked: the `except` of a row", max_length=MOST_EXCEPTIONS
        ),
    ] = field(default=(), name="except")
    environment: Annotated[
        Annotated[str, Meta(min_length=1, max_length=KIND_CHARACTERS)] | None,
        Meta(description="Mark it only in this environment"),
    ] = None
    next_release: Annotated[
        bool, Meta(description="With `resolved`: it is back only with a release that it has not had so far")
    ] = False
    query: Annotated[
        str, Meta(description="The search that found the error. The mark is narrowed to it as far as possible")
    ] = ""


class MarkList(Struct, frozen=True):
    """Marks, the newest first."""

    marks: list[KindMark]


class MadeMarks(MarkList, frozen=True):
    """The marks that a request has stored."""

    outside_query: (
        Annotated[int, Meta(description="For `query`: the lines that these marks cover, although it excludes them")]
        | UnsetType
    ) = UNSET
    note: Annotated[str, Meta(description="A warning, in a sentence for people")] | UnsetType = UNSET


def presented_marks(marks: Iterable[StoredMark]) -> list[KindMark]:
    """Convert marks for a response, and put the newest first."""
    return [presented_mark(mark) for mark in sorted(marks, key=lambda mark: (-mark.at_ms, mark.id))]


def presented_mark(mark: StoredMark) -> KindMark:
    until = ids.text_of_ms(mark.until_ms) if mark.until_ms else None
    return KindMark(
        id=mark.id,
        topic=mark.scope.topic,
        service=mark.scope.service,
        kind_hash=mark.kind_hash,
        state=mark.state,
        author=mark.author,
        time=ids.text_of_ms(mark.at_ms),
        until=until,
        environment=mark.environment,
        next_release=mark.releases is not None,
    )
