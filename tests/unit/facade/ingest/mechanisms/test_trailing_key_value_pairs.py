"""Tests of trailing_key_value_pairs and members: the checks by which a record leaves the fast path."""

import pytest

from common.protocol.log_message import NAME_CHARACTERS
from facade.ingest.field_name_collisions import leaves_of
from facade.ingest.parsing.trailing_key_value_pairs import has_special_meaning


@pytest.mark.parametrize(
    ("name", "is_special"), [("level", True), ("host", True), ("threefold.cut", True), ("user", False)]
)
def test_a_pair_is_special_if_it_may_pass_for_a_level_a_source_or_a_note(name, is_special):
    assert is_special == has_special_meaning(name)


def test_the_leaves_of_an_object_have_dotted_names_and_are_not_null():
    assert {"a.b.c": 0, "d": []} == dict(leaves_of({"a": {"b": {"c": 0}, "none": None}, "d": [], "e": {}}))


def test_an_object_below_a_name_without_room_is_one_value():
    name = "n" * (NAME_CHARACTERS - 3)

    assert {f"a.{name}.b": 1} == dict(leaves_of({"a": {name: {"b": 1}}}))
    assert {f"a.{name}n": {"b": 1}} == dict(leaves_of({"a": {f"{name}n": {"b": 1}}}))
