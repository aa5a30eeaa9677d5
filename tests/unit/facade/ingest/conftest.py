"""Fixtures of the tests of ingestion."""

import pytest

from tests.support.tables import SharedLog


@pytest.fixture(scope="module")
def log():
    """The log that the tests of one file send their requests to."""
    log = SharedLog()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("facade.greenlet_scheduler.IDLE_GREENLETS", 0)  # All greenlets are ended after each test.
        yield log
    log.system.scheduler.close()
