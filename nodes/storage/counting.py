"""Counts the messages of an SQLite journal in steps of time.

Whole hours without a condition come from the table `hours`. All else is a scan in windows, with a deadline, as a search
is.
"""

import json
import re
import sqlite3
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence

from common import ids
from common.protocol.content import Message, canonical
from common.protocol.messages import COUNTED_VALUES, PAGE_MESSAGES, Count, StepCount
from common.protocol.search import Search, as_text, matcher
from nodes.storage import reads
from nodes.storage.log import Log
from nodes.storage.values import ABOVE_ALL, HOUR_MS, Matches

VALUE_CHARACTERS = 100  # of a value that is counted
KNOWN_VALUES = 1_000  # of one step; others count only in the total, so that a field with a value of its own is no load

FIRST_WINDOW, LARGEST_WINDOW, WINDOW_S = 64, 8_192, 0.02
END_OF_WINDOW = "SELECT id FROM messages WHERE id > ? AND id < ? ORDER BY id {} LIMIT 1 OFFSET ?"
_NO_TEXT = re.compile(r"true|false|-?[0-9.e+-]+")
_FIRST = "SELECT min(id) FROM messages WHERE id > ? AND id < ?"
_LAST = "SELECT max(id) FROM messages WHERE id > ? AND id < ?"
_HOUR = "SELECT messages FROM hours WHERE hour = ?"
_ALL = "SELECT count(*) FROM messages WHERE id > ? AND id < ?"
_HOURS = """SELECT hour * :hour_ms / :step_ms * :step_ms, sum(messages) FROM hours
    WHERE hour > :first AND hour < :last AND messages > 0 GROUP BY 1"""
# Groups by the JSON list of the values of some fields: SQLite reads the fields of each message only once.
_SCAN = """SELECT {}, count(*) FROM messages WHERE id > ? AND id < ? AND {}
    GROUP BY 1 ORDER BY 2 DESC"""

Steps = dict[int, Counter[str]]  # the number of messages by value, by the begin of the step


def count(
    connection: sqlite3.Connection, wanted: Count, *, ends_s: float, clock: Callable[[], float] = time.monotonic
) -> tuple[list[StepCount], str | None]:
    """The steps that have messages, in the order of time, and the cursor to go on from; None if all were counted.

    Args:
        connection: to the journal.
        wanted: what to count.
        ends_s: when to end, in the time of `clock`; the first window is always read.
        clock: seconds from any start.
    """
    if wanted.by or wanted.search or wanted.step_ms % HOUR_MS:
        steps, following = _scan(connection, wanted, ends_s, clock)
    else:
        steps, following = _hours(connection, wanted), None
        if len(steps) > PAGE_MESSAGES:
            steps = {begin_ms: steps[begin_ms] for begin_ms in sorted(steps)[:PAGE_MESSAGES]}
            following = ids.previous(ids.first_id(max(steps) + wanted.step_ms))
    return [
        StepCount(begin_ms, found.total(), tuple(one for one in found.most_common() if one[0])[:COUNTED_VALUES])
        for begin_ms, found in sorted(steps.items())
        if found.total()
    ], following


def _hours(connection: sqlite3.Connection, wanted: Count) -> Steps:
    """The steps by the table `hours`; the first and the last hour are counted if a bound is in their middle."""
    after, before = wanted.after, wanted.before or ABOVE_ALL
    first, last = (connection.execute(query, (after, before)).fetchone()[0] for query in (_FIRST, _LAST))
    if first is None:
        return {}
    steps: Steps = defaultdict(Counter)
    first_hour, last_hour = (ids.time_ms(one) // HOUR_MS for one in (first, last))
    for hour in {first_hour, last_hour}:
        begin, end = ids.previous(ids.first_id(hour * HOUR_MS)), ids.first_id((hour + 1) * HOUR_MS)
        query, bounds = (
            (_HOUR, (hour,)) if after <= begin and end <= before else (_ALL, (max(after, begin), min(before, end)))
        )
        steps[hour * HOUR_MS // wanted.step_ms * wanted.step_ms][""] += connection.execute(query, bounds).fetchone()[0]
    between = {"hour_ms": HOUR_MS, "step_ms": wanted.step_ms, "first": first_hour, "last": last_hour}
    for begin_ms, messages in connection.execute(_HOURS, between):
        steps[begin_ms][""] += messages
    return steps


def _scan(
    connection: sqlite3.Connection, wanted: Count, ends_s: float, clock: Callable[[], float]
) -> tuple[Steps, str | None]:
    """Count one window of messages after the other, until all are read, or until the time or the page is over."""
    condition, parameters = condition_of(wanted.search)
    if wanted.search:
        is_found = matcher(wanted.search).matches
        connection.create_function("is_found", 2, lambda msg, fields: is_found(Message("", msg, fields)))
        condition += " AND is_found(msg, fields)"
    paths = [f'$."{name}"' for name in wanted.by]
    paths += paths[:1]  # for one path alone there would be no list
    values = f"CASE fields WHEN '' THEN NULL ELSE json_extract(fields{', ?' * len(paths)}) END" if paths else "NULL"
    query = _SCAN.format(values, condition)
    steps: Steps = defaultdict(Counter)
    after, before, size, now_s = wanted.after, wanted.before or ABOVE_ALL, FIRST_WINDOW, clock()
    while row := connection.execute(END_OF_WINDOW.format("ASC"), (after, before, 0)).fetchone():
        begin_ms = ids.time_ms(row[0]) // wanted.step_ms * wanted.step_ms
        if (begin_ms not in steps and len(steps) == PAGE_MESSAGES) or (steps and now_s > ends_s):
            return steps, after
        end_of_step = ids.first_id(begin_ms + wanted.step_ms)
        row = connection.execute(END_OF_WINDOW.format("ASC"), (after, min(end_of_step, before), size - 1)).fetchone()
        end = f"{row[0]}~" if row else min(end_of_step, before)  # ~ is above all of an id
        found = steps[begin_ms]
        for listed, messages in connection.execute(query, (*paths, after, end, *parameters)):
            value = next((one for one in json.loads(listed or "[]") if one is not None), "")
            text = as_text(value)[:VALUE_CHARACTERS]
            found[text if text in found or len(found) <= KNOWN_VALUES else ""] += messages
        after = row[0] if row else ids.previous(end_of_step)
        began_s, now_s = now_s, clock()
        if row:
            size = next_size(size, now_s - began_s)
    return steps, None


def next_size(size: int, took_s: float) -> int:
    """The size of the next window, so that it takes about WINDOW_S: long texts and other alphabets take longer."""
    likely = int(size * WINDOW_S / max(took_s, 1e-6))
    return min(max(min(likely, 4 * size), 1), LARGEST_WINDOW)


def _bounds(after: str, before: str, end: str | None, order: str) -> tuple[str, str]:
    """The exclusive bounds of a window up to the id `end`, or of the last one."""
    if end is None:
        return after, before
    return (ids.previous(end), before) if order == "DESC" else (after, f"{end}~")  # ~ is above all of an id


def condition_of(wanted: Search) -> tuple[str, list[str]]:
    """An SQL condition that holds for every message that can match, and its parameters."""
    folded = matcher(wanted)
    parts, values = ["1"], list[str]()
    if folded.contains:
        parts.append(_may_have("msg", [folded.contains], values))
    for name, value in folded.fields:
        start = f"{canonical(name)}:".lower()  # the whole column is compared in lower case, and names exactly below
        forms = [start + canonical(value)]
        if _NO_TEXT.fullmatch(value):  # so JSON may also have it without quotes
            forms.append(start + value)
        parts.append(_may_have("fields", forms, values))
    return " AND ".join(parts), values


def _may_have(column: str, parts: Sequence[str], values: list[str]) -> str:
    """A condition that holds if a column can contain one of some folded texts; adds its parameters to `values`.

    Case folding equals `lower` for ASCII text only, so any other column may match. SQLite counts characters up to the
    first NUL, so a column is ASCII text without NUL if it has as many characters as bytes.
    """
    conditions = [f"length({column}) <> length(CAST({column} AS BLOB))"]
    for part in parts:
        if part.isascii():
            conditions.append(f"instr(lower({column}), ?)")  # LIKE takes a thousand times longer for a repetitive text
            values.append(part)
    return f"({' OR '.join(conditions)})"


def search(
    log: Log, wanted: Search, after: str, before: str, limit: int, *, ends_s: float, newest_first: bool
) -> Matches:
    """The matches among the next messages."""
    while True:
        messages, cursor = reads.page(log, after, before, PAGE_MESSAGES, newest_first=newest_first)
        found = list(filter(matcher(wanted).matches, messages))[:limit]
        if found or not cursor or time.monotonic() > ends_s:
            return Matches(found, found[-1].id if len(found) == limit else cursor)
        after, before = (after, cursor) if newest_first else (cursor, before)
