"""The limits of one request, when the items of an envelope exceed them only together."""

import pytest

from tests.support.dsn import add_dsn
from tests.support.ingest import stored
from tests.support.sentry import event, logs, send


@pytest.mark.parametrize("limit", ["store_request_body.RECORDS", "cooperative_yielding.CHECKPOINTS"])
def test_logs_over_a_limit_of_the_request_do_not_cost_the_event(http, monkeypatch, limit):
    monkeypatch.setattr(f"facade.ingest.{limit}", 50)

    response = send(http, add_dsn(http), logs(*["line"] * 60), event())

    assert 200 == response.status_code
    assert "not stored" in response.json["warning"]
    assert "disk full" in [text for text, _, _ in stored(http)]
