"""Finds the records of a batch whose texts need individual parsing; `batch_parsing` reads the rest by column.

A *batch* holds records as lists, and a *row* is the index of one. A text needs parsing if it has *layers* (colours, a
prefix such as syslog's, JSON, logfmt or an access log line), if it has the *marker* (a telltale substring) of a line
format, or if it ends with *pairs* (`name=value`). *Plain logfmt* has no member with a text, a status or a time, so it
only adds fields, just as pairs do.
"""

from collections.abc import Set
from itertools import compress, filterfalse

from common.formats.ansi_colours import ESCAPE
from common.formats.line_prefixes import WITHOUT_COLON
from common.formats.lines.builtin import access, logfmt
from common.formats.lines.builtin.logfmt import STARTS_WITH_PAIR, logfmt_line
from common.formats.lines.catalog import FormatCatalog
from common.formats.unwrap_inner_message import LOGFMT_TIME_NAMES, PLAIN, layers
from common.text.lazy_regex import lazy_regex
from facade.ingest.bulk_json_helpers import Members, picked, rows_where, rows_with
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.json_decoding import json_in
from facade.ingest.parsing.record_text_parser import may_have_layers
from facade.ingest.parsing.trailing_key_value_pairs import pairs_in
from facade.ingest.record_types import DecodedBatch, LogRecord

# How a text starts if it has a prefix, or is JSON or logfmt: with a pair, a container's name, a priority or a time.
_MAY_START_LAYER = lazy_regex(
    rf"[^ {logfmt.MARKER}]*+(?:{logfmt.MARKER}| +\|)|[<{{@\s]|\d{{4}}[-/]|[A-Z][a-z]{{2}} [ \d]"
)
_LAYER_MARKERS = (ESCAPE, *access.FIRST_QUOTE_MARKERS)  # anywhere in a text: of colours, and of access lines
_MESSAGE_STATUS_AND_TIME_NAMES = frozenset(("msg", "message", "status", *LOGFMT_TIME_NAMES))


class SpecialRows:
    """Classifies the rows of a batch that need more than the work on whole columns.

    Args:
        texts: the innermost text of each record, or "" if that is not to be parsed.
        singles: the rows that are parsed individually in any case. They count as layered.

    Attributes:
        maybe_layered: the rows whose texts may have a prefix or another layer, apart from plain logfmt.
        layered: those of them that `LineReader` would search for layers, and those with a format's marker.
        unmarked: the texts of layered rows that certainly have no such marker.
        pairs: by row, the pairs of a text that is not layered. They end the text, or all of it is plain logfmt.
        logfmt: the rows whose texts are plain logfmt.
        originals: by row, the unchanged records that may have to be parsed individually.
        encoded_apart: the rows whose fields are encoded separately from the others.
    """

    def __init__(self, texts: list[str], catalog: FormatCatalog, singles: Set[int] = frozenset()) -> None:
        """Classify all rows. Each cheap test runs on the joined texts first, which usually rules out every row."""
        self.maybe_layered: set[int] = set()
        self.logfmt: set[int] = set()
        self.encoded_apart: set[int] = set()
        self.pairs: dict[int, Members] = {}
        self.originals: dict[int, LogRecord] = {}

        # Find the rows that may have layers, by a telltale substring or by their start. Then test those exactly.
        joined = "\n".join(texts)
        for marker in _LAYER_MARKERS:
            if marker[0] in joined and marker[-1] in joined and marker in joined:  # one character is found much faster
                self.maybe_layered.update(rows_with(texts, marker))

        for row in filterfalse(singles.__contains__, rows_where(map(_MAY_START_LAYER.match, texts))):
            self._classify_by_start(row, texts[row])
        self.layered = {row for row in self.maybe_layered if may_have_layers(texts[row])}
        self.layered.update(singles)

        # A row with the marker of a line format must be parsed individually too.
        if format_markers := catalog.marks(joined):
            others = set(rows_where(texts)) - self.layered - self.logfmt
            has_header = "iis" in format_markers  # the lines below an IIS `#Fields:` header have no marker of their own
            self.layered.update(row for row in others if has_header or catalog.marks(texts[row]))
        self.unmarked = set() if format_markers else set(map(texts.__getitem__, self.layered))

        if "=" in joined:
            self._add_pairs(texts)

    def keep_originals(self, batch: DecodedBatch, singles: set[int]) -> None:
        """Call this before the batch is changed. `singles` are the rows that will certainly be read singly."""
        self.encoded_apart |= singles
        self.originals = {row: batch.record(row) for row in (*singles, *self.pairs)}

    def _add_pairs(self, texts: list[str]) -> None:
        """Find the `name=value` pairs at the end of each text, and store them by row in `self.pairs`.

        Rows that are plain logfmt or have layers are skipped, because those are parsed as a whole. Programs repeat
        their texts, so each distinct text is parsed only once.
        """
        skipped_rows = self.logfmt | self.layered
        rows = list(filterfalse(skipped_rows.__contains__, rows_with(texts, "=")))
        candidates = picked(texts, rows)
        pairs_by_text = {}
        for text in set(candidates):
            checkpoint()
            pairs_by_text[text] = pairs_in(text)
        pairs_of_each = list(map(pairs_by_text.__getitem__, candidates))

        # Keep only the rows that have pairs.
        self.pairs.update(compress(zip(rows, pairs_of_each, strict=True), pairs_of_each))

    def _classify_by_start(self, row: int, text: str) -> None:
        """Decide whether a text whose start looks like a prefix, JSON or logfmt may need to be parsed individually.

        If so, its index `row` is added to `maybe_layered`. There are two exceptions:

        - Logfmt without a message, a status or a time, such as `user=ann took=3s`, only adds fields. Its row is added
          to `logfmt`, and its fields to `pairs`.
        - A text that begins with `name=value` but is not logfmt is ordinary text, and nothing is recorded.
        """
        if row in self.maybe_layered:
            return
        if not STARTS_WITH_PAIR.match(text):  # So it starts like a prefix or JSON.
            self.maybe_layered.add(row)
            return

        first_line = text.partition("\n")[0]
        members = logfmt_line(first_line)
        if not members:
            return
        checkpoint()
        only_adds_fields = members.keys().isdisjoint(_MESSAGE_STATUS_AND_TIME_NAMES)
        if only_adds_fields:
            self.logfmt.add(row)
            self.pairs[row] = members
        else:
            self.maybe_layered.add(row)


def may_be_layered(text: str) -> bool:
    """False if a text has no layers, even inside JSON. SpecialRows applies the same tests to a column."""
    return bool(_MAY_START_LAYER.match(text)) or any(map(text.__contains__, _LAYER_MARKERS))


def is_only_text(text: str) -> bool:
    """Check whether a text that starts like a prefix, JSON or logfmt is really plain text.

    Unwrapping such a text gives no fields, so the code for a whole batch may treat it like any other. False means that
    it must be parsed individually.
    """
    checkpoint()
    if access.MARKER in text or WITHOUT_COLON.match(text):  # a prefix without a colon depends on the known hosts
        return False
    layer = layers(text, json_in)[0]
    if layer.syntax is not PLAIN or layer.prefix:
        return False

    # Unwrapping removes leading spaces, which must not change the `name=value` pairs that are found.
    return layer.source == text or pairs_in(layer.source) == pairs_in(text)
