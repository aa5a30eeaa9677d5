"""Answers Classify requests for the Patterns view: counts the matching messages by their form.

The *form* of a message is its text with the numbers, ids and paths masked (`common.query.values.masking_for_patterns`).
The *trend* of a form is its number of messages in each step of time. A reply has every form of the range that it
covers, however rare. The scan goes from the newest messages to the oldest.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from msgspec import structs

from common import ids
from common.protocol.requests_and_replies import PAGE_BYTES
from common.query.error_tracking import own_words
from common.query.error_tracking.classify_record import listed
from common.query.grouping.time_buckets import ALL_MS, TREND_STEPS, trend_step_ms
from common.query.levels.log_levels import LEVELS
from common.query.protocol.partial_count_encoding import REPLY_FORMS, FormCount
from common.query.protocol.summary_requests import Classified, Classify
from nodes.query.evaluation import apply_search_to_batch, masked_message_patterns
from nodes.query.evaluation.error_tracking import message_kinds
from nodes.query.reducers.base import ParallelReducer, PortionOverflowError
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.storage.arrow_batch_exports import Batch

MOST_BYTES = 3 * PAGE_BYTES  # The forms may take this much of a reply.
FORM_BYTES = 70  # A form takes this much of a reply, besides its text and its trend.
STEP_BYTES = 14  # Each step of its trend takes this much.

_LEVELS = pa.array(LEVELS)
_TOTALS = {"messages": "sum", "level": "max", "first_ms": "min"}


class BatchForms(NamedTuple):
    """The matches in one batch, as in `_FormTable`."""

    forms: pa.Array
    totals: pa.Table
    last_ids: dict[str, str]
    first_ms: int
    last_ms: int


class PatternReducer(ParallelReducer[Classify, BatchForms | None], answers=Classify):
    """The number, level and trend of the messages of each form. The facade merges similar forms into patterns."""

    cost = 1
    reads_all = True

    def __init__(self, request: Classify, limits: ScanLimits) -> None:
        super().__init__(request, limits)
        self._table = _FormTable(step_ms=ALL_MS) if request.kinds and not request.dated else _FormTable()

    @property
    def step_ms(self) -> int:
        """The step of the trends so far. The step of the reply will be a multiple of it."""
        return self._table.step_ms

    def prepare(self, batch: Batch, limits: ScanLimits) -> BatchForms | None:
        """Count the matches of one batch by form, step of time and level; None if it has none.

        A form is a text with its variable parts masked. With `request.kinds`, the key of each message's kind takes its
        place. `request.dated` also asks for each form's trend over time, and for the id of its newest message.
        """
        mask = apply_search_to_batch.matching(batch, self.request.search, limits)
        if not mask.true_count:
            return None
        if self.request.kinds:
            forms = message_kinds.of_batch(batch, mask, listed)
        else:
            forms = masked_message_patterns.of_batch(batch, mask)

        # If the request needs no times, all messages get the time 0. Without `dated`, they all fall into one step.
        has_times = self.request.dated or self.request.kinds
        times = batch.times().filter(mask) if has_times else pa.repeat(0, len(forms))
        first_ms = times[0].as_py()
        last_ms = times[-1].as_py()
        step_ms = trend_step_ms(first_ms, last_ms) if self.request.dated else ALL_MS

        totals = _totals(forms.indices, batch.levels().filter(mask).dictionary_encode(), times, step_ms)

        last_ids = _last_ids(batch, mask, forms) if self.request.dated else {}
        return BatchForms(forms.dictionary, totals, last_ids, first_ms, last_ms)

    def merge(self, prepared: Sequence[BatchForms | None]) -> None:
        """Add the batches of one portion. Raises PortionOverflowError, and adds nothing, if the reply lacks room."""
        # The portion is added to a copy, so that the reply has none of it if it does not fit.
        table = replace(self._table, last_ids=self._table.last_ids.copy())
        for counted in filter(None, prepared):
            table.add(counted)
            if not table.fits():
                raise PortionOverflowError
        self._table = table

    def finish(self, cursor: str | None) -> Classified:
        reply = self._table.reply(cursor)
        return _with_words_apart(reply) if self.request.kinds else reply


@dataclass
class _FormTable:
    """The totals of each form and step of time: its number of messages, its highest level and its first time.

    Attributes:
        forms: the distinct forms. The pieces have indices into them.
        last_ids: the id of the newest message of each form.
        pieces: the totals of each batch. They are merged only when they become too long, and for the reply.
    """

    forms: pa.Array = field(default_factory=lambda: pa.array([], pa.string()))
    last_ids: dict[str, str] = field(default_factory=dict)
    pieces: tuple[pa.Table, ...] = ()
    first_ms: int = ids.HIGHEST_MS
    last_ms: int = 0
    step_ms: int = 1_000

    def add(self, counted: BatchForms) -> None:
        """Add the totals of one batch. The step of the trends grows if the covered time requires it."""
        self.first_ms = min(self.first_ms, counted.first_ms)
        self.last_ms = max(self.last_ms, counted.last_ms)
        self.step_ms = max(self.step_ms, trend_step_ms(self.first_ms, self.last_ms))
        # Encoding both lists together keeps the numbers of the known forms, and appends the new ones.
        numbered = pa.concat_arrays([self.forms, counted.forms]).dictionary_encode()
        numbers = numbered.indices[len(self.forms) :]
        self.forms = numbered.dictionary

        # The batch's totals refer to its own list of forms. Translate those indices to the combined list.
        self.pieces += (counted.totals.set_column(0, "form", numbers.take(counted.totals["form"])),)
        for form, message_id in counted.last_ids.items():
            self.last_ids[form] = max(message_id, self.last_ids.get(form, ""))

    def fits(self) -> bool:
        """Check whether the table fits into a reply. The pieces are merged first if they seem too long."""
        most_rows = (MOST_BYTES - self.forms.nbytes - FORM_BYTES * len(self.forms)) // STEP_BYTES
        if sum(map(len, self.pieces)) > most_rows:
            self.pieces = (self._grouped(pa.concat_tables(self.pieces)),)
        return len(self.forms) <= REPLY_FORMS and sum(map(len, self.pieces)) <= most_rows

    def reply(self, cursor: str | None) -> Classified:
        """Build the reply, with one FormCount for each form that has its totals and its trend."""
        if not self.pieces:
            return Classified(forms=(), step_ms=self.step_ms, next=cursor)

        # Merge the pieces into one row for each form and step. Then reduce those to one row for each form, whose trend
        # is two parallel lists: its steps, and its number of messages in each.
        table = self._grouped(pa.concat_tables(self.pieces))
        table = table.append_column("step", pc.divide(table["first_ms"], self.step_ms))
        wanted = [*_TOTALS.items(), ("step", "list"), ("messages", "list")]
        table = table.group_by("form", use_threads=False).aggregate(wanted)

        # A level of -1 means that no message of the form has a known level.
        forms = self.forms.to_pylist()
        counts = (
            FormCount(
                forms[form],
                messages,
                -1 if level is None else level,
                first_ms,
                self.last_ids.get(forms[form], ""),
                tuple(steps),
                tuple(numbers),
            )
            for form, messages, level, first_ms, steps, numbers in zip(*table.to_pydict().values(), strict=True)
        )
        return Classified(forms=tuple(counts), step_ms=self.step_ms, next=cursor)

    def _grouped(self, table: pa.Table) -> pa.Table:
        table = table.append_column("step", pc.divide(table["first_ms"], _int(self.step_ms)))
        grouped = table.group_by(["form", "step"], use_threads=False).aggregate(list(_TOTALS.items()))
        return grouped.drop_columns("step").rename_columns(["form", *_TOTALS])


def _with_words_apart(reply: Classified) -> Classified:
    """Move the program's own words from the keys of the kinds into the reply's `words`."""
    parts = [own_words.split(count.form) for count in reply.forms]
    if not any(words for _, words in parts):
        return reply
    forms = tuple(count._replace(form=key) for count, (key, _) in zip(reply.forms, parts, strict=True))
    return structs.replace(reply, forms=forms, words=tuple(words for _, words in parts))


def _last_ids(batch: Batch, mask: pa.Array, forms: pa.Array) -> dict[str, str]:
    """Return the id of each form's last match in the batch. Ids are slow to read, so no others are read."""
    # Where an index repeats, the inverse permutation keeps its last position: the forms [0, 1, 0] give [2, 1].
    last_matches = pc.inverse_permutation(forms.indices, max_index=len(forms.dictionary) - 1).drop_null().sort()

    # Convert these positions among the matches to rows of the batch, and those to a mask, by which the ids are read.
    rows = pc.indices_nonzero(mask).take(last_matches).cast(pa.int32()) if mask.false_count else last_matches
    newest = batch.as_stored().ids_where(pc.inverse_permutation(rows, max_index=len(batch) - 1).is_valid())
    return dict(zip(forms.take(last_matches).dictionary_decode().to_pylist(), newest.to_pylist(), strict=True))


def _totals(codes: pa.Array, levels: pa.Array, times: pa.Array, step_ms: int) -> pa.Table:
    """Count messages by form, step and level, and return a row for each combination with its first time.

    `codes` has the index of each message's form, and `times` must ascend. The three values are encoded as one integer,
    because counting that is faster than `group_by`.
    """
    # `ranks` maps a level's index in the dictionary to its position in _LEVELS. The extra last entry is for no level.
    ranks = pa.concat_arrays([pc.index_in(levels.dictionary, _LEVELS), pa.nulls(1, pa.int32())])
    level_codes = levels.indices.fill_null(len(ranks) - 1) if levels.null_count else levels.indices

    # Pack the form, the level and, if there are several steps, the step into one integer.
    first_step, last_step = (times[row].as_py() // step_ms for row in (0, -1))
    keys = pc.add(pc.multiply(codes, _int(len(ranks))), level_codes)
    if first_step < last_step:
        steps = pc.subtract(pc.divide(times, _int(step_ms)), _int(first_step))
        keys = pc.add(pc.multiply(keys, _int(TREND_STEPS)), steps)

    groups = keys.dictionary_encode().indices  # numbered in the order of their first rows
    counts = groups.value_counts().field("counts")

    # Because of that numbering, the first row of group N is where the running maximum reaches N.
    rows = pc.search_sorted(pc.cumulative_max(groups), pa.arange(0, len(counts)).cast(pa.int32()))
    columns = codes.take(rows), counts, ranks.take(level_codes.take(rows)), times.take(rows)
    return pa.table(list(columns), ["form", *_TOTALS])


def _int(number: int) -> pa.Scalar:
    return pa.scalar(number, pa.int64())
