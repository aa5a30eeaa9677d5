"""Parses the W3C extended log format of IIS and CloudFront, in which a line `#Fields:` names the columns."""

from collections.abc import Iterator

from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.format_schema import BuiltinDescription, FormatExample

HEADER = "#Fields: "
COLUMNS = 100  # limit on those of a header

# These columns get the names that they have in other access logs.
_NAMES = {
    "c-ip": "client",
    "cs-username": "user",
    "cs-method": "method",
    "cs-uri-stem": "path",
    "cs-uri": "path",
    "cs-uri-query": "query",
    "cs-host": "vhost",
    "cs(host)": "vhost",
    "cs(user-agent)": "agent",
    "cs(referer)": "referer",
    "cs(cookie)": "cookie",
    "cs-bytes": "bytes_received",
    "s-ip": "server",
    "s-port": "port",
    "sc-status": "status",
    "sc-substatus": "substatus",
    "sc-win32-status": "win32_status",
    "sc-bytes": "bytes",
    "time-taken": "duration_ms",
}

DESCRIPTION = BuiltinDescription(
    summary="IIS, CloudFront and other W3C logs: the columns of `#Fields:`, or else the default ones of IIS",
    mark=r"#Software: |#Version: 1\.|#Date: \d|#Fields: |:\d\d [\da-f]*[.:][\da-f.:%]+ [A-Z]+ /\S* \S+ \d+ ",
    regexp=(
        (
            r"^(?P<time>\d{4}-\d\d-\d\d [\d:]{8}) (?P<server>\S+) (?P<method>[A-Z_-]+) (?P<path>\S+) (?P<query>\S+) "
            r"(?P<port>\d+) (?P<user>\S+) (?P<client>[\da-f]*[.:]\S+) (?P<agent>\S+) (?:(?P<referer>\D\S*) )?"
            r"(?P<status>\d{3}) (?P<substatus>\d+) (?P<win32_status>\d+) (?P<duration_ms>\d+)\s*$"
        ),
        r"^#(?:Date: (?P<time>.*)|Software: |Version: |Fields: )",
    ),
    tz="UTC",
    examples=(
        FormatExample(
            "2025-11-04 08:00:00 192.0.2.9 GET /pay id=7 443 - 192.0.2.7 curl/8.5 - 503 0 0 31",
            {"client": "192.0.2.7", "method": "GET", "path": "/pay", "status": 503, "duration_ms": 31},
            "2025-11-04T08:00:00Z",
        ),
    ),
)


class HeaderFormat(CompiledFormat):
    """A copy of the format `iis` that splits lines into the columns which one `#Fields:` header names."""

    def __init__(self, iis: CompiledFormat, header: str) -> None:
        vars(self).update(vars(iis))
        columns = header.partition("\n")[0].removeprefix(HEADER).split(maxsplit=COLUMNS)
        names = _NAMES | {"time-taken": "duration_s"} if "x-edge-location" in columns else _NAMES  # of CloudFront
        self._columns = [names.get(column.lower(), column) for column in columns]

    def _matches(self, lines: list[str]) -> Iterator[tuple[str, dict[str, str]]]:
        """Yield each line that fits the header with its values by column, then any match of the default patterns."""
        for line in lines:
            cells = line.partition("\n")[0].split(maxsplit=COLUMNS)
            if len(cells) == len(self._columns):
                values = {name: cell for name, cell in zip(self._columns, cells, strict=True) if cell != "-"}
                if "date" in values and "time" in values:
                    yield line, values
            yield from super()._matches([line])
