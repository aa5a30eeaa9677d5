"""Tests of nodes.storage.tables beyond the contract of a journal in test_contract.py."""

import itertools
import json
import sqlite3
import unicodedata
from contextlib import closing
from functools import partial

import pytest

from common.protocol.content import Message
from common.protocol.messages import PAGE_BYTES
from common.protocol.search import Search, as_text, fields_of
from nodes.storage import ranges, tables
from nodes.storage.database import UnusableError
from nodes.storage.tables import FIRST_WINDOW, WINDOW_S
from nodes.storage.values import ABOVE_ALL, checksum
from tests.support.nodes.journals import numbered_entries, range_of

NOW_S = 0.0


@pytest.fixture
def connection():
    """A connection to empty tables in memory."""
    with closing(sqlite3.connect(":memory:")) as opened:
        for statement in tables.SCHEMA:
            opened.execute(statement)
        yield opened


def store(connection, entries):
    """Store messages as the first records of ORIGIN."""
    return ranges.store(connection, tables.contents(connection), [range_of(entries)], None, NOW_S)


def test_a_page_ends_with_the_text_that_reaches_its_limit(connection):
    """Pages in the order of ids and of arrival are limited in bytes, so that they fit into a frame."""
    entries = numbered_entries(6, "x" * (PAGE_BYTES // 4))
    store(connection, entries)

    assert entries[:4] == tables.read(connection, "", ABOVE_ALL, 6, newest_first=False).entries
    assert entries[:4] == tables.arrivals(connection, 0, 6)[0]


def test_a_row_with_a_wrong_checksum_is_not_returned():
    """The disk has damaged it; the error names the message."""
    (entry,) = numbered_entries(1)
    assert entry == tables.checked(entry, checksum(entry))
    for damaged in (entry._replace(msg="another text"), entry._replace(fields='{"a":1}')):
        with pytest.raises(UnusableError, match=f"the message {entry.id} is damaged"):
            tables.checked(damaged, checksum(entry))


# Searches


def scan(
    connection,
    wanted,
    after="",
    before=ABOVE_ALL,
    *,
    limit=1_000,
    newest_first=False,
    ends_s=float("inf"),
    clock=None,
):
    """A search; by default without an end."""
    return tables.search(
        connection,
        wanted,
        after,
        before,
        limit,
        ends_s=ends_s,
        newest_first=newest_first,
        clock=clock or itertools.count(1.0).__next__,
    )


def test_a_scan_ends_at_its_deadline_and_goes_on_from_its_cursor(connection):
    """Each scan looks at the clock after a window; together they find everything once, in either order."""
    entries = numbered_entries(3 * FIRST_WINDOW + 1)
    store(connection, entries)
    for newest_first in (False, True):
        found, after, before, scans = list[str](), "", ABOVE_ALL, 0
        cursor = ""
        while cursor is not None:
            page = scan(connection, Search("1 TEXT"), after, before, newest_first=newest_first, ends_s=0.0)
            found += [entry.msg for entry in page.entries]
            cursor, scans = page.next, scans + 1
            after, before = (after, cursor or "") if newest_first else (cursor or "", before)
        expected = [entry.msg for entry in entries if "1 text" in entry.msg]
        assert (expected[::-1] if newest_first else expected) == found
        assert 4 == scans


def test_windows_grow_while_they_are_fast_and_shrink_when_they_are_slow(connection):
    """So that short lines are scanned fast, and long ones do not exceed the deadline."""
    entries = numbered_entries(4_000)
    store(connection, entries)
    for took_s, scanned in ((0.0, 21 * FIRST_WINDOW), (WINDOW_S * FIRST_WINDOW, FIRST_WINDOW + 2)):
        times = itertools.count(0.0, took_s)
        clock = partial(next, times) if took_s else iter([0.0, 0.0, 0.0, 1.0]).__next__
        page = scan(connection, Search("nothing"), ends_s=2.5 * took_s or 0.5, clock=clock)
        assert entries[scanned - 1].id == page.next


@pytest.mark.parametrize(
    "text", ["100%", "a_b", "back\\slash", "ΣΊΣΥΦΟΣ", "nul\x00after", "STRASSE", "straße", "K", "Re\u0301sume\u0301"]
)
def test_every_text_is_found_by_its_parts(connection, text):
    """Characters with a meaning for SQLite are plain, and what it cannot compare is compared by Python."""
    (entry,) = numbered_entries(1, text)
    store(connection, [entry])
    for wanted in (text, text.swapcase(), text[1:], text.casefold(), unicodedata.normalize("NFC", text)):
        page = scan(connection, Search(wanted))
        assert [entry.msg] == [one.msg for one in page.entries]
    assert [] == scan(connection, Search(f"{text}x")).entries


@pytest.mark.parametrize("value", ["error", "ERROR", "é", "É", '"', "%", "5", "-0.5", "1e+30", "true", "tab\t"])
def test_every_value_of_a_field_is_found(connection, value):
    """Text, numbers and booleans, however JSON writes them; other values and other names are not."""
    values = ["Error", "É", '"', "%", 5, -0.5, 1e30, True, "tab\t"]
    texts = [json.dumps({"x": one, "logLevel": one}, ensure_ascii=False, separators=(",", ":")) for one in values]
    entries = [Message(entry.id, "a", text) for entry, text in zip(numbered_entries(len(texts)), texts, strict=True)]
    store(connection, entries)
    wanted = Search(fields=(("logLevel", value), ("x", value)))
    page = scan(connection, wanted)

    assert [value.casefold()] == [as_text(fields_of(one.fields)["logLevel"]).casefold() for one in page.entries]
    for other in (Search(fields=(("loglevel", value),)), Search(fields=(("logLevel", f"{value}x"),))):
        assert [] == scan(connection, other).entries


def test_a_page_of_matches_is_limited(connection):
    """It ends after the limit, or after about a mebibyte; the cursor is the last message."""
    entries = numbered_entries(40, "x" * 60_000)
    store(connection, entries)
    for limit, expected in ((5, 5), (1_000, 18)):
        page = scan(connection, Search("x"), limit=limit)
        assert (expected, entries[expected - 1].id) == (len(page.entries), page.next)
