"""A rule with `absent` watches the check-ins of a cron job, with the query that the manual gives."""

from asyncio import sleep

import pytest

from common.alerts.notifications import Occasion
from tests.support import sentry
from tests.support.alert_world import AlertWorld
from tests.support.dsn import add_dsn
from tests.support.facade import MemorySystem
from tests.support.ingest import stored
from tests.support.virtual_time import in_virtual_time


@pytest.fixture
def records():
    """The text and the fields that a facade stores for a check-in of each status."""
    system = MemorySystem()
    try:
        http = system.http()
        dsn = add_dsn(http)
        for status in ("in_progress", "ok", "error"):
            sentry.send(http, dsn, sentry.check_in(status, monitor_slug="nightly"))
        return {fields["sentry.check_in.status"]: (text, fields) for text, _, fields in stored(http)}
    finally:
        system.scheduler.close()


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_it_fires_while_the_job_does_not_succeed(records):
    async with AlertWorld() as world:

        async def occasions_after_runs(*statuses):
            for status in statuses:
                for text, fields in (records["in_progress"], records[status]):
                    world.post(text, **fields)
                await sleep(6)
            return [content.notification.occasion for content in world.receivers.received["ops"]]

        world.define("nightly", "sentry.monitor=nightly sentry.check_in.status=ok", absent="10s")
        await sleep(2)

        assert [] == await occasions_after_runs("ok", "ok", "ok")
        assert [Occasion.FIRING] == await occasions_after_runs("error", "error")
        assert [Occasion.FIRING, Occasion.RESOLVED] == await occasions_after_runs("ok")
