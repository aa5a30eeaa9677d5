"""`with=record` adds the derived values, such as `@record(status)`, so that no client has to know their rules."""

import json

import pytest

FIELDS = {
    "method": "GET",
    "code": 502,
    "env": "prod",
    "version": "1.5.0",
    "user_id": 7,
    "trace_id": "ab",
    "status": "x",
}
VALUES = {"environment": "prod", "release": "1.5.0", "status": "502", "user": "7", "trace": "ab"}


@pytest.fixture
def http(system):
    http = system.http()
    http.simulate_post("/v1/messages", json={"msg": "request", "fields": FIELDS})
    http.simulate_post("/v1/messages", json={"msg": "status 404", "fields": {"code": 404}})
    return http


@pytest.mark.parametrize("query", ["", "&position=", "&q=> | extract 'status <status>'"])
def test_each_message_has_the_values_of_its_stored_fields(http, query):
    messages = http.simulate_get(f"/v1/messages?with=record{query}".replace("'", '"')).json["messages"]

    assert [VALUES, {}] == [message["record"] for message in messages]


def test_a_line_that_was_not_parsed_has_none_just_as_in_a_filter(http):
    http.simulate_post("/v1/messages", json={"msg": '{"msg": "verbatim", "status": 503}'})
    (message,) = http.simulate_get("/v1/messages?with=record&q=verbatim").json["messages"]

    assert {} == message["record"]
    assert [] == http.simulate_get("/v1/messages?q=@record(status)=503").json["messages"]


def test_a_stream_has_them_too(http):
    lines = http.simulate_get("/v1/messages?with=record", headers={"Accept": "application/x-ndjson"}).text.splitlines()

    assert [VALUES, {}] == [json.loads(line)["record"] for line in lines]


def test_a_listed_field_names_the_value_that_it_may_give(http):
    fields = http.simulate_get("/v1/fields?with=record").json["fields"]
    named = {field["name"]: field["record"] for field in fields if "record" in field}

    assert {
        "code": "status",
        "env": "environment",
        "version": "release",
        "user_id": "user",
        "trace_id": "trace",
    } == named


@pytest.mark.parametrize("path", ["/v1/messages", "/v1/messages?with=level", "/v1/fields"])
def test_nothing_is_added_without_the_parameter(http, path):
    assert '"record"' not in http.simulate_get(path).text


@pytest.mark.parametrize("path", ["/v1/messages?with=records", "/v1/fields?with=level", "/v1/error?kind=a&with=level"])
def test_another_extra_is_refused(http, path):
    response = http.simulate_get(path)

    assert 400 == response.status_code
    assert "record" in response.json["message"]
