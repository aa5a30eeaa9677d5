"""`@error(type)` and its like give the same answers in filters, counts and tables, wherever the messages are stored."""

import asyncio
from collections import Counter

import pytest

from common.errors import RequestError
from common.protocol.log_message import Message, canonical
from common.query.protocol.search import Matcher
from common.query.syntax.ingestion_drop_queries import parse_drop
from facade.ingest.filters.dropping_records import Dropper
from facade.query import search_params
from nodes.storage.value_types import SegmentLimits
from tests.support.exceptions import EXCEPTIONS, python

RECORDS = [{"_msg": text, **fields} for text, fields, _ in EXCEPTIONS]
KINDS = Counter(kind for _, _, kind in EXCEPTIONS)
FEW = [{"_msg": text} for text in (python("KeyError: 7"), python("a.Gone", "get"), "see @error(type)=keyerror")]


@pytest.mark.slow
@pytest.mark.parametrize("is_sealed", [False, True])
def test_a_table_counts_each_kind(system, store, get, is_sealed):
    store([record | {"copy": copy} for copy in "abc" for record in RECORDS])
    if is_sealed:
        journal = system.tables.journal
        journal.maintenance.sealing = True
        journal.engine.sizes = SegmentLimits(group_rows=40, indexed_rows=0)
        asyncio.run(journal.engine.sealer.seal_all())
        assert system.tables.folder.files

    rows = get("table", q="copy!=b | stats count() as n by @error(kind)")["rows"]
    (step,) = get("counts", step="all", q="@error(type) = AttributeError", by="@error(frame)")["counts"]

    assert KINDS + KINDS == dict(rows)
    assert {"cart.py:pay": 6} == step["by"]


@pytest.mark.parametrize(
    ("search", "expected"),
    [
        ("@error(type) = keyerror", [0]),
        ("@error(type) = Gone OR see", [1, 2]),
        ('@error(type) = "Gone" OR @error(type) = Error', []),
        ('@error(frame) != "cart.py:pay"', [1, 2]),
        ("-@error(kind) = *", [2]),
        ("> failed | where @error(message) ~ ^7", [0]),
        ("@error(type)=KeyError", [0]),
        ('"@error(type)=KeyError"', [2]),
    ],
)
def test_searches_and_followers_filter_alike(shared_get, search, expected):
    texts = [record["_msg"] for record in FEW]
    follower = Matcher(search_params.search({"q": search}))

    found = shared_get(FEW)("messages", q=search, **{"with": "matches"})["messages"]

    assert expected == [texts.index(message["msg"]) for message in found]
    assert expected == [place for place, text in enumerate(texts) if follower.matches(Message("", text, canonical({})))]


@pytest.mark.slow
def test_later_stages_use_the_columns(shared_get):
    get = shared_get(FEW)

    assert [["a.Gone", 1]] == get("table", q="| stats count() by @error(type) | where @error(type)=a.*")["rows"]
    assert [["cart.py:get"]] == get("table", q="gone | limit 1 | fields @error(frame)")["rows"]
    assert [[1]] == get("table", q="| stats count() if (@error(type) = KeyError)")["rows"]


def test_a_part_is_not_taken_for_a_mistyped_field(shared_get):
    get = shared_get([{"_msg": "a", "err.type": "KeyError"}, {"_msg": "b"}])

    assert "@error(type)" in get("table", q="msg:a | stats count() by @error(type)")["suggestion"]


def test_a_drop_with_an_unknown_part_of_errors_is_refused():
    with pytest.raises(RequestError, match="frame"):
        parse_drop("@error(class) = KeyError", has_topics=False)


@pytest.mark.parametrize("spared", ["-@error(type)=*", "NOT @error(type):KeyError", "-@error(type) = KeyError"])
def test_a_drop_spares_exceptions_also_without_the_blanks(spared):
    dropper = Dropper([parse_drop(f"failed {spared}", has_topics=False)], "", lambda _, call: call())

    assert [False, True] == [dropper.drops(text, "") for text in (python("KeyError: 7"), "the probe failed")]


def test_a_stored_field_of_that_name_keeps_its_groups(shared_get):
    (step,) = shared_get([{"@error(type)": "mine"}])("counts", step="all", by="@error(type)")["counts"]

    assert {"mine": 1} == step["by"]
