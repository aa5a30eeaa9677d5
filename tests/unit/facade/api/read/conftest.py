"""Fixtures of the tests of reads."""

import itertools
import math

import pytest

from common import ids
from common.protocol.content import Message, canonical

BEGIN_MS = 1_767_225_600_000  # 2026-01-01T00:00:00Z


@pytest.fixture
def store(system):
    """Stores a message for each dict of fields; `_msg` is its text."""
    numbers = itertools.count()

    def store_records(records, *, every_ms=1, begin_ms=BEGIN_MS):
        messages = []
        for index, fields in enumerate(map(dict, records)):
            message_id = ids.id_at((begin_ms + index * every_ms) * 1_000_000, next(numbers))
            messages.append(Message(message_id, fields.pop("_msg", "text"), canonical(fields) if fields else ""))
        system.store(messages)

    return store_records


@pytest.fixture
def get(http):
    """The JSON of the response to a GET below /v1/."""
    return lambda path, **params: http.simulate_get(f"/v1/{path}", params=params).json


@pytest.fixture(autouse=True)
def _whole_scans(system):
    """Results do not depend on the speed of the machine."""
    for node in system.nodes.values():
        node.journal.scan_s = math.inf


@pytest.fixture
def short_scans(system):
    """Nodes end each scan as early as they can, as they do under load."""
    for node in system.nodes.values():
        node.journal.scan_s = 0.0
