"""A search finds the same messages in a live stream, among unsealed rows, and in a file with any kind of index."""

import asyncio
from contextlib import nullcontext

import pytest

from common.protocol.requests_and_replies import Read
from common.query.conditions.condition_tree import Builtin, Contains, Not, OneOf
from common.query.grouping.group_by_dimensions import values_of
from common.query.grouping.time_buckets import ALL_MS
from common.query.labels.loki_labels import Label
from common.query.protocol.search import Matcher, encoded_search
from common.query.protocol.summary_requests import Count
from common.query.syntax.parser import parse
from common.query.values.text_normalisation import SERVICE_NOTE
from nodes.query.evaluation import apply_search_to_batch
from nodes.query.shortcuts import pruning
from nodes.storage.arrow_batch_exports import MessageBatch
from nodes.storage.segments import writer
from nodes.storage.segments.index import building
from tests.support.storage.damage import as_in_0_3_0
from tests.unit.nodes.query.small_logs import Node, message

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
FAILED_REQUEST = {"traceparent": f"00-{TRACE}-00f067aa0ba902b7-01", "code": 502, "method": "GET"}
GOOD_REQUEST = {"trace_id": "0" * 32, "status": "failed", "res.statusCode": 200, "release": "shop@1.2"}
KILLED_POD = {"status": 137, "release": "shop@1.2", "chart": "shop"}
MESSAGES = {
    "a": message("Disk full", service="cart", user="Ann", n=7, level="error", env="prod", trace_id=TRACE, code=500),
    "b": message("took 12 ms", service="shop", user="bob", n="7", error="timeout", env="prod", **FAILED_REQUEST),
    "c": message(
        "took 900 ms", _SYSTEMD_UNIT="nginx.service", price=19.9, path="/orders/123", env="prod", **GOOD_REQUEST
    ),
    "d": message("Jan  2 03:04:05 box sshd[41]: accepted", env="prod", **{"@level": "loud", "level": "error"}),
    "e": message("took 5 ms", tags='["x","y"]', zero=0, price="19.9", env="prod", **{"e\u0301tat.civil": "ok"}),
    "f": message("id 47\x1b[1m11999", state="Do\x1b[0mwn", k8s_pod="", env="prod", **{"k8s.pod": "p1"}),
    "g": message("color", big=2**53 + 1, k8s_pod="p2", ok=True, env="dev", **{SERVICE_NOTE: "secret"}),
    "h": message("abc", _SYSTEMD_UNIT="cron.service", big=float(2**53), user="aba", env="dev", **KILLED_POD),
}
POD = Label("k8s_pod").subject
FINDS = {
    # A word is in any string but a note, or it equals a number.
    "ann": "a",
    "secret": "",
    "true": "",
    "19.90": "c",
    "9007199254740993": "g",
    "4711999": "f",
    "down": "f",
    # A bare number is not found inside a longer one, even if a colour divides that.
    "47 OR 11999 OR 90 OR 012": "",
    "12": "b",
    "123": "c",
    "03": "d",
    "19": "e",
    "took -900 -50": "be",
    '*90* "00"': "bc",
    '"disk full" OR "full disk"': "a",
    "t*k d*k": "",
    # Fields
    "user=bob": "b",
    "user=*": "abh",
    'user=*"b"': "b",
    "user=ab*ba": "",
    "user=*b*b*": "b",
    "n=7": "ab",
    "n=7.0": "",
    "price=19.90": "c",
    "zero=-0": "e",
    "big>9007199254740992": "g",
    "état.civil=ok": "e",
    "state=down": "f",
    "tags=y": "e",
    "-env=prod": "gh",
    "env=dev": "gh",
    "user~b$ OR path~^/ord": "bc",
    'msg~"colo(urs )?r"': "g",
    'msg~"ab-?c|disk (slow|full)"': "ah",
    # Derived values
    "@service=cart": "a",
    "@service=cron": "h",
    "@service=ngin*": "c",
    "@service=sshd": "d",
    "@host=box": "d",
    "-@service=*": "ef",
    "@record(environment) = PROD": "abcdef",
    "-@record(environment) = prod": "gh",
    "@record(user) = a*": "ah",
    "@record(status) >= 500": "b",
    "@record(status) = *": "bc",
    f'@record(trace) = "{TRACE}"': "ab",
    "@record(release) = shop@1.2": "c",
    "> | math @record(status) / 100 as class | where class>5": "b",
    "level>=warn": "ad",
    "@level=error": "a",
    "@level=loud": "d",
    '@pattern="took <#> ms"': "ce",
    '@pattern="took <#> <*>: timeout"': "b",
    '@shape(path)="/orders/*"': "c",
    '@shape(msg)="took * ms"': "bce",
    # Stages
    "> | rename price as p | where p=19.90": "c",
    "> | fields user | where user=bob": "b",
    '| extract "took <price> ms" | price=19.90 OR price=5': "e",
    "> | rename user as env | where env=prod OR env=bob": "b",
    '| regexp "9(?P<price>0)" | price=-0': "",
    # Terms that only LogQL writes
    OneOf("user", ("Ann", "nobody")): "a",
    OneOf("user", ("ann",)): "",
    OneOf(POD, ("p1",)): "f",
    Not(Contains(POD, "")): "abcdeh",
    OneOf(Label("service_name").subject, ("unknown_service",)): "cdefgh",
}
SEARCHES = {query: encoded_search(parse(query) if isinstance(query, str) else query) for query in FINDS}
LAYOUTS = {  # the limits with which each file is written
    "columns": [],
    "overflow": [(writer, "RARE", 1)],
    "overflow with unlisted names": [(writer, "RARE", 1), (building, "OVERFLOW_NAMES", 0)],
    "unlisted values": [(building, "SENT_VALUES", 1)],
    "0.3.0": [],
}


@pytest.fixture(scope="module", params=LAYOUTS)
def sealed(request):
    node = Node(indexed_rows=0)
    with pytest.MonkeyPatch.context() as patch, as_in_0_3_0() if request.param == "0.3.0" else nullcontext():
        for module, name, value in LAYOUTS[request.param]:
            patch.setattr(module, name, value)
        asyncio.run(node.add_sealed(list(MESSAGES.values())))
    return node


def letters_of(entries):
    found = {entry.id for entry in entries}
    return "".join(letter for letter, stored in MESSAGES.items() if stored.id in found)


def test_a_live_stream_has_the_matches():
    for query, search in SEARCHES.items():
        assert letters_of(filter(Matcher(search).matches, MESSAGES.values())) == FINDS[query], query


@pytest.mark.slow
def test_unsealed_rows_have_the_matches():
    batch = MessageBatch(list(MESSAGES.values()))
    for query, search in SEARCHES.items():
        mask = apply_search_to_batch.matching(batch, search).to_pylist()
        assert "".join(letter for letter, is_match in zip(MESSAGES, mask, strict=True) if is_match) == FINDS[query], (
            query
        )


@pytest.mark.sampled
async def test_a_file_has_the_matches(sealed):
    for query, search in SEARCHES.items():
        page = await sealed.scan(Read(after="", limit=100, search=search))
        assert letters_of(page.entries) == FINDS[query], query


@pytest.mark.parametrize("query", ["price=19.90", "état.civil=ok", "@host=box", "-@service=*", "-user=bob"], ids=ascii)
async def test_a_count_of_a_file_agrees_with_the_search(sealed, query):
    search = encoded_search(parse(query))
    [step] = (await sealed.scan(Count(step_ms=ALL_MS, search=search))).steps
    assert step.messages == sum(map(Matcher(search).matches, MESSAGES.values()))


async def test_a_line_filter_of_logql_also_reads_numbers_and_booleans(sealed):
    page = await sealed.scan(Read(after="", limit=100, search=encoded_search(Contains(Builtin.ANY_VALUE, "true"))))
    assert letters_of(page.entries) == "g"


async def test_a_file_is_grouped_by_what_each_message_names(sealed):
    expected = {
        "@service": {"cart": 1, "shop": 1, "nginx": 1, "sshd": 1, "secret": 1, "cron": 1, None: 2},
        "absent": {None: 8},
        POD: {"p1": 1, "p2": 1, None: 6},
    }
    for name, groups in expected.items():
        [summary] = (await sealed.scan(Count(step_ms=ALL_MS, group=(name,)))).summaries
        assert {values_of(key)[0]: count for key, count in summary.values} == groups, name


async def test_one_of_several_values_is_found_among_more_values_than_are_tested_singly(sealed, monkeypatch):
    monkeypatch.setattr(pruning, "PYTHON_VALUES", 0)
    page = await sealed.scan(Read(after="", limit=100, search=encoded_search(OneOf("user", ("bob", "eve")))))
    assert letters_of(page.entries) == "b"


async def test_a_label_falls_back_from_a_field_that_every_message_has_but_one_leaves_empty():
    node = Node(indexed_rows=0)
    await node.add_sealed([message(service="cart"), message(service="", job="logs")])
    page = await node.scan(
        Read(after="", limit=10, search=encoded_search(OneOf(Label("service_name").subject, ("logs",))))
    )
    assert len(page.entries) == 1
