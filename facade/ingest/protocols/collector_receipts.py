"""Defines what a collector sends to `POST /v1/collect` to learn whether the log still has its lines.

A *receipt* is the part of the log's version vector that covers the records of a request: for some origins, each of
which is one run of a logging node, the number of a record. A log that has fewer records of such an origin has gone back
in time, as after a restore. The collector keeps its receipts, so it can work out which lines are missing.

Those numbers count the records of all topics, so a token that is limited to topics gets them *sealed*. Its collector
cannot be told how many records the log holds. It sends its sealed numbers back, and learns which of them are lost.
"""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from common.protocol.log_message import Incarnation

MAX_ORIGINS = 5_000
MAX_SEALED_NUMBERS = 10_000
LAST_SECOND = 2**33  # in the year 2242


class ReportedGap(Struct, frozen=True):
    """The log lacks lines that a collector has sent between two times, in seconds since 1970."""

    from_s: Annotated[int, Meta(ge=0, le=LAST_SECOND, description="When it sent the first of them")]
    until_s: Annotated[int, Meta(ge=0, le=LAST_SECOND, description="When it sent the last of them")]


class GapReport(Struct, frozen=True):
    """What the cluster's status should say about a collector."""

    collector: Annotated[str, Meta(pattern="^[0-9a-f]{16,64}$", description="Random; the same in each of its reports")]
    folder: Annotated[str, Meta(pattern="^/", max_length=4_096, description="Its state folder")]
    gap: Annotated[ReportedGap | None, Meta(description="null ends the warning")] = None


class ReceiptCheck(Struct, frozen=True):
    """Asks how many records of the origins in earlier receipts the log has, and which sealed numbers it lacks."""

    origins: Annotated[list[Incarnation], Meta(max_length=MAX_ORIGINS, description="From its receipts")] = []
    sealed: Annotated[
        list[tuple[Incarnation, int]],
        Meta(max_length=MAX_SEALED_NUMBERS, description="Pairs of one of these origins and a sealed number"),
    ] = []
    report: GapReport | UnsetType = UNSET
