"""Recognises *simple* lines, which need none of the special cases of `LineReader`, so a fast path may take them.

A line is simple if it is just a JSON object, logfmt, an access log line or plain text, without a prefix. Its message
must hold no further fields, and no member may have a special meaning. Most lines of containers are simple.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from common.formats import crash_reports
from common.formats.ansi_colours import ESCAPE
from common.formats.line_prefixes import split_prefix
from common.formats.lines.builtin import access, logfmt
from common.formats.lines.catalog import formats_with_marker, has_member_marker
from common.formats.unwrap_inner_message import BUSINESS_TIME_NAMES, HOISTED_NAMES, LOGFMT_TIME_NAMES, pop_logfmt_text
from facade.ingest.bulk_json_helpers import Members
from facade.ingest.parsing.batch_parsing import NAMES_TO_COMPLETE
from facade.ingest.parsing.record_text_parser import SERILOG_TIME, may_have_layers, may_have_level
from facade.ingest.parsing.rows_needing_slow_path import may_be_layered
from facade.ingest.parsing.trailing_key_value_pairs import pairs_in

SPECIAL_TIME_NAMES = BUSINESS_TIME_NAMES | {SERILOG_TIME}
_SPECIAL_NAMES = frozenset((*NAMES_TO_COMPLETE, *HOISTED_NAMES))


def simple_members(line: str) -> tuple[Members, Any] | None:
    """Parse a line that is not JSON, and return (its fields, its unconverted timestamp or None).

    Return None instead if the line is not *simple*, which means that it needs a special case of the general parser: for
    example, it has colour codes, a syslog prefix, or a field with a special meaning.
    """
    if ESCAPE in line:
        return None

    is_one_line = "\n" not in line
    if is_one_line and logfmt.MARKER in line and (pairs := logfmt.logfmt_line(line)):
        message = pop_logfmt_text(pairs)
        time_name = next(filter(pairs.get, LOGFMT_TIME_NAMES), "")
        time = pairs.pop(time_name, None)
        if time_name in SPECIAL_TIME_NAMES:
            return None
        has_inner_pairs = "=" in message and pairs_in(message)
        if has_inner_pairs or crash_reports.has_marker(message) or not are_simple(pairs):
            return None
        return pairs, time

    # An access log line is simple if it has no prefix, and its time is already a number.
    if is_one_line and access.MARKER in line and (request := access.access_line(line)):
        fields, time = request
        has_prefix = split_prefix(line)[0] is not line
        return request if type(time) is int and not has_prefix and are_simple(fields) else None

    # Anything else is simple only as plain text, which has neither fields nor a time.
    return None if may_have_layers(line) or _holds_fields(line) else ({}, None)


@lru_cache(maxsize=512)  # programs repeat their texts
def is_simple_text(text: str) -> bool:
    """True if the text inside a JSON line is stored as it is, and gives no fields."""
    return bool(text) and not (text[-1].isspace() or may_be_layered(text) or _holds_fields(text))


def are_simple(fields: Mapping[str, Any]) -> bool:
    """True if no field has a special meaning. That depends only on the names, and on the value of `status`."""
    if not _SPECIAL_NAMES.isdisjoint(fields) or (type(fields.get("status")) is str and may_have_level(fields)):
        return False
    return not has_member_marker(fields.keys())


def _holds_fields(text: str) -> bool:
    """Check whether a plain text ends with pairs, or has the marker of a line format or of a crash report."""
    return bool(("=" in text and pairs_in(text)) or formats_with_marker(text))
