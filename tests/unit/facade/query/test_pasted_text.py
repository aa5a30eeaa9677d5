"""Pasted text gets a suggestion that finds the lines about its identifier, and no others."""

import math
import time

import pytest

from facade.query.advisor import field_and_value_lookups, pasted_text

RECORDS = [
    {"_msg": "order 100119 shipped", "app": "shop"},
    {"_msg": "GET /orders/100119 200", "app": "nginx", "status": 200},
    {"_msg": "payment failed", "order": 100119},
    {"_msg": "order (1001190) shipped, at last", "app": "shop"},
    {"_msg": "order 100120 failed", "app": "shop", "level": "error"},
    {"_msg": "took 100 of 119 ms at port 5432"},
    {"_msg": "connected", "port": 5432, "user_id": 770077},
    {"_msg": "GET /cart?email=bob%40example.org"},
]


@pytest.fixture
def get(shared_get, monkeypatch):
    monkeypatch.setattr(field_and_value_lookups, "CHECK_S", math.inf)
    monkeypatch.setattr(field_and_value_lookups, "PROBE_S", math.inf)
    return shared_get(RECORDS)


@pytest.mark.parametrize(
    ("pasted", "meant", "is_run"),
    [
        ("100119,", "100119", True),
        ("(100119", "100119", True),
        ('["100119"]', "100119", True),
        ("“100119”", "100119", True),
        ("100\u200b119", "100119", True),
        ("\u202a100119\u202c.", "100119", True),
        ('"order\xa0100119"', '"order 100119"', True),
        ("port: 5432,", "port=5432", True),
        ("user_id: 770077", "user_id=770077", True),
        ("@service=shop 100119; -failed", "@service=shop 100119 -failed", True),
        ("<bob@example.org>", "(bob@example.org OR bob%40example.org)", True),
        # These leave out words.
        ("order_id: 100119", "100119", False),
        ("order id 100119", "100119", False),
        ("orderId 100119", "100119", False),
        ("order: 100119,", "100119", False),  # The field has only one of the three lines.
        ('{"order": 100119}', "100119", False),
        ("Order #100119.", "100119", False),
        ('{"order_id":100119,"state":"paid"}', "100119", False),
        (r"\"order_id\":\"100119\"", "100119", False),
        ("Order(id=100119)", "100119", False),
        ("[100119, 100120]", "100119 OR 100120", False),
        # These find another line as they are.
        ("100\xa0119", "100119", False),
        ('"100119",', "100119", False),
    ],
)
def test_the_suggestion_has_the_value_without_what_was_copied_along(get, pasted, meant, is_run):
    for route in ("messages", "suggestion"):
        answer = get(route, q=pasted)
        assert meant == answer["suggestion"]
        assert is_run == answer.get("run_suggestion", False)
    assert get("messages", q=meant)["messages"]


@pytest.mark.parametrize(
    "typed", ["Order #999999.", "Order #100.", "(level=error) 100119,", "timeout 100119", "db:5432", "shipped,"]
)
def test_there_is_none_that_finds_lines_about_something_else(get, typed):
    assert "suggestion" not in get("messages", q=typed)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("status:[500 TO 599] 100119", "(status>=500 status<=599) 100119"), ("100120 !failed", "100120 -failed")],
)
def test_a_query_in_another_language_keeps_its_conditions_although_it_finds_nothing(get, typed, meant):
    assert meant == get("suggestion", q=typed)["suggestion"]


def test_a_table_keeps_its_stages(get):
    assert [[3]] == get("table", q=get("table", q="100119, | stats count()")["suggestion"])["rows"]


def test_a_label_that_was_written_as_a_field_is_reported_as_missing(get):
    assert "No message has a field order_id." in get("messages", q="order_id=100119")["hint"]


@pytest.mark.parametrize("unit", ["(", '"', "a:", "-(", "a.", "'", "1,", "a=(", "#"])
def test_the_longest_text_is_read_quickly(unit):
    began_s = time.process_time()
    pasted_text.may_apply((unit * 1_000)[:1_000], has_matches=False)
    assert time.process_time() - began_s < 1
