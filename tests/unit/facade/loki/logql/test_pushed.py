"""LogQL on pushed lines: each comes back as it was sent, and all ways to evaluate a query agree.

tests/tools/compare_loki compares the answers with those of Loki itself.
"""

import itertools
import json
import random
from contextlib import suppress

import pytest

from common import ids
from common.config import Limits
from common.errors import RequestError
from common.query.arrow.columns import constant
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.loki.pushed_line_expressions import Asked, PushReading
from common.query.protocol.search import Matcher, condition_of
from common.query.records.original_number_spellings import as_sent
from facade.loki.logql.parser import parse_log
from facade.loki.logql.pipeline import LogPipeline
from nodes.query.evaluation.apply_search_to_batch import matching
from nodes.query.evaluation.loki_lines import logql_pipeline, restore_lines_and_labels
from nodes.query.shortcuts import line_sizes, pruning
from nodes.storage.arrow_batch_exports import MessageBatch
from nodes.storage.value_types import SegmentLimits
from tests.support.logql_questions import messages_of, pushed, restored
from tests.support.nodes.journals import range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.selection.cases import quick_only
from tests.tools.compare_loki import cases, streams
from tests.unit.facade.loki.pushing import pushed_messages

ORDER = '{"level":"error","msg":"card declined","order":{"id":7,"total":19.90},"app":"ledger","tags":["a"]}'


def found(query, messages):
    log_pipeline = LogPipeline(parse_log(query))
    mask = matching(MessageBatch(messages), log_pipeline.translation.search).to_pylist()
    return [log_pipeline.apply(message) for message, hit in zip(messages, mask, strict=True) if hit]


def test_our_own_routes_get_the_text_and_the_fields_without_the_notes():
    [message] = pushed([ORDER])

    assert "card declined" == message.msg
    fields = (
        '{"level":"error","order.id":7,"order.total":19.90,"app_extracted":"ledger","tags":"[\\"a\\"]","app":"shop"}'
    )
    assert fields == as_sent(message.fields)


def test_values_that_are_stored_anyway_are_not_stored_again():
    first, second = pushed([ORDER.replace("19.90", "5"), ORDER.replace("19.90", "6").replace("card", '\\"card\\"')])

    assert json.loads(first.fields)["threefold.layout"] == json.loads(second.fields)["threefold.layout"]
    assert "threefold.remainder" not in second.fields


@pytest.mark.sampled
@pytest.mark.parametrize("limits", [Limits(), Limits(fields=3, fields_bytes=300)])
@pytest.mark.parametrize("rounds", quick_only([5], [5, 15]))
def test_any_line_comes_back_byte_for_byte(limits, rounds):
    chance = random.Random(1)
    pieces = [
        *"{}[]\":,\\$' \n\t",
        "$f",
        "\\u00e9",
        "é",
        "\\n",
        "null",
        "1.50",
        "-\ue000" + "0",
        '"a":',
        '"msg":"x"',
        '"a.b":1',
    ]
    pieces += ['"threefold.layout":"x"', '",":",",', "\x1b[31m", "a=b"]
    lines = [ORDER, *streams.ODD_JSON, *streams.BROKEN, *streams.ODD_LOGFMT, *streams.BLANK]
    for line in list(lines) * rounds:
        start = chance.randrange(len(line) + 1)
        lines.append(line[:start] + chance.choice(pieces) + line[start + chance.randrange(3) :])
    labels, metadata = {"app": "shop", "level": "1", "user": 'it\'s "$f"'}, {"app": "other", "trace.id": "t"}

    entries = list(map(restored, pushed(lines, labels, metadata, limits)))

    assert lines == [entry.line for entry in entries]
    for entry in entries:
        assert labels | {"service_name": "shop"} == entry.stream
        assert {"app_extracted": "other", "trace_id": "t"}.items() <= entry.metadata.items()


@pytest.mark.parametrize(
    ("query", "is_found"),
    [
        ('{service_name="shop"}', True),
        ('{service_name="ledger"}', False),
        ('{level="error"}', False),
        ('{trace_id="t"}', False),
        ('{app="shop"} | trace_id="t"', True),
        ('{app="shop"} | level="error"', False),
        ('{app="shop"} |= "shop"', False),
        ('{app="shop"} |= `"level":"error"` |= `"id":7,"total":19.90`', True),
        ('{app="shop"} | json | app="shop" | app_extracted="ledger" | order_total="19.90" | tags=""', True),
        ('{app="shop"} | json o="order" | line_format "{{.o}}" | json | id=7', True),
        ('{app="shop"} | json | level > 5', True),
        ('{app="shop"} | json | level > 5 | __error__=""', False),
        ('{app="shop"} | line_format "a b=1" | logfmt | b=1', True),
        ('{app="shop"} | line_format "a" | json | __error__="JSONParserErr"', True),
    ],
)
def test_selectors_see_the_labels_and_filters_the_line(query, is_found):
    assert is_found == bool(found(query, pushed([ORDER], metadata={"trace_id": "t"})))


def test_one_query_gives_each_kind_of_record_its_own_meaning():
    [message] = pushed([ORDER])
    of_other_route = message._replace(fields=as_sent(message.fields))
    both = [message, of_other_route]

    assert [ORDER, "card declined"] == [line.text for line in found('{app="shop"} |= "card" | json | order_id=7', both)]
    assert ["card declined"] == [line.text for line in found('{app="shop"} | order_id=7', both)]
    assert [ORDER] == [line.text for line in found('{app="shop"} |= `"msg"`', both)]


def check_columns_against_single_lines(seed, count, monkeypatch):
    monkeypatch.setattr(restore_lines_and_labels, "FEW_LAYOUTS", 1_000)
    chance = random.Random(seed)
    sent = streams.random_streams(seed, lines=5)
    messages = messages_of(streams.push_body(sent))
    entries = list(map(restored, messages))
    batch, everything = MessageBatch(messages), constant(len(messages), value=True)
    sizes = line_sizes.line_bytes(restore_lines_and_labels.PushedRecords(batch, everything, TimeBudget(60)))
    assert [len(entry.line.encode()) for entry in entries] == sizes.to_pylist()
    for case in cases.random_cases(sent, seed, count):
        with suppress(RequestError):
            query = parse_log(case.query)
            translation = LogPipeline(query).translation
            mask = matching(batch, translation.search).to_pylist()
            assert list(map(Matcher(translation.search).matches, messages)) == mask, case.query

            label = chance.choice(("status", "user", "took", "size", "app_extracted", "a_b", "_2xx", "__error__"))
            asked = [(Asked.PASSES, ""), (Asked.LINE, ""), (Asked.ALL_LABELS, ""), (Asked.LABEL, label)]
            reading = PushReading(*chance.choice(asked), query.stages)
            by_column = logql_pipeline.read(
                restore_lines_and_labels.PushedRecords(batch, everything, TimeBudget(60)), reading
            )
            assert list(map(reading.of_entry, entries)) == by_column.to_pylist(), (case.query, reading.asked, label)


@pytest.mark.parametrize("count", quick_only([15], [15, 100]))
def test_columns_give_the_same_as_single_lines(monkeypatch, count):
    """test_columns.py has an example of each rule."""
    check_columns_against_single_lines(1, count, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("written", "remainder"),
    [
        ('"2025-11-24T08:00:00Z"', None),
        ('"2025-11-24T09:30:00.123+01:30"', None),
        ('"2025-11-24T04:30:00.123-03:30"', None),
        ('"2025-11-24 08:00:00.123456Z"', None),
        ('"2025-11-24T08:00:00.123456789Z"', "789"),
        ('"2025-11-24T08:00:00.12Z"', ".12"),
        ("1763971200.1234567", "7"),
        ("1763971200123", None),
    ],
)
def test_the_time_of_a_line_is_spelled_from_its_id(written, remainder):
    line = f'{{"ts":{written},"msg":"paid"}}'
    body = json.dumps({"streams": [{"stream": {"app": "shop"}, "values": [["1763971200123456400", line]] * 20}]})
    messages = pushed_messages(body.encode(), keeps_times=True)

    assert remainder == json.loads(messages[0].fields).get("threefold.remainder")
    value = written.strip('"')
    assert [line] * 20 == [
        hit.text for hit in found(f'{{app="shop"}} |= `{value[-9:]}` | json | ts="{value}"', messages)
    ]


@pytest.mark.parametrize(("members", "characters"), [(200, 250), (310, 100), (3, 20_000)])
def test_a_line_that_leaves_no_room_for_its_notes_stays_exact_and_in_its_stream(members, characters):
    line = json.dumps({"msg": "paid"} | {f"k{n}": "é" + "x" * characters for n in range(members)})

    [entry] = map(restored, pushed([line], {"app": "web"}, {"app": "other"}))

    assert line == entry.line
    assert "web" == entry.stream["app"]


def test_a_capture_may_have_the_escapes_of_the_line():
    assert found(r'{app="shop"} | regexp `:"(?P<m>.*)"` | m=`one\ntwo`', pushed([r'{"msg":"one\ntwo"}']))


@pytest.mark.slow
def test_more_layouts_than_the_cache_keeps_are_read_in_slices(monkeypatch):
    monkeypatch.setattr("common.query.loki.restoring_pushed_lines.CACHED_LAYOUTS", 4)
    monkeypatch.setattr(restore_lines_and_labels, "SLICE_ROWS", 3)
    lines = [json.dumps({"msg": "paid", f"key{n}": 1, "n": n}) for n in range(10)]

    assert lines[4:] == [line.text for line in found('{app="shop"} |= `"n":` | json | n >= 4', pushed(lines))]


def test_a_large_record_keeps_all_its_labels_and_the_names_of_its_metadata():
    labels = {f"label{n}": str(n) * 2_040 for n in range(9)} | {"app": "web"}
    metadata = {f"key{n}": "v" * 495 for n in range(128)}

    entry = restored(pushed(["x"], labels, metadata)[0])

    assert labels.items() <= entry.stream.items()
    assert metadata.keys() <= entry.metadata.keys()


@pytest.mark.parametrize("expression", ["", "(?i)"])
def test_the_expression_of_an_empty_variable_matches_every_value(expression):
    assert 1 == len(found(f'{{app="shop"}} | json | level=~"{expression}"', pushed([ORDER])))


@pytest.mark.slow
def test_the_labels_of_an_oversized_stream_are_cut_alike_for_each_line():
    labels = {f"k{number}": "v" for number in range(6_000)}
    first, second = map(restored, pushed(["a", "b"], labels))

    assert "a" == first.line
    assert "b" == second.line
    assert first.stream == second.stream
    assert 1_000 < len(first.stream) < len(labels)


@pytest.mark.slow
def test_an_oversized_stream_keeps_its_service():
    labels = {"app": "checkout-service"} | {f"l{number}": f"v{number}" for number in range(3_000)}

    assert 1 == len(found('{app="checkout-service", service_name="checkout-service"}', pushed(["hello"], labels)))


@pytest.mark.parametrize("count", quick_only([4], [4, 15]))
async def test_a_selector_skips_only_parts_without_its_streams_also_if_their_lines_name_them(count):
    rng = random.Random(1)
    journal = MemoryJournal(
        MemoryTables(), itertools.count(100).__next__, sizes=SegmentLimits(segment_rows=4, indexed_rows=0)
    )
    journal.maintenance.sealing = True
    lines = ["GET /shop", "app=shop service_name=shop", ORDER, '{"msg":"paid","service_name":"shop"}']
    parts = [pushed(["GET /shop"] * 4, {"service_name": "proxy", "app": "proxy"})]
    for _ in range(count):
        senders = [{rng.choice(["app", "service_name", "job", "pod"]): rng.choice(["shop", "proxy"])} for _ in range(2)]
        metadata = rng.choice([{}, {}, {"app": "shop"}])
        parts.append([pushed([rng.choice(lines)], rng.choice(senders), metadata)[0] for _ in range(4)])
    parts = [[message._replace(id=ids.new_id()) for message in part] for part in parts]
    await journal.commit([range_of([message for part in parts for message in part])], None)
    await journal.engine.sealer.seal_all()

    def check(log):
        indexes = [index for segment in log.overlapping("", "~") for index in log.stored_reader(segment).indexes]
        for name, test in itertools.product(["app", "service_name"], ['="shop"', '=~"sh.p"', '="unknown_service"']):
            search = LogPipeline(parse_log(f"{{{name}{test}}}")).translation.search
            kept = [pruning.may_match(condition_of(search), index) for index in indexes]
            assert not kept[0] or "unknown" in test
            for part, is_kept in zip(parts, kept, strict=True):
                assert is_kept or not matching(MessageBatch(part), search).true_count, (name, test, part)

    await journal.engine.in_background(check)
