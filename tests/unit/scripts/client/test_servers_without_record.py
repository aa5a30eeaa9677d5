"""A server up to 0.9.0 refuses `with=record`, so the client asks it again without that."""

import io
import json
from types import SimpleNamespace
from urllib.parse import parse_qs, urlsplit

import pytest
import urllib3

from scripts.client import Client, RefusedError
from tests.unit.scripts.fakes import message_of, page_of

REFUSAL = {"type": "about:blank", "title": "Bad Request", "status": 400, "message": "refused"}


def client_of_earlier_server(asked):
    def request(_method, url, **_options):
        asked.append(parse_qs(urlsplit(url).query))
        status, document = (400, REFUSAL) if "record" in url else (200, page_of(1))
        return urllib3.HTTPResponse(io.BytesIO(json.dumps(document).encode()), status=status)

    client = Client("http://127.0.0.1:1")
    client._connection._pool = lambda _proxy: SimpleNamespace(request=request)
    return client


@pytest.mark.parametrize(("extras", "remaining"), [("record", None), ("level,record,text", ["level,text"])])
def test_the_messages_come_with_the_other_extras(extras, remaining):
    asked = []
    messages = client_of_earlier_server(asked).find({"q": ["a&b", "é"], "with": extras})

    assert [message_of(1)] == list(messages)
    assert remaining == asked[1].get("with")
    assert ["a&b", "é"] == asked[1]["q"]


def test_another_refusal_is_not_repeated():
    asked = []
    with pytest.raises(RefusedError):
        list(client_of_earlier_server(asked).find({"q": "record", "with": "level"}))

    assert 1 == len(asked)
