"""What every stage and function promises. A new one is tested here by its `example`, without a change to this file."""

import itertools
import json
import math
import random

import pyarrow as pa
import pytest

from common import ids
from common.errors import QueryError
from common.protocol.log_message import Message, canonical
from common.query import functions
from common.query.arrow import columns
from common.query.conditions.message_matching import DecodedMessage
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.editor import language_reference
from common.query.functions.base import CUSTOM, Accumulator, Finishing, Input, ListAggregate
from common.query.pipelines.column_types import NOW
from common.query.pipelines.column_types import NUMBERS as NUMBER_TYPE
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.pipelines.single_message_stages import MessageRow
from common.query.protocol.tables import decoded_plan, encoded_plan
from common.query.stages.base import RowStage
from common.query.syntax.parser import parse, parse_table
from common.query.syntax.stage_arguments import FunctionWithSyntax
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.reducers.grouping import CustomMerge, partial_of
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.support.samples import SAMPLE_RECORDS
from tests.support.selection.cases import quick_only

ENTRIES = [
    *language_reference.row_stages(),
    *language_reference.table_stages(),
    *language_reference.aggregates(),
    *language_reference.scalars(),
]
NUMBERS = [0.0, 1.0, -1.0, 0.5, -2.5, 0.49999999999999994, 7.0, 1e15, -1e308, None]
TEXTS = ["", " 3 ", "Web-1", "ÉİΣ ß", "1e400", "250ms", "1.5 KiB", "😀\0", None]
NAMES = ["took", "user", "host", "version", "status", "x"]
STAGE_TEMPLATES = [
    *("rename {} as {}", "fields {}, msg, @time, level, @shape(path), @service as s, x as {}", "where {}=*", "-{}=*"),
    *("math {} * 2 as {}", "math lower({}) as {}", "math len({}) as {}", "where {}>1", "where {}=(20.0, 0.250, 2, a)"),
    *('extract "took <{}>ms"', 'regexp "(?P<{}>[0-9])" from {}', "where error OR {}=200"),
]
MESSAGES = [
    Message(
        ids.id_at(number * 10**9, number), record["_msg"], canonical({k: v for k, v in record.items() if k != "_msg"})
    )
    for number, record in enumerate(SAMPLE_RECORDS, 1)
]


def parsed_example(entry):
    """Only a query that groups by time can have a step, and it needs one."""
    return parse_table(entry.example, step_ms=1_000 if "by @time" in entry.example else 0)


def by_name(entry):
    return entry.name


@pytest.mark.parametrize("entry", ENTRIES, ids=by_name)
def test_it_is_explained_and_its_example_reaches_a_node(entry):
    plan = parsed_example(entry).plan

    assert entry.summary
    assert entry.usage.split("(")[0].split()[0] in entry.example
    assert plan == decoded_plan(encoded_plan(plan))


@pytest.mark.parametrize("name", functions.scalars())
def test_a_function_gives_the_same_for_columns_and_for_single_cells(name):
    function = functions.scalars()[name]
    if isinstance(function, FunctionWithSyntax) and "of_cells" not in vars(type(function)):
        return  # it stands for another formula
    samples = [NUMBERS if expected is Input.NUMBER else TEXTS for expected in function.inputs]
    rows = list(itertools.product(*samples))
    types = [pa.float64() if expected is Input.NUMBER else pa.string() for expected in function.inputs]
    arguments = [pa.array(cells, cell_type) for cells, cell_type in zip(zip(*rows, strict=True), types, strict=True)]
    single = MessageRow(DecodedMessage("", ""))
    batch = BatchRows(MessageBatch([]), columns.constant(0, value=True), TimeBudget(math.inf))

    of_columns = batch.compute(function, *arguments).to_pylist()

    assert dict(zip(rows, of_columns, strict=True)) == {row: single.compute(function, *row) for row in rows}


@pytest.mark.parametrize("entry", ENTRIES, ids=by_name)
def test_the_row_stages_of_an_example_do_the_same_to_a_batch_and_to_single_messages(entry):
    table = parsed_example(entry)
    searched = table.search.stages if isinstance(table.search, StagedQuery) else ()
    planned = itertools.takewhile(
        lambda stage: isinstance(stage, RowStage) and NOW not in stage.reads(), table.plan.stages
    )
    stages = [*searched, *planned]

    assert_same_for_batch_and_single_messages(stages)


@pytest.mark.parametrize("seed", quick_only([0], range(2)))
def test_random_pipelines_do_the_same_to_a_batch_and_to_single_messages(seed):
    chance = random.Random(seed)
    for _ in range(40):
        parts = [part.format(*chance.choices(NAMES, k=2)) for part in chance.choices(STAGE_TEMPLATES, k=4)]
        try:
            query = parse("> | " + " | ".join(parts))
        except QueryError:  # such as for a field that `fields` has removed
            continue
        assert_same_for_batch_and_single_messages(query.stages)


def assert_same_for_batch_and_single_messages(stages):
    batch = BatchRows(MessageBatch(MESSAGES), columns.constant(len(MESSAGES), value=True), TimeBudget(math.inf))

    for stage in stages:
        if len(batch):
            stage.apply(batch)
    singles = [MessageRow(DecodedMessage(sent.msg, sent.fields, "", sent.id)).run(stages) for sent in MESSAGES]

    assert [row.is_kept for row in singles] == batch.batch.mask.to_pylist(), stages
    kept = [row for row in singles if row.is_kept]
    names = {*batch.batch.names(), *(name for row in kept for name in row.fields())}
    for name in names:
        texts = [
            value if isinstance(value, str | None) else json.dumps(value)
            for value in (row.fields().get(name) for row in kept)
        ]
        assert texts == batch.field(name).to_pylist(), (name, stages)


# Without the aggregates that pick a row, because only a table knows the positions of rows.
ACCUMULATING = [
    name
    for name, function in functions.aggregates().items()
    if function.accumulator is not Accumulator and not function.picks_row
]
RNG = random.Random(0)
GROUPS_OF_NUMBERS = [
    [0.1, 0.2, -0.3],
    [7.0],
    [1e15, 0.001],
    [1 / 3, 2.0, 2.0],
    [1e-20, 5e-324],
    [4e15, 4e15, 4e15, -4e15],
    [round(RNG.gauss(0, 1_000), RNG.randrange(9)) for _ in range(500)],
]


def with_arrow(function, numbers):
    """The result of an aggregate for one group, and whether it is marked as approximate."""
    if isinstance(function, ListAggregate):
        different = sorted(set(numbers))
        weights = [numbers.count(number) for number in different]
        return function.finish(pa.array([different]), pa.array([weights]), NUMBER_TYPE)[0].as_py(), False
    custom = CustomMerge("", function.merge)
    merges = {part: custom if kernel == CUSTOM else kernel for part, kernel in function.merges.items()}
    merged = partial_of({"key": pa.repeat(0, len(numbers))}, function.add(pa.array(numbers)), merges)
    absent = pa.nulls(1, pa.float64())
    state = {part: merged[part].combine_chunks() if part in merged.column_names else absent for part in function.merges}
    marks = []
    return function.finish(state, Finishing(1, None, None, lambda: marks.append(True)))[0].as_py(), bool(marks)


@pytest.mark.parametrize("numbers", GROUPS_OF_NUMBERS, ids=lambda numbers: str(numbers[0]))
@pytest.mark.parametrize("name", ACCUMULATING)
def test_an_aggregate_gives_the_same_for_columns_and_for_single_numbers(name, numbers):
    kind = functions.aggregates()[name]
    function = kind(kind.parameter_in(kind.spellings()[0]))
    merged, other = kind.accumulator(), kind.accumulator()
    for place, number in enumerate(numbers):
        (merged if place % 2 else other).add(number)
    merged.merge(other)
    states = [merged]
    if kind.sliding_accumulator:
        states.append(kind.sliding_accumulator())
        for number in [12.5, *numbers]:
            states[-1].add(number)
        states[-1].remove(12.5)

    for state in states:
        assert with_arrow(function, numbers) == (function.result_of(state), function.is_approximate(state))
