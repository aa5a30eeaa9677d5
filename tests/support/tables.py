"""Tables of what a request stores, or why it is refused.

    test_a_line_of_json_gives_its_text = table({
        "its other members are fields": (upload('{"msg":"a","n":1}'), Stored("a", ARRIVAL, {"n": 1})),
        "only the texts matter here": (upload("a", "b"), "a", "b", Answer(stored=2)),
        "too old": (upload("2001-01-01T00:00:00Z a").under(retention_days=1), Refused(400, "retention")),
    })

A row is a request from `tests.support.bodies`, and then *all* the records that it stores, in the order of the body.
A record is a `Stored`, or only its text. The status must be a success, unless an `Answer` or `Refused` says otherwise.
A name may also have a list of rows.
"""

import json
from typing import Any, NamedTuple
from unittest.mock import ANY

import pytest

from common import ids
from common.protocol.messages import Append
from tests.support.ingest import http_with

ARRIVAL = "the time of arrival"


def table(rows, *, sampled=False):
    """A test with one case for each row. Of a costly table that is `sampled`, `make test` runs a quarter."""
    cases = {}
    for name, value in rows.items():
        assert value, name
        cases |= {f"{name} {n}": row for n, row in enumerate(value, 1)} if type(value) is list else {name: value}

    @pytest.mark.parametrize("name", cases)
    def test(log, name):
        log.check(*cases[name])

    return pytest.mark.sampled(test) if sampled else test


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


class Outcome(NamedTuple):
    """The response to a request, the records that it has added, and the messages that the nodes have got."""

    response: Any
    records: list
    messages: list


class SharedLog:
    """A log that many rows use in turn, because a new one costs more than a row. So their keys must differ."""

    def __init__(self, system):
        self._system = system
        self._facades = {}  # by their settings
        self._position = ""

    def send(self, request):
        """The outcome of a request."""
        name = repr(request.settings)
        if name not in self._facades:
            self._facades[name] = http_with(self._system, **request.settings)
        http = self._facades[name]

        calls = self._system.transport.called
        calls.clear()
        start_ms = ids.now_ms()
        response = http.simulate_post(request.path, body=request.body, headers=request.headers)
        arrival_ms = range(start_ms, ids.time_ms(ids.new_id()) + 1)
        sent = {message.id: message for _, call in calls if isinstance(call, Append) for message in call.messages}

        found = self._new_messages(http) if sent else []
        stored_ids = [message["id"] for message in found]
        assert sorted(stored_ids) == sorted(stored_ids, key=lambda id_: id_[:18]), "records of one time changed places"
        records = [
            Stored(
                message["msg"],
                ARRIVAL if ids.time_ms(message["id"]) in arrival_ms else message["time"],
                message.get("fields", {}),
                message.get("level"),
                message.get("text", message["msg"]),
                sent[message["id"]].fields,
                sent[message["id"]].key,
            )
            for message in found
        ]
        return Outcome(response, records, [*sent.values()])

    def check(self, request, *expected):
        """Check one row."""
        outcome = self.send(request)
        records = []
        for item in expected:
            if isinstance(item, Answer | Hidden):
                item.check(outcome)
            else:
                records.append(item if isinstance(item, Stored) else Stored(item))
        if not any(isinstance(item, Answer) for item in expected):
            assert outcome.response.status_code < 300, outcome.response.content[:500]

        assert len(records) == len(outcome.records), [record.text[:80] for record in outcome.records]
        for number, (record, actual) in enumerate(zip(records, outcome.records, strict=True), 1):
            for name, wanted, value in zip(Stored._fields, record, actual, strict=True):
                assert wanted == value, f"{name} of record {number}: {json.dumps(value):.500}, not {wanted!r:.500}"

    def _new_messages(self, http):
        messages = []
        while True:
            page = http.simulate_get(f"/v1/messages?with=level,text&limit=1000&position={self._position}").json
            self._position = page["next"]
            messages += page["messages"]
            if not page["more"]:
                return messages
