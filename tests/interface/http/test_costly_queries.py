"""A costly query on a real host: it gets a clear answer, and other requests go on."""

import http.client
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http import HTTPStatus
from urllib.parse import urlencode

import pytest

from tests.support.costly import COSTLY_QUERY, long_text
from tests.support.http_client import client
from tests.support.waiting import eventually

COSTLY = "urn:problem-type:threefold:costly-query"
QUERY = COSTLY_QUERY.replace('"', "")  # without quotes it fits into a URL


@pytest.fixture(scope="module")
def address(module_host):
    """The facade of a cluster whose first message is long."""
    with client(module_host.settings.facade.address) as facade:
        facade.post(long_text())
        facade.post("disk full")
        return facade.address


def get(address, path, **parameters):
    """The response to a GET below /v1/. A busy machine may not give a node its second of CPU time by the deadline."""

    def final():
        with client(address) as facade:
            reply = facade.call("GET", f"/v1/{path}?{urlencode(parameters)}")
        return reply.status != HTTPStatus.SERVICE_UNAVAILABLE and reply

    return eventually(final)


def test_other_requests_go_on_while_matches_are_highlighted(address):
    """The response has the matches that were found in time, and says that they are not all."""
    with ThreadPoolExecutor(1) as threads, client(address) as facade:
        costly = threads.submit(get, address, "messages", q=f"blob OR {QUERY}", limit=1, **{"with": "matches"})
        rounds = 0
        while not costly.done():
            assert 200 == facade.call("GET", "/livez").status
            rounds += 1

    assert {"msg": [[0, 4]], "fields": {}, "incomplete": True} == costly.result().document["messages"][0]["matches"]
    assert rounds > 1


def test_a_long_message_is_highlighted_in_full_by_an_ordinary_pattern(address):
    """Also if the pattern could be slow on other texts."""
    page = get(address, "messages", q=r'msg~"^\pL+"', limit=1, **{"with": "matches"}).document
    assert {"msg": [[0, 4]], "fields": {}} == page["messages"][0]["matches"]


def test_a_costly_search_is_refused(address):
    """With status 400, so that no client repeats it. Posts and other searches are served meanwhile."""
    with ThreadPoolExecutor(1) as threads, client(address) as facade:
        costly = threads.submit(get, address, "counts", q=QUERY)
        while not costly.done():
            assert facade.post("meanwhile").status < 300
            assert 1 == len(get(address, "messages", q="disk").document["messages"])

    assert 400 == costly.result().status
    assert COSTLY == costly.result().document["type"]


def test_a_stream_says_why_it_ends_at_a_long_message(address):
    """Until then it delivers matches. A client that reconnects gets the refusal as a status."""

    def refusal():
        """On a busy machine, the stream may end at its deadline instead; see `get`."""
        with closing(http.client.HTTPConnection(address, timeout=60)) as connection, client(address) as facade:
            path = "/v1/messages?" + urlencode({"q": f"hello OR {QUERY}", "position": "now"})
            connection.request("GET", path, headers={"Accept": "text/event-stream"})
            lines = iter(connection.getresponse().readline, b"")
            facade.post("hello")
            position = next(line for line in lines if line.startswith(b"id: ")).decode()[4:].strip()
            assert "hello" == json.loads(next(line for line in lines if line.startswith(b"data: "))[6:])["msg"]
            facade.post(long_text())
            return b"event: refused\n" in lines and (position, next(lines))

    position, reason = eventually(refusal)
    assert b"too long" in reason
    assert COSTLY == get(address, "messages", q=f"hello OR {QUERY}", position=position).document["type"]
