"""Encodes log lines and metric series as the JSON of Loki's responses.

Most functions yield the content of a JSON array in pieces, so that other requests can run in between. `filled` puts
these pieces into the rest of the response.
"""

from collections.abc import Iterable, Iterator

from msgspec import Struct
from msgspec.json import encode

from common import ids
from facade.loki.logql.fetch_log_lines import StreamEntry
from facade.loki.logql.metrics.evaluation import Series, sample_text


def streams(entries: Iterable[StreamEntry], *, is_categorized: bool = False) -> Iterator[bytes]:
    """Group lines by their labels, and yield the pieces of Loki's `{"stream": ..., "values": [...]}` objects.

    With `is_categorized`, parsed labels and structured metadata go into each entry instead of into its stream's labels.
    """
    by_stream: dict[bytes, list[bytes]] = {}  # the encoded entries, by the encoded labels of their stream
    for message_id, line, _ in entries:
        stream = dict(sorted(line.labels.items()))
        value: list[object] = [str(ids.time_ns(message_id)), line.text]
        if is_categorized:
            # Move the labels that are not the stream's own into the entry.
            parsed = {name: stream.pop(name) for name in list(stream) if name in line.parsed}
            metadata = {name: stream.pop(name) for name in list(stream) if name not in line.stream}
            value.append({"structuredMetadata": metadata, "parsed": parsed})
        by_stream.setdefault(encode(stream), []).append(encode(value))

    # Write the streams, with a comma before each but the first.
    for number, (encoded_labels, values) in enumerate(by_stream.items()):
        yield b'%b{"stream":%b,"values":[' % (b"," if number else b"", encoded_labels)
        yield from separated(values)
        yield b"]}"


def matrix(result: Iterable[Series]) -> Iterator[bytes]:
    return separated(encode({"metric": series.labels, "values": _samples(series)}) for series in result)


def vector(result: Iterable[Series]) -> Iterator[bytes]:
    return separated(encode({"metric": series.labels, "value": _samples(series)[0]}) for series in result)


def scalar(series: Series) -> Iterator[bytes]:
    """The time and the value of the only point."""
    return separated(map(encode, _samples(series)[0]))


def separated(items: Iterable[bytes]) -> Iterator[bytes]:
    """The items of a JSON array with the commas between them."""
    return (b"," + item if number else item for number, item in enumerate(items))


def filled(envelope: Struct, pieces: Iterable[bytes]) -> Iterator[bytes]:
    """The JSON of `envelope`, with `pieces` inside its last array."""
    before, bracket, after = encode(envelope).rpartition(b"]")
    yield before
    yield from pieces
    yield bracket + after


def _samples(series: Series) -> list[tuple[float, str]]:
    """The points of a series as Loki spells them: the time in seconds, whole if possible, and the value as a text."""
    return [(ms / 1_000 if ms % 1_000 else ms // 1_000, sample_text(value)) for ms, value in series.points]
