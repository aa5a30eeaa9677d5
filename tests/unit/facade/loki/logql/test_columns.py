"""Nodes evaluate LogQL on whole columns of pushed lines. For each rule, that must equal the meaning for one line."""

import pyarrow as pa
import pytest
from msgspec.structs import replace

from common.protocol.log_message import Message
from common.query.arrow.columns import constant
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.loki import prefilters
from common.query.loki.pushed_line_expressions import Asked, PushReading
from common.query.loki.run_pipeline_on_line import LabelledLine
from common.query.pipelines.expressions import Value
from facade.loki.logql.parser import parse_log
from facade.loki.logql.translate_to_search import WHOLE_LINE, Translation, either
from nodes.query.evaluation.apply_search_to_batch import matching
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.filters import Evaluator
from nodes.query.evaluation.loki_lines import logql_pipeline, restore_lines_and_labels
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.support.logql_questions import pushed, restored, stages_of

LINES = [
    '{"msg":"paid","a":1,"b":"x","app":"own"}',
    '{"msg":"paid","a":7,"b":"y","app":"own"}',
    '{"msg":"say \\"hi\\"\\tnow\\nthen","a":"many","b":"\\u0041lpha","list":[1,"two"],"none":null}',
    '{"a":1.50,"b":"caf\\u00e9","c":2.50,"o":{"k":"v"},"2xx":3,"app_extracted":"first","app":"second"}',
    '{"log":"stack\\n","b":"x\ufffdy","c":"bell\\u0007"}',
    '{"a":1,"b":oops,"c":3}',
    '{"a":"many"',
    '{"b":"\\u0042eta",broken',
    ' {"a":2}',
    "a=7 b=x app=own took=1.5s size=2KiB 2xx=3 c.d=4",
    'said="x a=1 y" a=2 b= b="two words" took=1m30s size=1.5kB',
    'a=0x1p4 b="tab\\there" took=2d size=big',
    "a=1 took=1500ms size=1500 level=error",
    "GET /a took 20ms cafe\u0301 Stra\u00dfe",
    "\x1b[31mb=red\x1b[0m day",
    "",
]
TIMED_LINES = [
    f'{{"time":{time},"msg":"paid","total":1.50}}'
    for time in ('"2025-11-24 08:00:00.123+00:00"', '"2025-11-24T08:00:00.123456789Z"', "1763971200.1")
]


class Pushed:
    """Lines of two streams, as a batch and one by one."""

    def __init__(self):
        messages = pushed(LINES, {"app": "shop"}, {"trace": "t"}) + pushed(
            LINES[:4] + LINES[9:10], {"pod": "x", "b": "sent"}
        )
        self.batch = MessageBatch(messages)
        self.entries = list(map(restored, messages))

    def by_column(self, reading):
        everything = constant(len(self.entries), value=True)
        return logql_pipeline.read(
            restore_lines_and_labels.PushedRecords(self.batch, everything, TimeBudget(60)), reading
        ).to_pylist()

    def after(self, stages):
        """Each line after all stages."""
        lines = list(map(LabelledLine.of, self.entries))
        for line in lines:
            for stage in stages:
                line.apply(stage)
        return lines


@pytest.fixture(scope="module")
def log():
    return Pushed()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("", "app trace detected_level"),
        ("| json", "a b c list none o_k _2xx log msg app app_extracted b_extracted __error__ __error_details__"),
        ('| pattern "<x>"', "x"),
        ("| logfmt", "a b c_d _2xx app_extracted __error__"),
        ("| logfmt --keep-empty", "day b"),
        ('| logfmt x="a", app', "x app_extracted"),
        ('| json x="list", y="o", z="none", w="b"', "x y z w __error__"),
        ('| json app="a", b="a"', "app app_extracted b"),
        ('| logfmt | json a="c"', "a"),
        ('| logfmt | regexp "(?P<a>[0-9]+)ms"', "a"),
        ('| pattern "<_> <x> took <y>ms"', "x y"),
        ('| pattern "a=<app> <x>"', "app_extracted x"),
        ("| logfmt | drop a | json", "a"),
        ('| logfmt | drop a, b="x"', "a b"),
        ('| logfmt | keep a, b="x"', "a b app"),
        ("| logfmt | keep a", "b"),
        ("| logfmt | label_format b=a", "a b"),
        ("| logfmt | label_format x=a, y=a", "x y"),
        ("| logfmt | label_format x=a, y=x", "x y"),
        ('| logfmt | label_format x="{{.a}}!"', "x"),
        ("| decolorize | logfmt", "b"),
        ('| json | line_format "{{.o_k}}" | json x="a"', "__error__"),
        ("| json | a > 5", "__error__"),
        ("| logfmt | a > 1 or took > 1s", "__error__"),
        ("| logfmt | a > 99 and took > 1s", "__error__"),
        ('| logfmt | took > 1s and __error__="x"', "__error__"),
        ("| json | drop __error__", "__error__"),
    ],
)
def test_a_label_is_that_of_the_single_line(log, text, names):
    stages = stages_of(text)
    lines = log.after(stages)
    for name in names.split():
        assert log.by_column(PushReading.after(stages, Asked.LABEL, name)) == [line.get(name) for line in lines], name


@pytest.mark.parametrize("text", ["", "| decolorize", '| json | line_format "{{.b}}"', '| line_format "{{.app}}!"'])
def test_a_line_is_that_of_the_single_line(log, text):
    stages = stages_of(text)

    assert log.by_column(PushReading.after(stages, Asked.LINE)) == [line.text for line in log.after(stages)]


@pytest.mark.parametrize(
    ("asked", "text"),
    [
        (Asked.STREAM, ""),
        (Asked.STREAM_NAMES, ""),
        (Asked.ALL_LABELS, '| json x="c", app="a"'),
        (Asked.ALL_LABELS, '| pattern "a=<app> <x>" | label_format y=x'),
        (Asked.ALL_LABELS, "| json | keep a, c"),
        (Asked.LABELS_WITH_VALUE, '| json x="c"'),
    ],
)
def test_the_labels_of_a_series_are_those_of_the_single_line(log, asked, text):
    reading = PushReading(asked, stages=stages_of(text))

    assert log.by_column(reading) == list(map(reading.of_entry, log.entries))


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        '|= `"a":1,"b"`',
        r"|= `say \"hi\"\tnow\nthen`",
        "|= `nthen`",
        "|= `u0041lpha`",
        "|= `cafe`",
        "|= `Straße`",
        '|= `[1,"two"]`',
        "|= `2.50`",
        "|= `paid` or `stack`",
        '!= `say "hi"`',
        "!= `paid`",
        '!= `"app"`',
        "|~ `paid|stack`",
        "|~ `(?i)PAID.*own`",
        "!~ `took.*ms`",
        '| json | b="Alpha"',
        '| json | b="café"',
        '| json | b!="sent"',
        '| trace=~""',
        '| a > 0 or trace="t" | __error__=""',
        '| json | service_name="unknown_service"',
        '| json | b="Beta"',
        '| json | __error__="JSONParserErr"',
        '| json | detected_level="unknown"',
        '| logfmt | b="tab\\there"',
        '| line_format "made {{.app}}" |= "made shop"',
        '| label_format x="made {{.app}}" | x="made shop"',
        '| decolorize |= "red day"',
        "| logfmt | a >= 7",
        "| logfmt | a != 1",
        "| logfmt | took == 1.5s",
        "| logfmt | took > 89s",
        "| logfmt | size <= 1500B",
        '| logfmt | size > 1.4999kB | __error__=""',
        '| logfmt | took > 1h or __error__="LabelFilterErr"',
        '| logfmt | took > 1h and __error__="LabelFilterErr"',
        '|= "took" | logfmt | a > 1 | b="x"',
    ],
)
def test_a_search_finds_precisely_the_lines_that_pass_its_filters(log, text):
    """Nodes first look for words that such a line must have, wherever and however it is stored."""
    query = parse_log(f"{{}} {text}")
    passes = [all(map(LabelledLine.of(entry).apply, query.stages)) for entry in log.entries]

    assert any(passes)
    assert matching(log.batch, Translation(query).search).to_pylist() == passes


def test_a_batch_with_too_many_layouts_or_labels_is_read_line_by_line(log, monkeypatch):
    readings = [PushReading(asked) for asked in (Asked.LINE, Asked.STREAM, Asked.ALL_LABELS)]
    expected = list(map(log.by_column, readings))
    monkeypatch.setattr(restore_lines_and_labels, "FEW_LAYOUTS", 1)
    monkeypatch.setattr(logql_pipeline, "MOST_LABELS", 1)

    assert list(map(log.by_column, readings)) == expected


@pytest.mark.shortcuts
def test_sizes_are_those_of_the_lines_beside_other_records_and_restore_no_line(monkeypatch):
    lines = [*LINES, *TIMED_LINES]
    messages = pushed(lines, {"app": "shop"})
    batch = MessageBatch([*messages, Message(messages[0].id, "not pushed", "")])
    monkeypatch.delattr(restore_lines_and_labels.PushedRecords, "lines")
    rows = BatchRows(batch, pa.array([False] + [True] * len(lines)), TimeBudget(60))
    sizes = rows.evaluate(Value(either(WHOLE_LINE, PushReading(Asked.LINE)), "length"), "size")
    assert sizes.to_pylist() == [len(line.encode()) for line in (*lines[1:], "not pushed")]


@pytest.mark.slow
def test_a_record_has_the_required_phrases_of_each_piece_of_its_line():
    lines = [*LINES, *TIMED_LINES, '{"msg": "an\\t order 47 11\\n ok", "a key": 12, "b": [1, "x y"], "c": true } so on']
    for line, message in zip(lines, pushed(lines, {"app": "shop"}), strict=True):
        evaluator = Evaluator(MessageBatch([message]), None, TimeBudget(60), 0)
        pieces = {line[start : start + length] for start in range(len(line)) for length in (5, 12)}
        for piece in (piece for piece in pieces if " " in piece):
            line_filter = replace(stages_of('|= "x"')[0], values=(piece,))
            assert evaluator.evaluate(prefilters.for_line_filter(line_filter)).true_count, (line, piece)
