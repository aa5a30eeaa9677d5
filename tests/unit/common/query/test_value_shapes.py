"""The shape of a value has `*` for each id, and keeps its words."""

import pytest

from common.query.values.value_shapes import shape_of


@pytest.mark.parametrize(
    "segment",
    ["ann@shop.example", "2026-01-02", "deadbeef", "a1b2", "ORD12345", "order_7", "u42", "x7Kp2", "img-77", "aBCdeFG"],
)
def test_an_id_is_masked(segment):
    assert shape_of(f"/api/{segment}/items") == "/api/*/items"


@pytest.mark.parametrize("segment", ["ec2", "facade", "sha256", "v10", "v1beta1", "oauth2callback", "getS3Object"])
def test_a_word_stays(segment):
    assert shape_of(f"/api/{segment}") == f"/api/{segment}"


@pytest.mark.parametrize("end", ["?full=1", "#top", ";jsessionid=x"])
def test_what_follows_a_path_is_dropped(end):
    assert shape_of(f"/cart{end}") == "/cart"
