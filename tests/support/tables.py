"""Tables of what a request stores, or why it is refused.

    test_a_line_of_json_gives_its_text = table({
        "its other members are fields": (upload('{"msg":"a","n":1}'), Stored("a", ARRIVAL, {"n": 1})),
        "only the texts matter here": (upload("a", "b"), "a", "b", Answer(stored=2)),
        "too old": (upload("2001-01-01T00:00:00Z a").under(retention_days=1), Refused(400, "retention")),
    })

A row is a request from `tests.support.bodies`, and then *all* the records that it stores, in the order of the body.
A record is a `Stored`, or only its text. The status must be a success, unless an `Answer` or `Refused` says otherwise.
A name may also have a list of rows.

The node behind a table has no journal, so a test of a search or of a repeated key needs the fixture `http`.
"""

import json
from functools import partial
from typing import Any, NamedTuple
from unittest.mock import ANY

import pytest

from common import ids
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import check_fields
from common.protocol.requests_and_replies import Appended
from common.query.levels.log_levels import level_of
from common.query.values.text_normalisation import NOTES
from tests.support.facade import MemorySystem
from tests.support.ingest import http_with
from tests.support.memory_node import MemoryNode

ARRIVAL = "the time of arrival"
ID_TIME = 18  # so many characters of an id are its time


def table(rows):
    """A test with one case for each row."""
    cases = {}
    for name, value in rows.items():
        assert value, name
        cases |= {f"{name} {n}": row for n, row in enumerate(value, 1)} if type(value) is list else {name: value}

    @pytest.mark.parametrize("name", cases)
    def test(log, name):
        log.check(*cases[name])

    return test


class Stored(NamedTuple):
    """A record as a search returns it. In a row, the attributes that are left out may have any value."""

    text: Any = ANY
    time: Any = ANY
    fields: Any = ANY
    level: Any = ANY
    shown: Any = ANY  # the innermost text, if the stored one is wrapped
    raw: Any = ANY  # the fields as the JSON that nodes get, with our hidden notes
    key: Any = ANY


class Having:
    """Equals a text with all these parts, or fields with all these items. An item that is None must be missing."""

    def __init__(self, *parts, **items):
        self.parts = parts
        self.items = items

    __hash__ = None

    def __eq__(self, actual):
        return all(part in actual for part in self.parts) and self.items == {n: actual.get(n) for n in self.items}

    def __repr__(self):
        return f"Having({self.parts}, {self.items})"


class Answer:
    """The response has this status, this part of a text, and these members. A member that is None must be missing."""

    def __init__(self, status=200, says="", **members):
        self.status = status
        self.says = says
        self.members = members

    def check(self, outcome):
        response = outcome.response
        assert self.status == response.status_code, response.content[:500]
        assert self.says.encode() in response.content, response.content[:500]
        assert self.members == {name: response.json.get(name) for name in self.members}, response.content[:500]


class Refused(Answer):
    """An answer that is an error."""


class Hidden:
    """A text is neither in the response, nor in anything that the nodes get."""

    def __init__(self, secret):
        self.secret = secret

    def check(self, outcome):
        assert self.secret not in repr(outcome.messages), outcome.messages
        assert self.secret.encode() not in outcome.response.content


class DistinctKeys:
    """No two records have the same key, so none would be taken for a repeat of another."""

    def check(self, outcome):
        assert len(outcome.records) == len({record.key for record in outcome.records}), outcome.records


class Outcome(NamedTuple):
    """The response to a request, the records that it has added, and the messages that the nodes have got."""

    response: Any
    records: list
    messages: list

    @property
    def texts(self):
        return [record.text for record in self.records]


class ListingNode(MemoryNode):
    """Lists the messages that it accepts. A journal and a search would cost more than the ingestion of most rows."""

    def __init__(self, address, tables, accepted):
        super().__init__(address, tables)
        self._accepted = accepted

    async def append(self, request):
        messages = request.messages
        has_keys = any(message.key for message in messages)
        for message in messages:
            if message.fields:
                check_fields(message.fields)
            self._accepted.append(message)
        return Appended(node=self.address, stored_as=tuple(message.id for message in messages) if has_keys else ())


class SharedLog:
    """A system that many rows use in turn. Its nodes remember nothing, not even keys, so no row depends on another."""

    def __init__(self):
        self._accepted = []
        self._facades = {}  # by their settings
        self.system = MemorySystem(partial(ListingNode, accepted=self._accepted))

    def send(self, request):
        """The outcome of a request."""
        name = repr(request.settings)
        if name not in self._facades:
            self._facades[name] = http_with(self.system, **request.settings)

        self._accepted.clear()
        start_ms = ids.now_ms()
        response = self._facades[name].simulate_post(request.path, body=request.body, headers=request.headers)
        arrival_ms = range(start_ms, ids.time_ms(ids.new_id()) + 1)

        # The later parts of a long record are sent last, with keys that begin with the id of the first part.
        places = {message.id: place for place, message in enumerate(self._accepted)}
        messages = sorted(self._accepted, key=lambda part: places.get(part.key.partition(".")[0], places[part.id]))
        by_time = sorted((message.id for message in messages), key=lambda message_id: message_id[:ID_TIME])
        assert sorted(set(by_time)) == by_time, "records of one time must have different ids, in the order of the body"
        return Outcome(response, [record_of(message, arrival_ms) for message in messages], messages)

    def check(self, request, *expected):
        """Check one row."""
        outcome = self.send(request)
        records = []
        for item in expected:
            if isinstance(item, Answer | Hidden | DistinctKeys):
                item.check(outcome)
            else:
                records.append(item if isinstance(item, Stored) else Stored(item))
        if not any(isinstance(item, Answer) for item in expected):
            assert outcome.response.status_code < 300, outcome.response.content[:500]

        assert len(records) == len(outcome.records), [record.text[:80] for record in outcome.records]
        for number, (record, actual) in enumerate(zip(records, outcome.records, strict=True), 1):
            for name, wanted, value in zip(Stored._fields, record, actual, strict=True):
                assert wanted == value, f"{name} of record {number}: {json.dumps(value):.500}, not {wanted!r:.500}"


def record_of(message, arrival_ms=()):
    """What a search would show of a message."""
    fields = json.loads(message.fields or "{}")
    return Stored(
        message.msg,
        ARRIVAL if ids.time_ms(message.id) in arrival_ms else ids.time_text(message.id),
        {name: value for name, value in fields.items() if name not in NOTES},
        level_of(message.msg, fields) or None,
        unwrapped(message.msg)[0],
        message.fields,
        message.key,
    )
