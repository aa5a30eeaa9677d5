"""Decides which time a collected log line is stored with when its own timestamp is old or missing.

A timestamp is old if it is before the retention period (*expired*), or more than RECENT_DAYS ago. *Backlog* is what a
file already contained when the collector first opened it. All other lines were seen arriving.

- A line that was seen arriving is new, whatever time it shows: it may be a row that a job has printed, or come from a
  device whose clock is not set. With an old time it would be rejected, or be the first that a size limit removes. So it
  gets the time of its arrival, and its own time becomes a field.
- Backlog keeps each time that can be stored. Its expired records are rejected while they are *history*, because years
  of old logs must not be stored as today's events. But a file is written in order, so the history ends at the first
  record that is certainly recent. Later expired records get the time of their arrival. Undated lines are rejected only
  if an expired record follows them.
- With `--since`, backlog from before that time is left out without a report. Undated lines are left out only if an
  older record follows them in their chunk.
- Backlog that would get the time of its arrival gets the modification time of its file instead. This guess comes
  last, and is not made if retention would soon remove a record with that time.
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from functools import cached_property
from itertools import chain

from common.formats.line_joiner import FLAT_LINES, shows_time
from common.formats.timestamps import EARLIEST_NS, lacks_year
from facade.ingest.encoding.fields import FEWEST_ROWS
from facade.ingest.encoding.message_maker import DAY_MS, StorableTimes, with_time
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import Dated, LogRecord, ParsedBatch, gathered

MARGIN_NS = 60 * 10**9  # a time that is only just storable may be too old when its message is made
RECENT_DAYS = 30  # lines that have waited through an outage, here or at a relay, keep their times for so long


class ChunkDater:
    """Applies the rules above to the records of one chunk of a file.

    Args:
        storable: the range of times that the cluster accepts.
        backlog: how many of the first records are backlog.
        is_history: whether no recent record has come from this file yet. The attribute is kept up to date.
        since_ns: backlog from before this time is left out; 0 for no limit.
        guessed_ns: the time for undated backlog; 0 for the time of arrival.
    """

    def __init__(
        self, storable: StorableTimes, backlog: float, *, is_history: bool, since_ns: int = 0, guessed_ns: int = 0
    ) -> None:
        self._storable = storable
        self._backlog_records_left = backlog
        self._since_ns = since_ns
        self._guessed_ns = guessed_ns
        self._recent_ns = storable.stop - RECENT_DAYS * DAY_MS * 1_000_000
        self._maybe_expired: list[LogRecord] = []  # undated records with a neighbour's expired time
        self.is_history = is_history and backlog > 0

    def dated(self, batches: Iterable[ParsedBatch]) -> Iterator[ParsedBatch]:
        """Yield the parsed records with their final times, without the backlog from before `since_ns`.

        *Backlog* is what the file already contained when the collector first opened it. `is_history` stays true until
        the first record that is certainly recent. Until then, expired records keep their times and are rejected later;
        after it, they get the time of arrival.
        """
        if self._since_ns and self._backlog_records_left > 0:
            batches = gathered(self._without_backlog_before_since(batches, self._backlog_records_left), ParsedBatch)
        for batch in batches:
            if self._keeps_times(batch):  # usually no time has to change, so only the state is updated
                if self.is_history:
                    self.is_history = not any(map(self._ends_history, batch.records(), batch.ns()))
                self._backlog_records_left -= len(batch.texts)
                yield batch
            else:
                # `_add` decides record by record, and `gathered` joins the results into batches again.
                yield from gathered(chain.from_iterable(map(self._add, batch.records(), batch.ns())), ParsedBatch)

        # `_add` holds undated records back until the next dated one. At the end of the chunk none can follow.
        yield from gathered(self._release_as_undated(), ParsedBatch)

    def _keeps_times(self, batch: ParsedBatch) -> bool:
        """Check whether all times of a batch can stay as they are, so that `_add` need not see each record."""
        earliest_ns = min(batch.ns())

        # No record may be waiting for a decision, and none may be undated or nearly expired.
        if self._maybe_expired or earliest_ns < self._storable.start + MARGIN_NS:
            return False

        # A time that is storable but not recent is believed only in backlog, which the file had when it was opened.
        return earliest_ns >= self._recent_ns or self._backlog_records_left >= len(batch.texts)

    def _ends_history(self, record: LogRecord, time_ns: int) -> bool:
        """True for a record that is certainly recent. A line of last year looks recent if its year is guessed."""
        is_recent = self._recent_ns <= time_ns < self._storable.stop
        return is_recent and not lacks_year(record.text) and _has_own_time(record)

    def _without_backlog_before_since(
        self, batches: Iterable[ParsedBatch], backlog_count: float
    ) -> Iterator[LogRecord | ParsedBatch]:
        """Yield the records, without the backlog that was written before `since_ns` (the option `--since`).

        The *backlog* is the first `backlog_count` records, which the file already contained when the collector opened
        it. A record without a time of its own is kept or left out together with the next record that has one.

        `backlog_count` is `math.inf` if all records are backlog.
        """
        undated: list[LogRecord] = []  # These wait for the next record with a time.
        records_seen = 0
        for batch in batches:
            if self._since_keeps_whole_batch(batch):
                yield from undated
                yield batch
                undated = []
                records_seen += len(batch.texts)
                continue
            for record, time_ns in zip(batch.records(), batch.ns(), strict=True):
                records_seen += 1
                # Past the backlog, or recent enough: keep the record, and the undated ones before it.
                if records_seen > backlog_count or (time_ns >= self._since_ns and _has_own_time(record)):
                    yield from undated
                    yield record
                    undated = []
                elif time_ns <= 0 or not _has_own_time(record):
                    undated.append(record)
                else:
                    # Too old: leave it out, with the undated ones before it. The later steps will not count these.
                    self._backlog_records_left -= len(undated) + 1
                    undated = []
        yield from undated

    def _since_keeps_whole_batch(self, batch: ParsedBatch) -> bool:
        """Check whether `--since` keeps all of a large batch, so that its encoded fields can be reused.

        Its last record must have a time of its own, because otherwise the next batch would decide about that record.
        """
        count = len(batch.texts)
        return count >= FEWEST_ROWS and min(batch.ns()) >= self._since_ns and _has_own_time(batch.record(count - 1))

    def _add(self, record: LogRecord, time_ns: int) -> list[LogRecord]:
        """Take the next record and its time, and return the records whose times are now decided.

        An undated record may be held back until a later record shows whether it is history. A record that is returned
        with an expired time will be rejected when its message is built.

        *Backlog* is what the file contained when the collector first opened it. *History* is the part of the backlog
        before the first certainly recent record. *Expired* means older than the retention period.
        """
        storable = self._storable
        is_backlog = self._backlog_records_left > 0
        self._backlog_records_left -= 1

        # A time of 0 or less means that the record is undated, and `days` is 0 if nothing ever expires.
        if storable.days and 0 < time_ns < storable.start + MARGIN_NS:
            storable.verify()  # the cluster may keep messages for longer, which moves `start`
        is_expired = storable.days and 0 < time_ns < storable.start + MARGIN_NS

        # Expired history keeps its time, so that it will be rejected.
        if is_expired and is_backlog and self.is_history:
            if _has_own_time(record):  # it is certainly old, and so are the undated records before it
                return [*self._pop_maybe_expired(), record]
            if len(self._maybe_expired) < FLAT_LINES:  # The next record with a time of its own decides.
                self._maybe_expired.append(record)
                return []

        # The history ends at the first record that is certainly recent.
        if self.is_history and not is_expired:
            self.is_history = not self._ends_history(record, time_ns)

        # Any other old time is replaced by the time of arrival, or for backlog by the guessed time if there is one.
        arrived_with_old_time = not is_backlog and 0 < time_ns < self._recent_ns
        if is_expired or arrived_with_old_time:
            record = _move_time_to_field(record)
        if is_backlog and (is_expired or time_ns <= 0):
            record = self._with_guessed_time(record)

        if not self._maybe_expired:
            return [record]
        return [*self._release_as_undated(), record]

    def _release_as_undated(self) -> list[LogRecord]:
        """Remove and return the waiting records as undated ones, because no expired record has followed them."""
        return [self._with_guessed_time(_move_time_to_field(record)) for record in self._pop_maybe_expired()]

    def _with_guessed_time(self, record: LogRecord) -> LogRecord:
        """Give an undated record the time `guessed_ns`, if retention keeps that. An unreadable time becomes a field."""
        if self._is_guess_safe:
            if ns_of(record.time) < 0:
                record.fields = with_time(record.fields, record.time_field or "time", record.time)
            record.time = self._guessed_ns
        return record

    @cached_property
    def _is_guess_safe(self) -> bool:
        return self._guessed_ns >= EARLIEST_NS and self._storable.keeps(self._guessed_ns)

    def _pop_maybe_expired(self) -> list[LogRecord]:
        held = self._maybe_expired
        self._maybe_expired = []
        return held


def _has_own_time(record: LogRecord) -> bool:
    return record.dated is not Dated.GUESSED or shows_time(record.text)


def _move_time_to_field(record: LogRecord) -> LogRecord:
    """Clear a record's time in place, so that it gets the time of its arrival. Its own timestamp becomes a field."""
    if _has_own_time(record):  # A time that was only guessed from a neighbouring line is not worth keeping.
        timestamp = record.time
        # A parser may have converted the timestamp to nanoseconds. Spell that as RFC 3339, without trailing zeros.
        # A smaller integer, such as a Unix time in seconds, is kept as it was written.
        if type(timestamp) is int and timestamp >= EARLIEST_NS:
            seconds, nanoseconds = divmod(timestamp, 10**9)
            fraction = f".{nanoseconds:09}".rstrip("0").rstrip(".")
            timestamp = f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}{fraction}Z"
        record.fields = with_time(record.fields, record.time_field or "time", timestamp)
    record.time = None
    return record
