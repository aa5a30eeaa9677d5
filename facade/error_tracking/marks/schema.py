"""The requests and responses about marks."""

from collections.abc import Iterable
from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, field

from common import ids
from common.error_tracking.marks.error_states import Occurrences
from common.error_tracking.marks.mark_limits import LimitName, LimitValues, MarkLimit
from common.error_tracking.marks.mark_storage import MOST_EXCEPTIONS, StoredMark
from facade.api.if_match import Members, etag_of

KIND_CHARACTERS = 2_000
MOST_DECISIONS = 100  # in one batch
MOST_CHANGES = 1_000  # that one request undoes

Change = Annotated[str, Meta(pattern="^[0-9a-f]{16}-[0-9a-f]{8}$", examples=["5f0c2a91d47be836-9b1e04c7"])]
_Undo = Annotated[list[Change], Meta(description="Its changes, for `POST /v1/marks/undo`")]
MarkDecision = Annotated[
    Literal["ignored", "resolved"],
    Meta(description="A resolved kind is hidden only until it has a line with a later time"),
]
MarkService = Annotated[str | None, Meta(description="The exact `@service`; null for the lines that have none")]
MarkTopic = Annotated[str, Meta(description="The name of the topic")]


class KindMarkLimit(Struct, frozen=True):
    """The one caller, route or host to which a mark applies."""

    by: Annotated[str, Meta(description="`caller`, `route`, `remote_host` or `host`")]
    value: Annotated[str | None, Meta(description="null unless it is shown with lines that have it")]
    value_hash: Annotated[str, Meta(description="A hash of the value, which is all that the mark stores")]


class KindMark(Struct, frozen=True):
    """A stored decision. It has no text of a message."""

    id: Annotated[str, Meta(description="Identifies the kind in its topic, service, environment and `only`")]
    topic: MarkTopic
    service: MarkService
    kind_hash: Annotated[str, Meta(description="A hash of the kind")]
    state: MarkDecision
    author: Annotated[str | None, Meta(description="Such as `user ada` or `token ci`; null without authentication")]
    time: Annotated[str, Meta(description="When it was made")]
    until: Annotated[str | None, Meta(description="When the ignore ends; null for never")]
    environment: Annotated[
        str | None,
        Meta(description="The only environment that it applies to; null for all, empty for lines without one"),
    ] = None
    next_release: Annotated[bool, Meta(description="The releases that had the error do not bring it back")] = False
    only: KindMarkLimit | None = None
    surge_lines: Annotated[int | None, Meta(description="So many lines in an hour end the ignore")] = None
    surged: Annotated[str | None, Meta(description="When the hour began that has ended the ignore")] = None
    matches_nothing: (
        Annotated[bool, Meta(description="In the list of marks: true if no stored line has its kind, else absent")]
        | UnsetType
    ) = UNSET
    etag: Annotated[str, Meta(description="Identifies this decision, for `If-Match`")] = ""


class KindSource(Struct, frozen=True):
    """A topic and a service in which a kind occurs."""

    topic: MarkTopic
    service: MarkService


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
    only: Annotated[
        Annotated[
            dict[LimitName, Annotated[str, Meta(min_length=1, max_length=KIND_CHARACTERS)]],
            Meta(min_length=1, max_length=1),
        ]
        | None,
        Meta(description='Mark it only for one caller, route, remote host or host, such as `{"route": "/cart"}`'),
    ] = None
    until_surge: Annotated[
        bool,
        Meta(
            description="With `ignored`: it is back when an hour has ten times as many lines as the past week's "
            "busiest hour, and at least 100"
        ),
    ] = False
    next_release: Annotated[
        bool, Meta(description="With `resolved`: it is back only with a release that it has not had so far")
    ] = False
    query: Annotated[
        str, Meta(description="The search that found the error. The mark is narrowed to it as far as possible")
    ] = ""


class MarkBatch(Struct, frozen=True, forbid_unknown_fields=True):
    """Several decisions. Each succeeds or fails by itself."""

    decisions: Annotated[
        list[MarkRequest], Meta(description="Each is a body of `POST /v1/marks`", max_length=MOST_DECISIONS)
    ]


class UndoRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """Changes of marks to undo. Each succeeds or fails by itself."""

    changes: Annotated[
        list[Change], Meta(description="From `undo` in a response, or the header `X-Undo`", max_length=MOST_CHANGES)
    ]


class MarkList(Struct, frozen=True):
    """Marks, the newest first."""

    marks: list[KindMark]
    note: Annotated[str, Meta(description="A warning, in a sentence for people")] | UnsetType = UNSET


class MadeMarks(MarkList, frozen=True, kw_only=True):
    """The marks that a request has stored."""

    undo: _Undo
    outside_query: (
        Annotated[int, Meta(description="For `query`: the lines that these marks cover, although it excludes them")]
        | UnsetType
    ) = UNSET


class FailedItem(Struct, frozen=True):
    """A decision or a change of the request that has failed."""

    index: Annotated[int, Meta(description="Its position in the request, from 0")]
    status: Annotated[int, Meta(description="The HTTP status that it would get by itself; with 503 it may be stored")]
    message: Annotated[str, Meta(description="What is wrong")]
    etags: Annotated[tuple[str, ...], Meta(description="With 412: the current entity tags")] | UnsetType = UNSET


class StoredDecision(MadeMarks, frozen=True, kw_only=True):
    """The marks of one decision of a batch."""

    index: Annotated[int, Meta(description="Its position in the request, from 0")]


class MarkBatchResult(Struct, frozen=True):
    """What has become of each decision of a batch."""

    results: Annotated[list[StoredDecision], Meta(description="The decisions that are stored")]
    failed: Annotated[list[FailedItem], Meta(description="The decisions that have failed")]
    undo: _Undo


class UndoResult(MarkList, frozen=True, kw_only=True):
    """The earlier marks that are in force again."""

    failed: Annotated[list[FailedItem], Meta(description="The changes that were not undone")]


def compared_members(mark: StoredMark | None) -> Members | None:
    """Return what `If-Match` compares. A decision is only ever replaced as a whole, so it is one member."""
    return {"decision": (mark.id, mark.state, mark.author, mark.at_ms, mark.until_ms)} if mark else None


def presented_marks(marks: Iterable[StoredMark], occurrences: Iterable[Occurrences] = ()) -> list[KindMark]:
    """Convert marks for a response, and put the newest first. `occurrences` supply the values of their limits."""
    newest_first = sorted(marks, key=lambda mark: (-mark.at_ms, mark.id))
    is_any_limited = any(mark.only for mark in newest_first)
    values = tuple({value for lines in occurrences for value in lines.all_limit_values}) if is_any_limited else ()
    return [presented_mark(mark, values) for mark in newest_first]


def presented_mark(mark: StoredMark, limit_values: LimitValues = ()) -> KindMark:
    """Convert a mark for a response. It has only a hash of its limit's value, which is looked up in `limit_values`."""
    only = None
    if mark.only:
        fitting = (value for name, value in limit_values if MarkLimit.of(name, value) == mark.only)
        only = KindMarkLimit(mark.only.by, min(fitting, default=None), mark.only.value_hash)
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
        only=only,
        surge_lines=mark.surge_lines or None,
        surged=ids.text_of_ms(mark.surged_ms) if mark.surged_ms else None,
        etag=etag_of(compared_members(mark)),
    )
