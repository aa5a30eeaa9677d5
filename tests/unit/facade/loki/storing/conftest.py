"""These tests use the fixtures of ingestion."""

from tests.unit.facade.ingest.conftest import log  # noqa: F401
from tests.unit.facade.ingest.mechanisms.conftest import endless_turns  # noqa: F401
