"""Implements `threefold send --parse`, which turns the lines of log files into records with times and fields.

It uses the same parser as the server's `/v1/ingest`, but runs it in this process. So it can follow an endless stream,
and give each record an idempotency key that makes retries safe.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from msgspec import convert

from common.errors import RequestError
from common.formats.lines.catalog import FormatCatalog
from common.formats.lines.format_schema import FormatDescription
from common.text import times
from facade.ingest.local import AUTOMATIC, FileParser, FormatChoice, ParsedRecord, json_of
from scripts.client.client import Client, connection_of
from scripts.client.errors import RefusedError
from scripts.client.idempotency_keys import new_key
from scripts.client.log_record_json import KEY, MSG, TIME
from scripts.client.sending import Destination
from scripts.shared.client_calls import ApiError


def formats_of_server(client: Client) -> FormatCatalog:
    """Fetch the line formats that the server has configured, so that lines are read here as they would be there."""
    try:
        answer, _ = connection_of(client).answer("GET", "/v1/formats")
    except RefusedError:  # The refusal comes again with the first record, and is reported then.
        return FormatCatalog()
    configured = convert(answer.get("formats", {}), dict[str, FormatDescription])
    return FormatCatalog(configured, detects=bool(answer.get("detect_formats")))


def format_choice(catalog: FormatCatalog, name: str | None, fields: Mapping[str, str]) -> FormatChoice:
    """Return the line formats that `--format` (`name`) and `--field` select. Raise ApiError for an unknown name."""
    try:
        return FormatChoice(catalog, catalog.named(name) if name else None).within(fields)
    except RequestError as error:
        raise ApiError(f"--format: {error}") from error


class ParsingSender:
    """Sends the records of log files through a client. `FileParser` describes the other arguments.

    If `may_repeat` is set, requests may be retried, so each record gets an idempotency key.
    """

    def __init__(
        self,
        client: Destination,
        fields: Mapping[str, str],
        zone: times.Zone,
        *,
        may_repeat: bool,
        formats: Callable[[], FormatChoice] = lambda: AUTOMATIC,
    ) -> None:
        self._client = client
        self._may_repeat = may_repeat
        self._parser = FileParser(self._store, fields, zone, formats)

    def send(self, chunks: Iterable[bytes], has_paused: Callable[[], bool], path: str = "") -> Iterator[dict[str, Any]]:
        """Store the records of one input, and yield the result of each; see `FileParser.parse`."""
        try:
            yield from self._parser.parse(chunks, has_paused, path)
        except RequestError as error:
            raise ApiError(str(error)) from error

    def notes(self) -> Iterator[str]:
        """Yield a sentence for each problem with the lines so far, such as broken JSON or a missing time."""
        counts = self._parser.counts
        if count := counts.undated:
            yield f"{count} {'line has' if count == 1 else 'lines have'} no readable time, and got the time of arrival"
        if count := counts.broken_json:
            yield f"{count} {'line is' if count == 1 else 'lines are'} broken JSON, and stored as text"
        if count := counts.not_rows:
            yield f"titles and totals of a table that were left out: {count}"
        if counts.is_not_utf8:
            yield "lines that are not UTF-8 were read as Windows-1252; name their encoding, such as --encoding gbk"
        for name, count in self._parser.unmatched.items():
            yield f"{count} {'record does' if count == 1 else 'records do'} not fit the format {name}"

    def _store(self, records: Iterable[ParsedRecord]) -> Iterator[dict[str, Any]]:
        return self._client.store(map(self._line, records), are_records=True, may_repeat=self._may_repeat)

    def _line(self, record: ParsedRecord) -> bytes:
        """Encode a record as a line of JSON for `Client.store`."""
        reserved = {MSG: record.text, TIME: record.time, KEY: new_key() if self._may_repeat else None}
        # A field with a reserved name gets a prefix, as in the logging handler.
        renamed = {f"extra.{name}": record.fields[name] for name in reserved if name in record.fields}
        return json_of(record.fields | renamed | reserved).encode(errors="backslashreplace") + b"\n"
