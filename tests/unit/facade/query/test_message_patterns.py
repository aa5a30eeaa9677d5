"""Tests of `GET /v1/patterns` and the term `@pattern`."""

import asyncio
import itertools
import json
import random
from datetime import datetime

import pyarrow as pa
import pytest

from common import ids
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import READ_IDS
from common.query.protocol.search import Matcher
from common.query.protocol.summary_requests import Classify
from common.query.values import masking_for_patterns
from common.telemetry.metrics import Timing
from facade.query import message_patterns, search_params
from nodes.query.evaluation import masked_message_patterns as column_forms
from nodes.query.query_engine import Scanner
from nodes.storage.value_types import SegmentLimits
from tests.unit.facade.query.conftest import BEGIN_MS

NAMES = ["".join(letters) for letters in itertools.product("klmnprst", "aeiou", "xyzvw", "gjq", "hlmnrst")]
PIECES = [
    *("disk", "Disk", "failed", "Straße", "İzmir", "cafe\u0301", "ΟΔΟΣ", "用户", "😀", "\u0338", "\u037e", "J\u030c"),
    *(
        '"',
        "\\",
        '\\"',
        "\\n",
        "*",
        "<*>",
        "<#>",
        "<",
        ">",
        "#",
        "(",
        ")",
        "|",
        "=",
        ":",
        "-",
        "\0",
        "\n",
        "\n  ",
        "\t",
    ),
    *("12", "0x1f", "/var/log", "a@b.com", "Http2Error", "Dec", "KB", "OR", "msg=", "\x1b[31m", "é" * 390, "x " * 600),
]
LATER = ids.text_of_ms(BEGIN_MS + 3_600_000)


def lines(texts, **fields):
    """Records for `store`."""
    return [{"_msg": text, **fields} for text in texts]


def listed(answer):
    """The messages by pattern."""
    return {kind["pattern"]: kind["messages"] for kind in answer["patterns"]}


def odd_texts(rng, count):
    """Odd templates with names at some places, partly in wrappers."""
    kinds = [rng.choices([*PIECES, *["{name}"] * 5, *[" ", " left "] * 12], k=rng.randrange(1, 12)) for _ in range(15)]
    for _ in range(count):
        text = "".join(rng.choice([*NAMES[:9], "7"]) if piece == "{name}" else piece for piece in rng.choice(kinds))
        yield rng.choice([text, text, text, json.dumps({"msg": text}), json.dumps({"log": json.dumps({"msg": text})})])


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, 2, 3])
def test_each_query_finds_exactly_the_messages_of_its_pattern(system, store, get, seed):
    """So each match is in one pattern: in indexed segments, in recent rows, and for followers."""
    rng, journal = random.Random(seed), system.tables.journal
    records = [{"_msg": text, "host": rng.choice("ab")} for text in odd_texts(rng, 70)]
    for record in records[::2]:
        record[rng.choice(masking_for_patterns.ERROR_FIELDS)] = rng.choice(
            ["Disk 7 full", "", 7, 1.5, True, *NAMES[:5], "é" * 500]
        )
    records[40:40] = [{"_msg": f"user {name} left the room", "host": "a"} for name in NAMES[:30]]
    store(records[:64], every_ms=700)
    journal.maintenance.sealing, journal.engine.sizes = (
        True,
        SegmentLimits(segment_rows=32, group_rows=20, indexed_rows=0),
    )
    asyncio.run(journal.engine.sealer.seal_all())
    assert system.tables.folder.files
    store(records[64:], every_ms=900)
    search = [{}, {"q": "host=a OR a(b"}, {"field.host": "a", "contains": "e"}, {"q": '| regexp "(?P<error>e.)"'}][seed]
    matches = get("messages", limit=1_000, **search)["messages"]

    answer, found = get("patterns", top=1_000, **search), []
    for kind in answer["patterns"]:
        messages = get("messages", q=kind["query"], limit=1_000)["messages"]
        assert kind["messages"] == len(messages) == sum(kind["trend"])
        assert kind["first"] == messages[0]["time"]
        assert kind["last"] == messages[-1]["time"]
        assert kind["example"]["id"] == messages[-1]["id"]
        follower = Matcher(search_params.search({"q": kind["query"]}))
        last = get(f"messages/{messages[-1]['id']}")  # without extracted fields
        assert follower.matches(Message(last["id"], last["msg"], json.dumps(last["fields"])))
        found += messages
    assert [message["id"] for message in matches] == sorted(message["id"] for message in found)
    assert len(matches) == answer["messages"]
    assert answer["approximate"] is False
    assert search or any("<*>" in kind["query"] for kind in answer["patterns"])


@pytest.mark.slow
def test_nodes_and_facades_compute_the_same_forms():
    """A follower sees what a search finds, and a query spells each form."""
    texts = [text for seed in range(10) for text in odd_texts(random.Random(seed), 30)]
    found = column_forms.of_texts(pa.array(texts)).to_pylist()

    assert found == list(map(masking_for_patterns.form_of, texts))
    assert found == [masking_for_patterns.parsed(masking_for_patterns.spelled(form)) for form in found]


@pytest.mark.parametrize(
    ("text", "pattern"),
    [
        ("Took 12 ms on web-1", "Took <*> ms on <*>"),
        ("Mon Dec 21 10:00:01 2026 GET /a/b?c=d from ann@example.org", "<*> GET <*> from <*>"),
        ("Report.pdf from shop.asia:443 in <1 ms, 2048 bytes (2 KB)", "<*> from <*> in <*> ms, <*> bytes"),
        ("用户123登录失败", "用户<*>登录失败"),
        ("Upload failed: Http2Error", "Upload failed: Http2Error"),
        ("Traceback:\n  File x, line 3\n    run()\nKeyError: 'id'", "Traceback: KeyError: 'id'"),
        ('{"level":"info","message":"Cart 7 is \\"full\\"","user":"ann"}', 'Cart <*> is "full"'),
        ('{"log":"{\\"msg\\":\\"Card 7 declined\\",\\"by\\":\\"x\\"}\\n","stream":"stdout"}', "Card <*> declined"),
        ('{\n  "msg": "Card 7 declined",\n  "by": "x"\n}', "Card <*> declined"),
        ('2026-12-20T10:00:01.123Z stdout F {"msg":"Card 7 declined"}', "Card <*> declined"),
        ('ts=1 level=info msg="Card 7 declined" user=ann', "Card <*> declined"),
        ('{"order":7,"state":"Paid"}', '{"order":<*>,"state":"Paid"}'),
    ],
)
def test_a_pattern_is_the_message_without_its_values(store, get, text, pattern):
    """It keeps the case of the text, and leaves out wrappers and stack frames."""
    store(lines([text]))

    assert {pattern: 1} == listed(get("patterns"))


@pytest.mark.slow
@pytest.mark.usefixtures("short_scans")
def test_similar_texts_are_one_pattern_with_a_level_and_a_trend(store, get):
    """Also if nodes answer in many parts. Words for trouble keep patterns apart."""
    store(lines(f"User {name} left" for name in NAMES[:600]), every_ms=1_000)
    store(lines(["User 7 left"], level="warn"), begin_ms=BEGIN_MS + 1)
    store(lines(f"job sync was {end}" for end in ("aborted", "killed", "refused", "done")))
    answer = get("patterns", top=4, to=ids.text_of_ms(BEGIN_MS + 1_200_000))
    first = answer["patterns"][0]

    assert "User <*> left" == first["pattern"]
    assert 601 == first["messages"]
    assert "warn" == first["level"]
    assert [31] + [30] * 19 + [0] * 20 == first["trend"]
    assert 30 == answer["trend"]["step_s"]
    assert BEGIN_MS == 1_000 * datetime.fromisoformat(answer["trend"]["from"]).timestamp()
    assert 4 == len(answer["patterns"])
    assert answer["more_patterns"] is True
    assert answer["approximate"] is False


@pytest.mark.slow
def test_counts_group_by_the_same_patterns_in_every_step(store, get):
    """Also in a later response, which has only one of the names, and with statistics."""
    store(({"_msg": f"User {name} left", "ms": 2} for name in NAMES[:6]), every_ms=1_000)
    store(lines(["Disk 1 full", "Disk 22 full"], ms=7, level="error"))
    [whole] = get("counts", by="@pattern", step="all", of="ms")["counts"]
    [late] = get("counts", group="@pattern,@level", step="1s", after=ids.last_id(BEGIN_MS + 4_999))["counts"]

    assert {"User <*> left": 6, "Disk <*> full": 2} == whole["by"] == listed(get("patterns"))
    assert 12 == whole["stats_by"]["User <*> left"]["sum"]
    assert [{"values": ["User <*> left", None], "messages": 1}] == late["groups"]
    found = get("messages", q='@pattern="Disk <*> full"', **{"with": "matches"})["messages"]
    assert [[], []] == [message["matches"]["msg"] for message in found]


@pytest.mark.slow
def test_new_kinds_are_neither_merged_into_old_ones_nor_lost_among_them(store, get):
    """New names in an old kind are not news, and the history reaches back before `from`."""
    old = [f"{name} {name} {name}" for name in NAMES[:3_000]] + [f"no mail for {name} today" for name in NAMES[:40]]
    old += [f"payment was stopped by {name}" for name in NAMES[:12]] * 5
    store(lines(old, level="error"))
    new = ["payment was stopped by bank", "no mail for timeout today", *["no mail for anybody today"] * 5]
    new += [f"ledger of {name} is locked" for name in NAMES[:34]]
    recent = lines([*new, *old, "no mail for zed today"], level="error") + lines(["hello"] * 99, level="info")
    store(recent, begin_ms=BEGIN_MS + 3_600_000)
    answer = get("patterns", new_since=LATER, top=4, **{"from": LATER})

    assert {"ledger of <*> is locked": 34, new[2]: 5, new[0]: 1, new[1]: 1} == listed(answer)
    assert answer["more_patterns"] is True
    assert answer["approximate"] is False
    for kind in answer["patterns"]:
        assert kind["messages"] == len(get("messages", q=kind["query"])["messages"])
    assert [] == get("patterns", new_since=LATER, q="payment -bank")["patterns"]


@pytest.mark.slow
def test_a_new_error_under_an_old_text_is_a_new_kind(store, get):
    """Structured loggers put the cause into a field."""
    old = [{"_msg": "Request failed", "err": f"order {number} not found"} for number in range(9)]
    store([*old, {"_msg": "Request done"}])
    new = [*lines(["Request failed"] * 5, error="No column VAT"), *lines(["Request done"], err="<nil>")]
    store([*old, *new], begin_ms=BEGIN_MS + 3_600_000)
    [counted] = get("counts", by="@pattern", step="all")["counts"]

    assert {"Request failed: No column VAT": 5} == listed(get("patterns", new_since=LATER))
    assert listed(get("patterns")) == counted["by"]


@pytest.mark.slow
def test_a_node_ends_a_reply_before_it_drops_a_form(system, store, monkeypatch):
    """Random text has as many forms as messages."""
    monkeypatch.setattr("nodes.query.reducers.message_patterns.MOST_BYTES", 240_000)
    rng, journal = random.Random(1), next(iter(system.nodes.values())).journal
    store(lines("".join(rng.choices("😀😁😂😃", k=20)) for _ in range(2_200)))
    first = asyncio.run(Scanner(journal).scan(Classify()))
    second = asyncio.run(Scanner(journal).scan(Classify(before=first.next)))

    assert first.next
    assert 2_200 == len(first.forms) + len(second.forms)
    assert second.next is None


@pytest.mark.slow
@pytest.mark.usefixtures("short_scans")
def test_an_answer_says_what_it_has_left_out(system, store):
    """Time runs out in the range, in the history, and for the examples."""
    store(lines(["old"] * 2_000))
    store(lines(["new"] * 2_000), begin_ms=BEGIN_MS + 3_600_000)
    search = message_patterns.PatternSearch(
        system.client, Timing(), lambda: False, clock=itertools.count(0, 100).__next__
    )
    answer = search.answer(message_patterns.parse({"new_since": LATER}))

    assert answer.approximate
    assert 0 < answer.messages < 2_000
    assert "were examined" in answer.note
    assert "may not be new" in answer.note


@pytest.mark.slow
@pytest.mark.usefixtures("short_scans")
def test_a_later_response_of_a_count_says_that_it_may_merge_other_forms(store, get, monkeypatch):
    """It has had no time to see the names of the earlier responses."""
    store(lines(f"User {name} left" for name in NAMES[:9]))
    store(lines(["User zed left"] * 2_000), begin_ms=BEGIN_MS + 3_600_000)
    monkeypatch.setattr(message_patterns, "NAMES_S", 0.0)
    [step] = get("counts", by="@pattern", after=ids.last_id(BEGIN_MS + 3_599_999))["counts"]

    assert ["user zed left"] == list(step["by"])
    assert step["approximate"] is True


@pytest.mark.slow
def test_a_search_that_fits_no_query_is_reported(store, get):
    """A query has at most 4,000 characters and 100 terms."""
    store(lines(["text"]))

    for long in ("-" + "x" * 3_995, "t " * 100):
        answer = get("patterns", q=long)
        assert '@pattern="text"' == answer["patterns"][0]["query"]
        assert answer["approximate"] is True


@pytest.mark.parametrize("params", [{"new_since": "then"}, {"top": "0"}, {"step": "1m"}, {"q": "@pattern=took"}])
def test_bad_parameters_are_refused(http, params):
    """With status 400."""
    assert 400 == http.simulate_get("/v1/patterns", params=params).status_code


def test_an_empty_range_has_no_patterns(get):
    """And it is complete."""
    answer = get("patterns", new_since="1h")

    assert 0 == answer["messages"]
    assert [] == answer["patterns"]
    assert answer["approximate"] is False


def test_a_pattern_lasts_from_the_oldest_to_the_newest_message_of_any_of_its_texts(store, get):
    store(
        lines(f"User {name} left" for name in (NAMES[3], *NAMES[:3], NAMES[6], *NAMES[4:6], NAMES[2])), every_ms=1_000
    )

    answer = get("patterns", top=1)

    [kind] = answer["patterns"]
    assert kind["first"] == ids.text_of_ms(BEGIN_MS)
    assert kind["last"] == ids.text_of_ms(BEGIN_MS + 7_000)
    assert kind["example"]["msg"] == f"User {NAMES[2]} left"
    assert answer["more_patterns"] is False


def test_a_rare_error_goes_before_frequent_chatter_only_among_new_patterns(store, get):
    store(lines(["hello"] * 3, level="info") + lines(["disk failed"], level="error"), begin_ms=BEGIN_MS + 3_600_000)

    assert listed(get("patterns", top=1, new_since=LATER)) == {"disk failed": 1}
    assert listed(get("patterns", top=1)) == {"hello": 3}


@pytest.mark.slow
def test_a_pattern_is_new_if_no_earlier_match_of_the_same_search_has_it(store, get):
    store(lines(["disk failed"], host="other") + lines(["hello"], host="a"))
    store(lines(["disk failed", "hello"], host="a"), begin_ms=BEGIN_MS + 3_600_000)

    assert listed(get("patterns", q="host=a", new_since=LATER)) == {"disk failed": 1}
    assert listed(get("patterns", new_since=LATER)) == {}
    assert get("patterns", new_since=LATER, **{"from": ids.text_of_ms(BEGIN_MS + 3_600_001)})["messages"] == 1


def test_a_history_of_too_many_texts_still_knows_the_recent_ones_and_says_what_it_lacks(store, get, monkeypatch):
    monkeypatch.setattr(message_patterns, "MOST_FORMS", 3)
    store(lines(["known", "aa", "bb bb", "cc cc cc", "dd dd dd dd", "zed"]))
    store(lines(["known", "zed", "a new kind"]), begin_ms=BEGIN_MS + 3_600_000)

    answer = get("patterns", new_since=LATER)

    assert listed(answer) == {"a new kind": 1}
    assert answer["approximate"] is True


@pytest.mark.parametrize(
    "search",
    [
        {"q": "host=a OR host=b"},
        {"field.host": ["a", "b"]},
        {"contains": "disk 1"},
        {"q": '> host=(a, b) | extract "disk <n>"'},
    ],
)
def test_the_query_of_a_pattern_keeps_the_whole_search(store, get, search):
    store(lines(["disk 1 full", "hello"], host="a") + lines(["disk 2 full"], host="c"))

    [kind] = [kind for kind in get("patterns", **search)["patterns"] if kind["pattern"] != "hello"]

    assert [message["msg"] for message in get("messages", q=kind["query"])["messages"]] == ["disk 1 full"]


def test_examples_are_fetched_in_several_batches(store, get):
    texts = [f"{name} {name}s {name}ed" for name in NAMES[: READ_IDS + 1]]
    store(lines(texts))
    answer = get("patterns")
    assert {row["pattern"]: row["example"]["msg"] for row in answer["patterns"]} == {text: text for text in texts}
