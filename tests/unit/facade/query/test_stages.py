"""Tests of `| extract` and `| regexp` over HTTP."""

import json
from contextlib import closing

import pytest

from common.telemetry.metrics import Timing
from facade.query import search_params, server_sent_events
from facade.query.client.live_subscriptions import Subscriptions
from facade.query.read_from_position import Feed
from tests.support.facade import MemorySystem
from tests.support.facades.searches import RECORDS, numbers, table
from tests.support.memory_node import MemoryNode

TOOK = '| extract "took <ms>ms on <host>"'
LINES = [
    {"_msg": "took 5ms on web", "host": "stored", "n": 1.0},
    {"_msg": "ERROR: Took 700ms on DB\nsecond line"},
    {"_msg": "took long", "host": "kept"},
    {"_msg": "started"},
]


@pytest.mark.slow
def test_the_documented_stages_make_their_fields(http, get, store):
    """In pages, by position and in lines."""
    store(RECORDS)
    for q, made, found in table("| query | makes |"):
        stored = {name: value for name, value in RECORDS[int(found) - 1].items() if name != "_msg"}
        for params in ({"q": q}, {"q": q, "position": ""}):
            lines = http.simulate_get("/v1/messages", params=params, headers={"Accept": "application/x-ndjson"})
            for messages in (get("messages", **params)["messages"], list(map(json.loads, lines.text.splitlines()))):
                assert found == numbers(messages), q
                assert stored | json.loads(made) == messages[0]["fields"], q


@pytest.mark.parametrize(
    ("stage", "text", "fields"),
    [
        (r'extract "\"<method> <path> <_> rt=<rt>"', '"GET /a HTTP/1.1" 200 rt=0.1\r\n', "GET /a 0.1"),
        ('extract "on <host> <_>"', "on web", "web"),
        ('extract "[<a.b>] (<größe>) 1<2 <*>=<c>"', "[x] (e\u0301) 1<2 k=😀", "x é 😀"),
        ('extract "a=<a> b=<b>;"', "a=1\na= b=2;", "2"),
        (r'regexp "(a|b)[(](?<x>\d)\((?P<y>z)?"', "B(1(", "1"),
        ('regexp "id=(?P<id>.)|#(?P<id>.)"', "id=4", "4"),
        ('extract "user=<user> "|extract "<name>@" from user', "user=ann@x.org in", "ann@x.org ann"),
        ('extract "end <a>"', "x" * 60_000 + " end long", "long"),
    ],
    ids=lambda value: value[:30],
)
@pytest.mark.slow
def test_a_pattern_makes_the_same_values_in_messages_and_field_lists(get, store, stage, text, fields):
    """A facade extracts for the first, and a node for the second."""
    store([{"_msg": text}])

    shown = get("messages", q=f"| {stage}")["messages"][0]["fields"]

    assert fields == " ".join(shown.values())
    assert shown == {field["name"]: field["values"][0]["value"] for field in get("fields", q=f"| {stage}")["fields"]}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "host"),
    [
        ('{"msg":"took 5ms on web","level":"info"}', "web"),
        (r'{"log":"{\"message\":\"took 5ms on \\\"caf\\u00e9\\\"\"}\n","stream":"stdout"}', '"café"'),
        ('level=info msg="took 5ms on web" user=7', "web"),
        ('level=info msg="done" note=took 5ms on web', "web"),
        ('{"msg":"done","note":"took 5ms on web"}', 'web"}'),
    ],
)
def test_a_stage_reads_the_message_inside_a_wrapper_first(get, store, text, host):
    """On a facade and on a node."""
    store([{"_msg": text}, {"_msg": "started"}])

    assert [{"ms": "5", "host": host}] == [one["fields"] for one in get("messages", q=f"{TOOK} ms=5")["messages"]]
    assert {host: 1} == get("counts", q=f"{TOOK} ms=5", by="host", step="all")["counts"][0]["by"]


@pytest.mark.slow
def test_extracted_fields_are_counted_listed_and_highlighted(get, store):
    """They replace stored ones, and a message that does not fit stays as it is."""
    store(LINES)

    page = get("messages", q=f"took {TOOK} | ms>100 OR host=*e*", **{"with": "matches,level"})
    counts = get("counts", q=TOOK, by="host", of="ms", step="all")

    fields = [{"n": 1.0, "ms": "5", "host": "web"}, {"ms": "700", "host": "DB"}, {"host": "kept"}]
    assert fields == [message["fields"] for message in page["messages"]]
    assert 1 == page["unmatched"]
    assert {"msg": [[7, 11]], "fields": {"ms": [[0, 3]]}} == page["messages"][1]["matches"]
    assert {"web": 1, "DB": 1, "kept": 1} == counts["counts"][0]["by"]
    assert 705 == counts["counts"][0]["stats"]["sum"]
    assert 2 == counts["unmatched"] == get("fields", q=f"{TOOK} ms>9")["unmatched"]
    assert not {"hint", "unmatched"} & (page.keys() - {"unmatched"} | get("messages", q="took").keys())


@pytest.mark.parametrize(
    "params",
    [
        {"q": [TOOK, "ms>100"]},
        {"q": ["ms>100", TOOK]},
        {"q": TOOK, "field.host": "db"},
        {"q": [TOOK, '| extract "<digit>00" from ms | where digit=7']},
        {"q": f"{TOOK} | ms>1 | level=error"},
        {"q": f"-host=* {TOOK} host=*"},
        {"q": f"{TOOK} |ms>1 |host=db"},
        {"q": f'{TOOK} | extract "<digit>00" from ms|digit=7'},
    ],
)
def test_further_filters_see_the_extracted_fields(shared_get, params):
    """A filter before a stage sees the stored ones."""
    get = shared_get(LINES)

    assert ["700"] == [message["fields"]["ms"] for message in get("messages", **params)["messages"]]


@pytest.mark.slow
def test_extracted_fields_are_dimensions(get, store):
    """Also by their shapes, and beside patterns. Each group can be searched for."""
    store([{"_msg": f"GET /orders/{n} {200 + n % 2} rt={n}", "path": "/stored"} for n in range(10, 14)] + LINES[3:])
    q = '| extract "GET <path> <status> rt=<rt>"'

    answer = get("counts", q=q, group="@shape(path),status", of="rt", sort="max", step="all")
    patterns = get("patterns", q=f"{q} | status=201")

    groups = [(group["values"], group["stats"]["sum"]) for group in answer["counts"][0]["groups"][:2]]
    assert [(["/orders/*", "201"], 24), (["/orders/*", "200"], 22)] == groups
    assert 4 == len(get("messages", q=[q, '@shape(path)="/orders/*"'])["messages"])
    assert 2 == len(get("messages", q=patterns["patterns"][0]["query"])["messages"])
    assert 1 == answer["unmatched"] == patterns["unmatched"]


@pytest.mark.slow
@pytest.mark.parametrize("scans", [pytest.param("short_scans", marks=pytest.mark.slow), "_whole_scans"])
def test_each_unmatched_message_is_counted_by_one_response(get, store, request, scans):
    """Wherever a page or a count ends."""
    request.getfixturevalue(scans)
    store(LINES * 1_100, every_ms=400)

    def total(path, cursor="after", **params):
        answers = [get(path, q=f"{TOOK} ms>100", **params)]
        while answers[-1].get("more", answers[-1]["next"]):
            answers.append(get(path, q=f"{TOOK} ms>100", **params | {cursor: answers[-1]["next"]}))
        assert len(answers) > 1
        return sum(answer["unmatched"] for answer in answers)

    assert 2_200 == total("messages", limit=333) == total("messages", limit=333, order="desc")
    assert 2_200 == total("counts", step="1s") == total("messages", "position", position="", limit=333)


@pytest.mark.parametrize("q", ["a|b", "a | b", "a |b", '"a | extract"', 'a "|" extract b', "|", "a|*"])
def test_a_bar_without_a_stage_is_text(shared_get, q):
    """As before there were stages."""
    get = shared_get([{"_msg": "a|b a | extract b"}, {"_msg": "a b extract"}])

    assert ["a|b a | extract b"] == [message["msg"] for message in get("messages", q=q)["messages"]]


@pytest.mark.parametrize(
    ("q", "reason"),
    [
        *(('| extract "took"', "no <name>"), ('| extract "<a><b>"', "between"), ('| regexp "(a)"', "no group")),
        *(
            ('| regexp "(?P<a>"', "not valid"),
            (r'| regexp "(?P<a>\C)"', "split"),
            ('| regexp "(?P<1>a)(?P<b>b)"', "letter"),
        ),
        *(('(a | extract "<b>")', "parentheses"), (f"{TOOK} | stats count()", "/v1/table"), (f"{TOOK} |", "a stage")),
        *((f'{TOOK} |= "web"', "a stage"), (f"{TOOK} | avg(ms)", "a stage"), (f"{TOOK} | tail 5", "a stage")),
        ("a | extract b", "double quotes"),
        *((f"{TOOK} from", "after from"), (f"{TOOK} | extract <a>", "double quotes"), (f"a OR {TOOK}", "a word")),
        *((f"{TOOK} " * 9, "8 stages"), ([f"{TOOK} " * 5] * 2, "8 stages"), (f'| extract "<a>{"b" * 999}"', "1000")),
        *(('| regexp "(?P<a>.{999})"', "too large"), ("a*" * 999, "too long")),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_wrong_stage_is_explained(shared_get, q, reason):
    """With status 400."""
    get = shared_get()

    answer = get("messages", q=q)

    assert 400 == answer["status"]
    assert reason in answer["detail"]


@pytest.mark.parametrize(
    ("q", "hint"), [(f"{TOOK} | host=db| ms>1", "a space before"), ('-*"took long"*', "without *"), (r"a\*b", "escape")]
)
def test_a_misplaced_bar_or_star_gets_a_hint(shared_get, q, hint):
    """These queries are valid, but search for other words than they seem to."""
    get = shared_get(LINES)

    assert hint in get("messages", q=q)["hint"]


@pytest.mark.slow
def test_stars_alone_are_literal_and_a_leading_star_gets_a_hint(get, store):
    """A query from before wildcards finds what it found, or says why it does not."""
    texts = ["*** stack smashing ***", "cert *.example.com", "GET www.example.com"]
    store([{"_msg": text, "host": "web"} for text in texts])

    for q, expected in {"***": texts[:1], "-***": texts[1:], "*": texts, "*.example.com": texts[1:]}.items():
        assert expected == [message["msg"] for message in get("messages", q=q)["messages"]], q
    for q in ("*.example.com", "-*.example.com", "cert (*.example.com OR x)", "NOT(*.example.com)"):
        assert '"*.example.com"' in get("messages", q=q)["hint"], q
    assert "every message" in get("counts", q="***")["hint"]
    for q in ('"*.example.com"', '"a *b"', "*", "host=*", "host=*eb", "count(*)", "web-*", 'msg~"a *b"'):
        assert "hint" not in get("messages", q=q), q


def test_a_wildcard_stays_within_a_word(get, store):
    """It is highlighted, and in quotes it is an ordinary character."""
    store([{"_msg": text} for text in ("Größe: TimedOut", "time is out", "a time*out")])

    found = get("messages", q="time*out", **{"with": "matches"})["messages"]

    assert [[[7, 15]], [[2, 10]]] == [message["matches"]["msg"] for message in found]
    assert ["a time*out"] == [message["msg"] for message in get("messages", q='"time*out"')["messages"]]


@pytest.mark.slow
def test_a_live_stream_has_the_extracted_fields():
    """Both while it catches up and when the facade filters it."""
    system = MemorySystem(lambda *arguments: MemoryNode(*arguments, tail_s=0.05), threaded=True)
    search = search_params.search({"q": f"{TOOK} | ms>100"})
    feed = Feed(system.client, Subscriptions(system.client), "", search, must_end=bool, closed=None, timing=Timing())
    with closing(server_sent_events.by_position(feed)) as chunks:
        for number in range(4):
            for text in ("took 5ms on web", "started", f"took 20{number}ms on db"):
                system.store_message(text)
            event = json.loads(next(chunk for chunk in chunks if b"data: " in chunk).partition(b"data: ")[2])
            assert {"ms": f"20{number}", "host": "db"} == event["fields"]
