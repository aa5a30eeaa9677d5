"""Builds the query that selects the lines of a series, such as `@service="shop" level>=error`.

The detectors fetch example lines with it, and each row of a report of changes shows it to the user.
"""

from common.analysis.changes.time_series import LineSeries
from common.error_tracking.divided_kinds import kind_terms
from common.query.syntax.quoting import quoted

NAME_CHARACTERS = 200  # A longer service or host is selected by its beginning.


def query_of(series: LineSeries) -> str:
    """Return the query for the lines of a series: its service, and its host, kind and condition if it has them."""
    terms = ["-@service=*" if series.service is None else _equality("@service", series.service)]
    if series.host is not None:
        terms.append(_equality("@host", series.host))
    if series.key is not None:
        terms.append(kind_terms(series.key, excludes_parts=series.has_parts))
    if series.condition:
        terms.append(series.condition)
    return " ".join(terms)


def _equality(name: str, value: str) -> str:
    return f"{name}={quoted(value[:NAME_CHARACTERS])}{'*' if len(value) > NAME_CHARACTERS else ''}"
