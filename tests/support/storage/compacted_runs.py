"""Compacts records into segments with several runs, and checks that they are whole."""

from common.protocol.log_message import canonical
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import check_journal
from tests.support.nodes.runs import with_wrong_sums
from tests.support.storage.jobs import seal_each
from tests.unit.nodes.storage.segments.journals import everything, messages

SIZES = SegmentLimits(segment_rows=64, large_parts=2, indexed_rows=0)  # a source needs 4 messages for its own run
SERVICES = ["proxy"] * 27 + ["checkout"] * 3 + ["mail", "small"]


def with_fields(count, fields_of):
    """Messages whose fields are a function of their numbers."""
    return [message._replace(fields=canonical(fields_of(n))) for n, message in enumerate(messages(count))]


def uneven(number):
    service = SERVICES[number % len(SERVICES)]
    service = f"job-{number}" if service == "small" else service
    return {"service": service, "pod": f"{service}-7f9c", "order": f"<{number}>"}


UNEVEN = with_fields(128, uneven)


async def compacted(journal, entries):
    await seal_each(journal, [entries])
    await journal.engine.compactor.compact()


async def assert_whole(journal, entries):
    assert entries == await everything(journal)
    assert [] == await journal.engine.in_background(with_wrong_sums)
    await check_journal(journal)
