"""These tests read a log in memory over HTTP, as those of facade.query do."""

from tests.unit.facade.query.conftest import _whole_scans, get, shared_get, short_scans, store  # noqa: F401
