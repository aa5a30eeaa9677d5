"""Pushes lines, and asks LogQL's questions about them."""

import asyncio
import json
from contextlib import ExitStack, contextmanager

from common.protocol.log_message import check_fields
from common.query.conditions.message_matching import DecodedMessage
from common.telemetry.metrics import Timing
from facade.ingest.encoding.message_maker import MessageMaker
from facade.loki.logql import node_access
from facade.loki.logql.metrics import evaluation
from facade.loki.logql.metrics.time_grid import Grid
from facade.loki.logql.parser import parse, parse_log
from nodes.storage.value_types import SegmentLimits
from tests.support.facade import MemorySystem
from tests.unit.facade.loki.pushing import pushed_messages

START_MS, END_MS = 1_767_225_600_000, 1_767_225_780_000
MINUTES, AT_END = Grid.covering(START_MS, END_MS, 60_000), Grid.instant(END_MS)
NS = "1763971200123000000"


def stages_of(text):
    return parse_log(f"{{}} {text}").stages


@contextmanager
def asking(messages, *, is_sealed=True):
    system = MemorySystem()
    system.store(messages)
    if is_sealed:
        journal = system.tables.journal
        journal.maintenance.sealing, journal.engine.sizes = True, SegmentLimits(indexed_rows=1)
        asyncio.run(journal.engine.sealer.seal_all())

    def ask(query, grid=AT_END, must_end=lambda: False, on_caveats=lambda _: None):
        with ExitStack() as held:
            log = node_access.LogSource(system.client, Timing(), must_end, ["app"], held)
            result = evaluation.evaluate(parse(query), grid, log)
            on_caveats(log.caveats)
            return result

    yield ask
    system.scheduler.close()


def messages_of(body, limits=None):
    return pushed_messages(body.encode(), MessageMaker(limits))


def pushed(lines, labels=None, metadata=None, limits=None):
    values = [[NS, line, metadata or {}] for line in lines]
    return messages_of(json.dumps({"streams": [{"stream": labels or {"app": "shop"}, "values": values}]}), limits)


def restored(message):
    check_fields(message.fields)
    return DecodedMessage(message.msg, message.fields, message_id=message.id).pushed
