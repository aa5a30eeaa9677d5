"""Runs steps of ingestion in a command's own process. The command line imports only this module of `facade.ingest`."""

from facade.ingest.encoding.fields import json_of
from facade.ingest.local.file_parser import FileParser, ParsedRecord
from facade.ingest.local.format_report import FormatReport
from facade.ingest.local.imported_messages import ImportMasker, fields_to_store
from facade.ingest.local.record_preview import RecordPreview
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.record_types import MemberNames

__all__ = [
    "AUTOMATIC",
    "FileParser",
    "FormatChoice",
    "FormatReport",
    "ImportMasker",
    "MemberNames",
    "ParsedRecord",
    "RecordPreview",
    "fields_to_store",
    "json_of",
]
