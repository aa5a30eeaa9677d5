"""Raises the level of a record to `error`, for crashes that were logged at a lower level.

The sender's own level field is kept. So the new level goes into another field, whose name takes precedence over it.
"""

from collections.abc import Mapping
from typing import Any

from common.formats import crash_reports, sidekiq_failures
from common.formats.ansi_colours import without_colours
from common.formats.unwrap_inner_message import unwrapped
from common.query.levels import log_levels
from common.query.levels.log_level_from_fields import stated_by

LEVEL_NAMES = ("level", "levelname", "level.name")  # Each outranks those before it; see `level_fields`.
_SEVERE = (log_levels.ERROR, log_levels.FATAL)


def is_error(fields: Mapping[str, Any]) -> bool:
    """True if the fields state the level `error` or `fatal`."""
    return stated_by(fields).level in _SEVERE


def error_level_field(record_fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the field that would make a record with these fields an error, such as {"level": "error"}.

    Return {} if the record already is an error, or if no unused field name would take precedence.
    """
    if is_error(record_fields):
        return {}
    # Existing fields are never overwritten, so find an unused name for the level that outranks them.
    for name in LEVEL_NAMES:
        if name not in record_fields and is_error({**record_fields, name: log_levels.ERROR}):
            return {name: log_levels.ERROR}
    return {}


def crash_level_field(stored_text: str, logged_text: str, record_fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the field that makes a runtime's crash report an error, such as {"level": "error"}.

    `logged_text` is what the program has printed, and `stored_text` is the record's text. Return {} if that is not a
    crash report, or if the record already is an error. A failed job of Sidekiq also gets its exception's fields.
    """
    if sidekiq_failures.MARKER in stored_text:
        exception = sidekiq_failures.exception_fields(stored_text)
        if exception is None:  # It may be inside the JSON of a container runtime or a shipper.
            exception = sidekiq_failures.exception_fields(unwrapped(stored_text)[0])
        if exception is not None:
            return _as_error(exception, record_fields)
    if not crash_reports.is_report(without_colours(logged_text)):
        return {}
    if log_levels.level_of(stored_text, record_fields) in _SEVERE:
        return {}
    return error_level_field(record_fields)


def failed_job_fields(message: str, record_fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the level and the exception for a JSON record of Sidekiq 8 that reports a failed job, or else {}."""
    if record_fields.get("ctx.context") != sidekiq_failures.MARKER:
        return {}
    return _as_error(sidekiq_failures.printed_exception_fields(message), record_fields)


def _as_error(exception: Mapping[str, str], record_fields: Mapping[str, Any]) -> dict[str, Any]:
    new_fields = {name: value for name, value in exception.items() if name not in record_fields}
    return error_level_field(record_fields) | new_fields
