"""Chooses a field name for a parsed value when the record may already have a field of that name."""

from collections.abc import Mapping
from typing import Any

from common.formats.lossless_values import Leaf, leaves_of
from common.query.records.line_format_to_record import free_name
from facade.ingest.record_types import line_of

__all__ = ["Leaf", "leaves_of", "name_beside"]


def name_beside(known: Mapping[str, Any], name: str, value: object) -> str:
    """The first of NAME, NAME_extracted and so on that is free, or that has this value already."""
    return free_name(known, name, value, line_of)
