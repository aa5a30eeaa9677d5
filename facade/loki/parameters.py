"""Reads and validates the parameters of a request to Loki's API, from its URL and its form.

As in Loki, unknown parameters are ignored, because clients send more than are needed.
"""

import re
from contextlib import suppress
from decimal import Decimal
from typing import NamedTuple
from urllib.parse import parse_qsl

import falcon

from common import ids
from common.errors import MediaTypeError, RequestError, TooLargeError
from common.query.labels.loki_labels import LABEL_NAME
from common.text import durations, times
from common.text.durations import NS_PER_MS
from facade.compression_and_charsets import type_and_charset
from facade.query.table_handler import FORM

DEFAULT_LINES = 100
MOST_LINES = 5_000
DEFAULT_VOLUMES = 100
DEFAULT_FIELDS = 1_000
MOST_ITEMS = 2**32 - 1  # Loki has the same limit. Other limits apply long before it.
DEFAULT_RANGE_MS = 3_600_000
MOMENT_NS = 300 * 10**9  # see `Parameters.list_range`
DEFAULT_POINTS = 250
FORM_BYTES = 262_144  # a query of 64 KiB fits even if every byte is escaped
FLAGS_HEADER = "X-Loki-Response-Encoding-Flags"
CATEGORIZE = "categorize-labels"

_SECONDS = re.compile(r"-?[0-9]{1,10}(\.[0-9]{0,18})?")  # a whole number with more digits is in nanoseconds
_NANOSECONDS = re.compile("-?[0-9]{11,19}")
_DATE = re.compile("[0-9]{4}-")


class TimeRange(NamedTuple):
    """Nanoseconds since 1970. The end is excluded."""

    start_ns: int
    end_ns: int

    @property
    def after(self) -> str:
        return ids.previous(ids.first_id_at(self.start_ns))

    @property
    def before(self) -> str:
        return ids.first_id_at(self.end_ns)

    @property
    def bounds_ms(self) -> tuple[int, int]:
        """The start and the end, rounded outwards to milliseconds."""
        return self.start_ns // NS_PER_MS, -(-self.end_ns // NS_PER_MS)


class Parameters:
    """The parameters in the URL and the form. An empty one counts as missing. All methods raise RequestError."""

    def __init__(self, request: falcon.Request) -> None:
        """Collect all values of each parameter, from the URL and, in a POST, from the form in the body."""
        self._values = {name: [value] if isinstance(value, str) else [*value] for name, value in request.params.items()}
        for name, value in _form(request) if request.method == "POST" else ():
            self._values.setdefault(name, []).append(value)

        # The list of running queries shows these, and could not find those of the body otherwise.
        request.context.parameters = self._values
        self._now_ns = (ids.now_ms() + 1) * NS_PER_MS  # later than every line of the current millisecond

    def all(self, name: str) -> list[str]:
        """The distinct values of a parameter."""
        return [value for value in dict.fromkeys(self._values.get(name, ())) if value]

    def text(self, name: str) -> str:
        """The only value of a parameter, or ""."""
        if len(values := self.all(name)) > 1:
            raise RequestError(f"{name} is given {len(values)} times")
        return values[0] if values else ""

    def query(self) -> str:
        if not (text := self.text("query")):
            raise RequestError('the parameter query is missing, such as query={job="web"}')
        return text

    def time_ns(self, name: str) -> int:
        """Parse a time parameter to nanoseconds since 1970.

        It defaults to now, and an earlier time than 1970 gives 0.
        """
        if not (text := self.text(name)):
            return self._now_ns
        if _SECONDS.fullmatch(text):
            return max(int(Decimal(text) * 10**9), 0)
        if _NANOSECONDS.fullmatch(text):
            return max(int(text), 0)
        if _DATE.match(text):
            with suppress(ValueError, OverflowError):
                return max(times.ns_of_text(text), 0)
        raise RequestError(
            f"{name} must be nanoseconds or seconds since 1970, or a time like 2026-11-24T08:00:00Z, not {text[:40]!r}"
        )

    def start_ns(self) -> int:
        """Without `start`, it is `since` before `end` or now, whichever is earlier."""
        if self.text("start"):
            return self.time_ns("start")
        return max(min(self.time_ns("end"), self._now_ns) - self._duration_ms("since", DEFAULT_RANGE_MS) * NS_PER_MS, 0)

    def time_range(self) -> TimeRange:
        """Return the range from the parameters `start`, `end` and `since`, which by default is the last hour."""
        start_ns = self.start_ns()
        end_ns = self.time_ns("end")
        if end_ns < start_ns:
            start, end = (ids.text_of_ms(ns // NS_PER_MS) for ns in (start_ns, end_ns))
            raise RequestError(f"end ({end}) must not be before start ({start})")
        return TimeRange(start_ns, end_ns)

    def list_range(self) -> TimeRange:
        """The range for a list of labels or streams. A single moment stands for the five minutes that it lies in.

        For the context of a line, Grafana asks with the line's millisecond as both start and end. It then reuses the
        list for the other lines of those five minutes.
        """
        span = self.time_range()
        if span.start_ns < span.end_ns:
            return span
        start_ns = span.start_ns - span.start_ns % MOMENT_NS
        return TimeRange(start_ns, start_ns + MOMENT_NS)

    def step_ms(self, span: TimeRange) -> int:
        default_s = max((span.end_ns - span.start_ns) // DEFAULT_POINTS // 10**9, 1)
        return self._duration_ms("step", 1_000 * default_s)

    def limit(self, name: str = "limit", default: int = DEFAULT_LINES, most: int = MOST_LINES) -> int:
        text = self.text(name) or str(default)
        if not re.fullmatch("[0-9]{1,10}", text) or not 1 <= int(text) <= most:
            raise RequestError(f"{name} must be a number from 1 to {most}, not {text[:40]!r}")
        return int(text)

    def is_backward(self) -> bool:
        if (direction := self.text("direction").lower()) not in ("", "backward", "forward"):
            raise RequestError(f"direction must be backward or forward, not {direction[:40]!r}")
        return direction != "forward"

    def _duration_ms(self, name: str, default_ms: int) -> int:
        """Parse a positive duration such as `15`, `0.5` or `5m` to milliseconds, or return the default."""
        if not (text := self.text(name)):
            return default_ms
        duration_ms = durations.typed_ms(text, bare_seconds=True)
        if duration_ms and duration_ms <= ids.HIGHEST_MS:
            return duration_ms
        raise RequestError(
            f"{name} must be seconds or a duration, above 0 and in whole milliseconds, such as 15, 0.5 or 5m, "
            f"not {text[:40]!r}"
        )


def checked_label(name: str) -> str:
    """Raises RequestError unless `name` is the name of a label."""
    if not re.fullmatch(LABEL_NAME, name):
        raise RequestError(f"a label may have only letters, digits and _, as in service_name, not {name[:40]!r}")
    return name


def wants_categories(request: falcon.Request) -> bool:
    """True if the client wants structured metadata and parsed labels apart from the labels of the stream."""
    return CATEGORIZE in map(str.strip, (request.get_header(FLAGS_HEADER) or "").split(","))


def _form(request: falcon.Request) -> list[tuple[str, str]]:
    """Read the request's body as a URL-encoded form, and return its (name, value) pairs. Raises RequestError."""
    body = request.bounded_stream.read(FORM_BYTES + 1)
    if len(body) > FORM_BYTES:
        raise TooLargeError(f"the body has over {FORM_BYTES} bytes, which is the limit")
    if body and (type_and_charset(request.content_type)[0] != FORM or request.get_header("Content-Encoding")):
        raise MediaTypeError(f"the body must be an uncompressed form, with Content-Type: {FORM}")
    try:
        return parse_qsl(body.decode().strip("&\r\n"), strict_parsing=True, errors="strict", max_num_fields=1_000)
    except ValueError as error:
        raise RequestError(f'the body must be a form, like query={{job="web"}}&limit=10: {str(error)[:100]}') from error
