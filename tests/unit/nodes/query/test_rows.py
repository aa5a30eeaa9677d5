"""A stage sees the rows of a batch as the earlier stages have left them."""

import pyarrow as pa
import pytest

from common.query.conditions.search_cost_limits import TimeBudget
from common.query.grouping.group_by_dimensions import LEVEL, PATTERN, TOPIC
from common.query.labels.loki_labels import Label
from common.query.pipelines.column_types import INTERNAL
from common.query.syntax.parser import parse
from nodes.query.evaluation import apply_search_to_batch, group_by_dimensions
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.unit.nodes.query.small_logs import indexed_batch, message, search_of

MESSAGES = [message(host="a", n=1.5), message(host="b", n="1.5"), message(host="c")]


def rows_of(batch=None):
    return BatchRows(batch or MessageBatch(MESSAGES), pa.array([True] * len(MESSAGES)), TimeBudget(60))


def test_a_field_that_was_read_is_read_again_after_each_change():
    rows = rows_of()
    assert rows.read("host").to_pylist() == ["a", "b", "c"]
    rows.keep_present(rows.read("n"))
    assert rows.read("host").to_pylist() == ["a", "b"]
    rows.write("host", pa.array(["x", "y"]))
    assert rows.read("host").to_pylist() == ["x", "y"]
    rows.remove("host")
    assert rows.read("host").to_pylist() == [None, None]


def test_keeping_some_fields_removes_the_stored_and_the_written_others_but_no_internal_one():
    rows, internal = rows_of(), f"{INTERNAL}mark"
    for name in ("made", internal):
        rows.write(name, pa.array("xyz"))
    assert rows.read("n").null_count == 1
    rows.remove_others(["host"])
    assert rows.batch.names() == ["host"]
    assert rows.read("host").to_pylist() == ["a", "b", "c"]
    assert rows.read("n").null_count == 3
    assert rows.read("made").null_count == 3
    assert rows.read(internal).to_pylist() == ["x", "y", "z"]


@pytest.mark.parametrize(
    ("change", "name", "is_number"),
    [
        (lambda rows: rows.copy({"k": "n"}), "k", [True, False, False]),
        (lambda rows: rows.write_present("n", pa.array([None, None, "1.5"])), "n", [True, False, False]),
        (lambda rows: rows.write_present("n", pa.array(["1.5", None, None])), "n", [False, False, False]),
        (lambda rows: rows.write("n", pa.array([None, 1.5, 2.0])), "n", [False, True, False]),
        (lambda rows: rows.remove("n"), "n", [False, False, False]),
    ],
    ids=["copied", "extracted elsewhere", "extracted over it", "computed", "removed"],
)
def test_only_a_number_equals_another_spelling_of_it(change, name, is_number):
    rows = rows_of()
    change(rows)
    rows.copy({"copy": name})
    assert rows.meeting(parse(f"{name}=1.50")).to_pylist() == is_number
    assert rows.meeting(parse("copy=1.50")).to_pylist() == is_number


def test_a_label_takes_what_any_extraction_has_found_until_a_stage_overwrites_it():
    rows, label = rows_of(), Label("host").subject
    rows.write_present("host", pa.array(["x", None, None]))
    rows.write_present("host", pa.array([None, "y", None]))
    assert rows.read(label).to_pylist() == ["x", "y", "c"]
    rows.write("host", pa.array("pqr"))
    assert rows.read(label).to_pylist() == ["a", "b", "c"]


@pytest.mark.slow
async def test_a_condition_on_a_changed_and_a_stored_field_does_not_trust_the_index():
    rows = rows_of(await indexed_batch(MESSAGES))
    rows.write("host", pa.array("xxy"))
    assert rows.meeting(parse("host=x n=*")).to_pylist() == [True, True, False]


def test_a_field_has_its_values_in_both_compositions_of_its_name():
    composed, decomposed = "\u00e9", "e\u0301"
    rows = rows_of(MessageBatch([message(**{composed: "a"}), message(**{decomposed: "b"}), message()]))
    assert rows.field(composed).to_pylist() == ["a", "b", None]


@pytest.mark.parametrize(
    ("name", "reads_texts", "is_computed"),
    [
        ("host", False, False),
        (LEVEL, False, False),
        (TOPIC, False, False),
        ("@shape(path)", False, True),
        ("@shape(msg)", True, True),
        (PATTERN, True, True),
        ("@error(type)", True, True),
    ],
)
def test_a_dimension_tells_what_it_costs_a_scan(name, reads_texts, is_computed):
    assert group_by_dimensions.reads_texts(["env", name]) == reads_texts
    assert group_by_dimensions.cost_of(["env", name]) == 1 + (group_by_dimensions.COMPUTED_COST if is_computed else 1)


def test_a_label_that_may_be_the_text_reads_the_texts():
    assert group_by_dimensions.reads_texts([Label("log", or_text="line").subject])


@pytest.mark.parametrize(
    ("query", "reads_texts"),
    [
        ("host=a n>1", False),
        ("host=a disk", True),
        ('| extract "took <ms>"', True),
        ("> | rename a as b | where disk", True),
        ("> | rename a as b | where b=1.0", False),
        ("> | fields @pattern", True),
    ],
)
def test_a_search_tells_whether_it_needs_the_texts(query, reads_texts):
    assert apply_search_to_batch.reads_texts(search_of(query)) == reads_texts


def test_a_stored_number_keeps_its_type_when_a_stage_changes_another_field():
    rows = rows_of()
    rows.write("host", pa.array("xyz"))
    assert rows.meeting(parse("n=1.50")).to_pylist() == [True, False, False]
