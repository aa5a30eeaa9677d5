"""What the logging handlers of Python store."""

import logging
from urllib.parse import urlencode

import pytest

from common.formats.entry_parts import LONGEST_ENTRY_BYTES
from scripts.client.log_record_json import line_of
from tests.support.ingest import stored


def handler_form(template, *arguments, **more):
    """What Python's HTTPHandler sends."""
    record = logging.LogRecord("shop", logging.ERROR, "shop.py", 1, template, arguments, None)
    return urlencode(vars(record) | {"created": 1763971200.0} | more)


def test_only_the_http_handler_stores_by_get(http):
    """An image in another site's page stores nothing."""
    path = f"/v1/ingest?{handler_form('a')}"

    assert 403 == http.simulate_get(path, headers={"Accept-Language": "en"}).status_code
    assert 405 == http.simulate_head(path).status_code
    assert 405 == http.simulate_get("/v1/ingest?msg=a").status_code
    assert [] == stored(http)
    assert {"stored": 1} == http.simulate_get(path).json


def test_a_field_in_the_url_of_pythons_handler_is_stored_once(http):
    http.simulate_get("/v1/ingest?field.env=prod&name=app&msg=a&levelname=INFO&created=1763971200")

    assert [{"env": "prod", "name": "app", "levelname": "INFO"}] == [fields for *_, fields in stored(http)]


@pytest.mark.parametrize(("length", "cut"), [(500_000, None), (2_000_000, "msg")])
def test_a_long_record_of_the_logging_handler_is_stored_whole_or_reported(http, length, cut):
    text = "first" + "x" * length + "last"
    line = line_of(logging.makeLogRecord({}), text, {"service": "shop"})

    answer = http.simulate_post(
        "/v1/messages?msg_field=_msg&time_field=_time", body=line, content_type="application/x-ndjson"
    )

    assert [cut] == [result.get("cut") for result in answer.json["results"]]
    assert text[:LONGEST_ENTRY_BYTES] == "".join(part for part, _, _ in stored(http))
    assert {"shop"} == {fields["service"] for _, _, fields in stored(http)}
