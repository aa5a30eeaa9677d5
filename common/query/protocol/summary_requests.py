"""Defines the requests with which a facade asks a node to summarise messages, and their replies.

`Count` counts messages over time, `Survey` lists their fields, `Classify` groups them by pattern, and `Sample` draws
random ones. A *step* is a time bucket.
"""

from typing import Annotated, ClassVar, NamedTuple

from msgspec import UNSET, Meta

from common.protocol import codec
from common.protocol.log_message import NAME_CHARACTERS
from common.protocol.requests_and_replies import PAGE_MESSAGES, BaseScan, BaseScanReply, Name, Page, Read, Wire
from common.protocol.search import NO_SEARCH, FieldName, Search, Wanted
from common.query.grouping.group_by_dimensions import DIMENSIONS
from common.query.grouping.time_buckets import HOUR_MS, CountedStepLength, even_ms
from common.query.protocol.partial_count_encoding import (
    REPLY_FORMS,
    FinalSteps,
    FormCount,
    SentCaveats,
    SentHistogram,
    SentSummary,
)
from common.query.protocol.sample_encoding import SAMPLED_NAMES, SampleChunk
from common.query.reducers.counts_by_value import FIELD_NAMES, STATISTIC
from common.query.reducers.histograms import MOST_BINS

COUNTED_VALUES = 20  # limit on the values that are counted for each step; levels have ten


class Count(BaseScan, frozen=True, kw_only=True):
    """Asks the messages node or a logging node for the number of messages in each step of time. Answered by Counted.

    Attributes:
        step_ms: the length of a step; see `common.query.grouping.time_buckets.step_at`.
        by: names of fields; the values of the first one that a message has are counted, too.
        by_level: group by the normalised level instead of `by`.
        top: the number of values that the client wants for each step.
        of: the name of a field whose numbers are summarised, or "".
        tz: the time zone whose clocks the steps follow; "" for UTC.
        group: group by all of these dimensions instead of `by`; the values in the reply are their keys.
        sort: the statistic of `of` that chooses the `top` values; "" for their frequency.
        bins: the reply has histograms of `of` for this many bins; 0 for none.
        final: lets a node leave out the points that the sender will not need. It changes no result.
    """

    newest_first: ClassVar[bool] = False

    step_ms: CountedStepLength
    by: Annotated[tuple[FieldName, ...], Meta(max_length=4)] = ()
    wire: Wire = UNSET
    by_level: bool = False
    top: Annotated[int, Meta(ge=1, le=PAGE_MESSAGES)] = COUNTED_VALUES
    of: Annotated[str, Meta(max_length=NAME_CHARACTERS)] = ""
    tz: Annotated[str, Meta(max_length=64)] = ""
    group: Annotated[tuple[FieldName, ...], Meta(max_length=DIMENSIONS)] = ()
    sort: Annotated[str, Meta(pattern=rf"^({STATISTIC})?\Z")] = ""
    bins: Annotated[int, Meta(ge=0, le=MOST_BINS)] = 0
    final: FinalSteps | None = None

    @property
    def is_grouped(self) -> bool:
        """True if values are counted."""
        return bool(self.by or self.by_level or self.group)

    @property
    def needs_scan(self) -> bool:
        """False for unfiltered counts of whole hours, which are precomputed."""
        length_ms = even_ms(self.step_ms)
        has_whole_hours = length_ms is not None and length_ms % HOUR_MS == 0
        return bool(self.search or self.is_grouped or self.of or self.tz or not has_whole_hours)


class Survey(BaseScan, frozen=True, kw_only=True):
    """Asks a logging node for the fields of messages and their values, newest first. Answered by Surveyed.

    Attributes:
        name: only this field; "" for all.
    """

    newest_first: ClassVar[bool] = True

    name: Annotated[str, Meta(max_length=NAME_CHARACTERS)] = ""


class Classify(BaseScan, frozen=True, kw_only=True):
    """Asks a logging node for the forms of messages (`masking_for_patterns`), newest first. Answered by Classified.

    Attributes:
        dated: False leaves out the times, trend and example of each form, which is faster. With `kinds`, the reply
            still has the first times.
        kinds: asks for the keys of `@record(kind)` instead of the forms; see
            `common.query.error_tracking.classify_record.listed`.
    """

    newest_first: ClassVar[bool] = True

    dated: bool = True
    kinds: bool = False


class Sample(BaseScan, frozen=True, kw_only=True):
    """Asks a logging node for random messages as columns, newest first. Answered by Sampled.

    Attributes:
        selection: tells the matches from the other messages. Without stages, it sees the fields of the search's.
        match_share, other_share: the probability that a message of each kind is drawn.
        names: the dimensions of the columns.
        step_ms: the length of the time steps in the first column.
    """

    newest_first: ClassVar[bool] = True

    selection: Search = NO_SEARCH
    match_share: Annotated[float, Meta(ge=0, le=1)] = 1.0
    other_share: Annotated[float, Meta(ge=0, le=1)] = 1.0
    names: Annotated[tuple[Wanted, ...], Meta(max_length=SAMPLED_NAMES)] = ()
    step_ms: Annotated[int, Meta(ge=1, lt=2**48)] = 1


ScanRequest = Read | Count | Survey | Classify | Sample


class StepCount(NamedTuple):
    """The messages of one step: its start in milliseconds since 1970, their number, and the most frequent values."""

    begin_ms: Annotated[int, Meta(ge=0)]
    messages: Annotated[int, Meta(ge=0)]
    values: Annotated[tuple[tuple[Wanted, int], ...], Meta(max_length=COUNTED_VALUES)] = ()


class Counted(BaseScanReply, frozen=True, kw_only=True):
    """The steps that have messages, in the order of time. A step may go on in the next answer.

    Attributes:
        summaries: for each step, all that a scan has found; `steps` has only its count and its first values.
        histograms: for each step, if the request has `bins`.
        caveats: for each step, if the request has `of`.
    """

    steps: Annotated[tuple[StepCount, ...], Meta(max_length=PAGE_MESSAGES)]
    node: Name
    summaries: Annotated[tuple[SentSummary, ...], Meta(max_length=PAGE_MESSAGES)] = ()
    histograms: Annotated[tuple[SentHistogram, ...], Meta(max_length=PAGE_MESSAGES)] = ()
    caveats: Annotated[tuple[SentCaveats, ...], Meta(max_length=PAGE_MESSAGES)] = ()

    @property
    def results(self) -> int:
        return len(self.steps)


class Surveyed(BaseScanReply, frozen=True, kw_only=True):
    """The fields of the messages that a node has scanned.

    Attributes:
        messages: the number of matches.
        fields: the most frequent names, each with a summary of its values.
        has_more: less frequent names were left out.
    """

    messages: Annotated[int, Meta(ge=0)]
    fields: Annotated[tuple[tuple[Wanted, SentSummary], ...], Meta(max_length=FIELD_NAMES)]
    has_more: bool


class Classified(BaseScanReply, frozen=True, kw_only=True):
    """The forms of all matches that a node has scanned.

    Attributes:
        forms: the key of a kind lacks the program's own words here, so it may occur several times. A facade that knows
            no words adds those up, and so gets the kinds that its marks are for.
        step_ms: the length of the steps of their trends.
        words: the program's own words for each of the `forms`, or empty if none has any; see `own_words.py`.
    """

    forms: Annotated[tuple[FormCount, ...], Meta(max_length=REPLY_FORMS)]
    step_ms: Annotated[int, Meta(ge=1)]
    words: Annotated[tuple[str, ...], Meta(max_length=REPLY_FORMS)] = ()


class Sampled(BaseScanReply, frozen=True, kw_only=True):
    """The messages that a node has drawn, in any order."""

    chunks: tuple[SampleChunk, ...]


ScanReply = Page | Counted | Surveyed | Classified | Sampled

codec.register(Count, Counted, Survey, Surveyed, Classify, Classified, Sample, Sampled)
