"""Units, arrays and networks select the same messages in every evaluator, and as stored rules spell them."""

import ipaddress
import json
import random
from contextlib import closing, nullcontext
from fnmatch import fnmatchcase

import msgspec
import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.conditions import condition_tree
from common.query.conditions.message_matching import DecodedMessage
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.migrations.stored_searches import upgraded_search
from common.query.protocol.search import Matcher, condition_of, encoded_search, search_cost
from common.query.syntax.parser import parse
from nodes.query.alert_searches.matching import matches_of
from nodes.query.evaluation import apply_search_to_batch
from nodes.query.shortcuts.prefilter import SharedFilter, prefilter_of
from nodes.storage.arrow_batch_exports import MessageBatch
from nodes.storage.journal import SqliteJournal
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import range_of, search_page
from tests.support.storage.damage import as_in_0_3_0
from tests.support.versions import with_regexes

ADMINS = ["admin", '["dev", "Admin"]', '[{"a":["x"]},"]","admin",null]']
FINDS = {
    "v>1s": ["2m3s", "1100ms"],
    "v<=1.1s": ["250ms", "1100ms"],
    "v>10MB": ["1.5 GiB", 20_000_000],
    "v>11": [" 12 ", 20_000_000],
    "v=admin": ADMINS,
    "v=adm*n": ADMINS,
    "v=443": ["[80,443]"],
    r'v="é\"\\"': [r'["É\"\\"]'],
    "v=10.0.0.0/8": [
        "10.0.0.0/8",
        "10.255.0.1",
        "10.0.0.7:8080",
        "::ffff:10.1.2.3",
        "::ffff:a01:203",
        '["::1","10.0.0.1"]',
    ],
    "v=2001:DB8::/32": ["2001:0DB8::1", "[2001:db8:1::]:443"],
}
NEAR_MISSES = ["[admin]", '["admins","n"]', '[["x","admin","y"]]', json.dumps(['x","admin']), "[4.43]", '["1,443,2"]']
NEAR_MISSES += ["110.0.0.1", "10.0.0.256", "10.0.0.1.5", "2001:db80::1", "2001:db8::1::2", "slow", True]
VALUES = list(dict.fromkeys([*(value for values in FINDS.values() for value in values), *NEAR_MISSES]))


def messages_with(values):
    return [Message(ids.new_id(), f"got {value}", canonical({"v": value})) for value in values]


@pytest.mark.parametrize("query", FINDS)
def test_all_evaluators_agree(query):
    messages = messages_with(VALUES)
    batch = MessageBatch(messages)
    for text in (query, f"-{query}", f'| extract "got <w>" | w{query[1:]}'):
        search = encoded_search(parse(text))
        expected = [(value in FINDS[query]) != text.startswith("-") for value in VALUES]
        assert list(map(Matcher(search).matches, messages)) == expected
        assert apply_search_to_batch.matching(batch, search).to_pylist() == expected
        shared = SharedFilter(batch, prefilter_of(frozenset([search])), TimeBudget(60))
        assert matches_of(shared, search, TimeBudget(60))[1].to_pylist() == expected


@pytest.mark.sampled
@pytest.mark.parametrize("others", [0, 40, pytest.param(1_500, marks=pytest.mark.slow)])
async def test_an_index_skips_no_match(tmp_path, others):
    """It knows all values of a field with few, and hashes those of a field with many."""
    messages = messages_with([*VALUES, *(f"other-{number}" for number in range(others))])
    with closing(SqliteJournal(tmp_path / "j.sqlite", "test", "a:1", sizes=SegmentLimits(indexed_rows=0))) as journal:
        journal.maintenance.sealing, journal.scan_s = True, float("inf")
        await journal.commit([range_of(messages)], None)
        await journal.engine.sealer.seal_all()
        for condition in (
            *map(parse, FINDS),
            condition_tree.Unreadable("v", "size"),
            condition_tree.Unreadable("v", "address"),
        ):
            search = encoded_search(condition)
            page = await search_page(journal, "", 30, search=search)
            assert list(page.entries) == list(filter(Matcher(search).matches, messages[:70]))[:30]


@pytest.mark.parametrize("query", [query for query in FINDS if query.startswith("v=")])
def test_an_equality_means_the_same_as_a_stored_rule_spells_it(query):
    search = encoded_search(with_regexes(parse(query)))
    sent = msgspec.json.decode(search.tree, type=condition_tree.Condition)

    assert {type(term) for term, _ in condition_tree.terms(sent)} <= {
        condition_tree.Equals,
        condition_tree.Wildcard,
        condition_tree.Regex,
    }
    assert {value for value in VALUES if DecodedMessage("", canonical({"v": value})).satisfies(sent)} == {*FINDS[query]}
    assert condition_of(search) == condition_tree.And((parse(query),))
    assert search_cost(search) <= search_cost(encoded_search(sent.operands[0])) + 1
    assert condition_of(upgraded_search(encoded_search(sent.operands[0]))) == condition_of(search)
    assert upgraded_search(search) == search


@pytest.mark.parametrize(
    ("kind", "bits", "stride"),
    [
        (ipaddress.IPv4Address, 32, 1),
        (ipaddress.IPv6Address, 128, 21),
        pytest.param(ipaddress.IPv6Address, 128, 5, marks=pytest.mark.slow),
    ],
)
def test_a_network_has_exactly_its_addresses(kind, bits, stride):
    chance = random.Random(59)
    for prefix in range(0, bits + 1, stride):
        base = sum(chance.getrandbits(chance.choice((0, 0, 5, 16))) << shift for shift in range(0, bits, 16))
        term = condition_tree.InNetwork("v", f"{kind(base)}/{prefix}")
        for bit in range(bits):
            address = kind(base ^ 1 << bit)
            assert term.accepts(chance.choice((str(address), address.exploded))) == (bit < bits - prefix)


@pytest.mark.parametrize("release", [pytest.param(as_in_0_3_0, marks=pytest.mark.slow), nullcontext])
async def test_an_element_is_found_whatever_the_nesting_the_escapes_and_the_stars(tmp_path, release):
    chance = random.Random(59)
    scalars = ["Admin", "É/ü", 'x","admin', "]", "\\", "abcdefghijk", "10.0.0.1", "😀", 443, 1.5, True]

    def nested(depth):
        return chance.choice([[inner := nested(depth - 1), "admin"], {"k": inner}]) if depth else chance.choice(scalars)

    arrays = [[nested(chance.choice([0, 0, 0, 2, 3, 6])) for _ in range(3)] for _ in range(120)]
    texts = (json.dumps(array, ensure_ascii=chance.random() < 0.5) for array in arrays)
    messages = messages_with(text.replace("/", chance.choice(["/", r"\/"])) for text in texts)
    with closing(SqliteJournal(tmp_path / "j.sqlite", "test", "a:1", sizes=SegmentLimits(indexed_rows=0))) as journal:
        journal.maintenance.sealing, journal.scan_s = True, float("inf")
        await journal.commit([range_of(messages)], None)
        with release():
            await journal.engine.sealer.seal_all()
        for value in ("admin", "é/ü", "é*", "😀", "*".join("abcdefghijk"), "4*3", "1.5", "tr*", "10.0.0.1/8"):
            search, glob = encoded_search(parse(f"v={value}")), value.removesuffix("/8")
            expected = [
                message
                for message, array in zip(messages, arrays, strict=True)
                if any(item in scalars and fnmatchcase(str(item).lower(), glob) for item in array)
            ]
            assert expected == list(filter(Matcher(search).matches, messages)) != [], value
            assert expected == list((await search_page(journal, "", 200, search=search)).entries), value
