"""Applies *drop queries*: searches whose matching messages are discarded instead of being stored.

Messages are tested in the form in which they would be stored, with the same matcher that live searches use. Dropping
cannot be undone, so a message is kept if it matches only because of a guess: a detected line format, lines that were
joined by a heuristic, or a level that is only a lower bound.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import groupby

from common.errors import CostlyQueryError, OverrunError
from common.formats.entry_parts import PART
from common.formats.line_joiner import EntryJoiner, doubtful_parts
from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.overwritten_lines import split_overwritten
from common.formats.timestamps import starts_with_timestamp
from common.protocol.log_message import fields_of
from common.query.conditions.condition_tree import Builtin, Condition, Or, subjects
from common.query.conditions.message_matching import DecodedMessage
from common.query.conditions.search_cost_limits import INLINE_WORK, TimeBudget, cost_of
from common.query.levels.log_levels import ERROR, FATAL, WARN, level_of
from common.query.values.text_normalisation import BY_NAME, GUESS_END
from facade.client.write_outcomes import Dropped
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import json_of
from facade.ingest.encoding.message_maker import EncodedBatch
from facade.ingest.parsing.add_extracted_fields import without_guessed_fields
from facade.ingest.parsing.format_choice import WITHOUT_GUESSES
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.record_types import LogRecord

BUDGET_S = 30.0  # of processor time for one upload; usual queries take under 5 s for the largest one
SMALL_WORK = INLINE_WORK // 50  # less is neither timed nor followed by a checkpoint, which would cost more than it does
PART_MEMBER = f'"{PART}":'  # in the encoded fields of a part

Offload = Callable[[int, Callable[[], bool]], bool]  # see `facade.regex_thread.offloaded`


class Dropper:
    """Applies drop queries to the messages of one upload in one topic.

    Attributes:
        count: the number of dropped records.
        spared: by line format, the number of matching records that were kept because that format was only guessed.
    """

    def __init__(
        self,
        conditions: Sequence[Condition],
        topic: str,
        offload: Offload = lambda _, call: call(),
    ) -> None:
        """Combine the queries, so that a message is dropped if any of them matches.

        `offload(work, call)` returns the result of `call`, and may run it in another thread if the estimated work is
        large. By default it is called directly.
        """
        self._condition = Or(tuple(conditions))
        self._cost = cost_of(self._condition)
        self._tests_level = Builtin.LEVEL in subjects(self._condition)
        self._topic = topic
        self._offload = offload
        self._budget = TimeBudget(BUDGET_S)
        self.count = 0
        self.spared = Counter[str]()

    def drops(self, text: str, fields: str) -> bool:
        """Check whether a message must be dropped, and count it if so. `fields` are its encoded fields.

        If its line format was guessed, the queries must also match without that format's fields. Raises
        CostlyQueryError.
        """
        has_line_format = FORMAT_FIELD in fields
        if not self._matches_each_part(text, fields, has_line_format=has_line_format):
            return False
        if GUESS_END in fields and not self._matches_without_guess(text, fields):
            if name := fields_of(fields).get(FORMAT_FIELD):
                self.spared[str(name)] += 1
            return False
        self.count += 1
        return True

    def sifted(self, batch: EncodedBatch, *, keeps_parts: bool = False) -> Iterator[EncodedBatch | Dropped]:
        """Yield the messages of a batch in order: runs of kept ones as batches, and a Dropped for each other one.

        With `keeps_parts`, the parts of a split record are not tested, because the whole record already was.
        """
        verdicts = [
            not (keeps_parts and PART_MEMBER in fields) and self.drops(text, fields)
            for text, fields in zip(batch.texts, batch.fields, strict=True)
        ]

        # Walk through the runs of messages with the same verdict.
        end = 0
        for is_dropped, group in groupby(verdicts):
            start = end
            end += len(list(group))
            rows = slice(start, end)
            if is_dropped:
                yield from map(Dropped, batch.ids[rows])
            else:
                yield batch.rows(rows)

    def _matches_without_guess(self, text: str, fields: str) -> bool:
        """Check whether the drop queries would still match the message if its line format had not been guessed.

        A format is *guessed* if nobody has configured it for this log. A wrong guess must never cause a message to be
        dropped. `fields` is JSON, in which the format's fields stand between the markers FORMAT_FIELD and GUESS_END.
        """
        certain_fields = json_of(without_guessed_fields(fields_of(fields)))
        if not self._matches_each_part(text, certain_fields, has_line_format=FORMAT_FIELD in fields):
            return False
        # A format that was guessed from the source's name may also have joined lines and replaced `name=value` pairs.
        is_guessed_by_name = fields_of(fields).get(GUESS_END) == BY_NAME
        return not is_guessed_by_name or self._matches_when_parsed_again(text, certain_fields)

    def _matches_when_parsed_again(self, text: str, certain_fields: str) -> bool:
        """Split a message into entries and parse them without line formats, and check whether all of them match.

        `certain_fields` are the message's fields as JSON, without those of a guessed format.
        """
        joiner = EntryJoiner(None, level_of=level_of, formats=WITHOUT_GUESSES)
        entries = [entry.text for line in text.split("\n") for entry in joiner.add(line)]
        entries += (entry.text for entry in joiner.flush())

        # Each entry is tested with its own fields and with those of the log's source, such as the host.
        source_fields = fields_of(_source_fields_only(text, certain_fields))
        for entry in entries:
            checkpoint()
            entry_fields = dict(LineReader(formats=WITHOUT_GUESSES).read(LogRecord(entry, {})).fields)
            if not self._matches_each_part(entry, json_of(entry_fields | source_fields), has_line_format=False):
                return False
        return True

    def _matches_each_part(self, text: str, fields: str, *, has_line_format: bool) -> bool:
        """Check whether the queries match the message, and also each part of it that may be a separate record.

        Lines that were joined by a heuristic may be unrelated, and must not be dropped because of their neighbour.

        `has_line_format` says that a format has recognised the first line, so the text is known to begin like a log.
        """
        if not self._matches(text, fields):
            return False
        if "\n" not in text and "\r" not in text:
            return True
        # Split the text wherever the joining was only a guess. A level that is only a lower bound, like that of
        # Celery's lines, is ignored here, or a query for such a line would also drop the traceback below it.
        first, *later_parts = doubtful_parts(text, partial(level_of, uses_minimum=False), is_logged=has_line_format)
        later_parts += _lines_of_their_own(text)
        if not later_parts:
            return True

        # Fields that were parsed from the first part say nothing about the others. Those get only the source's fields,
        # such as the host.
        source_fields = _source_fields_only(first, fields)
        return self._matches(first, fields) and all(self._matches(part, source_fields) for part in later_parts)

    def _matches(self, text: str, fields: str) -> bool:
        """Check whether any drop query matches a message, given as its text and its fields in JSON.

        Some lines, such as Celery's, state only a minimum level, and may really be more severe. Dropping cannot be
        undone, so such a message must match both with that level and with the one that it would have without it.
        """
        message = DecodedMessage(text, fields, self._topic)
        if not self._satisfies(message):
            return False
        if not self._tests_level:  # No query looks at the level.
            return True
        level_without_minimum = level_of(text, message.fields, uses_minimum=False)
        if level_without_minimum == message.level:
            return True
        message_without_minimum = DecodedMessage(text, fields, self._topic)
        message_without_minimum.level = level_without_minimum
        return self._satisfies(message_without_minimum)

    def _satisfies(self, message: DecodedMessage) -> bool:
        """Evaluate the queries on a message.

        Expensive evaluations count against a time budget, and may be offloaded.
        """
        work = self._cost * message.characters
        if work < SMALL_WORK:
            return message.satisfies(self._condition)
        is_found = self._offload(work, partial(self._satisfies_in_time, message))
        checkpoint()
        return is_found

    def _satisfies_in_time(self, message: DecodedMessage) -> bool:
        """Evaluate the queries on a message, and raise CostlyQueryError if the upload's time budget runs out."""
        try:
            with self._budget:
                return message.satisfies(self._condition)
        except OverrunError as error:
            raise CostlyQueryError("the drop queries take too long") from error


def _lines_of_their_own(text: str) -> Iterator[str]:
    """Yield the lines within a message that were evidently logged by themselves, although they were joined to it.

    These follow a progress bar, or they have both their own timestamp and the level of a problem.
    """
    for number, line in enumerate(text.split("\n")):
        checkpoint()
        first, *after_progress_bar = split_overwritten(line)
        if number and starts_with_timestamp(first) and level_of(first, {}) in (WARN, ERROR, FATAL):
            yield first
        yield from after_progress_bar


def _source_fields_only(line: str, fields_json: str) -> str:
    """Return, as JSON, the fields that the sender attached to a message, without those parsed from its `line`.

    For the line `user=ann action=login`, {"host": "web1", "user": "ann", "action": "login"} becomes {"host": "web1"}.
    """
    fields = fields_of(fields_json)
    parsed_by_default = LineReader().read(LogRecord(line, {}))
    names_from_line = set(parsed_by_default.fields)
    is_journal_entry = "PRIORITY" in fields
    if is_journal_entry:  # Its `level` was derived from its text.
        names_from_line.add("level")

    # The default parser misses the fields of a configured line format. Those begin at FORMAT_FIELD, but nothing marks
    # where they end and the sender's begin. So a candidate counts as parsed if its value occurs in the line, or if it
    # is the level, which the line may spell differently.
    if FORMAT_FIELD in fields:
        names = list(fields)
        candidates = names[names.index(FORMAT_FIELD) :]
        for name in candidates:
            is_level = name in ("level", "levelname")
            if is_level or str(fields[name]) in line:
                names_from_line.add(name)
    return json_of({name: value for name, value in fields.items() if name not in names_from_line})
