"""What messages and patterns say about exceptions, services and first occurrences."""

import pytest

from common import ids
from common.query.values import masking_for_patterns
from facade.query.pattern_titles import title_of
from tests.unit.facade.query.conftest import BEGIN_MS

TRACE = 'Traceback (most recent call last):\n  File "/app/db.py", line 7, in save\n    run()\n'
LOCKED = "sqlite3.OperationalError: database is locked"
DURING = "\n\nDuring handling of the above exception, another exception occurred:\n\n"


@pytest.mark.parametrize(
    ("text", "error", "title"),
    [
        (f"Order 7 failed\n{TRACE}{LOCKED}", "", f"Order <*> failed · {LOCKED}"),
        (f"{TRACE}{LOCKED}{DURING}{TRACE}ValueError: no order 7", "", f"{LOCKED} · ValueError: no order <*>"),
        (f"{TRACE}psycopg2.errors.DiskFull: no space", "", "psycopg2.errors.DiskFull: no space"),
        ("SQLite3::BusyException: locked", "", "SQLite3::BusyException: locked"),
        ("Job 5 failed", LOCKED, f"Job <*> failed: {LOCKED}"),
        ("web3.example: took 5 ms", "", "<*>: took <*> ms"),
    ],
)
def test_a_title_names_the_exception_and_still_masks_values(text, error, title):
    form = masking_for_patterns.with_error(masking_for_patterns.form_of(text), masking_for_patterns.form_of(error))
    assert title_of(form, text, error) == title


@pytest.mark.slow
def test_messages_and_patterns_have_the_same_root_cause_and_the_pattern_keeps_its_query(store, get):
    store([*({"_msg": TRACE + LOCKED, "app": app} for app in ("shop", "shop", "mail")), {"_msg": "started"}])

    raised, *_, started = get("messages", **{"with": "error"})["messages"]
    pattern, plain = get("patterns", **{"with": "services"})["patterns"]

    assert raised["error"]["summary"] == f"{LOCKED} at db.py:save"
    assert "error" not in started
    assert pattern["example"]["error"] == raised["error"]
    assert pattern["title"] == LOCKED
    assert pattern["query"] == '@pattern="traceback (most recent call last): <#>: database is locked"'
    assert pattern["services"] == ["shop", "mail"]
    assert plain["services"] == []


def test_a_headline_comes_beside_the_title_that_pipes_get(store, get):
    store([{"_msg": "[proxy:error] [pid 7] no backend"}])

    (kind,) = get("patterns", by="kind")["patterns"]

    assert kind["headline"] == "no backend"
    assert kind["title"] == "[proxy:error] [pid <*>] no backend"


def test_the_patterns_that_began_last_come_first_also_if_others_began_before_the_range(store, get):
    users = [f"user {name} left" for name in ("ann", "bob", "kim", "lou", "max")]
    store({"_msg": text} for text in ["disk full", users[0], "mail sent", *users[1:], "disk full"])

    answer = get("patterns", sort="new", top=2, **{"from": ids.text_of_ms(BEGIN_MS + 2)})

    assert [(pattern["pattern"], pattern["first_ever"]) for pattern in answer["patterns"]] == [
        ("mail sent", ids.text_of_ms(BEGIN_MS + 2)),
        ("user <*> left", ids.text_of_ms(BEGIN_MS + 1)),
    ]
    assert "must be count, new," in str(get("patterns", sort="old"))
