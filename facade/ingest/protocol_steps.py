"""Defines `ProtocolSteps`, with which a protocol varies single steps of the pipeline, but not their order."""

from collections.abc import Callable
from typing import Any

from common.protocol.log_message import Message
from facade.ingest.encoding.hidden_fields import NoteWriter
from facade.ingest.parsing.batch_parsing import BatchReader
from facade.ingest.record_types import LogRecord


class ProtocolSteps:
    """The ordinary steps. A protocol that stores notes with its messages has a subclass.

    Attributes:
        reader: parses the records.
        fast_reader: parses and encodes them at once; None if there is no such class. It is used only without default
            fields and masks of the user's, and must leave the lines that its `may_need_masks` finds to the later steps.
        notes: adds the notes.
    """

    reader: type[BatchReader] = BatchReader
    fast_reader: Callable[..., Any] | None = None
    notes: type[NoteWriter] = NoteWriter

    def restored(self, _record: LogRecord, _message: Message, /) -> LogRecord | None:
        """Rebuild a stored record as it was sent, from this protocol's notes. Return None if it has none of them."""
        return None


ORDINARY_STEPS = ProtocolSteps()
