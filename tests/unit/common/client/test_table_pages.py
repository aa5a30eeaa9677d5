"""Tests of common.query.protocol.collecting_table_pages: a table from the replies of nodes that may fail."""

import pytest

from common.errors import TableLimitError, UnavailableError
from common.query.protocol.collecting_table_pages import MOST_STARTS, TablePages
from common.query.protocol.tables import Tabulate, Tabulated


@pytest.fixture
def table():
    return TablePages(Tabulate(plan="[]"))


def test_the_pages_of_another_computation_replace_the_earlier_ones(table):
    table.add(Tabulated(rows=b"old", run=1, pages=2))
    assert 1 == table.request.page
    table.add(Tabulated(rows=b"", run=2, pages=0))
    assert 0 == table.request.page
    table.add(Tabulated(rows=b"first", run=2, pages=2))
    assert not table.is_complete
    table.add(Tabulated(rows=b"second", run=2, pages=2))
    assert table.is_complete
    assert [b"first", b"second"] == [page.rows for page in table.pages]


def test_a_table_is_given_up_after_too_many_computations(table):
    for run in range(1, MOST_STARTS + 1):
        table.add(Tabulated(rows=b"", run=run, pages=0))
    with pytest.raises(UnavailableError, match="attempts at the table"):
        table.add(Tabulated(rows=b"", run=MOST_STARTS + 1, pages=0))
    table.add(Tabulated(rows=b"[]", run=MOST_STARTS + 2))
    assert table.is_complete, "a complete table is never discarded"


def test_the_refusal_of_a_node_ends_the_table(table):
    with pytest.raises(TableLimitError, match="too many groups"):
        table.add(Tabulated(rows=b"", refusal="too many groups"))


def test_all_pages_are_requested_as_one_job_of_one_computation(table):
    job = table.request.job
    assert not table.is_complete
    table.add(Tabulated(rows=b"first", run=7, pages=2))
    assert job == table.request.job == table.request.ticket
    assert 7 == table.request.run
    assert job != TablePages(Tabulate(plan="[]")).request.job
