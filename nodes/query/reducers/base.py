"""The base classes of *reducers*, which turn the messages that a scan finds into a reply, such as a page or a count.

The scan gives a reducer one *portion* at a time: all messages in a range of ids, as batches of Arrow columns. If the
reply fills up, it ends at a *cursor*, an id from which the client's next request continues.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any, ClassVar, Generic, TypeVar

import pyarrow as pa

from common.protocol.requests_and_replies import BaseScanReply
from common.query.conditions import counting_entries
from common.query.conditions.condition_tree import Condition
from common.query.protocol.search import stages_of
from common.query.protocol.summary_requests import ScanRequest
from common.query.protocol.tables import Tabulate
from nodes.query.evaluation import apply_search_to_batch, later_parts
from nodes.query.reducers import query_hint_checks
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex

RequestT = TypeVar("RequestT", bound=ScanRequest | Tabulate)
PreparedT = TypeVar("PreparedT")


class PortionOverflowError(Exception):
    """A portion does not fit into the reply, and the reducer has added none of it."""


class Reducer(ABC, Generic[RequestT]):
    """Computes one reply from the batches of a scan. A subclass names its request: `class X(Reducer, answers=Read)`.

    Attributes:
        lists_parts: it takes each part of a long entry as a message of its own.
        further_parts: selects the parts that it needs although they do not count; see `StagedBatch.counted`.
        cost: its work for a message, in the unit of `search_cost_limits`. A higher cost makes portions smaller.
        condition_cost: the cost of the conditions that it tests besides the search. It counts towards the `limits`.
        reads_texts: it reads most columns, so archived segments are fetched whole.
        reads_all: its reply usually has room for the whole range, so the scan will probably reach the end.
        stops_at_ids: its `stops` may lie within a millisecond.
        likely_end: an id at which the reply will probably be full; "" if that is unknown.
        is_overdue: the scan has run past its time, so the reply should end as soon as it is exact.
        is_last_before_timeout: the scan is late, and has begun no portion after the one that is being added.
    """

    by_request: ClassVar[dict[type, type["Reducer[Any]"]]] = {}
    cost = condition_cost = 0
    reads_texts = True
    likely_end = ""
    lists_parts = False
    further_parts: Condition | None = None
    reads_all = stops_at_ids = is_overdue = is_last_before_timeout = False

    def __init_subclass__(cls, *, answers: type[RequestT] | None = None) -> None:
        super().__init_subclass__()
        if answers:
            cls.by_request[answers] = cls

    def __init__(self, request: RequestT, limits: ScanLimits) -> None:
        self.request, self.limits = request, limits
        self.readability = query_hint_checks.for_readability(request)
        self.omissions = query_hint_checks.for_omissions(request)

    @cached_property
    def counted(self) -> Condition:
        """The condition that a match must also meet to count, so that a long entry counts once."""
        return later_parts.counted_by(self.request)

    @cached_property
    def words_for_kinds(self) -> Condition | None:
        """The condition for the later parts that can make their entries match; None unless it counts by kind."""
        return counting_entries.words_for_kinds(self.request.search, later_parts.groups_of(self.request))

    @abstractmethod
    def add(self, batches: Iterable[Batch]) -> str | None:
        """Add the `matches` in the batches of one portion. Each batch ascends by id, and they may overlap.

        Returns: None, or a cursor if the reply ends inside the portion.

        Raises:
            PortionOverflowError: the reply must end before this portion. The first portion is then made narrower.
        """

    def finish(self, cursor: str | None) -> BaseScanReply:
        """The reply. The scan and the service fill in the fields of BaseScanReply other than `next`."""
        raise NotImplementedError

    def matches(self, batch: Batch) -> pa.Array:
        """Whether the search finds each message of a batch."""
        return apply_search_to_batch.matching(batch, self.request.search, self.limits)

    def may_match(self, _part: PartIndex, /) -> bool:
        """False if `matches` would find nothing in a part, although `apply_search_to_batch.may_match` allows it."""
        return True

    def is_full(self) -> bool:
        """True if the reply has no room for another portion."""
        return False

    def is_large(self) -> bool:
        """True if its state takes so much memory that only one such scan may continue at a time."""
        return False

    def is_heavy(self) -> bool:
        """True if a portion of whole parts may take seconds, because it extracts fields or has a large state."""
        return self.is_large() or any(stage.cost() for stage in stages_of(self.request.search))

    def needs_overtime(self) -> bool:
        """True if ending the reply here would make the result approximate. Only a ParallelReducer can get more time."""
        return False

    @hook
    def is_summarised(self, _part: PartIndex, /) -> bool:
        """True if `add` needs only the index of a batch that is this whole part."""
        return False

    def places_of(self, batch: Batch, mask: pa.Array) -> pa.Array:
        """What tells between which `stops` some messages lie: their ids, or their times, which are faster to read."""
        return batch.ids_where(mask) if self.stops_at_ids else batch.times_where(mask)

    def stops(self, _cursor: str | None, /) -> Sequence[str]:
        """The cursors at which a client may truncate the finished reply, in the order of the scan."""
        return ()


class ParallelReducer(Reducer[RequestT], Generic[RequestT, PreparedT]):
    """A reducer whose batches are read in several threads.

    Its state changes only after a whole portion has been read, so its scan can continue on another snapshot.
    """

    @abstractmethod
    def prepare(self, batch: Batch, limits: ScanLimits) -> PreparedT:
        """Read all that `merge` needs of a batch, in any thread, without changing the state."""

    @abstractmethod
    def merge(self, prepared: Sequence[PreparedT]) -> str | None:
        """Like `add`, for the prepared batches of one portion."""

    def add(self, batches: Iterable[Batch]) -> str | None:
        return self.merge(self.condensed([self.prepare(batch, self.limits) for batch in batches]))

    @hook
    def condensed(self, prepared: list[Any]) -> list[Any]:
        """The prepared batches of a portion as `merge` takes them. A shortcut may prepare some in its own form."""
        return prepared
