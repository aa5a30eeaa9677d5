"""Says which line format has read each record, and suggests formats.

Suggestions are found by trying all known formats on the records that no format has read.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Any

from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.unwrap_inner_message import unwrapped
from common.query.levels.log_levels import level_of
from facade.ingest.parsing.dry_run import fitting_formats, format_name
from facade.ingest.parsing.format_choice import FormatChoice

TRIED_RECORDS = 200  # All formats are tried on so many of the records that have none.


class FormatReport:
    """Counts the formats of the records in a dry run, and the formats that would fit the unread ones.

    Attributes:
        used: the number of records that each format has read.
        tried: on how many unread records all formats were tried.
        fitting: how many of those each format fits.
    """

    def __init__(self, formats: FormatChoice) -> None:
        self._formats = formats
        self.used = Counter[str]()
        self.fitting = Counter[str]()
        self.tried = 0

    def explain(self, text: str, fields: Mapping[str, Any]) -> dict[str, str]:
        """Return the remarks to print with a record, and count it.

        The remarks are its `format`, its `level` if it has one, and `unmatched`: why the format that was chosen for it
        does not fit, if so.
        """
        name = format_name(text, fields)
        self.used[name] += 1
        remarks = {"format": name}
        if level := level_of(text, fields):
            remarks["level"] = level

        # A format may have been chosen for this record, as by --format or for its service. If the record was not read
        # with that one, say why its line does not fit.
        line, _ = unwrapped(text)
        chosen = self._formats.of_fields(fields)
        if chosen and chosen.name != name:
            remarks["unmatched"] = f"{chosen.name}: {chosen.why_unmatched(line)}"

        # If no format has read the record, count those that would fit. That is slow, so only the first records are
        # tried.
        was_read = FORMAT_FIELD in fields or name == "access"
        if not was_read and self.tried < TRIED_RECORDS:
            self.tried += 1
            self.fitting.update(other.name for other in fitting_formats(self._formats.catalog, text))
        return remarks
