"""These tests use the fixtures of ingestion."""

from tests.unit.facade.ingest.conftest import log  # noqa: F401
