"""A kind's ancestors are exactly the kinds to which its details were appended."""

from common.query.error_tracking.kind_details import ancestors, detail, escaped, split


def test_ancestors_lose_one_detail_at_a_time():
    kind = "Timeout at a.py:f" + detail("Caller", "b.py:g") + detail("Context", "") + detail("Host", "bank.example")

    assert kind == "Timeout at a.py:f; Caller: b.py:g; Host: bank.example"
    assert ancestors(kind) == ["Timeout at a.py:f; Caller: b.py:g", "Timeout at a.py:f"]
    assert split(kind) == ("Timeout at a.py:f", "; Caller: b.py:g; Host: bank.example")


def test_text_that_looks_like_a_detail_is_none():
    base = escaped("[bank; Host: a]")

    assert ancestors(base) == []
    assert ancestors(base + detail("Caller", "f; Host: b; Host:") + detail("Host", "c"))[1:] == [base]
