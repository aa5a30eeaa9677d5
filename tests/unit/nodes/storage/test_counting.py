"""Tests of nodes.storage.counting: counts of an SQLite journal."""

import itertools
import json
import random
import sqlite3
from collections import Counter
from contextlib import closing

import pytest

from common import ids
from common.protocol.content import Message
from common.protocol.messages import COUNTED_VALUES, PAGE_MESSAGES, Count
from common.protocol.search import Search, matcher
from nodes.storage import counting, ranges, tables
from nodes.storage.contents import contents
from nodes.storage.log import Log
from nodes.storage.segments.store import Segments
from nodes.storage.values import HOUR_MS
from tests.support.nodes.journals import range_of
from tests.support.nodes.memory import MemoryFolder

BEGIN_MS = 497_000 * HOUR_MS
LEVELS = ("error", "info", True, 5, None)


@pytest.fixture
def connection(tmp_path):
    """A connection to an empty journal."""
    with closing(sqlite3.connect(tmp_path / "x.sqlite")) as opened:
        for statement in tables.SCHEMA:
            opened.execute(statement)
        yield opened


def stored(connection, messages, every_ms):
    """Store messages, one each `every_ms`, with a level or a severity."""
    rng, entries = random.Random(7), []
    for number in range(messages):
        level = rng.choice(LEVELS)
        fields = {} if level is None else {rng.choice(("level", "severity")): level}
        entry_id = ids.id_at((BEGIN_MS + number * every_ms) * 1_000_000, rng.getrandbits(50))
        entries.append(Message(entry_id, f"Text {number % 7}", json.dumps(fields) if fields else ""))
    ranges.store(Log(connection, Segments(MemoryFolder(None))), contents(connection), [range_of(entries)], None, 0.0)
    return entries


def counted(connection, ends_s=float("inf"), **wanted):
    """All steps by their begin, over as many answers as it takes."""
    messages, values, cursor = Counter(), Counter(), wanted.pop("after", "")
    while cursor is not None:
        clock = itertools.count(1.0).__next__
        steps, cursor = counting.count(connection, Count(after=cursor, **wanted), ends_s=ends_s, clock=clock)
        assert len(steps) <= PAGE_MESSAGES
        for step in steps:
            messages[step.begin_ms] += step.messages
            values.update({(step.begin_ms, value): number for value, number in step.values})
    return messages, values


@pytest.mark.parametrize("step_ms", [1_000, 60_000, HOUR_MS, 24 * HOUR_MS, 10**5 * HOUR_MS])
@pytest.mark.parametrize("bounds", [(0, None), (17, 400), (17, 18), (5, 5)])
@pytest.mark.parametrize("search", [Search(), Search("TEXT 3")])
@pytest.mark.parametrize("ends_s", [float("inf"), 0.0])
def test_each_message_is_counted_once_in_its_step(connection, step_ms, bounds, search, ends_s):
    """Whether it comes from a scan or from the table of hours, in one answer or in many."""
    entries = stored(connection, 500, 1_234_567)
    first, last = bounds
    wanted = entries[first + 1 : last]
    found, values = counted(
        connection,
        ends_s,
        step_ms=step_ms,
        after=entries[first].id,
        before=entries[last].id if last else "",
        search=search,
    )

    matching = [entry for entry in wanted if matcher(search).matches(entry)]
    assert Counter(ids.time_ms(entry.id) // step_ms * step_ms for entry in matching) == found
    assert not values


def test_values_of_the_first_field_that_a_message_has_are_counted(connection):
    """Booleans and numbers have the form of JSON."""
    entries = stored(connection, 400, 10)
    _, values = counted(connection, step_ms=HOUR_MS, by=("level", "severity"))
    expected = Counter(str(next(iter(json.loads(entry.fields).values()))).lower() for entry in entries if entry.fields)

    assert expected == Counter({value: number for (_, value), number in values.items()})


def test_only_the_most_frequent_values_are_listed(connection):
    """A field may have another value in each message."""
    entries = [Message(ids.new_id(), "x", json.dumps({"user": min(number, 30)})) for number in range(60)]
    ranges.store(connection, tables.contents(connection), [range_of(entries)], None, 0.0)
    ((step,), _) = counting.count(connection, Count(step_ms=10**5 * HOUR_MS, by=("user",)), ends_s=float("inf"))

    assert 60 == step.messages
    assert COUNTED_VALUES == len(step.values)
    assert ("30", 30) == step.values[0]
