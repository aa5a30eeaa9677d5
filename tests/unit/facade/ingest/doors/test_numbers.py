"""A number that keeps its spelling is found, summed and replayed like any other."""

import pytest

from common import ids
from common.protocol.log_message import Message
from common.query.records.original_number_spellings import as_sent
from common.query.values.text_normalisation import SPELLINGS


@pytest.mark.parametrize("note", ["", "2.50", ",,,1.50", "+1.5", '1.50\\"', ",1e999", "1_5e-1"])
def test_a_note_that_does_not_fit_is_an_ordinary_field(note):
    """A client may send any field."""
    fields = f'{{"a":1.5,"b":"x,","{SPELLINGS}":"{note}"}}'

    assert fields == as_sent(fields)


@pytest.mark.slow
def test_a_spelled_number_is_found_compared_and_summed(http):
    """Beside ordinary numbers in the same field."""
    body = "".join(f'{{"msg":"paid","fields":{{"amount":{amount}}}}}' for amount in ("19.50", "1e3", "0.5"))
    http.simulate_post("/v1/messages", body=body, content_type="application/json")

    for query, count in {"amount=19.50 amount=19.5 19.50 19.5": 1, "amount": 0, "amount>19": 2, "amount<20": 2}.items():
        assert count == len(http.simulate_get("/v1/messages", params={"q": query}).json["messages"])
    assert not http.simulate_get("/v1/messages", params={"q": '50 OR e3 OR ","'}).json["messages"]
    assert '"sum":1020' in http.simulate_get("/v1/counts?step=all&of=amount").text
    assert '"fields":{"amount":19.50}' in http.simulate_get("/v1/messages").text
    assert SPELLINGS not in http.simulate_get("/v1/fields").text


def test_a_stage_that_overwrites_a_spelled_number_shows_its_own_result(http):
    body = '{"msg":"paid 7 coins","fields":{"amount":19.50}}'
    http.simulate_post("/v1/messages", body=body, content_type="application/json")

    [message] = http.simulate_get("/v1/messages", params={"q": '| extract "paid <amount> coins"'}).json["messages"]

    assert "7" == message["fields"]["amount"]


@pytest.mark.parametrize(
    ("members", "text", "fields", "is_replayed"),
    [
        (b'"msg":"a","n":19.90', "a", '{"n":19.9}', True),
        (b'"msg":"a","n":19.80', "a", '{"n":19.9}', False),
        (b'"msg":"a","n":"19.9"', "a", '{"n":19.9}', False),
        (b'"msg":"a","n":1.00000000000000002', "a", '{"n":1.0,"threefold.numbers":"1.00000000000000001"}', False),
    ],
)
def test_a_retry_of_a_number_that_was_stored_without_its_spelling_is_replayed(
    system, members, text, fields, is_replayed
):
    """Another record with the same key remains a conflict."""
    system.client.append(Message(ids.new_id(), text, fields, key="k"))
    path, body = "/v1/messages?msg_field=msg&key_field=key", b'[{"key":"k",%b}]' % members
    (result,) = system.http().simulate_post(path, body=body, content_type="application/json").json["results"]

    assert is_replayed == ("replayed" in result)
