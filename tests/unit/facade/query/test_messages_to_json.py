"""A message has only the members that apply to it and that its client has asked for."""

import json

import msgspec
import pytest

from common import ids
from common.protocol.log_message import Message
from facade.query import messages_to_json, search_params
from facade.query.messages_to_json import Presenter, message_body

ID = ids.first_id(1)
ALWAYS = {"id", "time", "msg"}
WRAPPED = Message(ID, '{"msg":"disk full"}', '{"app":"disk","level":"warn"}')


def decoded(body):
    return json.loads(msgspec.json.encode(body))


@pytest.fixture
def present(virtual_scheduler):
    def body_of(entry, *extras, q=""):
        [body] = Presenter(virtual_scheduler, frozenset(extras), search_params.search({"q": q})).bodies([entry])
        return decoded(body)

    return body_of


def test_a_message_names_its_node_and_its_topic_if_it_has_them():
    assert decoded(message_body(Message(ID, "a"))).keys() == ALWAYS
    assert message_body(Message(ID, "a"), "default").topic == "default"
    assert message_body(Message(ID, "a", topic="web"), "default").topic == "web"
    assert message_body(Message(ID, "a", node="n:1")).node == "n:1"


@pytest.mark.parametrize("extra", ["level", "service", "text", "matches"])
def test_only_the_wanted_extra_is_added(present, extra):
    assert present(WRAPPED, extra).keys() == {*ALWAYS, "fields", extra}


def test_an_extra_that_a_message_lacks_is_left_out(present):
    assert present(Message(ID, "a"), "level", "service", "text", q='| extract "took <ms>"').keys() == ALWAYS


def test_a_wrapped_text_has_highlights_of_its_own(present):
    matches = present(WRAPPED, "text", "matches", q="disk")["matches"]

    assert matches["msg"] == [[8, 12]]
    assert matches["text"] == [[0, 4]]
    assert matches["fields"] == {"app": [[0, 4]]}
    assert "incomplete" not in matches


def test_highlights_that_take_several_turns_are_complete(present, monkeypatch):
    monkeypatch.setattr(messages_to_json, "PACE_S", -1.0)

    assert present(Message(ID, "disk is full"), "matches", q="disk full")["matches"]["msg"] == [[0, 4], [8, 12]]
