"""Stores logs, and asks the facade what has changed in them."""

import itertools

from tests.support.changes import DAY, MINUTE, lines, moment, ndjson

BEFORE, END = -20 * MINUTE, 10 * MINUTE  # The usual range is from 0 to END.
WIKI = lines("wiki", "page served", range(BEFORE, END, 20))
NAMES = ["".join(letters) for letters in itertools.product("klm", "ou", "rstvw")]


def store(http, *groups):
    response = http.simulate_post(
        "/v1/ingest", body=ndjson(itertools.chain(*groups)), content_type="application/x-ndjson"
    )
    assert response.status_code == 200, response.text


def answer(http, since=0, until=END, **params):
    response = http.simulate_get("/v1/changes", params={"from": moment(since), "to": moment(until), **params})
    assert response.status_code == 200, response.text
    return response.json


def daily(seconds, days):
    return [second - back * DAY for back in days for second in seconds]


EVERY_DAY = [*range(1, 9), 14]
