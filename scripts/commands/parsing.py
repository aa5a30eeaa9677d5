"""`threefold send --parse`: reads log files as `/v1/ingest` does, but as a stream and with idempotency keys."""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from common import times
from common.errors import RequestError
from common.lines.decoding import text_lines
from common.lines.timestamps import Timestamps
from common.lines.traces import EntryJoiner, LogEntry
from facade.api.ingest.inference import Inference
from facade.api.ingest.lines import LineReader
from facade.api.ingest.records import LogRecord
from scripts.api import ApiError
from scripts.client import Client
from scripts.client.keys import new_key
from scripts.client.records import KEY, MSG, TIME


class ParsingSender:
    """Parses and stores the lines of log files.

    Args:
        client: stores the records.
        fields: for each record that lacks them.
        zone: that of times without an offset.
        may_repeat: requests may be retried, so records need keys.
    """

    def __init__(self, client: Client, fields: Mapping[str, str], zone: times.Zone, *, may_repeat: bool) -> None:
        self._client = client
        self._fields = fields
        self._inference = Inference(Timestamps(zone))
        self._reader = LineReader(self._inference.timestamps)
        self._may_repeat = may_repeat

    def send(self, chunks: Iterable[bytes], has_paused: Callable[[], bool]) -> Iterator[dict[str, Any]]:
        """Yield the result of each record. The last one waits for a stack trace until the input `has_paused`."""
        joiner = EntryJoiner(self._inference.timestamps)
        try:
            for number, lines in enumerate(text_lines(chunks)):
                if not number and lines[0].strip() in ("{", "["):
                    raise ApiError("the input is indented JSON: pass it through `jq -c`, or post it to /v1/ingest")
                yield from self._store(entry for line in lines for entry in joiner.add(line))
                if has_paused():
                    yield from self._store(joiner.flush())
        except RequestError as error:
            raise ApiError(str(error)) from error
        yield from self._store(joiner.flush())

    def _store(self, entries: Iterable[LogEntry]) -> Iterator[dict[str, Any]]:
        records = [record for record in self._reader.read_all(self._inference.of_entries(entries)) if record]
        lines = (self._line(record) for record in records if isinstance(record, LogRecord))
        results = self._client.store(lines, are_records=True, may_repeat=self._may_repeat)
        for record in records:
            yield next(results) if isinstance(record, LogRecord) else {"message": str(record)}
        yield from results  # raises the error of a batch that was not confirmed

    def _line(self, record: LogRecord) -> bytes:
        own = {MSG: record.text, TIME: record.time, KEY: new_key() if self._may_repeat else None}
        given = {name: value for name, value in record.fields.items() if value is not None}
        fields = {**self._fields, **record.shared, **given}
        renamed = {f"extra.{name}": fields[name] for name in own if name in fields}  # as in the logging handler
        return json.dumps(fields | renamed | own).encode() + b"\n"
